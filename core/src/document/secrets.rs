//! Declares which document keys hold secrets, and what is shown instead.
//!
//! The log stores secrets as they are, also in change lines. Whatever shows stored data redacts it when reading.

mod documents;
mod messages;

pub use documents::{
    for_each_sensitive_text, has_secrets, placeholder_faults, redact_document, redact_tree,
    with_secrets_of,
};
pub(super) use messages::describe_value;
pub use messages::{redact_change, redact_revision_message, redact_urls, registry_name};

/// Stands for a secret. It is a valid value of every secret key, so a redacted document can be read like any other.
pub const PLACEHOLDER: &str = "(secret)";

/// What [`PLACEHOLDER`] and its numbered forms, such as `(secret-2)`, begin with.
const PLACEHOLDER_START: &str = "(secret";

/// The warning of a comparison in which one side has placeholders.
pub const NOT_COMPARED: &str =
    "secrets were not compared, because roles below `editor` get placeholders for them";

/// The part of a value that is kept from readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sensitivity {
    Secret,
    /// The query of a path.
    SecretQuery,
    /// All that follows the host and port of a URL.
    SecretPath,
    /// No secret within the site. Only a debug bundle, which leaves the site, omits it.
    Private,
}

/// Each key that is not public, with the name of its map.
pub const SENSITIVE_KEYS: [(&str, &str, Sensitivity); 19] = [
    ("Auth", "pass", Sensitivity::Secret),
    ("Check", "body", Sensitivity::Secret),
    ("Check", "digest", Sensitivity::Private),
    ("Check", "path", Sensitivity::SecretQuery),
    ("Check", "payload", Sensitivity::Secret),
    ("Check", "reply", Sensitivity::Secret),
    ("ConsulAgent", "url", Sensitivity::SecretPath),
    ("ConsulSource", "url", Sensitivity::SecretPath),
    ("EtcdSource", "endpoints", Sensitivity::SecretPath),
    ("EtcdSource", "user", Sensitivity::Secret),
    ("Header", "value", Sensitivity::Secret),
    ("HttpSource", "url", Sensitivity::SecretPath),
    ("KubernetesSource", "url", Sensitivity::SecretPath),
    ("Mail", "from", Sensitivity::Private),
    ("Mail", "to", Sensitivity::Private),
    ("Mail", "user", Sensitivity::Secret),
    ("NacosSource", "url", Sensitivity::SecretPath),
    ("NacosSource", "user", Sensitivity::Secret),
    ("Webhook", "url", Sensitivity::SecretPath),
];

/// Defaults and other values that tell nothing, so that a document without secrets gets no placeholders.
const PUBLIC_VALUES: [&str; 2] = ["", "\n"];
const PUBLIC_URL_PATHS: [&str; 3] = ["", "/", "/nacos"];

/// Returns `None` for a public key.
#[must_use]
pub fn sensitivity(map: &str, key: &str) -> Option<Sensitivity> {
    SENSITIVE_KEYS.iter().find(|it| (it.0, it.1) == (map, key)).map(|it| it.2)
}

/// Returns the names of the keys whose whole value is secret.
fn wholly_secret_keys() -> impl Iterator<Item = &'static str> {
    SENSITIVE_KEYS.iter().filter(|it| it.2 == Sensitivity::Secret).map(|it| it.1)
}

impl Sensitivity {
    /// Returns the secret end of a value, if it has one.
    #[must_use]
    pub fn secret_part(self, value: &str) -> Option<&str> {
        match self {
            Self::Secret => Some(value).filter(|it| !PUBLIC_VALUES.contains(it)),
            Self::SecretQuery => Some(&value[value.find('?')?..]),
            Self::SecretPath => {
                let (_, rest) = value.split_once("://")?;
                let path = &rest[rest.find(['/', '?', '#'])?..];
                Some(path).filter(|it| !PUBLIC_URL_PATHS.contains(it))
            }
            Self::Private => None,
        }
    }

    /// Returns the value with `placeholder` for its secret, or `None` if it has no secret.
    #[must_use]
    pub fn redact(self, value: &str, placeholder: &str) -> Option<String> {
        let public = value.strip_suffix(self.secret_part(value)?)?;
        let separator = match self {
            Self::SecretQuery => "?",
            Self::SecretPath => "/",
            Self::Secret | Self::Private => "",
        };
        Some(format!("{public}{separator}{placeholder}"))
    }

    fn has_placeholder(self, value: &str) -> bool {
        let Some((before, after)) =
            self.secret_part(value).and_then(|it| it.split_once(PLACEHOLDER_START))
        else {
            return false;
        };
        let after_number = after.trim_start_matches(|c: char| c == '-' || c.is_ascii_digit());
        match self {
            Self::Secret => before.is_empty() && after_number == ")",
            Self::SecretQuery | Self::SecretPath | Self::Private => after_number.starts_with(')'),
        }
    }
}
