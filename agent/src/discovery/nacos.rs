//! Real servers from a Nacos: the instances of a service that are enabled there, asked for over its HTTP API.

use std::net::IpAddr;
use std::time::Duration;

use http::StatusCode;
use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::{NacosSource, RealServer, Secret};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::source::Source;
use crate::external_clients::http::Request;
use crate::external_clients::http_exchange::{HttpResponse, encoded};
use crate::external_clients::secret_files::Secrets;

/// An answer that is not there by then is taken for a failure.
const PATIENCE: Duration = Duration::from_secs(10);

/// Of an answer, in bytes: a hundred thousand instances take less.
const MOST: usize = 64 << 20;

/// Paths in the first API, and in that of Nacos 3, which may have the first one turned off.
const LIST: [&str; 2] = ["/v1/ns/instance/list", "/v3/client/ns/instance/list"];
const LOGIN: [&str; 2] = ["/v1/auth/login", "/v3/auth/user/login"];

/// A service that is asked for again and again.
pub(super) struct Nacos {
    source: NacosSource,
    secrets: Secrets,
    /// Of the last login; kept until it is refused.
    token: Option<Secret>,
}

#[derive(Debug, Deserialize)]
struct List {
    #[serde(alias = "data")]
    hosts: Vec<Instance>,
    /// Too few are healthy, so that Nacos reports all as healthy.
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

    async fn fetch(&mut self) -> Result<Targets, String> {
        let NacosSource { service, group, namespace, .. } = &self.source;
        let mut query = format!("?serviceName={}&groupName={}", encoded(service), encoded(group));
        if let Some(namespace) = namespace {
            query = format!("{query}&namespaceId={}", encoded(namespace));
        }
        let mut answer = self.ask(LIST, &query, None).await?;
        if is_refusal(&answer) {
            self.log_in().await?;
            answer = self.ask(LIST, &query, None).await?;
        }
        let List { hosts, protects } = read(answer)?;
        let mut found = targets(hosts, &self.source.clusters);
        if protects && !found.real_servers.is_empty() {
            found.ignored.push("instance health: Nacos has reached its protection threshold and reports all instances as healthy".to_owned());
        }
        match found.ignored.first() {
            Some(why) if found.real_servers.is_empty() => Err(why.clone()),
            Some(_) | None => Ok(found),
        }
    }

    async fn log_in(&mut self) -> Result<(), String> {
        self.token = None;
        let (Some(user), Some(file)) = (&self.source.user, &self.source.password_file) else {
            return Err("authentication required: set `user` and `password_file`".to_owned());
        };
        let password = self.secrets.read(file)?;
        let form = format!("username={}&password={}", encoded(user), encoded(password.expose()));
        let answer = self.ask(LOGIN, "", Some(form)).await?;
        if is_refusal(&answer) {
            return Err(format!("login failed for `user` with the password in {file}"));
        }
        self.token = Some(read::<Login>(answer)?.access_token.into());
        Ok(())
    }

    /// Asks at the first of these paths that it has.
    async fn ask(
        &self,
        paths: [&str; 2],
        query: &str,
        form: Option<String>,
    ) -> Result<HttpResponse, String> {
        for path in paths {
            let url = format!("{}{path}{query}", self.source.url.trim_end_matches('/'));
            let tls = (&self.source.tls, self.source.verify);
            let mut request =
                Request::with_files(url, None, tls, &self.secrets)?.bearer(self.token.as_ref());
            if let Some(form) = &form {
                request = Request {
                    media_type: "application/x-www-form-urlencoded",
                    ..request.post(form)
                };
            }
            let answer = request.answer(MOST).await?;
            if ![StatusCode::NOT_FOUND, StatusCode::GONE, StatusCode::NOT_IMPLEMENTED]
                .contains(&answer.status)
            {
                return Ok(answer);
            }
        }
        Err("API not found; `url` usually ends in /nacos".to_owned())
    }
}

