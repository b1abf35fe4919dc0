//! TLS client for servers outside the fleet, such as real servers and discovery sources. Uses standard Web PKI
//! verification.

mod unverified;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use lvsmesh_common::tls::crypto_provider;
use lvsmesh_core::model::{Secret, TlsFiles};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::error::ClientError;
use super::secret_files::Secrets;
use crate::exhaustion::is_exhaustion;
use unverified::unverified_config;

/// Hint appended to the error when the server rejects the handshake.
const UNSUPPORTED_CIPHER_HINT: &str = "; probably no common cipher suite or key type: CBC, RSA or DHE key exchange, RSA-PSS keys \
    and TLS below 1.2 are not supported. Enable ECDHE with AES-GCM on the server, or use a check of kind `tcp` or \
    `command`";

/// Error text for a server that presents a CA certificate, which `openssl req -x509` creates by default.
const CA_AS_SERVER_ERROR: &str = "its certificate is a CA certificate, which cannot identify a server; reissue it with \
    `-addext basicConstraints=CA:FALSE` and a subjectAltName";

/// Cached configuration that trusts the system's CAs. `None` until first use, and `Some(None)` if there are no CAs.
static SYSTEM_ROOTS_CONFIG: Mutex<Option<Option<Arc<ClientConfig>>>> = Mutex::new(None);

/// Server verification and client authentication settings for HTTPS. The default trusts any server.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// Whether the server's certificate is verified.
    pub verify: bool,
    /// The CAs to trust, as PEM. If `None`, the system's CAs are used.
    pub authorities: Option<Secret>,
    /// A client certificate and its key, as PEM.
    pub identity: Option<(Secret, Secret)>,
}

async fn load_optional(
    file: Option<&str>,
    secrets: &Secrets,
) -> Result<Option<Secret>, ClientError> {
    let Some(file) = file else { return Ok(None) };
    secrets.load_all(file).await.map(Some)
}

impl Tls {
    /// Loads the CA, certificate and key from the given files.
    ///
    /// # Errors
    ///
    /// If a file cannot be read.
    pub(crate) async fn load(
        files: &TlsFiles,
        verify: bool,
        secrets: &Secrets,
    ) -> Result<Self, ClientError> {
        let certificate = load_optional(files.cert_file.as_deref(), secrets).await?;
        let key = load_optional(files.key_file.as_deref(), secrets).await?;
        let authorities = load_optional(files.ca_file.as_deref(), secrets).await?;
        Ok(Self { verify, authorities, identity: certificate.zip(key) })
    }

    pub(crate) fn client_config(&self) -> Result<ClientConfig, ClientError> {
        let parse_certificates = |pem: &Secret, key: &'static str| {
            let parsed = CertificateDer::pem_slice_iter(pem.expose().as_bytes());
            let parsed: Vec<CertificateDer<'static>> = parsed.filter_map(Result::ok).collect();
            if parsed.is_empty() {
                Err(ClientError::invalid(key, "expected a certificate in PEM"))
            } else {
                Ok(parsed)
            }
        };
        let mut config = match &self.authorities {
            _ if !self.verify => Arc::unwrap_or_clone(unverified_config()),
            None => Arc::unwrap_or_clone(system_roots_config().map_err(ClientError::Connection)?),
            Some(pem) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(parse_certificates(pem, "ca_file")?);
                config_with_roots(roots)
            }
        };
        if let Some((certificate, key)) = &self.identity {
            let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes()).map_err(|_| {
                ClientError::invalid("key_file", "expected an unencrypted private key in PEM")
            })?;
            let certified = certified_key(parse_certificates(certificate, "cert_file")?, key)?;
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        }
        Ok(config)
    }
}

