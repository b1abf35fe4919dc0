use lvsmesh_core::model::TlsFiles;
use lvsmesh_core::model::WebhookFormat;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::Path;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use lvsmesh_core::model::WebhookUrl;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::*;
use crate::fixtures::{LVS_2, TestFleet, WEB_1, document};

/// Applies what is proposed, as the log would.
#[derive(Clone)]
struct Log {
    fleet: Arc<Mutex<TestFleet>>,
    state: watch::Sender<Applied>,
}

impl Proposer for Log {
    async fn propose(&self, command: Command) -> Result<(), String> {
        let mut fleet = self.fleet.lock().unwrap();
        fleet.run(command);
        self.state.send_replace(fleet.applied());
        Ok(())
    }
}

/// Path, token, and body of each post.
type Posts = Arc<Mutex<Vec<(String, String, Value)>>>;

/// A web server that refuses the first post to `/shut`, events at `/small`, and a lost node at `/picky`.
async fn server() -> (String, Posts) {
    let posts = Posts::default();
    let seen = Arc::clone(&posts);
    let take = async move |Path(path): Path<String>, headers: HeaderMap, body: String| {
        let token = headers.get(AUTHORIZATION).map_or("", |token| token.to_str().unwrap());
        let mut posts = seen.lock().unwrap();
        let refused = path == "shut" && posts.iter().all(|(other, _, _)| *other != path);
        let rejected = (path == "small" && body.contains("\"kind\""))
            || (path == "picky" && body.contains(" lost"));
        posts.push((path, token.to_owned(), serde_json::from_str(&body).unwrap()));
        match (refused, rejected) {
            (true, _) => StatusCode::SERVICE_UNAVAILABLE,
            (false, true) => StatusCode::BAD_REQUEST,
            (false, false) => StatusCode::NO_CONTENT,
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().route("/{path}", post(take));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, posts)
}

#[tokio::test]
async fn each_webhook_is_told_everything_whatever_becomes_of_the_others() {
    let (url, posts) = server().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token");
    std::fs::write(&file, "open sesame\nmore\n").unwrap();
    let hook = |path: &str, token: bool| Webhook {
        url: WebhookUrl::Inline(format!("{url}/{path}")),
        token_file: token.then(|| file.to_str().unwrap().to_owned()),
        verify: true,
        format: WebhookFormat::Json,
        tls: TlsFiles::default(),
    };
    let mut fleet = TestFleet::new();
    // What happened before they were there is not for them.
    fleet.run(Command::Seen(vec![Fact::Silent(LVS_2)]));
    let mut document = document();
    document.fleet.notifications.webhooks = vec![hook("open", true), hook("shut", false)];
    fleet.apply(document);
    let (state, seen) = watch::channel(fleet.applied());
    let log = Log { fleet: Arc::new(Mutex::new(fleet)), state };
    let undelivered = DeliveryFailures::default();
    let secrets = Secrets::below(directory.path());
    let duty = tokio::spawn(lead(
        log.clone(),
        seen.clone(),
        undelivered.clone(),
        secrets,
        Observer::default(),
    ));

    for fact in [Fact::Answers(LVS_2), Fact::Silent(WEB_1)] {
        log.propose(Command::Seen(vec![fact])).await.unwrap();
    }
    let told = |state: &State, path: &str| {
        state.events().reported_state().told.get(&format!("{url}/{path}")).map(|told| told.done)
    };
    let until = async |path: &str| {
        let mut seen = seen.clone();
        let told = seen.wait_for(|applied| told(&applied.state, path) == Some(3));
        timeout(Duration::from_secs(60), told).await.expect("told in time").unwrap();
    };
    until("open").await;
    // The other one has refused by now, or will.
    until("shut").await;
    assert_eq!(undelivered.untold(), [""; 0]);
    duty.abort();

    let posts = posts.lock().unwrap().clone();
    let paths: Vec<&str> = posts.iter().map(|(path, _, _)| path.as_str()).collect();
    assert_eq!(paths.iter().filter(|path| **path == "open").count(), 1, "{paths:?}");
    assert_eq!(paths.iter().filter(|path| **path == "shut").count(), 2, "{paths:?}");
    let (_, _, first) = &posts[0];
    for (path, token, body) in &posts {
        assert_eq!(token, if path == "open" { "Bearer open sesame" } else { "" });
        assert_eq!(body, first, "the same message to each, and again");
    }
    assert_eq!(first["subject"], "blue: node web-1 lost, node lvs-2 back");
    let events = first["events"].as_array().unwrap();
    let kinds: Vec<&str> = events.iter().map(|event| event["kind"].as_str().unwrap()).collect();
    assert_eq!(kinds, ["node-back", "node-lost"]);
    assert_eq!(events[1]["node"], "web-1");
    assert_eq!(events[1]["number"], 3);
}

#[tokio::test]
async fn a_rejected_message_is_shortened_or_dropped_and_blocks_no_other() {
    let (url, posts) = server().await;
    let name = |path: &str| format!("{url}/{path}");
    let hook = |path| Webhook {
        url: WebhookUrl::Inline(name(path)),
        token_file: None,
        verify: true,
        format: WebhookFormat::Json,
        tls: TlsFiles::default(),
    };
    let (mut fleet, mut document) = (TestFleet::new(), document());
    document.fleet.notifications.webhooks = vec![hook("small"), hook("picky")];
    fleet.apply(document);
    let (state, seen) = watch::channel(fleet.applied());
    let log = Log { fleet: Arc::new(Mutex::new(fleet)), state };
    let undelivered = DeliveryFailures::default();
    let secrets = Secrets::below(std::path::Path::new("/nonexistent"));
    let duty = tokio::spawn(lead(
        log.clone(),
        seen.clone(),
        undelivered.clone(),
        secrets,
        Observer::default(),
    ));
    let tell = async |fact| {
        log.propose(Command::Seen(vec![fact])).await.unwrap();
        let mut seen = seen.clone();
        let told = seen.wait_for(|applied| {
            let known = applied.state.events().reported_state();
            known.told.values().all(|told| told.done == known.last)
        });
        timeout(Duration::from_secs(60), told).await.expect("told in time").unwrap();
    };

    tell(Fact::Silent(WEB_1)).await;
    let [warning] = &undelivered.untold()[..] else { panic!("{:?}", undelivered.untold()) };
    assert!(warning.contains("was dropped") && !warning.contains("picky"), "{warning}");
    tell(Fact::Answers(WEB_1)).await;
    assert_eq!(undelivered.untold(), [""; 0]);
    duty.abort();
    let posts = posts.lock().unwrap();
    let (_, _, last) = posts.iter().rfind(|(path, _, _)| path == "small").unwrap();
    assert_eq!(
        (&last["subject"], &last["truncated"]),
        (&"blue: node web-1 back".into(), &true.into())
    );
}

#[tokio::test]
async fn a_url_is_read_from_its_file_for_each_post_and_is_in_no_error() {
    let (url, posts) = server().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("chat");
    let name = file.to_str().unwrap().to_owned();
    let hook = Webhook {
        url: WebhookUrl::File(name.clone()),
        token_file: None,
        verify: true,
        format: WebhookFormat::Json,
        tls: TlsFiles::default(),
    };
    let mut fleet = TestFleet::new();
    fleet.run(Command::Seen(vec![Fact::Silent(LVS_2)]));
    let message =
        Message::of(&fleet.state, &lvsmesh_core::service_health::Facts::held(true), 0, 1).unwrap();
    let secrets = Secrets::below(directory.path());
    let send = async |content: String| {
        std::fs::write(&file, content).unwrap();
        webhook::send(&secrets, &hook, &message).await
    };

    // As Windows saves it.
    assert_eq!(send(format!("\u{feff}{url}/s3cret\r\n")).await, Ok(Delivery::Taken));
    assert_eq!(send(format!("{url}/renewed")).await, Ok(Delivery::Taken));
    let paths: Vec<String> = posts.lock().unwrap().iter().map(|post| post.0.clone()).collect();
    assert_eq!(paths, ["s3cret", "renewed"]);
    let error = send("chat.example/s3cret".to_owned()).await.unwrap_err();
    assert!(error.contains(&name) && !error.contains("s3cret"), "{error}");
    let elsewhere = Secrets::below(&directory.path().join("secrets"));
    assert!(
        webhook::send(&elsewhere, &hook, &message)
            .await
            .unwrap_err()
            .contains("not in the secrets directory")
    );
}

#[test]
fn dingtalk_gets_fewer_than_twenty_messages_a_minute() {
    let url = WebhookUrl::File("url".into());
    let hook = Webhook {
        url,
        format: WebhookFormat::Dingtalk,
        token_file: None,
        verify: true,
        tls: Default::default(),
    };
    assert!(Target::Webhook(hook).patience().apart > Duration::from_secs(3));
}
