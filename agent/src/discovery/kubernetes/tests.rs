use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;

fn slice_json(name: &str, version: u32, endpoints: &Value) -> Value {
    json!({
        "metadata": { "name": name, "resourceVersion": version.to_string(), "labels": { "kubernetes.io/service-name": "web" } },
        "addressType": "IPv4",
        "endpoints": endpoints,
        "ports": [{ "name": "http", "port": 8080, "protocol": "TCP" }, { "name": "metrics", "port": 9090 }],
    })
}

fn list_response(version: u32, items: &Value) -> Vec<u8> {
    json!({ "metadata": { "resourceVersion": version.to_string() }, "items": items })
        .to_string()
        .into()
}

fn watch_event(kind: &str, object: &Value) -> Vec<u8> {
    json!({ "type": kind, "object": object }).to_string().into()
}

/// Formats the real servers as `address:port=weight`, with `!` if unhealthy, followed by the warnings.
fn format_targets(slices: &Slices, port: Option<&str>) -> String {
    let to_text = |found: &Targets| {
        let servers = found.real_servers.iter().map(|it| {
            let unhealthy = if found.unhealthy.contains(&it.socket_addr()) { "!" } else { "" };
            format!("{}={}{unhealthy}", it.socket_addr(), it.weight)
        });
        servers.chain(found.ignored.iter().cloned()).collect::<Vec<_>>().join(" ")
    };
    slices.targets(port).map_or_else(|reason| format!("failed: {reason}"), |found| to_text(&found))
}

#[test]
fn endpoint_conditions_determine_weight_and_health() {
    let targets_for = |all: &[Value]| {
        let endpoint = |(index, conditions): (usize, &Value)| json!({ "addresses": [format!("10.0.0.{}", index + 1)], "conditions": conditions });
        let all = Value::from(all.iter().enumerate().map(endpoint).collect::<Vec<_>>());
        format_targets(
            &Slices::parse_list(&list_response(1, &json!([slice_json("web-a", 1, &all)]))).unwrap(),
            Some("http"),
        )
    };
    let ready = json!({ "ready": true, "serving": true, "terminating": false });
    let terminating = json!({ "ready": false, "serving": true, "terminating": true });
    let terminated = json!({ "ready": false, "serving": false, "terminating": true });
    let starting = json!({ "ready": false, "serving": false });
    let all = [json!({}), ready, terminating.clone(), terminated.clone(), starting.clone()];
    assert_eq!(
        targets_for(&all),
        "10.0.0.1:8080=1 10.0.0.2:8080=1 10.0.0.3:8080=0 10.0.0.5:8080=1!"
    );
    assert_eq!(
        targets_for(&[starting.clone(), terminating]),
        "10.0.0.1:8080=1! 10.0.0.2:8080=1",
        "better than nobody"
    );
    assert_eq!(targets_for(&[starting, terminated]), "10.0.0.1:8080=1!");
}

