use lvsmesh_core::model::TlsFiles;
use lvsmesh_core::model::WebhookFormat;
use lvsmesh_core::node_fault::sentences;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::Path;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use lvsmesh_core::model::{MailTls, WebhookUrl};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::*;
use crate::fixtures::{LVS_2, TestFleet, WEB_1, reference_document};

/// Fake Raft log that applies each proposal immediately.
#[derive(Clone)]
struct FakeLog {
    fleet: Arc<Mutex<TestFleet>>,
    state: watch::Sender<Applied>,
}

impl Proposer for FakeLog {
    async fn propose(&self, command: Command) -> Result<(), String> {
        let mut fleet = self.fleet.lock().unwrap();
        fleet.apply_command(command);
        self.state.send_replace(fleet.applied());
        Ok(())
    }
}

/// Path, token, and body of each post.
type Posts = Arc<Mutex<Vec<(String, String, Value)>>>;

/// Starts a webhook receiver. It returns 503 for the first POST to `/shut`, and 400 for a body with events at `/small`
/// or a lost node at `/picky`.
async fn start_webhook_server() -> (String, Posts) {
    let posts = Posts::default();
    let recorded = Arc::clone(&posts);
    let handler = async move |Path(path): Path<String>, headers: HeaderMap, body: String| {
        let token = headers.get(AUTHORIZATION).map_or("", |token| token.to_str().unwrap());
        let mut posts = recorded.lock().unwrap();
        let is_unavailable = path == "shut" && posts.iter().all(|(other, _, _)| *other != path);
        let rejected = (path == "small" && body.contains("\"kind\""))
            || (path == "picky" && body.contains(" lost"));
        posts.push((path, token.to_owned(), serde_json::from_str(&body).unwrap()));
        match (is_unavailable, rejected) {
            (true, _) => StatusCode::SERVICE_UNAVAILABLE,
            (false, true) => StatusCode::BAD_REQUEST,
            (false, false) => StatusCode::NO_CONTENT,
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().route("/{path}", post(handler));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, posts)
}

#[tokio::test]
async fn each_webhook_gets_all_events_even_if_another_fails() {
    let (url, posts) = start_webhook_server().await;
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
    // Events from before a webhook was configured are not delivered to it.
    fleet.apply_command(Command::Observed(vec![Fact::Silent(LVS_2)]));
    let mut document = reference_document();
    document.fleet.notifications.webhooks = vec![hook("open", true), hook("shut", false)];
    fleet.apply_document(document);
    let (state, state_rx) = watch::channel(fleet.applied());
    let log = FakeLog { fleet: Arc::new(Mutex::new(fleet)), state };
    let failures = DeliveryFailures::default();
    let secrets = Secrets::below(directory.path());
    let task = tokio::spawn(supervise_senders(
        log.clone(),
        state_rx.clone(),
        failures.clone(),
        secrets,
        Observer::default(),
    ));

    for fact in [Fact::Answers(LVS_2), Fact::Silent(WEB_1)] {
        log.propose(Command::Observed(vec![fact])).await.unwrap();
    }
    let delivered = |state: &State, path: &str| {
        state
            .events()
            .reported_state()
            .delivery_progress
            .get(&format!("{url}/{path}"))
            .map(|delivered| delivered.done)
    };
    let wait_for_delivery = async |path: &str| {
        let mut state_rx = state_rx.clone();
        let delivered = state_rx.wait_for(|applied| delivered(&applied.state, path) == Some(3));
        timeout(Duration::from_secs(60), delivered).await.expect("told in time").unwrap();
    };
    wait_for_delivery("open").await;
    // `/shut` fails the first POST, so this waits for the retry.
    wait_for_delivery("shut").await;
    assert_eq!(failures.notification_warnings(), []);
    task.abort();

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
async fn rejected_message_does_not_block_later_messages() {
    let (url, posts) = start_webhook_server().await;
    let name = |path: &str| format!("{url}/{path}");
    let hook = |path| Webhook {
        url: WebhookUrl::Inline(name(path)),
        token_file: None,
        verify: true,
        format: WebhookFormat::Json,
        tls: TlsFiles::default(),
    };
    let (mut fleet, mut document) = (TestFleet::new(), reference_document());
    document.fleet.notifications.webhooks = vec![hook("small"), hook("picky")];
    fleet.apply_document(document);
    let (state, state_rx) = watch::channel(fleet.applied());
    let log = FakeLog { fleet: Arc::new(Mutex::new(fleet)), state };
    let failures = DeliveryFailures::default();
    let secrets = Secrets::below(std::path::Path::new("/nonexistent"));
    let task = tokio::spawn(supervise_senders(
        log.clone(),
        state_rx.clone(),
        failures.clone(),
        secrets,
        Observer::default(),
    ));
    let emit_and_wait = async |fact| {
        log.propose(Command::Observed(vec![fact])).await.unwrap();
        let mut state_rx = state_rx.clone();
        let delivered = state_rx.wait_for(|applied| {
            let known = applied.state.events().reported_state();
            known.delivery_progress.values().all(|delivered| delivered.done == known.last)
        });
        timeout(Duration::from_secs(60), delivered).await.expect("told in time").unwrap();
    };

    emit_and_wait(Fact::Silent(WEB_1)).await;
    let [warning] = &failures.notification_warnings()[..] else {
        panic!("{:?}", failures.notification_warnings())
    };
    assert!(
        warning.sentence.contains("was dropped") && !warning.sentence.contains("picky"),
        "{warning}"
    );
    emit_and_wait(Fact::Answers(WEB_1)).await;
    assert_eq!(failures.notification_warnings(), []);
    task.abort();
    let posts = posts.lock().unwrap();
    let (_, _, last) = posts.iter().rfind(|(path, _, _)| path == "small").unwrap();
    assert_eq!(
        (&last["subject"], &last["truncated"]),
        (&"blue: node web-1 back".into(), &true.into())
    );
}

#[tokio::test]
async fn url_file_is_reread_for_each_post_and_url_is_omitted_from_errors() {
    let (url, posts) = start_webhook_server().await;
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
    fleet.apply_command(Command::Observed(vec![Fact::Silent(LVS_2)]));
    let message = Message::from_event_range(
        &fleet.state,
        &lvsmesh_core::verdict::service_health::Facts::held(true),
        0,
        1,
        &BTreeSet::new(),
    )
    .unwrap();
    let secrets = Secrets::below(directory.path());
    let send = async |content: String| {
        std::fs::write(&file, content).unwrap();
        webhook::send(&secrets, &hook, &message).await
    };

    // With a BOM and CRLF, as saved on Windows.
    assert_eq!(send(format!("\u{feff}{url}/s3cret\r\n")).await, Ok(Delivery::Accepted));
    assert_eq!(send(format!("{url}/renewed")).await, Ok(Delivery::Accepted));
    let paths: Vec<String> = posts.lock().unwrap().iter().map(|post| post.0.clone()).collect();
    assert_eq!(paths, ["s3cret", "renewed"]);
    let error = send("chat.example/s3cret".to_owned()).await.unwrap_err();
    assert!(error.contains(&name) && !error.contains("s3cret"), "{error}");
    let other_secrets = Secrets::below(&directory.path().join("secrets"));
    assert!(
        webhook::send(&other_secrets, &hook, &message)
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
    assert!(Target::Webhook(hook).batch_timing().apart > Duration::from_secs(3));
}

#[tokio::test]
async fn webhook_without_tls_gets_no_output_of_a_script() {
    let (url, posts) = start_webhook_server().await;
    let hook = Webhook {
        url: WebhookUrl::Inline(format!("{url}/open")),
        token_file: None,
        verify: true,
        format: WebhookFormat::Json,
        tls: TlsFiles::default(),
    };
    let body = |reason: &str| serde_json::json!({ "events": [{ "reason": reason }] });
    let secrets = Secrets::below(std::path::Path::new("/none"));
    webhook::post(&secrets, &hook, &body("`db`: exit status: 1: hunter2")).await.unwrap();
    assert_eq!(posts.lock().unwrap()[0].2, body("`db`: exit status: 1"));
}

/// Starts a mail server that defers the recipient `night`, rejects `gone`, and rejects a mail about a lost `web-1`.
/// Returns its port, and for each transmitted mail the accepted recipients and the final reply.
async fn start_mail_server() -> (u16, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let mails = Arc::<Mutex<Vec<String>>>::default();
    let recorded = Arc::clone(&mails);
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            let (reader, mut writer) = connection.into_split();
            let (mut lines, mut recipients) = (BufReader::new(reader).lines(), String::new());
            let mut reply = "220 ready";
            while writer.write_all(format!("{reply}\r\n").as_bytes()).await.is_ok() {
                let Ok(Some(mut line)) = lines.next_line().await else { break };
                reply = if reply.starts_with("354") {
                    let mut is_rejected = false;
                    while line != "." {
                        is_rejected |= line.contains("web-1 lost");
                        line = lines.next_line().await.unwrap().unwrap();
                    }
                    let reply = if is_rejected { "554 spam" } else { "250 queued" };
                    recorded.lock().unwrap().push(format!("{recipients} {reply}"));
                    reply
                } else {
                    match line.strip_prefix("RCPT TO:") {
                        Some("<night@example.org>") => "450 domain not found",
                        Some("<gone@example.org>") => "550 no such user",
                        Some(recipient) => {
                            recipients += recipient;
                            "250 ok"
                        }
                        None if line == "DATA" => "354 go on",
                        None => "250 ok",
                    }
                };
            }
        }
    });
    (port, mails)
}