/// Pairs a certificate chain with its key. Unlike `CertifiedKey::from_der`, accepts X.509 version 1, which
/// `openssl x509 -req` creates.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, ClientError> {
    let key = crypto_provider()
        .key_provider
        .load_private_key(key)
        .map_err(|error| ClientError::invalid("key_file", error.to_string()))?;
    let leaf = chain.first().and_then(|der| x509_parser::parse_x509_certificate(der).ok());
    let (_, leaf) =
        leaf.ok_or_else(|| ClientError::invalid("cert_file", "expected an X.509 certificate"))?;
    if key.public_key().is_some_and(|public| *public != *leaf.public_key().raw) {
        return Err(ClientError::invalid("key_file", "it does not match cert_file"));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// TLS handshake settings for a connection to one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encryption {
    /// Server name for SNI and certificate verification. If `None`, the server's IP address is used.
    pub host: Option<String>,
    /// Whether the server's certificate is verified.
    pub verify: bool,
    /// Whether to offer `h2` in ALPN, which HTTP/2 servers require (RFC 9113 §3.2).
    pub http2: bool,
}

impl Encryption {
    /// Prepares the handshake with `target`.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, or the system's CAs cannot be loaded. That says nothing about the server.
    pub(crate) fn prepare(&self, target: SocketAddr) -> Result<Handshake, String> {
        let mut config = if self.verify { system_roots_config()? } else { unverified_config() };
        if self.http2 {
            Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
        }
        let name = match &self.host {
            Some(host) => ServerName::try_from(host.clone())
                .map_err(|_| format!("invalid TLS server name `{host}`"))?,
            None => ServerName::IpAddress(target.ip().into()),
        };
        Ok(Handshake { config, name })
    }
}

/// A TLS handshake that needs only a connection.
pub(crate) struct Handshake {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

impl Handshake {
    /// Performs the handshake on `connection`.
    ///
    /// # Errors
    ///
    /// Fails if the server's certificate is not trusted, or the server does not support TLS.
    pub(crate) async fn perform<C: AsyncRead + AsyncWrite + Unpin>(
        self,
        connection: C,
    ) -> Result<TlsStream<C>, String> {
        TlsConnector::from(self.config).connect(self.name, connection).await.map_err(|error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>());
            let hint = match cause {
                Some(Error::InvalidCertificate(
                    CertificateError::NotValidForName
                    | CertificateError::NotValidForNameContext { .. },
                )) => "; set the expected name with `check.host`",
                Some(Error::AlertReceived(
                    AlertDescription::HandshakeFailure
                    | AlertDescription::InsufficientSecurity
                    | AlertDescription::ProtocolVersion,
                )) => UNSUPPORTED_CIPHER_HINT,
                Some(_) | None => "",
            };
            cause.map_or_else(|| error.to_string(), describe_tls_error) + hint
        })
    }
}

/// Describes a TLS error without timestamps, so that the same failure always produces the same text.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "rustls' list may grow; it has words for the rest"
)]
pub(crate) fn describe_tls_error(error: &Error) -> String {
    if let Error::AlertReceived(
        AlertDescription::CertificateRequired
        | AlertDescription::BadCertificate
        | AlertDescription::UnknownCA,
    ) = error
    {
        return format!("the server requires a client certificate that it trusts ({error})");
    }
    let Error::InvalidCertificate(certificate_error) = error else { return error.to_string() };
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "an open set, whose texts do for the rare ones"
    )]
    match certificate_error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "its certificate has expired".to_owned()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "its certificate is not valid yet".to_owned()
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "its certificate is not signed by a trusted CA".to_owned()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "its certificate is for another name".to_owned()
        }
        CertificateError::Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => {
            CA_AS_SERVER_ERROR.to_owned()
        }
        other => format!("its certificate: {other}"),
    }
}

/// Makes new connections reload the system's CAs.
pub(crate) fn clear_system_roots_cache() {
    *SYSTEM_ROOTS_CONFIG.lock().unwrap_or_else(PoisonError::into_inner) = None;
}

