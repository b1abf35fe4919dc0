//! Kubernetes API client for EndpointSlices, with in-cluster configuration.

use std::path::PathBuf;
use std::time::Duration;

use http::StatusCode;
use lvsmesh_common::text::{self, Unreadable};
use lvsmesh_core::model::{KubernetesSource, Secret};
use tokio::time::timeout;

use super::endpoint_slices::{
    InvalidJson, NoUsableEndpoint, STATUS_GONE, Slices, Status, parse_json,
};
use crate::blocking::queue;
use crate::external_clients::error::ClientError;
use crate::external_clients::http::{Lines, Request};
use crate::external_clients::http_exchange::{HttpResponse, percent_encode};
use crate::external_clients::secret_files::Secrets;
use crate::external_clients::tls::Tls;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Enough for half a million endpoints.
const MAX_LIST_BYTES: usize = 256 << 20;

/// Maximum size of one watch event. etcd stores no larger object.
const MAX_WATCH_EVENT_BYTES: usize = 4 << 20;

/// API access configuration that Kubernetes provides to each pod.
#[derive(Clone, Debug)]
pub(super) struct InClusterConfig {
    /// API server URL, or `None` outside a cluster.
    pub(super) url: Option<String>,
    /// Contains the files `token`, `ca.crt` and `namespace`.
    pub(super) service_account_dir: PathBuf,
}

/// Lists and watches the EndpointSlices of one service.
#[derive(Debug)]
pub(super) struct Api {
    in_cluster: InClusterConfig,
    source: KubernetesSource,
    secrets: Secrets,
}