#[test]
fn slices_of_one_service_are_merged() {
    let single_endpoint = |address: &str, ready: bool| json!([{ "addresses": [address], "conditions": { "ready": ready } }]);
    let mut weighted = slice_json("web-b", 2, &single_endpoint("10.0.0.2", true));
    weighted["metadata"]["labels"]["lvsmesh/weight"] = json!("5");
    weighted["ports"] = json!([{ "name": "http", "port": 81 }]);
    let mut fqdn = slice_json("web-c", 3, &single_endpoint("web.example", true));
    fqdn["addressType"] = json!("FQDN");
    let mut bad_weight = slice_json("web-d", 4, &single_endpoint("10.0.0.4", true));
    bad_weight["metadata"]["labels"]["lvsmesh/weight"] = json!("heavy");
    let moving = [
        slice_json("web-a", 1, &single_endpoint("10.0.0.1", true)),
        slice_json("web-e", 5, &single_endpoint("10.0.0.1", false)),
    ];
    let items = Value::from([&moving[..], &[weighted, fqdn, bad_weight]].concat());
    let slices = Slices::parse_list(&list_response(7, &items)).unwrap();
    insta::assert_snapshot!(
        [Some("http"), None, Some("web")].map(|port| format_targets(&slices, port)).join("\n"),
        @"
    10.0.0.1:8080=1 10.0.0.2:81=5 slice web-c: unsupported address type FQDN slice web-d: invalid label lvsmesh/weight: expected a weight from 0 to 65535
    10.0.0.2:81=5 slice web-a: has several ports (http (8080), metrics (9090)); choose one with `port` slice web-c: has several ports (http (8080), metrics (9090)); choose one with `port` slice web-d: has several ports (http (8080), metrics (9090)); choose one with `port` slice web-e: has several ports (http (8080), metrics (9090)); choose one with `port`
    failed: slice web-a: has no port `web`; it has http (8080), metrics (9090)
    "
    );
    assert_eq!(
        format_targets(&Slices::parse_list(&list_response(7, &Value::Null)).unwrap(), None),
        ""
    );
    assert!(
        Slices::parse_list(b"{}")
            .unwrap_err()
            .to_string()
            .starts_with("invalid response from Kubernetes: ")
    );
}

#[test]
fn watch_events_update_listed_slices() {
    let endpoints_at = |address: &str| json!([{ "addresses": [address] }]);
    let mut slices = Slices::parse_list(&list_response(
        7,
        &json!([slice_json("web-a", 5, &endpoints_at("10.0.0.1"))]),
    ))
    .unwrap();
    let mut apply = |kind: &str, object: &Value| {
        let effect = slices.apply_watch_event(&watch_event(kind, object));
        (effect, slices.resource_version().to_owned(), format_targets(&slices, Some("http")))
    };
    let expected =
        |effect, version: &str, found: &str| (effect, version.to_owned(), found.to_owned());
    let both = "10.0.0.1:8080=1 10.0.0.2:8080=1";
    assert_eq!(
        apply("ADDED", &slice_json("web-b", 8, &endpoints_at("10.0.0.2"))),
        expected(WatchEvent::Changed, "8", both)
    );
    let same_endpoints = slice_json("web-b", 9, &endpoints_at("10.0.0.2"));
    assert_eq!(
        apply("MODIFIED", &same_endpoints),
        expected(WatchEvent::Unchanged, "9", both),
        "nothing that matters"
    );
    let bookmark = json!({ "kind": "EndpointSlice", "metadata": { "resourceVersion": "12" } });
    assert_eq!(apply("BOOKMARK", &bookmark), expected(WatchEvent::Unchanged, "12", both));
    let deleted = slice_json("web-a", 13, &endpoints_at("10.0.0.1"));
    assert_eq!(apply("DELETED", &deleted), expected(WatchEvent::Changed, "13", "10.0.0.2:8080=1"));
    let expired = json!({ "kind": "Status", "code": 410, "reason": "Expired", "message": "too old resource version" });
    assert_eq!(
        apply("ERROR", &expired).0,
        WatchEvent::RelistNeeded("410 too old resource version".to_owned())
    );
    assert_matches!(slices.apply_watch_event(b"<html>"), WatchEvent::RelistNeeded(_));
}

/// Mock API server. Serves `list_response` and streams the watch events that the test sends.
#[derive(Clone, Default)]
struct MockApiServer(Arc<Mutex<MockState>>);

#[derive(Default)]
struct MockState {
    list_response: Vec<u8>,
    list_request_count: usize,
    /// Namespace of the last list request.
    namespace: String,
    /// Starting resource version of each watch request.
    watched_versions: Vec<String>,
    event_sender: Option<mpsc::UnboundedSender<Vec<u8>>>,
    /// If set, watch requests fail with this status.
    watch_error: Option<StatusCode>,
}