/// Returns the cached client configuration that trusts the system's CAs.
fn system_roots_config() -> Result<Arc<ClientConfig>, String> {
    let mut cached = SYSTEM_ROOTS_CONFIG.lock().unwrap_or_else(PoisonError::into_inner);
    if cached.is_none() {
        let found = rustls_native_certs::load_native_certs();
        // An incomplete list would make trusted servers fail.
        for error in &found.errors {
            if let rustls_native_certs::ErrorKind::Io { inner, .. } = &error.kind
                && is_exhaustion(inner)
            {
                return Err(format!("reading the system's CAs: {inner}"));
            }
        }
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(found.certs);
        *cached = Some((!roots.is_empty()).then(|| Arc::new(config_with_roots(roots))));
    }
    let config = cached.clone().flatten();
    config.ok_or_else(|| "no system CA certificates found: install ca-certificates".to_owned())
}

fn config_with_roots(roots: RootCertStore) -> ClientConfig {
    let mut config =
        lvsmesh_common::tls::client_config().with_root_certificates(roots).with_no_client_auth();
    // A resumed session verifies no certificate, and could carry another client identity.
    config.resumption = rustls::client::Resumption::disabled();
    config
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
    use rustls::pki_types::PrivateKeyDer;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Starts a TLS server whose certificate expires on 1 January of `expiry_year`. Returns its address and CA.
    async fn start_tls_server(expiry_year: i32) -> (SocketAddr, RootCertStore) {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(params.self_signed(&key).unwrap().der().clone()).unwrap();
        let issuer = Issuer::new(params, key);

        let mut params = CertificateParams::new(vec!["www.example.org".to_owned()]).unwrap();
        params.not_after = date_time_ymd(expiry_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &issuer).unwrap().der().clone();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = lvsmesh_common::tls::server_config()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let _refused = acceptor.accept(connection).await;
            }
        });
        (address, roots)
    }

    async fn try_handshake(
        address: SocketAddr,
        roots: Option<RootCertStore>,
        host: &str,
    ) -> Result<(), String> {
        let config =
            roots.map_or_else(unverified_config, |roots| Arc::new(config_with_roots(roots)));
        let name = ServerName::try_from(host.to_owned()).unwrap();
        let connection = tokio::net::TcpStream::connect(address).await.unwrap();
        Handshake { config, name }.perform(connection).await.map(drop)
    }

    #[tokio::test]
    async fn handshake_fails_for_expired_misnamed_or_untrusted_certificate() {
        let (address, roots) = start_tls_server(2090).await;
        let (expired_address, expired_roots) = start_tls_server(2001).await;
        let name = "www.example.org";
        assert_eq!(try_handshake(address, Some(roots.clone()), name).await, Ok(()));
        #[rustfmt::skip]
        let cases = [
            (address,  Some(roots),        "mail.example.org", "its certificate is for another name; set the expected name with `check.host`"),
            (address,  Some(expired_roots.clone()), name, "its certificate is not signed by a trusted CA"),
            (expired_address, Some(expired_roots),         name, "its certificate has expired"),
        ];
        for (address, roots, host, expected) in cases {
            assert_eq!(try_handshake(address, roots, host).await, Err(expected.to_owned()));
            assert_eq!(try_handshake(address, None, host).await, Ok(()), "where nobody asks");
        }
    }

    #[tokio::test]
    async fn handshake_is_classical_and_resumes_no_session() {
        use tokio::io::AsyncReadExt as _;

        let (address, roots) = start_tls_server(2090).await;
        for config in [Arc::new(config_with_roots(roots)), unverified_config()] {
            let connector = TlsConnector::from(config);
            for _ in 0..2 {
                let socket = tokio::net::TcpStream::connect(address).await.unwrap();
                let name = "www.example.org".try_into().unwrap();
                let mut stream = connector.connect(name, socket).await.unwrap();
                // Receives the session tickets.
                drop(stream.read_u8().await);
                assert_eq!(stream.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
                let group = stream.get_ref().1.negotiated_key_exchange_group().unwrap().name();
                assert_eq!(group, rustls::NamedGroup::secp384r1);
            }
        }
    }
}
