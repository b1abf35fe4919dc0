//! A receiver of traces, metrics and logs: where it is, and how it is spoken to.
//!
//! *In*: an address of ours, or OpenTelemetry's environment variables. *Out*: exporters, over gRPC or HTTP. What a receiver has to be told beyond that
//! (`OTEL_EXPORTER_OTLP_HEADERS`, `…_COMPRESSION`), the exporters read themselves.

mod endpoint;
mod http_client;

use std::path::Path;
use std::time::Duration;

use opentelemetry_otlp::{
    ExporterBuildError, LogExporter, MetricExporter, Protocol, SpanExporter, WithExportConfig,
    WithHttpConfig, WithTonicConfig,
};
use rustls::RootCertStore;
use rustls_native_certs::{load_certs_from_paths, load_native_certs};
use tonic::transport::ClientTlsConfig;

pub use endpoint::{Endpoint, Signal, Unusable};

impl Endpoint {
    /// An exporter of traces. To be called inside the tokio runtime that it will use.
    ///
    /// # Errors
    ///
    /// If the address is none, or an environment variable cannot be used.
    pub fn spans(&self, timeout: Duration) -> Result<SpanExporter, ExporterBuildError> {
        let exporter = SpanExporter::builder();
        if self.http {
            self.http(exporter.with_http(), timeout).build()
        } else {
            self.grpc(exporter.with_tonic(), timeout).build()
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
            self.http(exporter.with_http(), timeout).build()
        } else {
            self.grpc(exporter.with_tonic(), timeout).build()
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
            self.http(exporter.with_http(), timeout).build()
        } else {
            self.grpc(exporter.with_tonic(), timeout).build()
        }
    }

    fn authorities(&self) -> RootCertStore {
        let file = std::env::var_os("OTEL_EXPORTER_OTLP_CERTIFICATE").filter(|it| !it.is_empty());
        authorities(&self.endpoint, file.as_ref().map(Path::new))
    }

    fn grpc<B: WithExportConfig + WithTonicConfig>(&self, exporter: B, timeout: Duration) -> B {
        let tls = ClientTlsConfig::new().trust_anchors(self.authorities().roots);
        exporter.with_tls_config(tls).with_endpoint(&self.endpoint).with_timeout(timeout)
    }

    fn http<B: WithExportConfig + WithHttpConfig>(&self, exporter: B, timeout: Duration) -> B {
        exporter
            .with_http_client(http_client::Client::new(self.authorities(), timeout))
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(&self.endpoint)
            .with_timeout(timeout)
    }
}

/// The CAs in `file`, or else the system's, for a receiver stands outside the fleet. They are only read for an endpoint of `https://`; another one is not asked for a certificate.
/// `SSL_CERT_FILE` and `SSL_CERT_DIR` name others. rustls-native-certs finds them where each distribution keeps them.
fn authorities(endpoint: &str, file: Option<&Path>) -> RootCertStore {
    let mut authorities = RootCertStore::empty();
    if endpoint.trim_start().to_ascii_lowercase().starts_with("https:") {
        let found =
            file.map_or_else(load_native_certs, |file| load_certs_from_paths(Some(file), None));
        authorities.add_parsable_certificates(found.certs);
    }
    authorities
}

// Names of earlier releases.
#[doc(hidden)]
pub use Endpoint as Way;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_ca_replaces_the_systems() {
        let file = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src/otlp/test-ca.pem"));
        assert_eq!(authorities("https://otlp", Some(file)).len(), 1);
    }
}
