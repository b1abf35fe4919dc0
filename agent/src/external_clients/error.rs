//! Errors of requests to servers outside the fleet.

use std::path::PathBuf;
use std::time::Duration;

use http::StatusCode;

/// A failed request to an external server. No variant contains a URL's path, a token or a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// A token, password or certificate file is unusable.
    #[error("{file}: {reason}")]
    SecretFile { file: String, reason: String },
    /// The document refers to a file outside the secrets directory.
    #[error("{file}: not in the secrets directory {}; move it there, or set `secrets` \
             at the top of agent.toml", directory.display())]
    OutsideSecrets { file: String, directory: PathBuf },
    #[error("invalid {what}: {reason}")]
    Invalid { what: &'static str, reason: String },
    /// The TCP connection or the TLS handshake failed.
    #[error("{0}")]
    Connection(String),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The response was not 200. `detail` is empty, or `: ` and the start of the body.
    #[error("HTTP {status}{detail}")]
    Status { status: StatusCode, detail: String },
    /// The response, or one line of it, exceeds this many bytes.
    #[error("the response is larger than {} MiB", .0 >> 20)]
    TooLarge(usize),
    /// A redirect would leak credentials or exceeds the redirect limit.
    #[error("refusing a redirect {0}")]
    Redirect(String),
    /// Every server that was tried, with its error.
    #[error("{}", .0.iter().map(|(server, error)| format!("{server}: {error}")).collect::<Vec<_>>().join("; "))]
    Servers(Vec<(String, Self)>),
}

impl ClientError {
    pub(super) fn invalid(what: &'static str, reason: impl ToString) -> Self {
        Self::Invalid { what, reason: reason.to_string() }
    }
}

/// Converts to text, because the replicated state stores discovery and delivery errors as strings.
impl From<ClientError> for String {
    fn from(error: ClientError) -> Self {
        error.to_string()
    }
}