/// Makes one attempt after another to mail each fact to the users `to`, and gives up after four. Returns the number of
/// attempts for each fact, the transmitted mails, and the warning that remains.
async fn mail_facts(to: &[&str], facts: Vec<Fact>) -> (Vec<usize>, Vec<String>, String) {
    let (port, mails) = start_mail_server().await;
    let (mut fleet, mut document) = (TestFleet::new(), reference_document());
    document.fleet.notifications.mail = Some(Mail {
        to: to.iter().map(|user| format!("{user}@example.org")).collect(),
        from: "lvs@example.org".into(),
        server: "127.0.0.1".into(),
        port: Some(port),
        tls: MailTls::None,
        verify: true,
        user: None,
        password_file: None,
        helo: None,
        timeout: Duration::from_secs(30),
    });
    let (name, target) = targets_by_name(&document.fleet.notifications).pop_first().unwrap();
    fleet.apply_document(document);
    let state = watch::Sender::new(fleet.applied());
    let sender = TargetSender {
        name,
        target,
        proposer: FakeLog { fleet: Arc::new(Mutex::new(fleet)), state: state.clone() },
        failures: DeliveryFailures::default(),
        secrets: Secrets::below(std::path::Path::new("/nonexistent")),
        observer: Observer::default(),
    };
    let (mut batcher, mut attempts) = (Batcher::new(BatchTiming::MAIL), Vec::new());
    for fact in facts {
        assert!(sender.propose_fact(fact).await);
        let mut count = 0;
        while count < 4 {
            let current = state.borrow().state.clone();
            let reported = current.events().reported_state();
            if reported.delivery_progress[&sender.name].done == reported.last {
                break;
            }
            sender.send_batch(&mut batcher, &current, reported.last).await;
            count += 1;
        }
        attempts.push(count);
    }
    let mails = mails.lock().unwrap().clone();
    (attempts, mails, sentences(&sender.failures.notification_warnings()).concat())
}

