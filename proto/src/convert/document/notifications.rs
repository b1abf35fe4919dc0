//! Conversions for `fleet.notifications`.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{Mail, MailTls, Notifications, Webhook, WebhookFormat, WebhookUrl};

use super::field_values::{
    duration_if_non_zero, enum_keyword, list_value, map_value, string_if_non_empty, string_list,
    to_millis,
};
use crate::v1;

pub(super) fn to_value(wire: &v1::Notifications) -> Value {
    let webhook = |hook: &v1::Webhook| {
        map_value([
            ("url", string_if_non_empty(&hook.url)),
            ("token_file", string_if_non_empty(&hook.token_file)),
            ("verify", hook.verify.map(Value::Bool)),
            ("url_file", string_if_non_empty(&hook.url_file)),
            (
                "format",
                enum_keyword(hook.format, "WEBHOOK_FORMAT_", v1::WebhookFormat::as_str_name),
            ),
            ("ca_file", string_if_non_empty(&hook.ca_file)),
            ("cert_file", string_if_non_empty(&hook.cert_file)),
            ("key_file", string_if_non_empty(&hook.key_file)),
        ])
    };
    let mail = |mail: &v1::Mail| {
        map_value([
            ("to", Some(string_list(&mail.to))),
            ("from", string_if_non_empty(&mail.from)),
            ("server", string_if_non_empty(&mail.server)),
            ("tls", enum_keyword(mail.tls, "MAIL_TLS_", v1::MailTls::as_str_name)),
            ("verify", mail.verify.map(Value::Bool)),
            ("user", string_if_non_empty(&mail.user)),
            ("password_file", string_if_non_empty(&mail.password_file)),
            ("helo", string_if_non_empty(&mail.helo)),
            ("timeout", duration_if_non_zero(mail.timeout_ms)),
        ])
    };
    map_value([
        ("mail", wire.mail.as_ref().map(mail)),
        ("webhooks", Some(list_value(&wire.webhooks, webhook))),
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
            // Older versions lack `format`, so the default is left unset.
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