impl MockApiServer {
    fn with_state<T>(&self, f: impl FnOnce(&mut MockState) -> T) -> T {
        f(&mut self.0.lock().unwrap())
    }

    fn send_event(&self, kind: &str, object: &Value) {
        let line = [watch_event(kind, object), b"\n".to_vec()].concat();
        self.with_state(|inner| {
            inner.event_sender.as_ref().expect("somebody watches").send(line).unwrap();
        });
    }

    async fn start(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let path = "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices";
        let router = Router::new().route(path, get(handle_request)).with_state(self.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        url
    }
}

async fn handle_request(
    State(mock): State<MockApiServer>,
    Path(namespace): Path<String>,
    Query(query): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Response {
    if headers.get(AUTHORIZATION).is_none_or(|token| token != "Bearer open") {
        let error =
            json!({ "kind": "Status", "message": "endpointslices is forbidden", "code": 403 });
        return (StatusCode::FORBIDDEN, error.to_string()).into_response();
    }
    assert_eq!(query["labelSelector"], "kubernetes.io/service-name=web");
    if !query.contains_key("watch") {
        return mock.with_state(|inner| {
            inner.list_request_count += 1;
            inner.namespace = namespace;
            inner.list_response.clone().into_response()
        });
    }
    assert_eq!(query["allowWatchBookmarks"], "true");
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let watch_error = mock.with_state(|inner| {
        inner.watched_versions.push(query["resourceVersion"].clone());
        inner.event_sender = Some(sender);
        inner.watch_error
    });
    if let Some(status) = watch_error {
        return status.into_response();
    }
    let body = futures_util::stream::poll_fn(move |context| {
        receiver
            .poll_recv(context)
            .map(|line| line.map(|line| Ok::<_, std::io::Error>(Bytes::from(line))))
    });
    Body::from_stream(body).into_response()
}

fn sample_source(url: Option<String>, token_file: Option<String>) -> KubernetesSource {
    KubernetesSource {
        service: "web".into(),
        namespace: None,
        port: Some("http".into()),
        url,
        token_file,
        tls: lvsmesh_core::model::TlsFiles::default(),
        verify: true,
    }
}

fn format_snapshot(result: Result<Targets, KubernetesError>) -> String {
    let to_text = |found: Targets| {
        found
            .real_servers
            .iter()
            .map(|it| format!("{}={}", it.address, it.weight))
            .collect::<Vec<_>>()
            .join(" ")
    };
    result.map_or_else(|error| error.to_string(), to_text)
}

#[tokio::test]
async fn service_is_listed_once_then_watched() {
    let mock = MockApiServer::default();
    let endpoints_at = |address: &str| json!([{ "addresses": [address] }]);
    mock.with_state(|inner| {
        inner.list_response =
            list_response(7, &json!([slice_json("web-a", 5, &endpoints_at("10.0.0.1"))]));
    });
    let url = mock.start().await;
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    std::fs::write(&token, "shut").unwrap();
    let (secrets, outside) = (
        Secrets::below(directory.path()),
        InClusterConfig { url: None, service_account_dir: "/".into() },
    );
    let source = sample_source(Some(url.clone()), Some(token.display().to_string()));
    let mut web = Kubernetes::with_in_cluster_config(outside, &source, &secrets);
    let refused = format!("kubernetes at {url}: HTTP 403 Forbidden: endpointslices is forbidden");
    assert_eq!(format_snapshot(web.snapshot().await), refused);
    std::fs::write(&token, "open").unwrap();
    assert_eq!(format_snapshot(web.snapshot().await), "10.0.0.1=1");
    assert_eq!(mock.with_state(|inner| inner.namespace.clone()), "default");

    let wait_for_watches = async |count: usize| {
        for _ in 0..600 {
            if mock.with_state(|inner| inner.watched_versions.len() == count) {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("watched from {:?}", mock.with_state(|inner| inner.watched_versions.clone()));
    };
    // Three changes produce one snapshot, and a bookmark is not a change.
    tokio::join!(web.wait_until_due(), async {
        wait_for_watches(1).await;
        mock.send_event("BOOKMARK", &json!({ "metadata": { "resourceVersion": "20" } }));
        mock.send_event("ADDED", &slice_json("web-b", 21, &endpoints_at("10.0.0.2")));
        mock.send_event("ADDED", &slice_json("web-c", 22, &endpoints_at("10.0.0.3")));
        mock.send_event("DELETED", &slice_json("web-a", 23, &endpoints_at("10.0.0.1")));
    });
    assert_eq!(format_snapshot(web.snapshot().await), "10.0.0.2=1 10.0.0.3=1");

    // The server ends the watch, as it does every minute. The next watch resumes from the last version.
    tokio::join!(web.wait_until_due(), async {
        mock.with_state(|inner| inner.event_sender = None);
        wait_for_watches(2).await;
        mock.send_event("DELETED", &slice_json("web-b", 24, &endpoints_at("10.0.0.2")));
    });
    assert_eq!(format_snapshot(web.snapshot().await), "10.0.0.3=1");
    assert_eq!(
        mock.with_state(|inner| (inner.list_request_count, inner.watched_versions.clone())),
        (1, vec!["7".into(), "23".into()])
    );

    // An expired resource version causes a relist.
    mock.with_state(|inner| {
        inner.list_response =
            list_response(90, &json!([slice_json("web-d", 88, &endpoints_at("10.0.0.4"))]));
    });
    tokio::join!(web.wait_until_due(), async {
        mock.send_event("ERROR", &json!({ "kind": "Status", "code": 410, "message": "too old" }));
    });
    assert_eq!(format_snapshot(web.snapshot().await), "10.0.0.4=1");
    mock.with_state(|inner| inner.watch_error = Some(StatusCode::GONE));
    web.wait_until_due().await;
    mock.with_state(|inner| inner.watch_error = None);
    assert_eq!(format_snapshot(web.snapshot().await), "10.0.0.4=1");
    assert_eq!(
        mock.with_state(|inner| (inner.list_request_count, inner.watched_versions.len())),
        (3, 3)
    );
}

#[tokio::test]
async fn agent_in_pod_uses_in_cluster_config() {
    let mock = MockApiServer::default();
    let only = slice_json("web-a", 5, &json!([{ "addresses": ["10.0.0.1"] }]));
    mock.with_state(|inner| inner.list_response = list_response(7, &json!([only])));
    let url = mock.start().await;
    let account = tempfile::tempdir().unwrap();
    for (file, text) in [("token", "open\n"), ("ca.crt", "-----BEGIN"), ("namespace", "shop")] {
        std::fs::write(account.path().join(file), text).unwrap();
    }
    let secrets = Secrets::below(&account.path().join("secrets"));
    let fetch = async |in_cluster_url: Option<&String>, configured_url: Option<&String>| {
        let in_cluster = InClusterConfig {
            url: in_cluster_url.cloned(),
            service_account_dir: account.path().to_owned(),
        };
        format_snapshot(
            Kubernetes::with_in_cluster_config(
                in_cluster,
                &sample_source(configured_url.cloned(), None),
                &secrets,
            )
            .snapshot()
            .await,
        )
    };
    assert_eq!(fetch(Some(&url), None).await, "10.0.0.1=1");
    assert_eq!(mock.with_state(|inner| inner.namespace.clone()), "shop");
    assert_eq!(
        fetch(None, None).await,
        "kubernetes: `url` is required because this agent does not run in a Kubernetes pod"
    );
    // The pod's token is never sent to a URL from the document.
    let refused = format!("kubernetes at {url}: HTTP 403 Forbidden: endpointslices is forbidden");
    assert_eq!(fetch(Some(&url), Some(&url)).await, refused);
}
