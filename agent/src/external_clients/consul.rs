//! Consul HTTP API client, shared by discovery and service registration.

use std::time::Duration;

use http::Method;
use lvsmesh_core::model::TlsFiles;
use tokio::time::timeout;

use super::error::ClientError;
use super::http::Request;
use super::http_exchange::HttpResponse;
use super::secret_files::Secrets;

/// Enough for half a million instances.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Client for one Consul agent.
#[derive(Clone, Debug)]
pub(crate) struct Consul {
    url: String,
    token_file: Option<String>,
    verify_certificate: bool,
    tls_files: TlsFiles,
    secrets: Secrets,
}

impl Consul {
    #[must_use]
    pub(crate) fn new(
        url: &str,
        token_file: Option<&str>,
        (tls, verify_certificate): (&TlsFiles, bool),
        secrets: &Secrets,
    ) -> Self {
        Self {
            url: url.trim_end_matches('/').to_owned(),
            token_file: token_file.map(ToOwned::to_owned),
            verify_certificate,
            tls_files: tls.clone(),
            secrets: secrets.clone(),
        }
    }

    /// Sends a GET request for `path`, or the given method with a JSON body.
    ///
    /// # Errors
    ///
    /// If the request fails or times out. The error names the agent.
    pub(crate) async fn request(
        &self,
        path: &str,
        json_body: Option<(Method, String)>,
        time_limit: Duration,
    ) -> Result<HttpResponse, ClientError> {
        let with_server =
            |error| ClientError::Servers(vec![(format!("consul at {}", self.url), error)]);
        let (url, token) = (format!("{}{path}", self.url), self.token_file.as_deref());
        let request =
            Request::load(url, token, (&self.tls_files, self.verify_certificate), &self.secrets);
        let mut request = request.await.map_err(with_server)?;
        request.body = json_body.map(|(method, body)| (method, body.into()));
        let response = timeout(time_limit, request.fetch(MAX_RESPONSE_BYTES)).await;
        let response = response.unwrap_or_else(|_| Err(ClientError::Timeout(time_limit)));
        response.map_err(with_server)
    }
}