impl Source for Nacos {
    async fn due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        let found = timeout(PATIENCE, self.fetch()).await;
        let found = found.unwrap_or_else(|_| Err(format!("no response within {PATIENCE:?}")));
        found.map_err(|reason| format!("nacos at {}: {reason}", self.source.url))
    }
}

fn is_refusal(answer: &HttpResponse) -> bool {
    [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&answer.status)
}

fn read<T: DeserializeOwned>(answer: HttpResponse) -> Result<T, String> {
    // Its own words for a failure have the time in them, and each new reason is an entry of the log.
    if answer.status != StatusCode::OK {
        return Err(format!("HTTP {}", answer.status));
    }
    serde_json::from_slice(&answer.page()?)
        .map_err(|error| format!("invalid response from Nacos: {error}"))
}

/// Instances that can be real servers. If any weight has a fraction, all are counted in hundredths.
fn targets(mut instances: Vec<Instance>, clusters: &[String]) -> Targets {
    instances.retain(|it| it.enabled != Some(false));
    instances.retain(|it| clusters.is_empty() || clusters.contains(&it.cluster_name));
    let whole = instances.iter().all(|it| hundredths(it.weight).is_multiple_of(100));
    let unit = if whole { 100 } else { 1 };
    let mut targets = Targets::default();
    for Instance { ip, port, weight, healthy, .. } in instances {
        match (ip.trim_matches(['[', ']']).parse::<IpAddr>(), u16::try_from(port)) {
            (Ok(address), Ok(port @ 1..)) => {
                if !healthy {
                    targets.unhealthy.insert((address, port).into());
                }
                targets.real_servers.push(RealServer::new(
                    address,
                    port,
                    hundredths(weight) / unit,
                ));
            }
            _ => targets.ignored.push(format!("invalid instance address {ip:?}, port {port}")),
        }
    }
    // It lists them in any order.
    targets.ignored.sort_unstable();
    targets
}

/// Nacos allows 0, and 0.01 to 10000.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped before")]
fn hundredths(weight: f64) -> u32 {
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
    fn only_instances_that_serve_count_and_fractions_keep_their_proportions() {
        let with = |key: &str, value: Value| {
            let mut other = instance("10.0.0.2", 3.0);
            other[key] = value;
            let both = serde_json::from_value(json!([instance("10.0.0.1", 2.0), other])).unwrap();
            let found = targets(both, &["A".to_owned()]);
            (
                found.real_servers.iter().map(|it| it.weight).collect::<Vec<u32>>(),
                found.ignored.len(),
            )
        };
        assert_eq!(with("enabled", json!(true)), (vec![2, 3], 0));
        assert_eq!(with("weight", json!(0.07)), (vec![200, 7], 0));
        assert_eq!(with("weight", json!(-1)), (vec![2, 0], 0));
        assert_eq!(with("enabled", json!(false)), (vec![2], 0));
        assert_eq!(with("healthy", json!(false)), (vec![2, 3], 0));
        assert_eq!(with("clusterName", json!("B")), (vec![2], 0));
        assert_eq!(with("ip", json!("web.example")), (vec![2], 1));
        assert_eq!(with("port", json!(70_000)), (vec![2], 1));
    }

    /// `tests/netns/integrations/discovery.rs` has a real server, with the first API.
    #[tokio::test]
    async fn a_server_with_only_the_third_api_answers_after_a_login() {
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
        let router = Router::new().route(LIST[1], get(list)).route(LOGIN[1], post(login));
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
        assert_eq!(nacos.snapshot().await.unwrap_err(), refused);
        std::fs::write(&file, "a&b\n").unwrap();
        nacos.token = Some("ended".into());
        let found = nacos.snapshot().await.unwrap().real_servers;
        assert_eq!(found, [RealServer::new([10, 0, 0, 1].into(), 80, 2)]);
    }
}
