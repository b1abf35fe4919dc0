//! One HTTP exchange on a given connection, as health checks need it. Whatever comes is read up to a limit and no further.

mod early_response;

use std::convert::Infallible;
use std::fmt::Write as _;
use std::future::pending;

use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

use super::error::ClientError;
use super::http2_executor::Tasks;
use early_response::RequestFirst;

/// Of what a server says about a failure, in characters.
const MOST_WORDS: usize = 200;

/// An answer, as far as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// The body ends there.
    pub whole: bool,
}

impl HttpResponse {
    /// The page, if that is what came.
    ///
    /// # Errors
    ///
    /// The status and the server's own words for it, in one line.
    pub fn page(self) -> Result<Vec<u8>, ClientError> {
        if self.status != StatusCode::OK {
            let said = String::from_utf8_lossy(&self.body);
            let said = said.lines().next().unwrap_or_default();
            let said: String =
                said.chars().filter(|it| !it.is_control()).take(MOST_WORDS).collect();
            let colon = if said.is_empty() { "" } else { ": " };
            return Err(ClientError::Status {
                status: self.status,
                detail: format!("{colon}{said}"),
            });
        }
        match self.whole {
            true => Ok(self.body),
            false => Err(ClientError::TooLarge(self.body.len())),
        }
    }
}

/// How much is read of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// At most so many bytes; with 0 nothing of it.
    pub bytes: usize,
    /// The answer is complete with so many lines, though more may follow one day.
    pub lines: Option<usize>,
}

impl From<usize> for Extent {
    fn from(bytes: usize) -> Self {
        Self { bytes, lines: None }
    }
}

/// Sends the request over a connection of its own, and reads so much of the answer's body. Malformed headers are tolerated, and a body ends
/// where the connection does.
///
/// # Errors
///
/// If the other end does not speak HTTP/1, or closes too early.
pub async fn exchange<B>(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<B>,
    extent: impl Into<Extent>,
) -> Result<HttpResponse, hyper::Error>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let extent = extent.into();
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .max_headers(256)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(TokioIo::new(RequestFirst::new(connection)))
        .await?;
    answered(sender.send_request(request), connection, extent).await
}

/// The same over HTTP/2. The request has a whole URL.
///
/// # Errors
///
/// If the other end does not speak HTTP/2, or closes too early.
pub async fn exchange_http2<B>(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<B>,
    extent: Extent,
) -> Result<HttpResponse, hyper::Error>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let tasks = Tasks::default();
    let (mut sender, connection) =
        http2::handshake(tasks.executor(), TokioIo::new(connection)).await?;
    answered(sender.send_request(request), connection, extent).await
}

/// Drives the connection until so much of the answer is read.
async fn answered(
    answer: impl Future<Output = Result<Response<Incoming>, hyper::Error>>,
    connection: impl Future<Output = Result<(), hyper::Error>>,
    extent: Extent,
) -> Result<HttpResponse, hyper::Error> {
    // The connection's end reaches the exchange as the end of its answer.
    let driven = async {
        let _ended = connection.await;
        pending::<Infallible>().await
    };
    let exchanged = async {
        let answer = answer.await?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        let mut body = Vec::new();
        let whole =
            extent.bytes > 0 && fill(&mut body, answer.into_body(), extent).await.unwrap_or(true);
        Ok(HttpResponse { status, headers, body, whole })
    };
    tokio::select! {
        answer = exchanged => answer,
        never = driven => match never {},
    }
}

/// Reads so much of a body, and says whether that was all of it.
pub(crate) async fn read<B: Body<Data = Bytes> + Unpin>(
    body: B,
    extent: Extent,
) -> Result<(Vec<u8>, bool), B::Error> {
    let mut bytes = Vec::new();
    let whole = fill(&mut bytes, body, extent).await?;
    Ok((bytes, whole))
}

async fn fill<B: Body<Data = Bytes> + Unpin>(
    bytes: &mut Vec<u8>,
    mut body: B,
    extent: Extent,
) -> Result<bool, B::Error> {
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        let room = extent.bytes - bytes.len();
        if data.len() > room {
            bytes.extend_from_slice(&data[..room]);
            return Ok(false);
        }
        bytes.extend_from_slice(&data);
        let ends = || bytes.iter().filter(|&&byte| byte == b'\n').count();
        if extent.lines.is_some_and(|lines| ends() >= lines) {
            return Ok(true);
        }
    }
    Ok(true)
}

/// Text as part of a URL (RFC 3986 §2).
#[must_use]
pub fn encoded(text: &str) -> String {
    text.bytes().fold(String::new(), |mut encoded, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            // Writing to a String cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
        encoded
    })
}

// Names of earlier releases.
#[doc(hidden)]
pub use HttpResponse as Answer;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_in_a_url_means_nothing_there() {
        assert_eq!(encoded("a/b&c=ü ~"), "a%2Fb%26c%3D%C3%BC%20~");
    }
}
