//! Whom the fleet tells what happens to it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::TlsFiles;

/// By mail and by HTTP; each target is told everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notifications {
    /// One mail to all.
    pub mail: Option<Mail>,
    /// In the document's order; each URL once.
    pub webhooks: Vec<Webhook>,
}

impl Notifications {
    /// The target that mail is; webhooks go by their URLs.
    pub const MAIL: &str = "mail";

    /// Every target, by a name that stays while its settings change.
    pub fn targets(&self) -> impl Iterator<Item = &str> {
        let mail = self.mail.as_ref().map(|_| Self::MAIL);
        mail.into_iter().chain(self.webhooks.iter().map(|hook| hook.url.as_str()))
    }
}

/// Where mail goes, and by which server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail {
    /// At least one address.
    pub to: Vec<String>,
    /// An address.
    pub from: String,
    /// Name or address of the server.
    pub server: String,
    /// `None`: the one that goes with `tls`.
    pub port: Option<u16>,
    /// Default `none`.
    pub tls: MailTls,
    /// Whether the server's certificate must be valid for its name. Default true.
    pub verify: bool,
    /// Whom the server knows, if it asks.
    pub user: Option<String>,
    /// On the directors: the first line is the user's password.
    pub password_file: Option<String>,
    /// By which name the server is greeted; `None`: the machine's own.
    pub helo: Option<String>,
    /// How long the server may take, from the connection to its last answer. Default 30 s.
    pub timeout: Duration,
}

impl Mail {
    /// Which port the server is asked at.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(self.tls.port())
    }

    /// The server as the document has it: `mail.example.org`, `mail.example.org:587`, `[2001:db8::25]:25`.
    #[must_use]
    pub fn shown_server(&self) -> String {
        match (self.port, self.server.parse::<IpAddr>()) {
            (None, _) => self.server.clone(),
            (Some(port), Ok(address)) => SocketAddr::new(address, port).to_string(),
            (Some(port), Err(_)) => format!("{}:{port}", self.server),
        }
    }
}

/// How the way to a mail server is encrypted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MailTls {
    /// Not at all.
    #[default]
    None,
    /// After the server was asked for it; without it nothing is sent.
    Starttls,
    /// From the first byte.
    Tls,
}

impl MailTls {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::None, Self::Starttls, Self::Tls];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Starttls => "starttls",
            Self::Tls => "tls",
        }
    }

    /// Where servers speak like that (RFC 5321, RFC 6409, RFC 8314).
    #[must_use]
    pub const fn port(self) -> u16 {
        match self {
            Self::None => 25,
            Self::Starttls => 587,
            Self::Tls => 465,
        }
    }
}

/// A web server that is sent what happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    /// Where events are posted.
    pub url: WebhookUrl,
    /// On the directors: the first line goes along as a bearer token.
    pub token_file: Option<String>,
    /// With `https`: whether the certificate must be valid for the host. Default true.
    pub verify: bool,
    /// A private CA and a client certificate.
    pub tls: TlsFiles,
    /// What the receiver expects.
    pub format: WebhookFormat,
}

impl Webhook {
    /// With defaults.
    #[must_use]
    pub fn new(url: WebhookUrl) -> Self {
        let (tls, format) = (TlsFiles::default(), WebhookFormat::default());
        Self { url, token_file: None, verify: true, tls, format }
    }
}

/// The body of a webhook's requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WebhookFormat {
    /// lvsmesh's own, with every event.
    #[default]
    Json,
    /// A Slack incoming webhook.
    Slack,
    /// A Microsoft Teams workflow.
    Teams,
    /// A `DingTalk` robot.
    Dingtalk,
    /// Alertmanager's `/api/v2/alerts`.
    Alertmanager,
}

impl WebhookFormat {
    /// All of them.
    pub const ALL: [Self; 5] =
        [Self::Json, Self::Slack, Self::Teams, Self::Dingtalk, Self::Alertmanager];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Teams => "teams",
            Self::Dingtalk => "dingtalk",
            Self::Alertmanager => "alertmanager",
        }
    }
}

/// The URL of a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebhookUrl {
    /// `url`: `http://HOST/PATH`, `https://HOST:PORT/PATH`.
    Inline(String),
    /// `url_file`: an absolute path on the directors. The file's first line is the URL, which may contain a secret.
    File(String),
}

impl WebhookUrl {
    /// The URL or the path. It identifies the webhook, and has nothing from the file.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Inline(text) | Self::File(text) => text,
        }
    }
}

/// A notification target as it may be shown: the path and query of a webhook's URL may be secrets. The path of a `url_file` is none.
#[must_use]
pub fn redacted(target: &str) -> String {
    let parts = if target.starts_with('/') { usize::MAX } else { 3 };
    let origin = target.split('/').take(parts).collect::<Vec<_>>().join("/");
    origin.split(['?', '#']).next().unwrap_or_default().to_owned()
}
