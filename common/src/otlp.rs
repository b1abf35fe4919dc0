//! OTLP exporters for traces, metrics and logs, over gRPC or HTTP.
//!
//! The collector's address comes from lvsmesh's configuration or from OpenTelemetry's environment variables. The
//! exporters read further settings (`OTEL_EXPORTER_OTLP_HEADERS`, `…_COMPRESSION`) themselves.

mod endpoint;
mod http_client;
mod tls;

use std::time::Duration;

use opentelemetry_otlp::{
    ExporterBuildError, LogExporter, MetricExporter, Protocol, SpanExporter, WithExportConfig,
    WithHttpConfig, WithTonicConfig,
};

pub use endpoint::{Endpoint, InvalidEnvVar, Signal};
use tls::Tls;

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
            .with_http_client(http_client::Client::new(tls, timeout))
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(&self.endpoint)
            .with_timeout(timeout))
    }
}

pub use crate::released_paths::aliases::otlp::*;
