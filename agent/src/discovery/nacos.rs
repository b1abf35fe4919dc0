//! Nacos discovery: polls the HTTP API for the enabled instances of a service.

use std::net::IpAddr;
use std::time::Duration;

use http::StatusCode;
use lvsmesh_core::discovery::{InstanceHealth, Instances, Targets, Warnings};
use lvsmesh_core::model::{NacosSource, RealServer, Secret};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::source::Source;
use crate::blocking::queue;
use crate::external_clients::error::ClientError;
use crate::external_clients::http::Request;
use crate::external_clients::http_exchange::{HttpResponse, percent_encode};
use crate::external_clients::secret_files::Secrets;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Enough for 100,000 instances.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// URL paths that list instances, in the v1 and v3 APIs. Nacos 3 may have the v1 API disabled.
const LIST_PATHS: [&str; 2] = ["/v1/ns/instance/list", "/v3/client/ns/instance/list"];
const LOGIN_PATHS: [&str; 2] = ["/v1/auth/login", "/v3/auth/user/login"];

/// Discovery source that polls a Nacos service.
pub(super) struct Nacos {
    source: NacosSource,
    secrets: Secrets,
    /// Access token from the last login. Kept until the server rejects it.
    token: Option<Secret>,
}

#[derive(Debug, thiserror::Error)]
#[error("nacos at {url}: {cause}")]
pub(super) struct NacosError {
    url: String,
    cause: FetchError,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("API not found; `url` usually ends in /nacos")]
    ApiNotFound,
    #[error("authentication required: set `user` and `password_file`")]
    MissingCredentials,
    #[error("login failed for `user` with the password in {password_file}")]
    LoginFailed { password_file: String },
    #[error("HTTP {0}")]
    Status(StatusCode),
    #[error("invalid response from Nacos: {0}")]
    InvalidJson(serde_json::Error),
    #[error("{first_warning}")]
    NoUsableInstance { first_warning: String },
}

