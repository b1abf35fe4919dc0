//! HTTP discovery: polls a URL in Prometheus `http_sd` format, parsed by [`target_list`].

use std::time::Duration;

use http::StatusCode;
use lvsmesh_common::text::target_list::{self, TargetListError};
use lvsmesh_common::text::{Text, Unreadable};
use lvsmesh_core::discovery::Targets;
use lvsmesh_core::document::secrets::redact_urls;
use lvsmesh_core::model::HttpSource;
use tokio::time::{sleep, timeout};

use super::source::Source;
use crate::blocking::queue;
use crate::external_clients::error::ClientError;
use crate::external_clients::http::Request;
use crate::external_clients::http_exchange::HttpResponse;
use crate::external_clients::secret_files::Secrets;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Enough for half a million real servers.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

#[derive(Debug)]
pub(super) struct Http {
    source: HttpSource,
    secrets: Secrets,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("{url}: {cause}")]
    Request { url: String, cause: ClientError },
    #[error("{url}: {cause}")]
    Unreadable { url: String, cause: Unreadable },
    #[error("{}", cause.format_for_file(url))]
    InvalidTargets { url: String, cause: TargetListError },
}

impl Http {
    pub(super) fn new(source: &HttpSource, secrets: &Secrets) -> Self {
        Self { source: source.clone(), secrets: secrets.clone() }
    }

    fn redacted_url(&self) -> String {
        redact_urls(&self.source.url)
    }

    fn request_error(&self, cause: ClientError) -> HttpError {
        HttpError::Request { url: self.redacted_url(), cause }
    }

    async fn fetch(&self) -> Result<Vec<u8>, HttpError> {
        let HttpSource { url, token_file, verify, tls, .. } = &self.source;
        let request = Request::load(url, token_file.as_deref(), (tls, *verify), &self.secrets);
        let HttpResponse { status, body, whole: is_complete, .. } =
            async { request.await?.fetch(MAX_RESPONSE_BYTES).await }
                .await
                .map_err(|cause| self.request_error(cause))?;
        if status != StatusCode::OK {
            return Err(self.request_error(ClientError::Status { status, detail: String::new() }));
        }
        if !is_complete {
            return Err(self.request_error(ClientError::TooLarge(MAX_RESPONSE_BYTES)));
        }
        Ok(body)
    }
}

impl Source for Http {
    type Error = HttpError;

    async fn wait_until_due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, HttpError> {
        let timeout_error = |_| self.request_error(ClientError::Timeout(REQUEST_TIMEOUT));
        let body = timeout(REQUEST_TIMEOUT, self.fetch()).await.map_err(timeout_error)??;
        let url = self.redacted_url();
        queue::DISCOVERY.run(body.len(), move || parse_body(url, body)).await
    }
}

fn parse_body(url: String, body: Vec<u8>) -> Result<Targets, HttpError> {
    let text =
        Text::decode(body).map_err(|cause| HttpError::Unreadable { url: url.clone(), cause })?;
    target_list::from_json(&text).map_err(|cause| HttpError::InvalidTargets { url, cause })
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
                .map_err(|error| error.to_string())
        };
        let found = lvsmesh_core::model::RealServer::new([10, 0, 0, 1].into(), 80, 3);
        assert_eq!(fetch("/web", Some("open\n")).await, Ok(vec![found]));
        let refused = Err(format!("http://{address}/(secret): HTTP 401 Unauthorized"));
        assert_eq!(fetch("/web", Some("shut")).await, refused);
        assert_eq!(fetch("/web", None).await, refused);
        assert_eq!(
            fetch("/web", Some("")).await,
            Err(format!("http://{address}/(secret): {}: the first line is empty", file.display()))
        );
        let error = fetch("/no", None).await.unwrap_err();
        assert_eq!(error, format!("http://{address}/(secret): expected a list, found a map"));
    }

    #[tokio::test]
    async fn response_above_the_size_limit_fails_the_source() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new()
            .route("/largest", get(async || vec![b' '; 64 << 20]))
            .route("/larger", get(async || vec![b' '; (64 << 20) + 1]));
        tokio::spawn(async move { axum::serve(listener, router).await });
        let fetch = async |path: &str| {
            let source = HttpSource {
                url: format!("http://{address}{path}"),
                token_file: None,
                verify: true,
                interval: Duration::from_secs(1),
                tls: TlsFiles::default(),
            };
            let body = Http::new(&source, &Secrets::below("/".as_ref())).fetch().await;
            body.map(|body| body.len()).map_err(|error| error.to_string())
        };
        assert_eq!(fetch("/largest").await, Ok(64 << 20));
        let refused = format!("http://{address}/(secret): the response is larger than 64 MiB");
        assert_eq!(fetch("/larger").await, Err(refused));
    }
}
