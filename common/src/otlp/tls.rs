//! TLS settings for the collector connection, from `OTEL_EXPORTER_OTLP_…`.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tonic::transport::{ClientTlsConfig, Identity};

use super::Signal;

pub(crate) struct Tls {
    roots: RootCertStore,
    client_cert_and_key_pem: Option<(Vec<u8>, Vec<u8>)>,
}

impl Tls {
    /// Loads the certificates. A signal-specific variable overrides the general one. Without a CA file, the system's
    /// CAs are trusted.
    pub(crate) fn load_from_env(
        endpoint: &str,
        signal: Signal,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        let mut tls = Self { roots: RootCertStore::empty(), client_cert_and_key_pem: None };
        if !endpoint.trim_start().to_ascii_lowercase().starts_with("https:") {
            return Ok(tls);
        }
        let read_file = |key: &str| {
            let names = [
                format!("OTEL_EXPORTER_OTLP_{}_{key}", signal.env_name()),
                format!("OTEL_EXPORTER_OTLP_{key}"),
            ];
            let lookup = |name: &str| environment(name).filter(|it| !it.is_empty());
            let found = names.iter().find_map(|name| Some((name, lookup(name)?)));
            let Some((name, path)) = found else { return Ok(None) };
            std::fs::read(&path).map(Some).map_err(|error| format!("{name}={path}: {error}"))
        };
        let system_roots = || rustls_native_certs::load_native_certs().certs;
        tls.roots.add_parsable_certificates(
            read_file("CERTIFICATE")?.map_or_else(system_roots, |pem| parse_certificates(&pem)),
        );
        let (certificate, key) = (read_file("CLIENT_CERTIFICATE")?, read_file("CLIENT_KEY")?);
        if certificate.is_some() != key.is_some() {
            return Err("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY need each other".into());
        }
        Ok(Self { client_cert_and_key_pem: certificate.zip(key), ..tls })
    }

    pub(crate) fn into_grpc_config(self) -> ClientTlsConfig {
        let config = ClientTlsConfig::new().trust_anchors(self.roots.roots);
        match self.client_cert_and_key_pem {
            Some((certificate, key)) => config.identity(Identity::from_pem(certificate, key)),
            None => config,
        }
    }

    pub(crate) fn into_http_config(self) -> Result<ClientConfig, String> {
        let builder = crate::tls::client_config().with_root_certificates(self.roots);
        let Some((certificate, key)) = self.client_cert_and_key_pem else {
            return Ok(builder.with_no_client_auth());
        };
        let key = PrivateKeyDer::from_pem_slice(&key)
            .map_err(|error| format!("invalid client key: {error}"))?;
        let config = builder.with_client_auth_cert(parse_certificates(&certificate), key);
        config.map_err(|error| format!("invalid client certificate: {error}"))
    }
}

fn parse_certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_specific_tls_variables_override_general_ones() {
        let environment = |name: &str| match name.strip_prefix("OTEL_EXPORTER_OTLP_")? {
            "CERTIFICATE" => Some("/missing".to_owned()),
            "METRICS_CERTIFICATE"
            | "METRICS_CLIENT_KEY"
            | "LOGS_CERTIFICATE"
            | "CLIENT_CERTIFICATE" => {
                Some(concat!(env!("CARGO_MANIFEST_DIR"), "/src/otlp/test-ca.pem").to_owned())
            }
            _ => None,
        };
        let read = |signal: Signal| Tls::load_from_env("https://otlp", signal, environment);
        assert_eq!(read(Signal::Metrics).unwrap().roots.len(), 1);
        assert!(
            read(Signal::Metrics)
                .unwrap()
                .into_http_config()
                .unwrap_err()
                .starts_with("invalid client key")
        );
        assert!(read(Signal::Logs).is_err_and(|error| error.contains("need each other")));
        assert!(read(Signal::Traces).is_err_and(|error| error.contains("CERTIFICATE=/missing")));
    }
}
