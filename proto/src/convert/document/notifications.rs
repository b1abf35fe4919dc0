//! Conversions for `fleet.notifications`.

use lvsmesh_core::model::{Mail, MailTls, Notifications, Webhook, WebhookFormat, WebhookUrl};

use super::field_values::to_millis;
use crate::v1;

impl From<&Notifications> for v1::Notifications {
    fn from(notifications: &Notifications) -> Self {
        Self {
            mail: notifications.mail.as_ref().map(Into::into),
            webhooks: notifications.webhooks.iter().map(Into::into).collect(),
        }
    }
}

impl From<&Mail> for v1::Mail {
    fn from(mail: &Mail) -> Self {
        let tls = match mail.tls {
            MailTls::None => v1::MailTls::None,
            MailTls::Starttls => v1::MailTls::Starttls,
            MailTls::Tls => v1::MailTls::Tls,
        };
        let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
        Self {
            to: mail.to.clone(),
            from: mail.from.clone(),
            server: mail.shown_server(),
            tls: tls.into(),
            verify: (!mail.verify).then_some(false),
            user: or_empty(&mail.user),
            password_file: or_empty(&mail.password_file),
            helo: or_empty(&mail.helo),
            timeout_ms: to_millis(mail.timeout),
        }
    }
}

impl From<&Webhook> for v1::Webhook {
    fn from(hook: &Webhook) -> Self {
        let (url, url_file) = match hook.url.clone() {
            WebhookUrl::Inline(url) => (url, String::new()),
            WebhookUrl::File(file) => (String::new(), file),
        };
        let format = match hook.format {
            // The default is left unset, so that stored bytes and state hashes stay the same.
            WebhookFormat::Json => v1::WebhookFormat::Unspecified,
            WebhookFormat::Slack => v1::WebhookFormat::Slack,
            WebhookFormat::Teams => v1::WebhookFormat::Teams,
            WebhookFormat::Dingtalk => v1::WebhookFormat::Dingtalk,
            WebhookFormat::Alertmanager => v1::WebhookFormat::Alertmanager,
        };
        Self {
            url,
            url_file,
            token_file: hook.token_file.clone().unwrap_or_default(),
            verify: (!hook.verify).then_some(false),
            format: format.into(),
            ca_file: hook.tls.ca_file.clone().unwrap_or_default(),
            cert_file: hook.tls.cert_file.clone().unwrap_or_default(),
            key_file: hook.tls.key_file.clone().unwrap_or_default(),
        }
    }
}
