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
use super::http_exchange::{Extent, HttpResponse, read};
use super::secret_files::Secrets;
use super::tls::{Tls, reason};

const JSON: &str = "application/json";

const MOST_REDIRECTS: usize = 10;

/// One request. Each has its own connection, because the files that it depends on may be renewed at any time.
#[derive(Clone, Debug)]
pub struct Request {
    /// It may contain a secret.
    pub url: Secret,
    /// The header of that name.
    pub authorization: Option<Secret>,
    pub tls: Tls,
    /// The method and the body; `None` is a GET.
    pub body: Option<(Method, Secret)>,
    /// Of the body.
    pub media_type: &'static str,
}

impl Request {
    /// A GET without credentials.
    pub fn new(url: impl Into<Secret>, tls: Tls) -> Self {
        Self { url: url.into(), authorization: None, tls, body: None, media_type: JSON }
    }

    /// A GET with the files that a document names.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub fn with_files(
        url: impl Into<Secret>,
        token_file: Option<&str>,
        (files, verify): (&TlsFiles, bool),
        secrets: &Secrets,
    ) -> Result<Self, ClientError> {
        let token = token_file.map(|file| secrets.read(file)).transpose()?;
        Ok(Self::new(url, Tls::read(files, verify, secrets)?).bearer(token.as_ref()))
    }

    #[must_use]
    pub fn bearer(self, token: Option<&Secret>) -> Self {
        let authorization = token.map(|token| format!("Bearer {}", token.expose()).into());
        Self { authorization, ..self }
    }

    #[must_use]
    pub fn post(self, body: impl Into<Secret>) -> Self {
        Self { body: Some((Method::POST, body.into())), ..self }
    }

    /// Sends it, and reads so much of the answer.
    ///
    /// # Errors
    ///
    /// If there is no answer, in one line and without the URL.
    pub async fn answer(self, extent: impl Into<Extent>) -> Result<HttpResponse, ClientError> {
        let (head, body) = http::Response::from(self.send().await?).into_parts();
        let (body, whole) = match extent.into() {
            Extent { bytes: 0, .. } => (Vec::new(), false),
            extent => read(body, extent).await.map_err(cause)?,
        };
        Ok(HttpResponse { status: head.status, headers: head.headers, body, whole })
    }

    /// Sends it, for an answer that goes on, and whose lines are no longer than that.
    ///
    /// # Errors
    ///
    /// If none begins, in one line.
    pub async fn lines(self, longest: usize) -> Result<Lines, ClientError> {
        let response = self.send().await?;
        Ok(Lines { status: response.status(), response, bytes: Vec::new(), longest })
    }

    /// Redirects are followed here, because the library would send a body to another host, and turn a POST into a GET.
    async fn send(mut self) -> Result<Response, ClientError> {
        let mut url =
            Url::parse(self.url.expose()).map_err(|error| ClientError::invalid("URL", error))?;
        for _ in 0..=MOST_REDIRECTS {
            let response = self.once(&url).await?;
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
                    return Err(ClientError::Redirect(format!(
                        "to another server, {}",
                        next.origin().ascii_serialization()
                    )));
                }
                (self.authorization, self.tls.identity) = (None, None);
            }
            if response.status() == StatusCode::SEE_OTHER {
                self.body = None;
            }
            url = next;
        }
        Err(ClientError::Redirect(format!("after {MOST_REDIRECTS} others")))
    }

    async fn once(&self, url: &Url) -> Result<Response, ClientError> {
        // Without TLS, missing CAs do not matter.
        let tls = if url.scheme() == "https" { &self.tls } else { &Tls::default() };
        let mut client = Client::builder()
            .tls_backend_preconfigured(tls.config()?)
            .redirect(Policy::none())
            .user_agent("lvsmesh");
        if is_loopback(url) {
            client = client.no_proxy();
        }
        let method = self.body.as_ref().map_or(Method::GET, |(method, _)| method.clone());
        let mut request =
            client.build().map_err(cause)?.request(method, url.clone()).header(ACCEPT, JSON);
        if let Some((_, body)) = &self.body {
            request = request.header(CONTENT_TYPE, self.media_type).body(body.expose().to_owned());
        }
        if let Some(authorization) = &self.authorization {
            let mut value = HeaderValue::from_str(authorization.expose())
                .map_err(|_| ClientError::invalid("token", "expected printable characters"))?;
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }
        request.send().await.map_err(cause)
    }
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The innermost cause, in the same words for the same trouble.
fn cause(error: reqwest::Error) -> ClientError {
    let error = error.without_url();
    let mut cause: &(dyn Error + 'static) = &error;
    loop {
        if let Some(tls) = cause.downcast_ref::<rustls::Error>() {
            return ClientError::Connection(format!("TLS: {}", reason(tls)));
        }
        // An I/O error skips the error that it wraps.
        let wrapped = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        match wrapped.map(|inner| -> &(dyn Error + 'static) { inner }).or_else(|| cause.source()) {
            Some(inner) => cause = inner,
            None => return ClientError::Connection(cause.to_string()),
        }
    }
}

/// An answer that goes on, a line at a time.
#[derive(Debug)]
pub struct Lines {
    pub status: StatusCode,
    response: Response,
    /// What came after the last line.
    bytes: Vec<u8>,
    longest: usize,
}

impl Lines {
    /// The next line; `None` after the last. Cancel safe.
    ///
    /// # Errors
    ///
    /// If the connection breaks or the line is too long, in one line.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, ClientError> {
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
                return Err(ClientError::TooLarge(self.longest));
            }
            let Some(data) = self.response.chunk().await.map_err(cause)? else { return Ok(None) };
            self.bytes.extend_from_slice(&data);
        }
    }
}
