//! `fleet.notifications`.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{Mail, MailTls, Notifications, Webhook, WebhookFormat, WebhookUrl};

use super::field_values::{filled, map, millis, span, texts, values, word};
use crate::v1;

pub(super) fn tree(wire: &v1::Notifications) -> Value {
    let webhook = |hook: &v1::Webhook| {
        map([
            ("url", filled(&hook.url)),
            ("token_file", filled(&hook.token_file)),
            ("verify", hook.verify.map(Value::Bool)),
            ("url_file", filled(&hook.url_file)),
            ("format", word(hook.format, "WEBHOOK_FORMAT_", v1::WebhookFormat::as_str_name)),
            ("ca_file", filled(&hook.ca_file)),
            ("cert_file", filled(&hook.cert_file)),
            ("key_file", filled(&hook.key_file)),
        ])
    };
    let mail = |mail: &v1::Mail| {
        map([
            ("to", Some(texts(&mail.to))),
            ("from", filled(&mail.from)),
            ("server", filled(&mail.server)),
            ("tls", word(mail.tls, "MAIL_TLS_", v1::MailTls::as_str_name)),
            ("verify", mail.verify.map(Value::Bool)),
            ("user", filled(&mail.user)),
            ("password_file", filled(&mail.password_file)),
            ("helo", filled(&mail.helo)),
            ("timeout", span(mail.timeout_ms)),
        ])
    };
    map([
        ("mail", wire.mail.as_ref().map(mail)),
        ("webhooks", Some(values(&wire.webhooks, webhook))),
    ])
}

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
        let optional = |text: &Option<String>| text.clone().unwrap_or_default();
        Self {
            to: mail.to.clone(),
            from: mail.from.clone(),
            server: mail.shown_server(),
            tls: tls.into(),
            verify: (!mail.verify).then_some(false),
            user: optional(&mail.user),
            password_file: optional(&mail.password_file),
            helo: optional(&mail.helo),
            timeout_ms: millis(mail.timeout),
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
            // Older releases know no such field.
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
