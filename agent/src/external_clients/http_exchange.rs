//! One HTTP request and response on an existing connection, for health checks, and reading a body up to a limit.

mod early_response;

use std::convert::Infallible;
use std::future::pending;

use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::{AsyncRead, AsyncWrite};

use super::error::ClientError;
use super::http2_executor::Tasks;
use early_response::RequestFirst;

/// Maximum number of characters quoted from an error response.
const MAX_ERROR_DETAIL_CHARS: usize = 200;

/// An HTTP response whose body may be truncated at the read limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// Whether `body` is complete, rather than truncated at the read limit.
    pub whole: bool,
}

impl HttpResponse {
    /// Returns the complete body of a 200 response.
    ///
    /// # Errors
    ///
    /// If the body is truncated, or the status is not 200. A status error quotes the body's first line.
    pub(crate) fn into_success_body(self) -> Result<Vec<u8>, ClientError> {
        if self.status != StatusCode::OK {
            let excerpt = String::from_utf8_lossy(&self.body);
            let excerpt = excerpt.lines().next().unwrap_or_default();
            let printable = excerpt.chars().filter(|it| !it.is_control());
            let excerpt: String = printable.take(MAX_ERROR_DETAIL_CHARS).collect();
            let colon = if excerpt.is_empty() { "" } else { ": " };
            let detail = format!("{colon}{excerpt}");
            return Err(ClientError::Status { status: self.status, detail });
        }
        match self.whole {
            true => Ok(self.body),
            false => Err(ClientError::TooLarge(self.body.len())),
        }
    }
}

/// Limits how much of a response body is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLimit {
    /// Maximum number of bytes to read. With 0, the body is not read.
    pub bytes: usize,
    /// Number of lines after which the body counts as complete, even if the server keeps the stream open.
    pub lines: Option<usize>,
}

impl From<usize> for BodyLimit {
    fn from(bytes: usize) -> Self {
        Self { bytes, lines: None }
    }
}

/// Sends an HTTP/1 request on `connection`, and passes the response to `read`. Tolerates malformed headers.
///
/// # Errors
///
/// If the peer does not support HTTP/1 or closes the connection too early.
pub(crate) async fn exchange<B, F: Future>(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<B>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, hyper::Error>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .max_headers(256)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(RequestFirst::new(connection)))
        .await?;
    read_response(sender.send_request(request), connection, read).await
}

/// Like [`exchange`], but over HTTP/2. The request must have an absolute URL.
///
/// # Errors
///
/// If the peer does not support HTTP/2 or closes the connection too early.
pub(crate) async fn exchange_http2<B, F: Future>(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<B>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, hyper::Error>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let tasks = Tasks::default();
    let (mut sender, connection) =
        http2::handshake(tasks.executor(), TokioIo::new(connection)).await?;
    read_response(sender.send_request(request), connection, read).await
}

/// Drives the connection until `read` has finished with the response.
async fn read_response<F: Future>(
    response: impl Future<Output = Result<Response<Incoming>, hyper::Error>>,
    connection: impl Future<Output = Result<(), hyper::Error>>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<F::Output, hyper::Error> {
    // A closed connection surfaces through the response, so this future never completes.
    let drive_connection = async {
        let _ended = connection.await;
        pending::<Infallible>().await
    };
    let receive = async {
        let response = response.await?;
        Ok(read(response).await)
    };
    tokio::select! {
        // In this order, `read` gets what has arrived in the same poll.
        biased;
        never = drive_connection => match never {},
        result = receive => result,
    }
}

/// Reads a body up to `limit` into `bytes`, and returns whether it is complete. After an error, `bytes` has what has
/// arrived.
pub(crate) async fn read_body_into<B: Body<Data = Bytes> + Unpin>(
    bytes: &mut Vec<u8>,
    mut body: B,
    limit: BodyLimit,
) -> Result<bool, B::Error> {
    let mut line_count = 0;
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        let remaining = limit.bytes - bytes.len();
        if data.len() > remaining {
            bytes.extend_from_slice(&data[..remaining]);
            return Ok(false);
        }
        bytes.extend_from_slice(&data);
        if let Some(lines) = limit.lines {
            line_count += data.iter().filter(|&&byte| byte == b'\n').count();
            if line_count >= lines {
                return Ok(true);
            }
        }
    }
    Ok(true)
}

/// Percent-encodes `text` for use in a URL (RFC 3986 §2).
#[must_use]
pub(crate) fn percent_encode(text: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_and_non_ascii_characters_are_percent_encoded() {
        assert_eq!(percent_encode("a/b&c=ü ~"), "a%2Fb%26c%3D%C3%BC%20~");
    }
}
