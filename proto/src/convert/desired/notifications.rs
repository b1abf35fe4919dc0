//! `fleet.notifications`.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{Mail, MailTls, Notifications, Webhook, WebhookUrl};

use super::fields::{filled, map, millis, span, texts, values, word};
use crate::v1;

pub(super) fn tree(wire: &v1::Notifications) -> Value {
    let webhook = |hook: &v1::Webhook| {
        map([
            ("url", filled(&hook.url)),
            ("token_file", filled(&hook.token_file)),
            ("verify", hook.verify.map(Value::Bool)),
            ("url_file", filled(&hook.url_file)),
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
        Self {
            url,
            url_file,
            token_file: hook.token_file.clone().unwrap_or_default(),
            verify: (!hook.verify).then_some(false),
        }
    }
}
