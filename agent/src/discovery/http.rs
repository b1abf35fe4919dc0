//! Real servers from a web page in the form of Prometheus' `http_sd`, which [`lvsmesh_core::discovery::targets`] reads.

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

/// A page that is not there by then is taken for a failure.
const PATIENCE: Duration = Duration::from_secs(10);

/// Of the page, in bytes: half a million real servers take less.
const MOST: usize = 64 << 20;

/// A page that is asked for again and again.
#[derive(Debug)]
pub(super) struct Http {
    source: HttpSource,
    secrets: Secrets,
}

impl Http {
    pub(super) fn new(source: &HttpSource, secrets: &Secrets) -> Self {
        Self { source: source.clone(), secrets: secrets.clone() }
    }

    /// Its URL without the query, which may be a secret.
    fn shown(&self) -> &str {
        self.source.url.split('?').next().unwrap_or_default()
    }

    async fn fetch(&self) -> Result<Targets, String> {
        let HttpSource { url, token_file, verify, tls, .. } = &self.source;
        let shown = self.shown();
        let failed = |reason: String| format!("{shown}: {reason}");
        let request =
            Request::with_files(url, token_file.as_deref(), (tls, *verify), &self.secrets);
        let HttpResponse { status, body, whole, .. } =
            async { request?.answer(MOST).await }.await.map_err(|error| failed(error.into()))?;
        if status != StatusCode::OK {
            return Err(failed(format!("HTTP {status}")));
        }
        if !whole {
            return Err(failed(format!("the response is larger than {} MiB", MOST >> 20)));
        }
        let text = Text::decode(body).map_err(|error| failed(error.to_string()))?;
        let tree = text::json(&text).map_err(|fault| fault.of(shown))?;
        targets(&tree).map_err(|fault| failed(fault.to_string()))
    }
}

impl Source for Http {
    async fn due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        let late = |_| format!("{}: no response within {PATIENCE:?}", self.shown());
        timeout(PATIENCE, self.fetch()).await.map_err(late)?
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
    async fn a_page_names_real_servers_to_whoever_has_the_token() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let page = async |headers: HeaderMap| {
            if headers.get(AUTHORIZATION).is_some_and(|token| token == "Bearer open") {
                Ok(r#"[{"targets": ["10.0.0.1:80"], "labels": {"weight": "3"}}]"#)
            } else {
                Err(StatusCode::UNAUTHORIZED)
            }
        };
        let router = Router::new().route("/web", get(page)).route("/no", get(async || "{}"));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        let ask = async |path: &str, token: Option<&str>| {
            std::fs::write(&file, token.unwrap_or_default()).unwrap();
            let source = HttpSource {
                url: format!("http://{at}{path}"),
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
        assert_eq!(ask("/web", Some("open\n")).await, Ok(vec![found]));
        let refused = Err(format!("http://{at}/web: HTTP 401 Unauthorized"));
        assert_eq!(ask("/web", Some("shut")).await, refused);
        assert_eq!(ask("/web", None).await, refused);
        assert_eq!(
            ask("/web", Some("")).await,
            Err(format!("http://{at}/web: {}: the first line is empty", file.display()))
        );
        let wrong = ask("/no", None).await.unwrap_err();
        assert_eq!(wrong, format!("http://{at}/no: expected a list, found a map"));
    }
}