#[tokio::test]
async fn refused_recipient_stops_no_mail_to_the_others_and_stays_a_warning() {
    for (user, expected_attempts) in [("night", [3, 3]), ("gone", [1, 1])] {
        let facts = vec![Fact::Silent(LVS_2), Fact::Answers(LVS_2)];
        let (attempts, mails, warning) = mail_facts(&[user, "ops"], facts).await;
        assert_eq!(attempts, expected_attempts);
        assert_eq!(mails, ["<ops@example.org> 250 queued"; 2]);
        // A recovery would be an event, whose own mail would fail and recover again.
        assert!(warning.contains(user) && warning.contains("only to the others"), "{warning}");
    }
}

#[tokio::test]
async fn mail_that_no_recipient_accepts_is_kept() {
    let (attempts, mails, _) = mail_facts(&["night", "gone"], vec![Fact::Silent(LVS_2)]).await;
    assert_eq!((attempts, mails), (vec![4], vec![]));
}

#[tokio::test]
async fn rejected_mail_is_not_repeated_and_stops_no_later_one() {
    let (attempts, _, warning) = mail_facts(&["ops"], vec![Fact::Silent(WEB_1)]).await;
    assert!(attempts == [1] && warning.contains("was dropped"), "{attempts:?} {warning}");

    let facts = vec![Fact::Silent(WEB_1), Fact::Answers(WEB_1)];
    let (_, mails, warning) = mail_facts(&["ops"], facts).await;
    assert_eq!(mails, ["<ops@example.org> 554 spam", "<ops@example.org> 250 queued"]);
    assert_eq!(warning, "");
}
