//! The API server of a Kubernetes, and how to find the one in which an agent runs itself.

use std::path::PathBuf;
use std::time::Duration;

use http::StatusCode;
use lvsmesh_common::text;
use lvsmesh_core::model::{KubernetesSource, Secret};
use tokio::time::timeout;

use super::endpoint_slices::{GONE, Slices, Status, read};
use crate::external_clients::error::ClientError;
use crate::external_clients::http::{Lines, Request};
use crate::external_clients::http_exchange::{HttpResponse, encoded};
use crate::external_clients::secret_files::Secrets;
use crate::external_clients::tls::Tls;

/// An answer that is not there by then is taken for a failure.
const PATIENCE: Duration = Duration::from_secs(10);

/// Of a list, in bytes: half a million endpoints take less.
const MOST: usize = 256 << 20;

/// Of a line of a watch, in bytes: etcd keeps no object that is larger.
const MOST_OF_A_SLICE: usize = 4 << 20;

/// What the Kubernetes around an agent tells each of its pods.
#[derive(Clone, Debug)]
pub(super) struct InCluster {
    /// Where its API is; `None` outside of any.
    pub(super) url: Option<String>,
    /// Has the files `token`, `ca.crt` and `namespace`.
    pub(super) account: PathBuf,
}

/// A service's slices in an API.
#[derive(Debug)]
pub(super) struct Api {
    inside: InCluster,
    source: KubernetesSource,
    secrets: Secrets,
}

/// Why a watch does not go on from where it was.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Lost {
    pub(super) reason: String,
    /// It is refused, and not only too old or without an answer.
    pub(super) for_good: bool,
}

/// What is needed for a question.
struct Access {
    url: String,
    token: Option<Secret>,
    tls: Tls,
}

impl Access {
    fn request(&self, url: &str) -> Request {
        Request::new(url, self.tls.clone()).bearer(self.token.as_ref())
    }
}

impl InCluster {
    pub(super) fn of_this_process() -> Self {
        let told = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let host = told("KUBERNETES_SERVICE_HOST");
        let url = host.zip(told("KUBERNETES_SERVICE_PORT")).map(|(host, port)| {
            if host.contains(':') {
                format!("https://[{host}]:{port}")
            } else {
                format!("https://{host}:{port}")
            }
        });
        Self { url, account: "/var/run/secrets/kubernetes.io/serviceaccount".into() }
    }

    fn read(&self, file: &str) -> Result<String, String> {
        let file = self.account.join(file);
        let text = text::file(&file).map_err(|error| format!("{}: {error}", file.display()))?;
        Ok(text.as_str().trim().to_owned())
    }
}

impl Api {
    pub(super) fn new(inside: InCluster, source: &KubernetesSource, secrets: &Secrets) -> Self {
        Self { inside, source: source.clone(), secrets: secrets.clone() }
    }

    /// What is wrong, with the service's name.
    pub(super) fn failed(&self, reason: &str) -> String {
        let url = self.source.url.as_ref().or(self.inside.url.as_ref());
        let at = url.map_or_else(String::new, |url| format!(" at {url}"));
        format!("kubernetes{at}: {reason}")
    }

    pub(super) async fn list(&self) -> Result<Slices, String> {
        let answer = timeout(PATIENCE, self.listed()).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no response within {PATIENCE:?}")));
        answer.map_err(|reason| self.failed(&reason))
    }

    async fn listed(&self) -> Result<Slices, String> {
        let access = self.access()?;
        let answer = access.request(&access.url).answer(MOST).await?;
        if answer.status != StatusCode::OK {
            return Err(refusal(&answer));
        }
        Slices::listed(&answer.page()?)
    }

    /// What changes after that version, an event in each line. The server ends it after so long.
    pub(super) async fn watch(&self, version: &str, lasts: Duration) -> Result<Lines, Lost> {
        let lost = |reason| Lost { reason, for_good: false };
        let access = self.access().map_err(lost)?;
        let url = format!(
            "{}&watch=true&allowWatchBookmarks=true&resourceVersion={}&timeoutSeconds={}",
            access.url,
            encoded(version),
            lasts.as_secs()
        );
        let lines = timeout(PATIENCE, access.request(&url).lines(MOST_OF_A_SLICE)).await;
        let lines = lines.unwrap_or_else(|_| Err(ClientError::Timeout(PATIENCE)));
        let lines = lines.map_err(|error| lost(error.into()))?;
        match lines.status {
            StatusCode::OK => Ok(lines),
            status => Err(Lost { reason: format!("HTTP {status}"), for_good: status != GONE }),
        }
    }

    /// Files are read each time: Kubernetes renews its tokens within the hour.
    fn access(&self) -> Result<Access, String> {
        let KubernetesSource { service, namespace, url, token_file, tls, verify, .. } =
            &self.source;
        // Whoever may change the document must not have the pod's own token sent somewhere.
        let inside = if url.is_none() { self.inside.url.as_ref() } else { None };
        let Some(url) = url.as_ref().or(inside) else {
            return Err(
                "`url` is required because this agent does not run in a Kubernetes pod".to_owned()
            );
        };
        let own = |file: &str| inside.map(|_| self.inside.read(file)).transpose();
        let token = match token_file {
            Some(file) => Some(self.secrets.read(file)?),
            None => own("token")?.map(Secret::from),
        };
        let mut tls = Tls::read(tls, *verify, &self.secrets)?;
        if tls.authorities.is_none() {
            tls.authorities = own("ca.crt")?.map(Secret::from);
        }
        let namespace = match namespace {
            Some(namespace) => namespace.clone(),
            None => own("namespace")?.unwrap_or_else(|| "default".to_owned()),
        };
        let url = format!(
            "{}/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices?labelSelector=kubernetes.io%2Fservice-name%3D{}",
            url.trim_end_matches('/'),
            encoded(&namespace),
            encoded(service)
        );
        Ok(Access { url, token, tls })
    }
}

/// The server's own words, which name the right that is missing.
fn refusal(answer: &HttpResponse) -> String {
    let said = read::<Status>(&answer.body).map(|status| status.message).unwrap_or_default();
    let colon = if said.is_empty() { "" } else { ": " };
    format!("HTTP {}{colon}{said}", answer.status)
}
