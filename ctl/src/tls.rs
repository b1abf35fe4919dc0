//! Client certificates, and probes that diagnose why an agent rejects a connection.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::text;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

use crate::error::{Failure, tls_error_message};

/// The TLS server name in every agent's certificate. It is the same in all fleets, which differ by their CA.
const SERVER_NAME: &str = "lvsmesh";

/// Connect, read and write timeout of the diagnostic probes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Probes whether the agent at `endpoint` requires TLS.
///
/// Such an agent responds to plaintext HTTP/2 with an alert and closes the connection, so a normal call sees either the
/// alert or a broken pipe. To avoid this race, the probe sends only as many bytes as the agent reads.
pub(crate) async fn agent_requires_tls(endpoint: &str) -> bool {
    /// Content type of a TLS alert record (RFC 8446, 5.1).
    const ALERT: u8 = 21;
    let endpoint = endpoint.to_owned();
    let probe = tokio::task::spawn_blocking(move || {
        let mut socket = connect_probe(&endpoint)?;
        // Exactly the length of a TLS record header, but not a valid one.
        socket.write_all(b"PRI *")?;
        let mut first = [0];
        socket.read_exact(&mut first)?;
        io::Result::Ok(first == [ALERT])
    });
    matches!(probe.await, Ok(Ok(true)))
}

fn connect_probe(endpoint: &str) -> io::Result<TcpStream> {
    let address =
        endpoint.to_socket_addrs()?.next().ok_or_else(|| io::Error::other("no address"))?;
    let socket = TcpStream::connect_timeout(&address, PROBE_TIMEOUT)?;
    socket.set_read_timeout(Some(PROBE_TIMEOUT))?;
    socket.set_write_timeout(Some(PROBE_TIMEOUT))?;
    Ok(socket)
}

/// A PEM certificate or key, inline or in a file.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Pem {
    File(PathBuf),
    Text(String),
}

impl Pem {
    /// Interprets a configuration value as inline PEM if it has a PEM header, and otherwise as a path.
    pub(crate) fn from_config_value(text: String) -> Self {
        if text.contains("-----BEGIN ") { Self::Text(text) } else { Self::File(text.into()) }
    }
}

impl<T: Into<PathBuf>> From<T> for Pem {
    fn from(path: T) -> Self {
        Self::File(path.into())
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.fmt(f),
            // The text may be a private key.
            Self::Text(_) => f.write_str("(PEM)"),
        }
    }
}

/// An operator's certificate and key, and the fleet's CA certificate, all as PEM.
#[derive(Clone)]
pub(crate) struct Certificates {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates(…)")
    }
}

impl Certificates {
    pub(crate) fn read(ca: &Pem, cert: &Pem, key: &Pem) -> Result<Self, Failure> {
        let read = |pem: &Pem| match pem {
            Pem::Text(text) => Ok(text.clone().into_bytes()),
            Pem::File(path) => std::fs::read(path).map_err(|error| {
                Failure::failed(format!("cannot read {}: {error}", path.display()))
            }),
        };
        let read = |pem: &Pem| match read(pem)? {
            bytes if bytes.trim_ascii().is_empty() => {
                Err(Failure::failed(format!("{pem:?} is empty: expected PEM")))
            }
            bytes => Ok(bytes),
        };
        Ok(Self { ca: read(ca)?, cert: read(cert)?, key: read(key)? })
    }

    /// Returns the TLS configuration for gRPC connections.
    pub(crate) fn tonic_config(&self, timeout: Duration) -> ClientTlsConfig {
        ClientTlsConfig::new()
            .domain_name(SERVER_NAME)
            .ca_certificate(Certificate::from_pem(&self.ca))
            .identity(Identity::from_pem(&self.cert, &self.key))
            .timeout(timeout)
    }

    /// Returns the hint for a rejected certificate, if it has expired.
    pub(crate) fn expiry_hint(&self) -> Option<String> {
        let der = CertificateDer::from_pem_slice(&self.cert).ok()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        let end = Some(certificate.validity().not_after).filter(|end| *end < ASN1Time::now())?;
        let names = certificate.subject_alternative_name().ok().flatten();
        let uri_part = |marker: &str| {
            names.iter().flat_map(|it| &it.value.general_names).find_map(|name| {
                let GeneralName::URI(uri) = name else { return None };
                uri.split_once(marker).map(|(_, part)| part).filter(|part| text::is_name(part))
            })
        };
        Some(format!(
            "your certificate expired at {}. With the built-in CA, create a new one with \
             `lvsctl operator create {} --role {}`, as root on a director; otherwise get one from your CA",
            text::time(u64::try_from(end.timestamp()).ok()? * 1000),
            uri_part("/operator/").unwrap_or("NAME"),
            uri_part("lvsmesh:role/").unwrap_or("ROLE"),
        ))
    }

    /// Checks that the certificates parse and that the key matches.
    pub(crate) fn validate(&self) -> Result<(), String> {
        self.rustls_config().map(drop).map_err(|error| error.to_string())
    }

    /// Returns the TLS error with which the agent rejects these certificates, or `None` if it does not reject them.
    ///
    /// In TLS 1.3, a server rejects a client certificate after the client has completed its handshake. A normal call is
    /// already being written by then, and sees either the alert or a broken pipe. To avoid this race, the probe repeats
    /// the handshake and then only reads.
    pub(crate) async fn probe_rejection(&self, endpoint: &str) -> Option<String> {
        let (certificates, endpoint) = (self.clone(), endpoint.to_owned());
        let probe = tokio::task::spawn_blocking(move || certificates.handshake_and_read(&endpoint));
        let result = probe.await.ok()?;
        result.err().and_then(|error| tls_error_message(&error))
    }

    fn handshake_and_read(&self, endpoint: &str) -> io::Result<()> {
        let mut socket = connect_probe(endpoint)?;
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        let mut connection = ClientConnection::new(Arc::new(self.rustls_config()?), name)
            .map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut socket)?;
        }
        // Session tickets may precede the alert. A server that accepts the certificate sends HTTP/2 data first.
        loop {
            if connection.read_tls(&mut socket)? == 0 {
                return Ok(());
            }
            let state = connection.process_new_packets().map_err(io::Error::other)?;
            if state.plaintext_bytes_to_read() > 0 {
                return Ok(());
            }
        }
    }

    fn rustls_config(&self) -> io::Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(&self.ca) {
            roots.add(root.map_err(io::Error::other)?).map_err(io::Error::other)?;
        }
        let chain = CertificateDer::pem_slice_iter(&self.cert)
            .collect::<Result<Vec<_>, _>>()
            .map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(io::Error::other)?;
        let provider = lvsmesh_common::tls::crypto_provider();
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(io::Error::other)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}
