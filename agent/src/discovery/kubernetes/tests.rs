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

fn slice(name: &str, version: u32, endpoints: &Value) -> Value {
    json!({
        "metadata": { "name": name, "resourceVersion": version.to_string(), "labels": { "kubernetes.io/service-name": "web" } },
        "addressType": "IPv4",
        "endpoints": endpoints,
        "ports": [{ "name": "http", "port": 8080, "protocol": "TCP" }, { "name": "metrics", "port": 9090 }],
    })
}

fn list(version: u32, items: &Value) -> Vec<u8> {
    json!({ "metadata": { "resourceVersion": version.to_string() }, "items": items })
        .to_string()
        .into()
}

fn event(kind: &str, object: &Value) -> Vec<u8> {
    json!({ "type": kind, "object": object }).to_string().into()
}

/// Addresses with ports and weights, and what was ignored.
fn shown(slices: &Slices, port: Option<&str>) -> String {
    let told = |found: &Targets| {
        let servers = found.real_servers.iter().map(|it| {
            let unhealthy = if found.unhealthy.contains(&it.socket_addr()) { "!" } else { "" };
            format!("{}={}{unhealthy}", it.socket_addr(), it.weight)
        });
        servers.chain(found.ignored.iter().cloned()).collect::<Vec<_>>().join(" ")
    };
    slices.targets(port).map_or_else(|reason| format!("failed: {reason}"), |found| told(&found))
}

#[test]
fn endpoints_serve_as_their_conditions_say() {
    let endpoints = |all: &[Value]| {
        let one = |(index, conditions): (usize, &Value)| json!({ "addresses": [format!("10.0.0.{}", index + 1)], "conditions": conditions });
        let all = Value::from(all.iter().enumerate().map(one).collect::<Vec<_>>());
        shown(&Slices::listed(&list(1, &json!([slice("web-a", 1, &all)]))).unwrap(), Some("http"))
    };
    let ready = json!({ "ready": true, "serving": true, "terminating": false });
    let stops = json!({ "ready": false, "serving": true, "terminating": true });
    let stopped = json!({ "ready": false, "serving": false, "terminating": true });
    let starts = json!({ "ready": false, "serving": false });
    let all = [json!({}), ready, stops.clone(), stopped.clone(), starts.clone()];
    assert_eq!(endpoints(&all), "10.0.0.1:8080=1 10.0.0.2:8080=1 10.0.0.3:8080=0 10.0.0.5:8080=1!");
    assert_eq!(
        endpoints(&[starts.clone(), stops]),
        "10.0.0.1:8080=1! 10.0.0.2:8080=1",
        "better than nobody"
    );
    assert_eq!(endpoints(&[starts, stopped]), "10.0.0.1:8080=1!");
}

#[test]
fn slices_of_one_service_are_one_set() {
    let one = |address: &str, ready: bool| json!([{ "addresses": [address], "conditions": { "ready": ready } }]);
    let mut weighed = slice("web-b", 2, &one("10.0.0.2", true));
    weighed["metadata"]["labels"]["lvsmesh/weight"] = json!("5");
    weighed["ports"] = json!([{ "name": "http", "port": 81 }]);
    let mut named = slice("web-c", 3, &one("web.example", true));
    named["addressType"] = json!("FQDN");
    let mut other = slice("web-d", 4, &one("10.0.0.4", true));
    other["metadata"]["labels"]["lvsmesh/weight"] = json!("heavy");
    let moving =
        [slice("web-a", 1, &one("10.0.0.1", true)), slice("web-e", 5, &one("10.0.0.1", false))];
    let items = Value::from([&moving[..], &[weighed, named, other]].concat());
    let slices = Slices::listed(&list(7, &items)).unwrap();
    insta::assert_snapshot!(
        [Some("http"), None, Some("web")].map(|port| shown(&slices, port)).join("\n"),
        @"
    10.0.0.1:8080=1 10.0.0.2:81=5 slice web-c: unsupported address type FQDN slice web-d: invalid label lvsmesh/weight: expected a weight from 0 to 65535
    10.0.0.2:81=5 slice web-a: has several ports (http (8080), metrics (9090)); choose one with `port` slice web-c: has several ports (http (8080), metrics (9090)); choose one with `port` slice web-d: has several ports (http (8080), metrics (9090)); choose one with `port` slice web-e: has several ports (http (8080), metrics (9090)); choose one with `port`
    failed: slice web-a: has no port `web`; it has http (8080), metrics (9090)
    "
    );
    assert_eq!(shown(&Slices::listed(&list(7, &Value::Null)).unwrap(), None), "");
    assert!(Slices::listed(b"{}").unwrap_err().starts_with("invalid response from Kubernetes: "));
}