#[derive(Debug, Deserialize)]
struct List {
    #[serde(alias = "data")]
    hosts: Vec<Instance>,
    /// Whether the protection threshold is reached: so few instances are healthy that Nacos reports all as healthy.
    #[serde(default, rename = "reachProtectionThreshold")]
    protects: bool,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Instance {
    ip: String,
    port: i64,
    weight: f64,
    healthy: bool,
    enabled: Option<bool>,
    #[serde(default)]
    cluster_name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Login {
    access_token: String,
}

impl Nacos {
    pub(super) fn new(source: &NacosSource, secrets: &Secrets) -> Self {
        Self { source: source.clone(), secrets: secrets.clone(), token: None }
    }

    async fn read_targets(&mut self) -> Result<Targets, FetchError> {
        let response = timeout(REQUEST_TIMEOUT, self.fetch()).await;
        let response = response.map_err(|_| ClientError::Timeout(REQUEST_TIMEOUT))??;
        let clusters = self.source.clusters.clone();
        queue::DISCOVERY.run(response.body.len(), move || parse_list(response, &clusters)).await
    }

    async fn fetch(&mut self) -> Result<HttpResponse, FetchError> {
        let NacosSource { service, group, namespace, .. } = &self.source;
        let mut query =
            format!("?serviceName={}&groupName={}", percent_encode(service), percent_encode(group));
        if let Some(namespace) = namespace {
            query = format!("{query}&namespaceId={}", percent_encode(namespace));
        }
        let mut response = self.send_request(LIST_PATHS, &query, None).await?;
        if is_auth_failure(&response) {
            self.log_in().await?;
            response = self.send_request(LIST_PATHS, &query, None).await?;
        }
        Ok(response)
    }

    async fn log_in(&mut self) -> Result<(), FetchError> {
        self.token = None;
        let (Some(user), Some(file)) = (&self.source.user, &self.source.password_file) else {
            return Err(FetchError::MissingCredentials);
        };
        let password = self.secrets.load(file).await?;
        let form = format!(
            "username={}&password={}",
            percent_encode(user),
            percent_encode(password.expose())
        );
        let response = self.send_request(LOGIN_PATHS, "", Some(form)).await?;
        if is_auth_failure(&response) {
            return Err(FetchError::LoginFailed { password_file: file.clone() });
        }
        self.token = Some(parse_response::<Login>(response)?.access_token.into());
        Ok(())
    }

    /// Sends the request to each of `paths` in turn, until the server supports one.
    async fn send_request(
        &self,
        paths: [&str; 2],
        query: &str,
        form: Option<String>,
    ) -> Result<HttpResponse, FetchError> {
        for path in paths {
            let url = format!("{}{path}{query}", self.source.url.trim_end_matches('/'));
            let tls = (&self.source.tls, self.source.verify);
            let mut request =
                Request::load(url, None, tls, &self.secrets).await?.bearer(self.token.as_ref());
            if let Some(form) = &form {
                request = Request {
                    media_type: "application/x-www-form-urlencoded",
                    ..request.post(form)
                };
            }
            let response = request.fetch(MAX_RESPONSE_BYTES).await?;
            if ![StatusCode::NOT_FOUND, StatusCode::GONE, StatusCode::NOT_IMPLEMENTED]
                .contains(&response.status)
            {
                return Ok(response);
            }
        }
        Err(FetchError::ApiNotFound)
    }
}

impl Source for Nacos {
    type Error = NacosError;

    async fn wait_until_due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, NacosError> {
        let found = self.read_targets().await;
        found.map_err(|cause| NacosError { url: self.source.url.clone(), cause })
    }
}

fn is_auth_failure(response: &HttpResponse) -> bool {
    [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status)
}

fn parse_response<T: DeserializeOwned>(response: HttpResponse) -> Result<T, FetchError> {
    // Omit Nacos's error text: it contains a timestamp, and each distinct reason creates a Raft log entry.
    if response.status != StatusCode::OK {
        return Err(FetchError::Status(response.status));
    }
    serde_json::from_slice(&response.into_success_body()?).map_err(FetchError::InvalidJson)
}

fn parse_list(response: HttpResponse, clusters: &[String]) -> Result<Targets, FetchError> {
    let List { hosts, protects: is_threshold_reached } = parse_response(response)?;
    let found = instances_to_targets(hosts, clusters);
    let mut warnings = found.warnings();
    if let Some(warning) = warnings.kept.first().filter(|_| found.real_servers.is_empty()) {
        return Err(FetchError::NoUsableInstance { first_warning: warning.clone() });
    }
    if is_threshold_reached && !found.real_servers.is_empty() {
        warnings.add(|| {
            "instance health: Nacos has reached its protection threshold and reports all instances as healthy"
                .to_owned()
        });
    }
    Ok(found.with_warnings(warnings))
}

/// Converts instances to real servers. If any weight is fractional, all weights are multiplied by 100.
fn instances_to_targets(mut instances: Vec<Instance>, clusters: &[String]) -> Targets {
    instances.retain(|it| it.enabled != Some(false));
    instances.retain(|it| clusters.is_empty() || clusters.contains(&it.cluster_name));
    let all_integers =
        instances.iter().all(|it| weight_in_hundredths(it.weight).is_multiple_of(100));
    let divisor = if all_integers { 100 } else { 1 };
    // An address can be in several clusters, and Nacos lists those in arbitrary order.
    instances.sort_by(|a, b| a.cluster_name.cmp(&b.cluster_name));
    let mut found = Instances::default();
    let mut invalid = Vec::new();
    for Instance { ip, port, weight, healthy, .. } in instances {
        match (ip.trim_matches(['[', ']']).parse::<IpAddr>(), u16::try_from(port)) {
            (Ok(address), Ok(port @ 1..)) => {
                let health =
                    if healthy { InstanceHealth::Healthy } else { InstanceHealth::Failing };
                let weight = weight_in_hundredths(weight) / divisor;
                found.add(RealServer::new(address, port, weight), health);
            }
            _ => invalid.push((ip, port)),
        }
    }
    // Nacos lists instances in arbitrary order.
    invalid.sort_unstable();
    let mut warnings = Warnings::default();
    for (ip, port) in invalid {
        warnings.add(|| format!("invalid instance address {ip:?}, port {port}"));
    }
    found.into_targets().with_warnings(warnings)
}

/// Converts a Nacos weight (0, or 0.01 to 10000) to hundredths.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped before")]
fn weight_in_hundredths(weight: f64) -> u32 {
    (weight.clamp(0.0, 10_000.0) * 100.0).round() as u32
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;
    use axum::routing::{get, post};
    use axum::{Json, Router};
    use lvsmesh_core::model::TlsFiles;
    use serde_json::{Value, json};
    use tokio::net::TcpListener;

    use super::*;

    fn instance(ip: &str, weight: f64) -> Value {
        json!({ "ip": ip, "port": 80, "weight": weight, "healthy": true, "clusterName": "A" })
    }

    #[test]
    fn unusable_instances_are_skipped_and_fractional_weights_scaled() {
        let weights_with = |key: &str, value: Value| {
            let mut other = instance("10.0.0.2", 3.0);
            other[key] = value;
            let both = serde_json::from_value(json!([instance("10.0.0.1", 2.0), other])).unwrap();
            let found = instances_to_targets(both, &["A".to_owned()]);
            (
                found.real_servers.iter().map(|it| it.weight).collect::<Vec<u32>>(),
                found.ignored.len(),
            )
        };
        assert_eq!(weights_with("enabled", json!(true)), (vec![2, 3], 0));
        assert_eq!(weights_with("weight", json!(0.07)), (vec![200, 7], 0));
        assert_eq!(weights_with("weight", json!(-1)), (vec![2, 0], 0));
        assert_eq!(weights_with("enabled", json!(false)), (vec![2], 0));
        assert_eq!(weights_with("healthy", json!(false)), (vec![2, 3], 0));
        assert_eq!(weights_with("clusterName", json!("B")), (vec![2], 0));
        assert_eq!(weights_with("ip", json!("web.example")), (vec![2], 1));
        assert_eq!(weights_with("port", json!(70_000)), (vec![2], 1));
    }

    #[test]
    fn healthy_duplicate_of_the_first_cluster_decides_in_any_order() {
        let mut listed = [("A", 1.0, false), ("B", 2.0, true), ("C", 3.0, true)].map(|(cluster, weight, healthy)| {
            json!({ "ip": "10.0.0.1", "port": 80, "weight": weight, "healthy": healthy, "clusterName": cluster })
        });
        for _ in 0..3 {
            listed.rotate_left(1);
            let found = instances_to_targets(serde_json::from_value(json!(listed)).unwrap(), &[]);
            assert_eq!(found.real_servers, [RealServer::new([10, 0, 0, 1].into(), 80, 2)]);
            assert!(found.unhealthy.is_empty());
        }
    }

    #[test]
    fn the_same_invalid_instances_are_named_in_any_order() {
        let convert = |instances: &[Value]| {
            instances_to_targets(serde_json::from_value(instances.into()).unwrap(), &[])
        };
        let mut instances: Vec<_> =
            (0..250).map(|number| instance(&format!("web-{number}"), 1.0)).collect();
        let found = convert(&instances);
        assert_eq!((found.ignored.len(), found.more_ignored), (100, 150));
        instances.reverse();
        assert_eq!(convert(&instances), found);
    }

    /// `tests/netns/integrations/discovery.rs` tests the v1 API against an actual Nacos server.
    #[tokio::test]
    async fn v3_only_server_is_queried_after_login() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let list = async |headers: HeaderMap| match headers.get("authorization") {
            Some(token) if token == "Bearer open" => {
                Ok(Json(json!({ "code": 0, "data": [instance("10.0.0.1", 2.0)] })))
            }
            _ => Err(StatusCode::FORBIDDEN),
        };
        let login = async |form: String| match form.as_str() {
            "username=ann&password=a%26b" => Ok(Json(json!({ "accessToken": "open" }))),
            _ => Err(StatusCode::FORBIDDEN),
        };
        let router =
            Router::new().route(LIST_PATHS[1], get(list)).route(LOGIN_PATHS[1], post(login));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("password").display().to_string();
        let source = NacosSource {
            service: "web".into(),
            url: url.clone(),
            group: "shop".into(),
            namespace: None,
            clusters: Vec::new(),
            user: Some("ann".into()),
            password_file: Some(file.clone()),
            verify: true,
            interval: Duration::from_secs(1),
            tls: TlsFiles::default(),
        };
        let mut nacos = Nacos::new(&source, &Secrets::below(directory.path()));
        std::fs::write(&file, "wrong\n").unwrap();
        let refused =
            format!("nacos at {url}: login failed for `user` with the password in {file}");
        assert_eq!(nacos.snapshot().await.unwrap_err().to_string(), refused);
        std::fs::write(&file, "a&b\n").unwrap();
        nacos.token = Some("ended".into());
        let found = nacos.snapshot().await.unwrap().real_servers;
        assert_eq!(found, [RealServer::new([10, 0, 0, 1].into(), 80, 2)]);
    }
}
