//! Sends notifications as JSON in HTTP POST requests.

pub(super) mod alertmanager;
mod format;

use std::time::Duration;

use http::StatusCode;
use lvsmesh_core::document::is_url;
use lvsmesh_core::model::{Secret, Webhook, WebhookFormat, WebhookUrl};
use lvsmesh_core::script_output::without_script_output;
use serde_json::Value;
use tokio::time::timeout;

use super::message::{Delivery, Message};
use crate::external_clients::http::Request;
use crate::external_clients::http_exchange::HttpResponse;
use crate::external_clients::secret_files::Secrets;
use format::{MessageSize, format_body};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// `DingTalk`'s codes for "busy" and "too many messages".
const DINGTALK_RETRYABLE_CODES: [i64; 4] = [-1, 130_101, 410_100, 660_026];

pub(crate) async fn send(
    secrets: &Secrets,
    hook: &Webhook,
    message: &Message,
) -> Result<Delivery, String> {
    let send = async |size: MessageSize| {
        post(secrets, hook, &format_body(hook.format, message, size)).await
    };
    if send(MessageSize::Whole).await? == Delivery::Accepted {
        return Ok(Delivery::Accepted);
    }
    Ok(match send(MessageSize::Short).await? {
        Delivery::Accepted => Delivery::Accepted,
        Delivery::Rejected(reason) => Delivery::Rejected(format!(
            "{reason}; a shortened message was also rejected, and was dropped"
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
            Some(secrets.load(file).await?).filter(|url| is_url(url.expose())).ok_or_else(|| {
                format!("invalid URL in {file}: expected http://HOST/PATH or https://HOST/PATH")
            })?
        }
    };
    let mut body = body.clone();
    if !url.expose().starts_with("https:") {
        remove_script_output(&mut body);
    }
    let request = Request::load(url, token_file.as_deref(), (tls, *verify), secrets).await?;
    let body_limit: usize = if *format == WebhookFormat::Dingtalk { 4096 } else { 0 };
    let response = timeout(REQUEST_TIMEOUT, request.post(body.to_string()).fetch(body_limit)).await;
    classify_response(&response.map_err(|_| format!("no response within {REQUEST_TIMEOUT:?}"))??)
}

fn remove_script_output(body: &mut Value) {
    match body {
        Value::String(text) => *text = without_script_output(text),
        Value::Array(items) => items.iter_mut().for_each(remove_script_output),
        Value::Object(fields) => fields.values_mut().for_each(remove_script_output),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Classifies a response. `Rejected` is for errors caused by the message itself. Other 4xx errors are retried, because
/// they concern the URL or token, which can be fixed.
fn classify_response(response: &HttpResponse) -> Result<Delivery, String> {
    let status = response.status;
    if [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY]
        .contains(&status)
    {
        return Ok(Delivery::Rejected(format!("HTTP {status}")));
    } else if !status.is_success() {
        return Err(format!("HTTP {status}"));
    }
    // DingTalk reports errors with status 200. Its error text is omitted because it may quote the token.
    let json = serde_json::from_slice::<Value>(&response.body).ok();
    match json.and_then(|json| json.get("errcode")?.as_i64()) {
        None | Some(0) => Ok(Delivery::Accepted),
        Some(code) if DINGTALK_RETRYABLE_CODES.contains(&code) => {
            Err(format!("rejected with errcode {code}"))
        }
        Some(code) => Ok(Delivery::Rejected(format!("rejected with errcode {code}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dingtalk_errcode_in_200_response_is_an_error() {
        let classify = |body: &str| {
            classify_response(&HttpResponse {
                status: StatusCode::OK,
                headers: http::HeaderMap::new(),
                body: body.into(),
                whole: true,
            })
        };
        assert_eq!(classify(r#"{"errcode":0,"errmsg":"ok"}"#), Ok(Delivery::Accepted));
        assert_eq!(classify(r#"{"errcode":130101}"#), Err("rejected with errcode 130101".into()));
        assert_eq!(
            classify(r#"{"errcode":310000}"#),
            Ok(Delivery::Rejected("rejected with errcode 310000".into()))
        );
    }
}