#[test]
fn a_watch_changes_what_was_listed() {
    let at = |address: &str| json!([{ "addresses": [address] }]);
    let mut slices =
        Slices::listed(&list(7, &json!([slice("web-a", 5, &at("10.0.0.1"))]))).unwrap();
    let mut hear = |kind: &str, object: &Value| {
        let heard = slices.hear(&event(kind, object));
        (heard, slices.version().to_owned(), shown(&slices, Some("http")))
    };
    let now = |heard, version: &str, found: &str| (heard, version.to_owned(), found.to_owned());
    let both = "10.0.0.1:8080=1 10.0.0.2:8080=1";
    assert_eq!(
        hear("ADDED", &slice("web-b", 8, &at("10.0.0.2"))),
        now(WatchEvent::Change, "8", both)
    );
    let again = slice("web-b", 9, &at("10.0.0.2"));
    assert_eq!(
        hear("MODIFIED", &again),
        now(WatchEvent::Nothing, "9", both),
        "nothing that matters"
    );
    let bookmark = json!({ "kind": "EndpointSlice", "metadata": { "resourceVersion": "12" } });
    assert_eq!(hear("BOOKMARK", &bookmark), now(WatchEvent::Nothing, "12", both));
    let gone = slice("web-a", 13, &at("10.0.0.1"));
    assert_eq!(hear("DELETED", &gone), now(WatchEvent::Change, "13", "10.0.0.2:8080=1"));
    let old = json!({ "kind": "Status", "code": 410, "reason": "Expired", "message": "too old resource version" });
    assert_eq!(hear("ERROR", &old).0, WatchEvent::Lost("410 too old resource version".to_owned()));
    assert!(matches!(slices.hear(b"<html>"), WatchEvent::Lost(_)));
}

/// A small API server: whatever is in `listed`, and a watch whose lines come from the test.
#[derive(Clone, Default)]
struct Mock(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    listed: Vec<u8>,
    lists: usize,
    /// That was asked for last.
    namespace: String,
    /// The versions from which it was watched.
    watched: Vec<String>,
    lines: Option<mpsc::UnboundedSender<Vec<u8>>>,
    /// What watches get.
    refuses: Option<StatusCode>,
}

impl Mock {
    fn with<T>(&self, f: impl FnOnce(&mut Inner) -> T) -> T {
        f(&mut self.0.lock().unwrap())
    }

    fn say(&self, kind: &str, object: &Value) {
        let line = [event(kind, object), b"\n".to_vec()].concat();
        self.with(|inner| inner.lines.as_ref().expect("somebody watches").send(line).unwrap());
    }

    async fn start(&self) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let path = "/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices";
        let router = Router::new().route(path, get(answer)).with_state(self.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        url
    }
}

