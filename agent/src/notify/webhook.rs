//! By HTTP: a POST of JSON.

pub(super) mod alertmanager;
mod format;

use std::time::Duration;

use http::StatusCode;
use lvsmesh_core::document::is_url;
use lvsmesh_core::model::{Secret, Webhook, WebhookFormat, WebhookUrl};
use serde_json::Value;
use tokio::time::timeout;

use super::message::{Delivery, Message};
use crate::external_clients::http::Request;
use crate::external_clients::http_exchange::HttpResponse;
use crate::external_clients::secret_files::Secrets;
use format::{Size, body};

/// A server that has not answered by then has failed.
const PATIENCE: Duration = Duration::from_secs(10);

/// `DingTalk`'s codes for "busy" and "too many messages".
const DINGTALK_LATER: [i64; 4] = [-1, 130_101, 410_100, 660_026];

pub(crate) async fn send(
    secrets: &Secrets,
    hook: &Webhook,
    message: &Message,
) -> Result<Delivery, String> {
    let send = async |size: Size| post(secrets, hook, &body(hook.format, message, size)).await;
    if send(Size::Whole).await? == Delivery::Taken {
        return Ok(Delivery::Taken);
    }
    Ok(match send(Size::Short).await? {
        Delivery::Taken => Delivery::Taken,
        Delivery::Rejected(why) => Delivery::Rejected(format!(
            "{why}; a shortened message was also rejected, and was dropped"
        )),
    })
}

pub(super) async fn post(
    secrets: &Secrets,
    hook: &Webhook,
    body: &Value,
) -> Result<Delivery, String> {
    let Webhook { url, token_file, verify, tls, format } = hook;
    let url = match url {
        WebhookUrl::Inline(url) => Secret::from(url),
        WebhookUrl::File(file) => {
            Some(secrets.read(file)?).filter(|url| is_url(url.expose())).ok_or_else(|| {
                format!("invalid URL in {file}: expected http://HOST/PATH or https://HOST/PATH")
            })?
        }
    };
    let request = Request::with_files(url, token_file.as_deref(), (tls, *verify), secrets)?;
    let read: usize = if *format == WebhookFormat::Dingtalk { 4096 } else { 0 };
    let answer = timeout(PATIENCE, request.post(body.to_string()).answer(read)).await;
    outcome(&answer.map_err(|_| format!("no response within {PATIENCE:?}"))??)
}

/// Rejected: the same message would always get this answer. Other 4xx answers are about the URL or the token, which can be put right.
fn outcome(answer: &HttpResponse) -> Result<Delivery, String> {
    let status = answer.status;
    if [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY]
        .contains(&status)
    {
        return Ok(Delivery::Rejected(format!("HTTP {status}")));
    } else if !status.is_success() {
        return Err(format!("HTTP {status}"));
    }
    // DingTalk refuses with status 200. Its text is left out, because it may quote the token.
    let said = serde_json::from_slice::<Value>(&answer.body).ok();
    match said.and_then(|said| said.get("errcode")?.as_i64()) {
        None | Some(0) => Ok(Delivery::Taken),
        Some(code) if DINGTALK_LATER.contains(&code) => {
            Err(format!("rejected with errcode {code}"))
        }
        Some(code) => Ok(Delivery::Rejected(format!("rejected with errcode {code}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dingtalk_refuses_with_status_200() {
        let of = |body: &str| {
            outcome(&HttpResponse {
                status: StatusCode::OK,
                headers: http::HeaderMap::new(),
                body: body.into(),
                whole: true,
            })
        };
        assert_eq!(of(r#"{"errcode":0,"errmsg":"ok"}"#), Ok(Delivery::Taken));
        assert_eq!(of(r#"{"errcode":130101}"#), Err("rejected with errcode 130101".into()));
        assert_eq!(
            of(r#"{"errcode":310000}"#),
            Ok(Delivery::Rejected("rejected with errcode 310000".into()))
        );
    }
}