#[derive(Debug, thiserror::Error)]
#[error("kubernetes{}: {cause}", url.as_ref().map_or_default(|url| format!(" at {url}")))]
pub(in crate::discovery) struct KubernetesError {
    url: Option<String>,
    cause: ApiError,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    #[error("`url` is required because this agent does not run in a Kubernetes pod")]
    MissingUrl,
    #[error("{}: {cause}", file.display())]
    ServiceAccountFile { file: PathBuf, cause: Unreadable },
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(transparent)]
    InvalidJson(#[from] InvalidJson),
    #[error(transparent)]
    NoUsableEndpoint(#[from] NoUsableEndpoint),
    #[error("{0}")]
    WatchEvent(String),
}

/// A watch failure after which the EndpointSlices must be listed again.
#[derive(Debug)]
pub(super) struct WatchError {
    pub(super) reason: ApiError,
    /// Whether the server refused the watch, as opposed to an expired resource version or a missing response.
    pub(super) is_permanent: bool,
}

/// URL and credentials for an API request.
struct RequestConfig {
    url: String,
    token: Option<Secret>,
    tls: Tls,
}

impl RequestConfig {
    fn request(&self, url: &str) -> Request {
        Request::new(url, self.tls.clone()).bearer(self.token.as_ref())
    }
}

impl InClusterConfig {
    pub(super) fn from_env() -> Self {
        let env_var = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let host = env_var("KUBERNETES_SERVICE_HOST");
        let url = host.zip(env_var("KUBERNETES_SERVICE_PORT")).map(|(host, port)| {
            if host.contains(':') {
                format!("https://[{host}]:{port}")
            } else {
                format!("https://{host}:{port}")
            }
        });
        Self { url, service_account_dir: "/var/run/secrets/kubernetes.io/serviceaccount".into() }
    }

    fn read_service_account_file(&self, file: &str) -> Result<String, ApiError> {
        let file = self.service_account_dir.join(file);
        let text =
            text::file(&file).map_err(|cause| ApiError::ServiceAccountFile { file, cause })?;
        Ok(text.as_str().trim().to_owned())
    }
}

impl Api {
    pub(super) fn new(
        in_cluster: InClusterConfig,
        source: &KubernetesSource,
        secrets: &Secrets,
    ) -> Self {
        Self { in_cluster, source: source.clone(), secrets: secrets.clone() }
    }

    pub(super) fn error_with_url(&self, cause: ApiError) -> KubernetesError {
        let url = self.source.url.as_ref().or(self.in_cluster.url.as_ref());
        KubernetesError { url: url.cloned(), cause }
    }

    pub(super) async fn list(&self) -> Result<Slices, KubernetesError> {
        self.fetch_slice_list().await.map_err(|cause| self.error_with_url(cause))
    }

    async fn fetch_slice_list(&self) -> Result<Slices, ApiError> {
        let config = self.request_config().await?;
        let response =
            timeout(REQUEST_TIMEOUT, config.request(&config.url).fetch(MAX_LIST_BYTES)).await;
        let response = response.map_err(|_| ClientError::Timeout(REQUEST_TIMEOUT))??;
        queue::DISCOVERY.run(response.body.len(), move || parse_list_response(response)).await
    }

    /// Starts a watch for changes after `version`, one event per line. The server ends it after `duration`.
    pub(super) async fn watch(
        &self,
        version: &str,
        duration: Duration,
    ) -> Result<Lines, WatchError> {
        let transient_error = |reason| WatchError { reason, is_permanent: false };
        let config = self.request_config().await.map_err(transient_error)?;
        let url = format!(
            "{}&watch=true&allowWatchBookmarks=true&resourceVersion={}&timeoutSeconds={}",
            config.url,
            percent_encode(version),
            duration.as_secs()
        );
        let lines = timeout(duration, config.request(&url).lines(MAX_WATCH_EVENT_BYTES)).await;
        let lines = lines.map_err(|_| transient_error(ClientError::Timeout(duration).into()))?;
        let lines =
            lines.map_err(|error| WatchError { reason: error.into(), is_permanent: true })?;
        match lines.status {
            StatusCode::OK => Ok(lines),
            status => Err(WatchError {
                reason: ClientError::Status { status, detail: String::new() }.into(),
                is_permanent: status != STATUS_GONE,
            }),
        }
    }

    /// Builds the URL and credentials. Files are re-read each time, because Kubernetes rotates tokens within an hour.
    async fn request_config(&self) -> Result<RequestConfig, ApiError> {
        let KubernetesSource { service, namespace, url, token_file, tls, verify, .. } =
            &self.source;
        // Use the pod's token only with the in-cluster URL, so that a document author cannot have it sent elsewhere.
        let in_cluster_url = if url.is_none() { self.in_cluster.url.as_ref() } else { None };
        let Some(url) = url.as_ref().or(in_cluster_url) else {
            return Err(ApiError::MissingUrl);
        };
        let read_in_cluster = |file: &str| {
            in_cluster_url.map(|_| self.in_cluster.read_service_account_file(file)).transpose()
        };
        let token = match token_file {
            Some(file) => Some(self.secrets.load(file).await?),
            None => read_in_cluster("token")?.map(Secret::from),
        };
        let mut tls = Tls::load(tls, *verify, &self.secrets).await?;
        if tls.authorities.is_none() {
            tls.authorities = read_in_cluster("ca.crt")?.map(Secret::from);
        }
        let namespace = match namespace {
            Some(namespace) => namespace.clone(),
            None => read_in_cluster("namespace")?.unwrap_or_else(|| "default".to_owned()),
        };
        let url = format!(
            "{}/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices?labelSelector=kubernetes.io%2Fservice-name%3D{}",
            url.trim_end_matches('/'),
            percent_encode(&namespace),
            percent_encode(service)
        );
        Ok(RequestConfig { url, token, tls })
    }
}

fn parse_list_response(response: HttpResponse) -> Result<Slices, ApiError> {
    if response.status != StatusCode::OK {
        return Err(status_error(&response).into());
    }
    Ok(Slices::parse_list(&response.into_success_body()?)?)
}

/// Converts a response to an error with the server's message, which names any missing permission.
fn status_error(response: &HttpResponse) -> ClientError {
    let message = parse_json::<Status>(&response.body).map_or_default(|status| status.message);
    let colon = if message.is_empty() { "" } else { ": " };
    ClientError::Status { status: response.status, detail: format!("{colon}{message}") }
}
