//! Asks a web server one thing. Whatever comes is read up to a limit and no further.

use std::convert::Infallible;
use std::fmt::{self, Write as _};
use std::future::pending;
use std::pin::Pin;

use http::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Bytes, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::public::Encryption;
use super::secrets::Secrets;
use super::tasks::Tasks;

const JSON: &str = "application/json";

/// Of what a server says about a failure, in characters.
const MOST_WORDS: usize = 200;

/// A page that is no real server's.
#[derive(Clone, Copy, Debug)]
pub struct Page<'a> {
    pub url: &'a str,
    /// Its first line goes along as a bearer token.
    pub token_file: Option<&'a str>,
    /// With `https`: whether the certificate is looked at.
    pub verify: bool,
}

impl Page<'_> {
    /// Asks for the page, which is expected to be JSON; or with `sent`, which is JSON, posts that there. Reads at most so many bytes of the answer.
    ///
    /// # Errors
    ///
    /// If there is no answer, in one line.
    pub async fn ask(
        &self,
        secrets: &Secrets,
        sent: Option<String>,
        most: usize,
    ) -> Result<Answer, String> {
        let token = self.token_file.map(|file| secrets.read(file)).transpose()?;
        let request = Asked {
            url: self.url,
            authorization: token.map(|token| format!("Bearer {token}")),
            authorities: None,
            verify: self.verify,
            sent: sent.map(|sent| (Method::POST, sent)),
        };
        request.answer(most.into()).await
    }
}

/// One question to a web server, with all that goes along.
#[derive(Clone, Debug)]
pub struct Asked<'a> {
    pub url: &'a str,
    /// The header of that name.
    pub authorization: Option<String>,
    /// Certificates of those that are believed, as PEM; `None`: those that this machine knows.
    pub authorities: Option<&'a str>,
    /// As of a [`Page`].
    pub verify: bool,
    /// JSON, and how it is sent; `None` gets a page.
    pub sent: Option<(Method, String)>,
}

impl Asked<'_> {
    /// Asks, and reads so much of the answer.
    ///
    /// # Errors
    ///
    /// If there is no answer, in one line.
    pub async fn answer(self, extent: Extent) -> Result<Answer, String> {
        self.answer_to(JSON, extent).await
    }

    /// The same, where what is sent has that media type.
    ///
    /// # Errors
    ///
    /// As [`Self::answer`].
    pub async fn answer_to(self, media_type: &str, extent: Extent) -> Result<Answer, String> {
        let (connection, request) = self.connected(media_type).await?;
        exchange(connection, request, extent).await.map_err(|error| error.to_string())
    }

    /// Asks for an answer that goes on, and whose lines are no longer than that.
    ///
    /// # Errors
    ///
    /// If none begins, in one line.
    pub async fn lines(self, longest: usize) -> Result<Lines, String> {
        let (connection, request) = self.connected(JSON).await?;
        let wrong = |error: hyper::Error| error.to_string();
        let (mut sender, connection) =
            http1::handshake(TokioIo::new(connection)).await.map_err(wrong)?;
        // Its end reaches the reader as the end of the answer.
        let mut connection: Driven = Box::pin(async {
            let _ended = connection.await;
            pending().await
        });
        let answer = tokio::select! {
            answer = sender.send_request(request) => answer,
            never = &mut connection => match never {},
        };
        let answer = answer.map_err(wrong)?;
        let status = answer.status();
        Ok(Lines { status, body: answer.into_body(), connection, bytes: Vec::new(), longest })
    }

    async fn connected(
        self,
        media_type: &str,
    ) -> Result<(Box<dyn Connection>, Request<Full<Bytes>>), String> {
        let uri: Uri = self.url.parse().map_err(|error| format!("{error}"))?;
        let encrypted = uri.scheme_str() == Some("https");
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let port = uri.port_u16().unwrap_or(if encrypted { 443 } else { 80 });
        let mut request = Request::builder()
            .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, "lvsmesh")
            .header(ACCEPT, JSON)
            .header(CONNECTION, "close");
        let mut body = String::new();
        if let Some((method, sent)) = self.sent {
            request = request.method(method).header(CONTENT_TYPE, media_type);
            body = sent;
        }
        if let Some(authorization) = self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let body = Full::<Bytes>::from(body);
        let request = request.body(body).map_err(|error| error.to_string())?;

        let connection = TcpStream::connect((host.as_str(), port));
        let connection = connection.await.map_err(|error| error.to_string())?;
        if !encrypted {
            return Ok((Box::new(connection), request));
        }
        let target = connection.peer_addr().map_err(|error| error.to_string())?;
        let encryption = Encryption { host: Some(host), verify: self.verify, http2: false };
        let connection = match self.authorities.filter(|_| self.verify) {
            Some(authorities) => encryption.signed_by(authorities, connection, target).await,
            None => encryption.on(connection, target).await,
        };
        Ok((Box::new(connection.map_err(|error| error.to_string())?), request))
    }
}

