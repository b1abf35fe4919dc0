//! The HTTP API of a Consul, for whoever asks it for real servers and whoever tells it of services.

use std::time::Duration;

use http::Method;
use lvsmesh_core::model::TlsFiles;
use tokio::time::timeout;

use super::error::ClientError;
use super::http::Request;
use super::http_exchange::HttpResponse;
use super::secret_files::Secrets;

/// Of an answer, in bytes: half a million instances take less.
const MOST: usize = 64 << 20;

/// One Consul.
#[derive(Clone, Debug)]
pub struct Consul {
    url: String,
    token_file: Option<String>,
    verify: bool,
    tls: TlsFiles,
    secrets: Secrets,
}

impl Consul {
    /// The one with its API there.
    #[must_use]
    pub fn new(
        url: &str,
        token_file: Option<&str>,
        (tls, verify): (&TlsFiles, bool),
        secrets: &Secrets,
    ) -> Self {
        Self {
            url: url.trim_end_matches('/').to_owned(),
            token_file: token_file.map(ToOwned::to_owned),
            verify,
            tls: tls.clone(),
            secrets: secrets.clone(),
        }
    }

    /// What is wrong with it, with its name.
    #[must_use]
    pub fn failed(&self, reason: &str) -> String {
        format!("consul at {}: {reason}", self.url)
    }

    /// Asks for a path, or sends JSON there.
    ///
    /// # Errors
    ///
    /// If there is no answer in time, in one line with its name.
    pub async fn ask(
        &self,
        path: &str,
        sent: Option<(Method, String)>,
        patience: Duration,
    ) -> Result<HttpResponse, ClientError> {
        let failed = |error| ClientError::Servers(vec![(format!("consul at {}", self.url), error)]);
        let (url, token) = (format!("{}{path}", self.url), self.token_file.as_deref());
        let request = Request::with_files(url, token, (&self.tls, self.verify), &self.secrets);
        let mut request = request.map_err(failed)?;
        request.body = sent.map(|(method, body)| (method, body.into()));
        let answer = timeout(patience, request.answer(MOST)).await;
        let answer = answer.unwrap_or_else(|_| Err(ClientError::Timeout(patience)));
        answer.map_err(failed)
    }
}
