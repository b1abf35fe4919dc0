//! A receiver of traces, metrics and logs: where it is, and how it is spoken to.
//!
//! *In*: an address of ours, or OpenTelemetry's environment variables. *Out*: exporters, over gRPC or HTTP. What a receiver has to be told beyond that
//! (`OTEL_EXPORTER_OTLP_HEADERS`, `…_COMPRESSION`), the exporters read themselves.

mod endpoint;
mod http_client;
mod tls;

use std::time::Duration;

use opentelemetry_otlp::{
    ExporterBuildError, LogExporter, MetricExporter, Protocol, SpanExporter, WithExportConfig,
    WithHttpConfig, WithTonicConfig,
};

pub use endpoint::{Endpoint, Signal, Unusable};
use tls::Tls;

impl Endpoint {
    /// An exporter of traces. To be called inside the tokio runtime that it will use.
    ///
    /// # Errors
    ///
    /// If the address is none, or an environment variable cannot be used.
    pub fn spans(&self, timeout: Duration) -> Result<SpanExporter, ExporterBuildError> {
        let exporter = SpanExporter::builder();
        if self.http {
            self.http(exporter.with_http(), Signal::Traces, timeout)?.build()
        } else {
            self.grpc(exporter.with_tonic(), Signal::Traces, timeout)?.build()
        }
    }

    /// One of metrics.
    ///
    /// # Errors
    ///
    /// As [`spans`](Self::spans).
    pub fn metrics(&self, timeout: Duration) -> Result<MetricExporter, ExporterBuildError> {
        let exporter = MetricExporter::builder();
        if self.http {
            self.http(exporter.with_http(), Signal::Metrics, timeout)?.build()
        } else {
            self.grpc(exporter.with_tonic(), Signal::Metrics, timeout)?.build()
        }
    }

    /// One of log lines.
    ///
    /// # Errors
    ///
    /// As [`spans`](Self::spans).
    pub fn logs(&self, timeout: Duration) -> Result<LogExporter, ExporterBuildError> {
        let exporter = LogExporter::builder();
        if self.http {
            self.http(exporter.with_http(), Signal::Logs, timeout)?.build()
        } else {
            self.grpc(exporter.with_tonic(), Signal::Logs, timeout)?.build()
        }
    }

    fn tls(&self, signal: Signal) -> Result<Tls, ExporterBuildError> {
        Tls::read(&self.endpoint, signal, |name| std::env::var(name).ok())
            .map_err(ExporterBuildError::InternalFailure)
    }

    fn grpc<B: WithExportConfig + WithTonicConfig>(
        &self,
        exporter: B,
        signal: Signal,
        timeout: Duration,
    ) -> Result<B, ExporterBuildError> {
        Ok(exporter
            .with_tls_config(self.tls(signal)?.for_grpc())
            .with_endpoint(&self.endpoint)
            .with_timeout(timeout))
    }

    fn http<B: WithExportConfig + WithHttpConfig>(
        &self,
        exporter: B,
        signal: Signal,
        timeout: Duration,
    ) -> Result<B, ExporterBuildError> {
        let tls = self.tls(signal)?.for_http().map_err(ExporterBuildError::InternalFailure)?;
        Ok(exporter
            .with_http_client(http_client::Client::new(tls, timeout))
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(&self.endpoint)
            .with_timeout(timeout))
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use Endpoint as Way;