/// Encrypted or not.
trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}

impl<C: AsyncRead + AsyncWrite + Unpin + Send> Connection for C {}

/// What has to be asked all the time, so that an answer comes.
type Driven = Pin<Box<dyn Future<Output = Infallible> + Send>>;

/// An answer that goes on, a line at a time.
pub struct Lines {
    pub status: StatusCode,
    body: Incoming,
    connection: Driven,
    /// What came after the last line.
    bytes: Vec<u8>,
    longest: usize,
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lines").field("status", &self.status).finish_non_exhaustive()
    }
}

impl Lines {
    /// The next line; `None` after the last. Cancel safe.
    ///
    /// # Errors
    ///
    /// If the connection breaks or the line is too long, in one line.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, String> {
        let mut seen = 0;
        loop {
            if let Some(end) = self.bytes[seen..].iter().position(|&byte| byte == b'\n') {
                let rest = self.bytes.split_off(seen + end + 1);
                let mut line = std::mem::replace(&mut self.bytes, rest);
                line.pop();
                return Ok(Some(line));
            }
            seen = self.bytes.len();
            if seen > self.longest {
                return Err(format!("a line is longer than {} MiB", self.longest >> 20));
            }
            let frame = tokio::select! {
                frame = self.body.frame() => frame,
                never = &mut self.connection => match never {},
            };
            let Some(frame) = frame else { return Ok(None) };
            if let Ok(data) = frame.map_err(|error| error.to_string())?.into_data() {
                self.bytes.extend_from_slice(&data);
            }
        }
    }
}

/// An answer, as far as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
    /// The body ends there.
    pub whole: bool,
}

impl Answer {
    /// The page, if that is what came.
    ///
    /// # Errors
    ///
    /// The status and the server's own words for it, in one line.
    pub fn page(self) -> Result<Vec<u8>, String> {
        if self.status != StatusCode::OK {
            let said = String::from_utf8_lossy(&self.body);
            let said = said.lines().next().unwrap_or_default();
            let said: String =
                said.chars().filter(|it| !it.is_control()).take(MOST_WORDS).collect();
            let colon = if said.is_empty() { "" } else { ": " };
            return Err(format!("answered {}{colon}{said}", self.status));
        }
        match self.whole {
            true => Ok(self.body),
            false => Err(format!("the answer is longer than {} MiB", self.body.len() >> 20)),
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

/// Sends the request over a connection of its own, and reads so much of the answer's body.
///
/// # Errors
///
/// If the other end does not speak HTTP/1, or closes too early.
pub async fn exchange<B>(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<B>,
    extent: impl Into<Extent>,
) -> Result<Answer, hyper::Error>
where
    B: Body<Data = Bytes, Error = Infallible> + Send + 'static,
{
    let extent = extent.into();
    let (mut sender, connection) = http1::handshake(TokioIo::new(connection)).await?;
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
) -> Result<Answer, hyper::Error>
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
) -> Result<Answer, hyper::Error> {
    // The connection's end reaches the exchange as the end of its answer.
    let driven = async {
        let _ended = connection.await;
        pending::<Infallible>().await
    };
    let exchanged = async {
        let answer = answer.await?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        let (body, whole) = match extent.bytes {
            0 => (Vec::new(), false),
            _ => read(answer.into_body(), extent).await?,
        };
        Ok(Answer { status, headers, body, whole })
    };
    tokio::select! {
        answer = exchanged => answer,
        never = driven => match never {},
    }
}

async fn read(mut body: Incoming, extent: Extent) -> Result<(Vec<u8>, bool), hyper::Error> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else { continue };
        let room = extent.bytes - bytes.len();
        if data.len() > room {
            bytes.extend_from_slice(&data[..room]);
            return Ok((bytes, false));
        }
        bytes.extend_from_slice(&data);
        let ends = || bytes.iter().filter(|&&byte| byte == b'\n').count();
        if extent.lines.is_some_and(|lines| ends() >= lines) {
            return Ok((bytes, true));
        }
    }
    Ok((bytes, true))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_in_a_url_means_nothing_there() {
        assert_eq!(encoded("a/b&c=ü ~"), "a%2Fb%26c%3D%C3%BC%20~");
    }
}
