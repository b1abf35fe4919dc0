//! HTTP discovery: polls a URL in Prometheus `http_sd` format, parsed by [`lvsmesh_core::discovery::targets`].

use std::time::Duration;

use http::StatusCode;
use lvsmesh_common::text::{self, Text};
use lvsmesh_core::discovery::{Targets, targets};
use lvsmesh_core::model::HttpSource;
use tokio::time::{sleep, timeout};

use super::source::Source;
use crate::external_clients::http::Request;
use crate::external_clients::http_exchange::HttpResponse;
use crate::external_clients::secret_files::Secrets;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Enough for half a million real servers.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Discovery source that polls a URL.
#[derive(Debug)]
pub(super) struct Http {
    source: HttpSource,
    secrets: Secrets,
}

impl Http {
    pub(super) fn new(source: &HttpSource, secrets: &Secrets) -> Self {
        Self { source: source.clone(), secrets: secrets.clone() }
    }

    /// Returns the URL without its query string, which may contain a secret.
    fn redacted_url(&self) -> &str {
        self.source.url.split('?').next().unwrap_or_default()
    }

    async fn fetch(&self) -> Result<Targets, String> {
        let HttpSource { url, token_file, verify, tls, .. } = &self.source;
        let redacted_url = self.redacted_url();
        let with_url = |reason: String| format!("{redacted_url}: {reason}");
        let request =
            Request::with_files(url, token_file.as_deref(), (tls, *verify), &self.secrets);
        let HttpResponse { status, body, whole: is_complete, .. } =
            async { request?.fetch(MAX_RESPONSE_BYTES).await }
                .await
                .map_err(|error| with_url(error.into()))?;
        if status != StatusCode::OK {
            return Err(with_url(format!("HTTP {status}")));
        }
        if !is_complete {
            return Err(with_url(format!(
                "the response is larger than {} MiB",
                MAX_RESPONSE_BYTES >> 20
            )));
        }
        let text = Text::decode(body).map_err(|error| with_url(error.to_string()))?;
        let tree = text::json(&text).map_err(|fault| fault.format_for_file(redacted_url))?;
        targets(&tree).map_err(|fault| with_url(fault.to_string()))
    }
}

impl Source for Http {
    async fn wait_until_due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        let timeout_error =
            |_| format!("{}: no response within {REQUEST_TIMEOUT:?}", self.redacted_url());
        timeout(REQUEST_TIMEOUT, self.fetch()).await.map_err(timeout_error)?
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::HeaderMap;
    use axum::http::header::AUTHORIZATION;
    use axum::routing::get;
    use lvsmesh_core::model::TlsFiles;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn real_servers_are_fetched_only_with_valid_token() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let handler = async |headers: HeaderMap| {
            if headers.get(AUTHORIZATION).is_some_and(|token| token == "Bearer open") {
                Ok(r#"[{"targets": ["10.0.0.1:80"], "labels": {"weight": "3"}}]"#)
            } else {
                Err(StatusCode::UNAUTHORIZED)
            }
        };
        let router = Router::new().route("/web", get(handler)).route("/no", get(async || "{}"));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        let fetch = async |path: &str, token: Option<&str>| {
            std::fs::write(&file, token.unwrap_or_default()).unwrap();
            let source = HttpSource {
                url: format!("http://{address}{path}"),
                token_file: token.map(|_| file.to_str().unwrap().to_owned()),
                verify: true,
                interval: Duration::from_secs(1),
                tls: TlsFiles::default(),
            };
            Http::new(&source, &Secrets::below(directory.path()))
                .snapshot()
                .await
                .map(|found| found.real_servers)
        };
        let found = lvsmesh_core::model::RealServer::new([10, 0, 0, 1].into(), 80, 3);
        assert_eq!(fetch("/web", Some("open\n")).await, Ok(vec![found]));
        let refused = Err(format!("http://{address}/web: HTTP 401 Unauthorized"));
        assert_eq!(fetch("/web", Some("shut")).await, refused);
        assert_eq!(fetch("/web", None).await, refused);
        assert_eq!(
            fetch("/web", Some("")).await,
            Err(format!("http://{address}/web: {}: the first line is empty", file.display()))
        );
        let error = fetch("/no", None).await.unwrap_err();
        assert_eq!(error, format!("http://{address}/no: expected a list, found a map"));
    }
}