async fn answer(
    State(mock): State<Mock>,
    Path(namespace): Path<String>,
    Query(asked): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Response {
    if headers.get(AUTHORIZATION).is_none_or(|token| token != "Bearer open") {
        let why =
            json!({ "kind": "Status", "message": "endpointslices is forbidden", "code": 403 });
        return (StatusCode::FORBIDDEN, why.to_string()).into_response();
    }
    assert_eq!(asked["labelSelector"], "kubernetes.io/service-name=web");
    if !asked.contains_key("watch") {
        return mock.with(|inner| {
            inner.lists += 1;
            inner.namespace = namespace;
            inner.listed.clone().into_response()
        });
    }
    assert_eq!(asked["allowWatchBookmarks"], "true");
    let (lines, mut said) = mpsc::unbounded_channel();
    let refused = mock.with(|inner| {
        inner.watched.push(asked["resourceVersion"].clone());
        inner.lines = Some(lines);
        inner.refuses
    });
    if let Some(status) = refused {
        return status.into_response();
    }
    let body = futures_util::stream::poll_fn(move |context| {
        said.poll_recv(context)
            .map(|line| line.map(|line| Ok::<_, std::io::Error>(Bytes::from(line))))
    });
    Body::from_stream(body).into_response()
}

fn source(url: Option<String>, token_file: Option<String>) -> KubernetesSource {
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

fn found(answer: Result<Targets, String>) -> String {
    let told = |found: Targets| {
        found
            .real_servers
            .iter()
            .map(|it| format!("{}={}", it.address, it.weight))
            .collect::<Vec<_>>()
            .join(" ")
    };
    answer.map_or_else(|reason| reason, told)
}

#[tokio::test]
async fn a_service_is_listed_once_and_then_watched() {
    let mock = Mock::default();
    let at = |address: &str| json!([{ "addresses": [address] }]);
    mock.with(|inner| inner.listed = list(7, &json!([slice("web-a", 5, &at("10.0.0.1"))])));
    let url = mock.start().await;
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    std::fs::write(&token, "shut").unwrap();
    let (secrets, outside) =
        (Secrets::below(directory.path()), InCluster { url: None, account: "/".into() });
    let source = source(Some(url.clone()), Some(token.display().to_string()));
    let mut web = Kubernetes::within(outside, &source, &secrets);
    let refused = format!("kubernetes at {url}: HTTP 403 Forbidden: endpointslices is forbidden");
    assert_eq!(found(web.snapshot().await), refused);
    std::fs::write(&token, "open").unwrap();
    assert_eq!(found(web.snapshot().await), "10.0.0.1=1");
    assert_eq!(mock.with(|inner| inner.namespace.clone()), "default");

    let watched = async |times: usize| {
        for _ in 0..600 {
            if mock.with(|inner| inner.watched.len() == times) {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("watched from {:?}", mock.with(|inner| inner.watched.clone()));
    };
    // Three changes are one, and a bookmark is none.
    tokio::join!(web.due(), async {
        watched(1).await;
        mock.say("BOOKMARK", &json!({ "metadata": { "resourceVersion": "20" } }));
        mock.say("ADDED", &slice("web-b", 21, &at("10.0.0.2")));
        mock.say("ADDED", &slice("web-c", 22, &at("10.0.0.3")));
        mock.say("DELETED", &slice("web-a", 23, &at("10.0.0.1")));
    });
    assert_eq!(found(web.snapshot().await), "10.0.0.2=1 10.0.0.3=1");

    // The server ends the watch, as it does each minute: the next one begins where that one was.
    tokio::join!(web.due(), async {
        mock.with(|inner| inner.lines = None);
        watched(2).await;
        mock.say("DELETED", &slice("web-b", 24, &at("10.0.0.2")));
    });
    assert_eq!(found(web.snapshot().await), "10.0.0.3=1");
    assert_eq!(
        mock.with(|inner| (inner.lists, inner.watched.clone())),
        (1, vec!["7".into(), "23".into()])
    );

    // That is too long ago: everything is listed again.
    mock.with(|inner| inner.listed = list(90, &json!([slice("web-d", 88, &at("10.0.0.4"))])));
    tokio::join!(web.due(), async {
        mock.say("ERROR", &json!({ "kind": "Status", "code": 410, "message": "too old" }));
    });
    assert_eq!(found(web.snapshot().await), "10.0.0.4=1");
    mock.with(|inner| inner.refuses = Some(StatusCode::GONE));
    web.due().await;
    mock.with(|inner| inner.refuses = None);
    assert_eq!(found(web.snapshot().await), "10.0.0.4=1");
    assert_eq!(mock.with(|inner| (inner.lists, inner.watched.len())), (3, 3));
}

#[tokio::test]
async fn an_agent_in_a_pod_knows_its_kubernetes() {
    let mock = Mock::default();
    let only = slice("web-a", 5, &json!([{ "addresses": ["10.0.0.1"] }]));
    mock.with(|inner| inner.listed = list(7, &json!([only])));
    let url = mock.start().await;
    let account = tempfile::tempdir().unwrap();
    for (file, text) in [("token", "open\n"), ("ca.crt", "-----BEGIN"), ("namespace", "shop")] {
        std::fs::write(account.path().join(file), text).unwrap();
    }
    let secrets = Secrets::below(&account.path().join("secrets"));
    let ask = async |own: Option<&String>, named: Option<&String>| {
        let inside = InCluster { url: own.cloned(), account: account.path().to_owned() };
        found(Kubernetes::within(inside, &source(named.cloned(), None), &secrets).snapshot().await)
    };
    assert_eq!(ask(Some(&url), None).await, "10.0.0.1=1");
    assert_eq!(mock.with(|inner| inner.namespace.clone()), "shop");
    assert_eq!(
        ask(None, None).await,
        "kubernetes: `url` is required because this agent does not run in a Kubernetes pod"
    );
    // Whoever writes the document gets the pod's token sent nowhere.
    let refused = format!("kubernetes at {url}: HTTP 403 Forbidden: endpointslices is forbidden");
    assert_eq!(ask(Some(&url), Some(&url)).await, refused);
}
