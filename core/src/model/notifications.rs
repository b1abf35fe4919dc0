//! Notification targets.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::TlsFiles;
use super::keywords::keyword_enum;

/// Mail and webhook targets. Each target receives all events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notifications {
    /// Mail settings. All recipients share one message.
    pub mail: Option<Mail>,
    /// Webhooks in document order, with unique URLs.
    pub webhooks: Vec<Webhook>,
}

impl Notifications {
    /// Name of the mail target. Webhook targets are named by their URLs.
    pub const MAIL: &str = "mail";

    /// Returns the name of each target. A name is stable when the target's other settings change.
    pub fn targets(&self) -> impl Iterator<Item = &str> {
        let mail = self.mail.as_ref().map(|_| Self::MAIL);
        mail.into_iter().chain(self.webhooks.iter().map(|hook| hook.url.as_str()))
    }
}

/// Settings for mail notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// Recipient addresses; at least one.
    pub to: Vec<String>,
    /// Sender address.
    pub from: String,
    /// Host name or address of the SMTP server.
    pub server: String,
    /// `None` uses the default port for `tls`.
    pub port: Option<u16>,
    /// Encryption of the SMTP connection. Default `none`.
    pub tls: MailTls,
    /// Whether the server's certificate must be valid for its name. Default true.
    pub verify: bool,
    /// User name for SMTP authentication.
    pub user: Option<String>,
    /// A file on the directors whose first line is the password.
    pub password_file: Option<String>,
    /// The name sent in the SMTP greeting; `None` uses the machine's name.
    pub helo: Option<String>,
    /// Timeout for the whole SMTP session, from connecting to the last response. Default 30 s.
    pub timeout: Duration,
}

impl Mail {
    /// Returns the configured port, or the default port for `tls`.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(self.tls.port())
    }

    /// Formats the server as in the document: `mail.example.org`, `mail.example.org:587`, `[2001:db8::25]:25`.
    #[must_use]
    pub fn shown_server(&self) -> String {
        match (self.port, self.server.parse::<IpAddr>()) {
            (None, _) => self.server.clone(),
            (Some(port), Ok(address)) => SocketAddr::new(address, port).to_string(),
            (Some(port), Err(_)) => format!("{}:{port}", self.server),
        }
    }
}

keyword_enum!(
    /// Encryption of the connection to the SMTP server.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum MailTls as "TLS mode" {
        #[default]
        None = "none",
        /// Upgrades with STARTTLS. No mail is sent if the upgrade fails.
        Starttls = "starttls",
        /// Implicit TLS from the first byte.
        Tls = "tls",
    }
);

impl MailTls {
    /// Returns the standard port for this mode (RFC 5321, RFC 6409, RFC 8314).
    #[must_use]
    pub const fn port(self) -> u16 {
        match self {
            Self::None => 25,
            Self::Starttls => 587,
            Self::Tls => 465,
        }
    }
}

/// An HTTP endpoint to which events are posted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    pub url: WebhookUrl,
    /// A file on the directors whose first line is sent as a bearer token.
    pub token_file: Option<String>,
    /// Whether an `https` server's certificate must be valid for the host. Default true.
    pub verify: bool,
    pub tls: TlsFiles,
    pub format: WebhookFormat,
}

keyword_enum!(
    /// The format of a webhook's request body.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum WebhookFormat as "webhook format" {
        /// lvsmesh's own JSON format, which includes every event.
        #[default]
        Json = "json",
        /// A Slack incoming webhook.
        Slack = "slack",
        /// A Microsoft Teams workflow.
        Teams = "teams",
        /// A `DingTalk` robot.
        Dingtalk = "dingtalk",
        /// Alertmanager's `/api/v2/alerts`.
        Alertmanager = "alertmanager",
    }
);

/// The URL of a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebhookUrl {
    /// `url`: `http://HOST/PATH`, `https://HOST:PORT/PATH`.
    Inline(String),
    /// `url_file`: an absolute path on the directors. The file's first line is the URL, which may contain a secret.
    File(String),
}

impl WebhookUrl {
    /// Returns the URL or the file path, which identifies the webhook. Never includes the file's contents.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Inline(text) | Self::File(text) => text,
        }
    }
}

/// Returns a notification target without the URL's path and query, which may be secret. The path of a `url_file` is not
/// secret and is kept.
#[must_use]
pub fn redacted(target: &str) -> String {
    let parts = if target.starts_with('/') { usize::MAX } else { 3 };
    let origin = target.split('/').take(parts).collect::<Vec<_>>().join("/");
    origin.split(['?', '#']).next().unwrap_or_default().to_owned()
}
