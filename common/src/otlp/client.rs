//! Sends one export request over gRPC or HTTP, and classifies the response as the OTLP specification does.

use std::error::Error;
use std::io::Write as _;
use std::time::{Duration, SystemTime};

use flate2::write::GzEncoder;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderValue, Method, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use opentelemetry_http::hyper::HyperClient;
use opentelemetry_http::{Bytes, HttpClient as _};
use prost::Message as _;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt as _;

use super::tls::Tls;
use super::{Endpoint, Environment, Signal};

const PRODUCT: &str = concat!("lvsmesh/", env!("CARGO_PKG_VERSION"));

/// The export request of any signal. They differ only in the type of their one field.
#[derive(Clone, PartialEq, prost::Message)]
struct ExportRequest {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    resources: Vec<Bytes>,
}

/// The export response of any signal.
#[derive(Clone, PartialEq, prost::Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

/// The part of a batch that the receiver has rejected. Empty after a full success.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub(super) rejected: i64,
    #[prost(string, tag = "2")]
    pub(super) message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) retry: Retry,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Retry {
    Never,
    WithBackoff,
    /// The receiver has requested this delay.
    After(Duration),
}

impl Failure {
    fn of_connection(error: &dyn Error) -> Self {
        let root_cause = std::iter::successors(error.source(), |&it| it.source()).last();
        let reason = root_cause.map_or_else(|| error.to_string(), ToString::to_string);
        Self { reason, retry: Retry::WithBackoff }
    }
}

pub(super) trait Transport: Send + 'static {
    fn send(&mut self, body: Bytes)
    -> impl Future<Output = Result<PartialSuccess, Failure>> + Send;
}

#[derive(Debug)]
pub(super) struct Client {
    protocol: Protocol,
    headers: HeaderMap,
    timeout: Duration,
    uses_gzip: bool,
    pub(super) uses_tls: bool,
}

#[derive(Debug)]
enum Protocol {
    Http(Box<HyperClient<HttpsConnector<HttpConnector>>>, Uri),
    Grpc(Box<GrpcConnection>),
}

#[derive(Debug)]
struct GrpcConnection {
    endpoint: tonic::transport::Endpoint,
    method: PathAndQuery,
    /// Kept only after a success. After a network cut, TCP's backoff could stall the old connection for minutes.
    channel: Option<Channel>,
}

impl Client {
    pub(super) fn new(
        endpoint: &Endpoint,
        signal: Signal,
        environment: &mut Environment,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let mut url = endpoint.endpoint.trim().to_owned();
        if !endpoint.http && !url.contains("://") {
            url.insert_str(0, if environment.is_insecure(signal) { "http://" } else { "https://" });
        }
        let uses_tls = url.starts_with("https:");
        let tls = Tls::load_from_env(&url, signal, |name| environment.get(name))?;
        let (mut headers, uses_gzip) = (environment.headers(signal), environment.uses_gzip(signal));
        let protocol = if endpoint.http {
            headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(PRODUCT));
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
            if uses_gzip {
                headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            }
            let connector = HttpsConnectorBuilder::new().with_tls_config(tls.into_http_config()?);
            let connector = connector.https_or_http().enable_http1().build();
            Protocol::Http(Box::new(HyperClient::new(connector, Duration::MAX, None)), url.parse()?)
        } else {
            let endpoint = Channel::from_shared(url)?.user_agent(PRODUCT)?;
            let endpoint = endpoint.tls_config(tls.into_grpc_config())?;
            let method = PathAndQuery::from_static(grpc_method(signal));
            Protocol::Grpc(Box::new(GrpcConnection { endpoint, method, channel: None }))
        };
        Ok(Self { protocol, headers, timeout: environment.timeout(signal), uses_gzip, uses_tls })
    }

    /// Whether a body must have passed [`gzip`]. tonic compresses gRPC messages itself.
    pub(super) const fn needs_compressed_body(&self) -> bool {
        self.uses_gzip && matches!(self.protocol, Protocol::Http(..))
    }

    async fn exchange(&mut self, body: Bytes) -> Result<ExportResponse, Failure> {
        let headers = self.headers.clone();
        match &mut self.protocol {
            Protocol::Http(client, uri) => {
                let mut request = http::Request::new(body);
                *request.method_mut() = Method::POST;
                *request.uri_mut() = uri.clone();
                *request.headers_mut() = headers;
                let response = client.send_bytes(request).await;
                read_http_response(response.map_err(|error| Failure::of_connection(&*error))?)
            }
            Protocol::Grpc(connection) => connection.call(body, headers, self.uses_gzip).await,
        }
    }
}

impl Transport for Client {
    async fn send(&mut self, body: Bytes) -> Result<PartialSuccess, Failure> {
        let timeout = self.timeout;
        let response = tokio::time::timeout(timeout, self.exchange(body)).await.map_err(|_| {
            let reason = format!("no response within {} ms", timeout.as_millis());
            Failure { reason, retry: Retry::WithBackoff }
        })?;
        Ok(response?.partial_success.unwrap_or_default())
    }
}

