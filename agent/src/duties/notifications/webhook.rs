//! By HTTP: a POST of JSON.

use std::time::Duration;

use axum::http::StatusCode;
use lvsmesh_core::document::is_url;
use lvsmesh_core::events::Event;
use lvsmesh_core::model::{Webhook, WebhookUrl, text};
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use super::message::{Delivery, Message};
use crate::wire::secrets::Secrets;
use crate::wire::web::Page;

/// A server that has not answered by then has failed.
const PATIENCE: Duration = Duration::from_secs(10);

/// Characters of text in a shortened message. Chat services take several times as many.
const SHORT_TEXT: usize = 2000;

pub(super) async fn send(
    secrets: &Secrets,
    hook: &Webhook,
    message: &Message,
) -> Result<Delivery, String> {
    let Webhook { url, token_file, verify } = hook;
    let url = match url {
        WebhookUrl::Inline(url) => url.clone(),
        // The error must not quote the file.
        WebhookUrl::File(file) => {
            Some(secrets.read(file)?).filter(|url| is_url(url)).ok_or_else(|| {
                format!("invalid URL in {file}: expected http://HOST/PATH or https://HOST/PATH")
            })?
        }
    };
    let page = Page { url: &url, token_file: token_file.as_deref(), verify: *verify };
    let post = async |body: Value| {
        let answer = timeout(PATIENCE, page.ask(secrets, Some(body.to_string()), 0)).await;
        Ok::<_, String>(answer.map_err(|_| format!("no answer within {PATIENCE:?}"))??.status)
    };
    let mut status = post(written(message)).await?;
    if rejects_body(status) {
        status = post(shortened(message)).await?;
    }
    if status.is_success() {
        Ok(Delivery::Taken)
    } else if rejects_body(status) {
        Ok(Delivery::Rejected(format!(
            "answered {status}, also to a shortened message, which was dropped"
        )))
    } else {
        Err(format!("answered {status}"))
    }
}

/// Whether the same message would always get this answer. Other 4xx answers are about the URL or the token, which can be put right.
fn rejects_body(status: StatusCode) -> bool {
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY]
        .contains(&status)
}

/// Without events, and with the beginning of the text.
fn shortened(message: &Message) -> Value {
    let mut body = written(message);
    body["text"] = message.letter.text.chars().take(SHORT_TEXT).collect::<String>().into();
    body["events"] = json!([]);
    body["truncated"] = true.into();
    body
}

fn written(message: &Message) -> Value {
    json!({
        "id": message.id,
        "fleet": message.fleet,
        "subject": message.letter.subject,
        "text": message.letter.text,
        "events": message.events.iter().map(event).collect::<Vec<_>>(),
    })
}

/// As `lvsctl events` has it.
fn event(event: &Event) -> Value {
    let mut map = Map::new();
    map.insert("number".to_owned(), event.number.into());
    map.insert("unix_ms".to_owned(), event.unix_ms.into());
    let said = [
        ("time", text::time(event.unix_ms)),
        ("kind", event.kind.name().to_owned()),
        ("text", event.to_string()),
        ("node", event.node.clone()),
        ("from", event.from.clone()),
        ("pool", event.pool.clone()),
        ("real_server", event.real_server.clone()),
        ("reason", event.reason.clone()),
    ];
    let said = said.into_iter().filter(|(_, text)| !text.is_empty());
    map.extend(said.map(|(key, text)| (key.to_owned(), text.into())));
    Value::Object(map)
}
