//! The SDK's own OTLP exporters, which `Exports` has replaced.

use std::time::Duration;

use http::{Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use opentelemetry_http::hyper::HyperClient;
use opentelemetry_http::{Bytes, HttpClient, HttpError};
use opentelemetry_otlp::{
    ExporterBuildError, LogExporter, MetricExporter, Protocol, SpanExporter, WithExportConfig,
    WithHttpConfig, WithTonicConfig,
};
use rustls::ClientConfig;
use tokio::runtime::Handle;

use crate::otlp::tls::Tls;
use crate::otlp::{Endpoint, Signal};

impl Endpoint {
    /// Builds a trace exporter. Must be called inside the tokio runtime that the exporter will use.
    ///
    /// # Errors
    ///
    /// Fails if the address or an environment variable is invalid.
    pub fn spans(&self, timeout: Duration) -> Result<SpanExporter, ExporterBuildError> {
        let exporter = SpanExporter::builder();
        if self.http {
            self.configure_http(exporter.with_http(), Signal::Traces, timeout)?.build()
        } else {
            self.configure_grpc(exporter.with_tonic(), Signal::Traces, timeout)?.build()
        }
    }

    /// Builds a metrics exporter.
    ///
    /// # Errors
    ///
    /// Same as [`spans`](Self::spans).
    pub fn metrics(&self, timeout: Duration) -> Result<MetricExporter, ExporterBuildError> {
        let exporter = MetricExporter::builder();
        if self.http {
            self.configure_http(exporter.with_http(), Signal::Metrics, timeout)?.build()
        } else {
            self.configure_grpc(exporter.with_tonic(), Signal::Metrics, timeout)?.build()
        }
    }

    /// Builds a log exporter.
    ///
    /// # Errors
    ///
    /// Same as [`spans`](Self::spans).
    pub fn logs(&self, timeout: Duration) -> Result<LogExporter, ExporterBuildError> {
        let exporter = LogExporter::builder();
        if self.http {
            self.configure_http(exporter.with_http(), Signal::Logs, timeout)?.build()
        } else {
            self.configure_grpc(exporter.with_tonic(), Signal::Logs, timeout)?.build()
        }
    }

    fn load_tls(&self, signal: Signal) -> Result<Tls, ExporterBuildError> {
        Tls::load_from_env(&self.endpoint, signal, |name| std::env::var(name).ok())
            .map_err(ExporterBuildError::InternalFailure)
    }

    fn configure_grpc<B: WithExportConfig + WithTonicConfig>(
        &self,
        exporter: B,
        signal: Signal,
        timeout: Duration,
    ) -> Result<B, ExporterBuildError> {
        Ok(exporter
            .with_tls_config(self.load_tls(signal)?.into_grpc_config())
            .with_endpoint(&self.endpoint)
            .with_timeout(timeout))
    }

    fn configure_http<B: WithExportConfig + WithHttpConfig>(
        &self,
        exporter: B,
        signal: Signal,
        timeout: Duration,
    ) -> Result<B, ExporterBuildError> {
        let tls = self
            .load_tls(signal)?
            .into_http_config()
            .map_err(ExporterBuildError::InternalFailure)?;
        Ok(exporter
            .with_http_client(Client::new(tls, timeout))
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(&self.endpoint)
            .with_timeout(timeout))
    }
}

/// An HTTP client for exporters that run on threads outside tokio. It spawns each request on the runtime.
#[derive(Clone, Debug)]
struct Client {
    client: HyperClient<HttpsConnector<HttpConnector>>,
    runtime: Handle,
}

impl Client {
    /// Creates an HTTP client for OTLP export. Must be called inside the tokio runtime.
    fn new(tls: ClientConfig, timeout: Duration) -> Self {
        let connector =
            HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();
        let client = HyperClient::new(connector.build(), timeout, None);
        Self { client, runtime: Handle::current() }
    }
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = self.client.clone();
        self.runtime.spawn(async move { client.send_bytes(request).await }).await?
    }
}