impl GrpcConnection {
    async fn call(
        &mut self,
        body: Bytes,
        headers: HeaderMap,
        uses_gzip: bool,
    ) -> Result<ExportResponse, Failure> {
        let message = ExportRequest::decode(body)
            .map_err(|error| Failure { reason: error.to_string(), retry: Retry::Never })?;
        let mut request = tonic::Request::new(message);
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        let channel = match self.channel.take() {
            Some(channel) => channel,
            None => self.endpoint.connect().await.map_err(|it| Failure::of_connection(&it))?,
        };
        let mut grpc = Grpc::new(channel.clone()).accept_compressed(CompressionEncoding::Gzip);
        if uses_gzip {
            grpc = grpc.send_compressed(CompressionEncoding::Gzip);
        }
        grpc.ready().await.map_err(|error| Failure::of_connection(&error))?;
        let response = grpc.unary(request, self.method.clone(), ProstCodec::default()).await;
        let response = response.map_err(|status| grpc_failure(&status))?;
        self.channel = Some(channel);
        Ok(response.into_inner())
    }
}

const fn grpc_method(signal: Signal) -> &'static str {
    match signal {
        Signal::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        Signal::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
        Signal::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
    }
}

pub(super) fn gzip(body: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(body)?;
    encoder.finish()
}

fn grpc_failure(status: &Status) -> Failure {
    const RETRYABLE: [Code; 6] = [
        Code::Cancelled,
        Code::DeadlineExceeded,
        Code::Aborted,
        Code::OutOfRange,
        Code::Unavailable,
        Code::DataLoss,
    ];
    // tonic reports a broken connection as `Unknown` or `Internal`, with the cause as the source.
    if status.source().is_some() {
        return Failure::of_connection(status);
    }
    // tonic reports a proxy's error page as `Internal`, and has the HTTP status only in the message.
    let mentions = |code: u16| status.message().contains(&format!("response with status: {code}"));
    let is_proxy_outage =
        status.code() == Code::Internal && [429, 502, 503, 504].into_iter().any(mentions);
    let is_retryable = is_proxy_outage || RETRYABLE.contains(&status.code());
    let retry = match status.get_details_retry_info().and_then(|info| info.retry_delay) {
        Some(delay) if is_retryable || status.code() == Code::ResourceExhausted => {
            Retry::After(delay)
        }
        None if is_retryable => Retry::WithBackoff,
        Some(_) | None => Retry::Never,
    };
    Failure { reason: format!("gRPC status {:?}: {}", status.code(), status.message()), retry }
}

fn read_http_response(response: http::Response<Bytes>) -> Result<ExportResponse, Failure> {
    let status = response.status();
    if status.is_success() {
        // Some receivers respond with JSON or plain text.
        return Ok(ExportResponse::decode(response.into_body()).unwrap_or_default());
    }
    let retry = match status.as_u16() {
        429 | 502..=504 => retry_after(response.headers()).map_or(Retry::WithBackoff, Retry::After),
        _ => Retry::Never,
    };
    Err(Failure { reason: format!("HTTP status {status}"), retry })
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date =
        || httpdate::parse_http_date(value).ok()?.duration_since(SystemTime::now()).ok();
    value.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tonic_types::ErrorDetails;

    use super::*;

    const DELAY: Duration = Duration::from_secs(10);

    #[test]
    fn http_status_decides_the_retry() {
        let retry = |status: u16, retry_after: &str| {
            let response =
                http::Response::builder().status(status).header(RETRY_AFTER, retry_after);
            read_http_response(response.body(Bytes::new()).unwrap()).unwrap_err().retry
        };
        assert_eq!([429, 503].map(|status| retry(status, "10")), [Retry::After(DELAY); 2]);
        assert_eq!([502, 504].map(|status| retry(status, "soon")), [Retry::WithBackoff; 2]);
        assert_eq!([400, 401, 500].map(|status| retry(status, "10")), [Retry::Never; 3]);
        let date = httpdate::fmt_http_date(SystemTime::now() + 100 * DELAY);
        assert_matches!(retry(503, &date), Retry::After(delay) if delay > DELAY);
    }

    #[test]
    fn grpc_status_decides_the_retry() {
        let retry = |code, delay: Option<Duration>| {
            let details = ErrorDetails::with_retry_info(delay);
            grpc_failure(&Status::with_error_details(code, "", details)).retry
        };
        assert_eq!(retry(Code::Unavailable, None), Retry::WithBackoff);
        assert_eq!(retry(Code::ResourceExhausted, Some(DELAY)), Retry::After(DELAY));
        assert_eq!(retry(Code::ResourceExhausted, None), Retry::Never);
        assert_eq!(retry(Code::InvalidArgument, Some(DELAY)), Retry::Never);
        let reset = Status::from_error(std::io::Error::other("connection reset").into());
        assert_eq!(grpc_failure(&reset).retry, Retry::WithBackoff);
    }

    #[test]
    fn partial_success_is_read_from_the_body() {
        let read =
            |body| read_http_response(http::Response::new(Bytes::from_static(body))).unwrap();
        let expected = PartialSuccess { rejected: 5, message: "over quota".into() };
        assert_eq!(read(b"\x0a\x0e\x08\x05\x12\x0aover quota").partial_success, Some(expected));
        assert_eq!(read(b"{}").partial_success, None);
    }

    #[test]
    fn error_page_of_a_proxy_is_retried() {
        let retry = |http_status: &str| {
            let message = format!(
                "invalid compression flag: 60 while receiving response with status: {http_status}"
            );
            grpc_failure(&Status::internal(message)).retry
        };
        assert_matches!(retry("502 Bad Gateway"), Retry::WithBackoff);
        assert_matches!(retry("404 Not Found"), Retry::Never);
    }
}
