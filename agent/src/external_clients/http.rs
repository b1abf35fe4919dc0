//! The HTTP client of discovery, publishing and webhooks: private CAs, client certificates, redirects and proxies.

#[cfg(test)]
mod tests;

use std::error::Error;
use std::net::IpAddr;

use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{HeaderValue, Method, StatusCode};
use lvsmesh_core::model::{Secret, TlsFiles};
use reqwest::redirect::Policy;
use reqwest::{Client, Response, Url};

use super::error::ClientError;
use super::http_exchange::{BodyLimit, HttpResponse, read_body_into};
use super::secret_files::Secrets;
use super::tls::{Tls, describe_tls_error};

const JSON: &str = "application/json";

const MAX_REDIRECTS: usize = 10;

/// An HTTP request. Each request uses a new connection, because token and certificate files may be renewed at any time.
#[derive(Clone, Debug)]
pub struct Request {
    /// The URL, which may contain a secret.
    pub url: Secret,
    /// Value of the `Authorization` header.
    pub authorization: Option<Secret>,
    pub tls: Tls,
    /// The method and body, or `None` for a GET.
    pub body: Option<(Method, Secret)>,
    /// `Content-Type` of the body.
    pub media_type: &'static str,
}

impl Request {
    /// Creates a GET request without credentials.
    pub fn new(url: impl Into<Secret>, tls: Tls) -> Self {
        Self { url: url.into(), authorization: None, tls, body: None, media_type: JSON }
    }

    /// Creates a GET request with the bearer token and TLS settings read from the given files.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub(crate) async fn load(
        url: impl Into<Secret>,
        token_file: Option<&str>,
        (files, verify): (&TlsFiles, bool),
        secrets: &Secrets,
    ) -> Result<Self, ClientError> {
        let token = match token_file {
            Some(file) => Some(secrets.load(file).await?),
            None => None,
        };
        Ok(Self::new(url, Tls::load(files, verify, secrets).await?).bearer(token.as_ref()))
    }

    #[must_use]
    pub fn bearer(self, token: Option<&Secret>) -> Self {
        let authorization = token.map(|token| format!("Bearer {}", token.expose()).into());
        Self { authorization, ..self }
    }

    #[must_use]
    pub(crate) fn post(self, body: impl Into<Secret>) -> Self {
        Self { body: Some((Method::POST, body.into())), ..self }
    }

    /// Sends the request and reads the response body up to `limit`.
    ///
    /// # Errors
    ///
    /// If the request fails. The error is one line and omits the URL.
    pub async fn fetch(self, limit: impl Into<BodyLimit>) -> Result<HttpResponse, ClientError> {
        let (head, body) = http::Response::from(self.send().await?).into_parts();
        let mut bytes = Vec::new();
        let whole = match limit.into() {
            BodyLimit { bytes: 0, .. } => false,
            limit => read_body_into(&mut bytes, body, limit).await.map_err(root_cause_error)?,
        };
        Ok(HttpResponse { status: head.status, headers: head.headers, body: bytes, whole })
    }

    /// Sends the request and streams the response as lines of at most `max_line_len` bytes.
    ///
    /// # Errors
    ///
    /// If the request fails before the response begins.
    pub async fn lines(self, max_line_len: usize) -> Result<Lines, ClientError> {
        let response = self.send().await?;
        Ok(Lines { status: response.status(), response, buffer: Vec::new(), max_line_len })
    }

    /// Sends the request and follows redirects. reqwest's own policy would send a body to another host and turn a POST
    /// into a GET.
    async fn send(mut self) -> Result<Response, ClientError> {
        let mut url =
            Url::parse(self.url.expose()).map_err(|error| ClientError::invalid("URL", error))?;
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send_without_redirects(&url).await?;
            let location =
                response.headers().get(LOCATION).filter(|_| response.status().is_redirection());
            let Some(next) = location.and_then(|to| url.join(to.to_str().ok()?).ok()) else {
                return Ok(response);
            };
            let is_upgrade = next.host() == url.host()
                && (url.scheme(), url.port(), next.scheme(), next.port())
                    == ("http", None, "https", None);
            if url.scheme() == "https" && next.scheme() != "https" {
                return Err(ClientError::Redirect("from https to http".to_owned()));
            } else if next.origin() != url.origin() && !is_upgrade {
                if self.body.is_some() {
                    let origin = next.origin().ascii_serialization();
                    return Err(ClientError::Redirect(format!("to another server, {origin}")));
                }
                (self.authorization, self.tls.identity) = (None, None);
            }
            if response.status() == StatusCode::SEE_OTHER {
                self.body = None;
            }
            url = next;
        }
        Err(ClientError::Redirect(format!("after {MAX_REDIRECTS} others")))
    }

    async fn send_without_redirects(&self, url: &Url) -> Result<Response, ClientError> {
        // Without TLS, missing CAs do not matter.
        let tls = if url.scheme() == "https" { &self.tls } else { &Tls::default() };
        let mut client = Client::builder()
            .tls_backend_preconfigured(tls.client_config()?)
            .redirect(Policy::none())
            .user_agent("lvsmesh");
        if is_loopback(url) {
            client = client.no_proxy();
        }
        let method = self.body.as_ref().map_or(Method::GET, |(method, _)| method.clone());
        let client = client.build().map_err(root_cause_error)?;
        let mut request = client.request(method, url.clone()).header(ACCEPT, JSON);
        if let Some((_, body)) = &self.body {
            request = request.header(CONTENT_TYPE, self.media_type).body(body.expose().to_owned());
        }
        if let Some(authorization) = &self.authorization {
            let mut value = HeaderValue::from_str(authorization.expose())
                .map_err(|_| ClientError::invalid("token", "expected printable characters"))?;
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }
        request.send().await.map_err(root_cause_error)
    }
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Converts the error's root cause to a message that is identical for the same failure.
fn root_cause_error(error: reqwest::Error) -> ClientError {
    let error = error.without_url();
    let mut cause: &(dyn Error + 'static) = &error;
    loop {
        if let Some(tls) = cause.downcast_ref::<rustls::Error>() {
            return ClientError::Connection(format!("TLS: {}", describe_tls_error(tls)));
        }
        // `io::Error::source` skips the wrapped error, so use `get_ref`.
        let wrapped = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        match wrapped.map(|inner| -> &(dyn Error + 'static) { inner }).or_else(|| cause.source()) {
            Some(inner) => cause = inner,
            None => return ClientError::Connection(cause.to_string()),
        }
    }
}

/// A streaming HTTP response that is read line by line.
#[derive(Debug)]
pub struct Lines {
    pub status: StatusCode,
    response: Response,
    /// Received bytes that follow the last returned line.
    buffer: Vec<u8>,
    max_line_len: usize,
}

impl Lines {
    /// Returns the next line, or `None` at the end of the stream. Cancel safe.
    ///
    /// # Errors
    ///
    /// If the connection breaks or the line is too long.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
        let mut scanned = 0;
        loop {
            if let Some(end) = self.buffer[scanned..].iter().position(|&byte| byte == b'\n') {
                let rest = self.buffer.split_off(scanned + end + 1);
                let mut line = std::mem::replace(&mut self.buffer, rest);
                line.pop();
                return Ok(Some(line));
            }
            scanned = self.buffer.len();
            if scanned > self.max_line_len {
                return Err(ClientError::TooLarge(self.max_line_len));
            }
            let Some(data) = self.response.chunk().await.map_err(root_cause_error)? else {
                return Ok(None);
            };
            self.buffer.extend_from_slice(&data);
        }
    }
}
