//! TLS to servers that are no members of the fleet: real servers, and those that name them. They are believed as browsers believe them.

mod unverified;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use lvsmesh_core::model::{Secret, TlsFiles};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::error::ClientError;
use super::secret_files::Secrets;
use unverified::unverified;

/// What a refused handshake usually means.
const UNSUPPORTED: &str = "; probably no common cipher suite or key type: CBC, RSA or DHE key exchange, RSA-PSS keys \
    and TLS below 1.2 are not supported. Enable ECDHE with AES-GCM on the server, or use a check of kind `tcp` or \
    `command`";

/// `openssl req -x509` makes such certificates by default.
const CA_AS_SERVER: &str = "its certificate is a CA certificate, which cannot identify a server; reissue it with \
    `-addext basicConstraints=CA:FALSE` and a subjectAltName";

/// The configuration that trusts the system's CAs, once it was needed.
static SYSTEM: Mutex<Option<Option<Arc<ClientConfig>>>> = Mutex::new(None);

/// Whom an HTTPS client trusts, and how it authenticates. The default trusts any server.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// Whether the server's certificate is verified.
    pub verify: bool,
    /// The CAs to trust, as PEM; `None`: the machine's.
    pub authorities: Option<Secret>,
    /// A client certificate and its key, as PEM.
    pub identity: Option<(Secret, Secret)>,
}

impl Tls {
    /// With the files that a document names.
    ///
    /// # Errors
    ///
    /// If one cannot be read.
    pub fn read(files: &TlsFiles, verify: bool, secrets: &Secrets) -> Result<Self, ClientError> {
        let read = |file: &Option<String>| file.as_ref().map(|it| secrets.whole(it)).transpose();
        let identity = read(&files.cert_file)?.zip(read(&files.key_file)?);
        Ok(Self { verify, authorities: read(&files.ca_file)?, identity })
    }

    pub(crate) fn config(&self) -> Result<ClientConfig, ClientError> {
        let certificates = |pem: &Secret, key: &'static str| {
            let all = CertificateDer::pem_slice_iter(pem.expose().as_bytes());
            let all: Vec<CertificateDer<'static>> = all.filter_map(Result::ok).collect();
            if all.is_empty() {
                Err(ClientError::invalid(key, "expected a certificate in PEM"))
            } else {
                Ok(all)
            }
        };
        let mut config = match &self.authorities {
            _ if !self.verify => Arc::unwrap_or_clone(unverified()),
            None => Arc::unwrap_or_clone(
                verified().map_err(|error| ClientError::Connection(error.to_string()))?,
            ),
            Some(pem) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(certificates(pem, "ca_file")?);
                trusting(roots)
            }
        };
        if let Some((certificate, key)) = &self.identity {
            let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes()).map_err(|_| {
                ClientError::invalid("key_file", "expected an unencrypted private key in PEM")
            })?;
            let certified = certified_key(certificates(certificate, "cert_file")?, key)?;
            config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
            // A session from the shared cache would stand for another identity.
            config.resumption = rustls::client::Resumption::disabled();
        }
        Ok(config)
    }
}

/// Unlike `CertifiedKey::from_der`, this accepts X.509 version 1, which `openssl x509 -req` makes.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, ClientError> {
    let key = provider()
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

/// How a server is spoken to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encryption {
    /// The name that it is asked by, and that its certificate must have; `None`: its address.
    pub host: Option<String>,
    /// Whether the certificate is looked at.
    pub verify: bool,
    /// Whether HTTP/2 will be spoken, which servers want to hear in the handshake (RFC 9113 §3.2).
    pub http2: bool,
}

/// Why there is no encrypted connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unencrypted {
    /// Nobody could be believed.
    #[error("no system CA certificates found: install ca-certificates")]
    NoAuthorities,
    /// The other end is not believed, or does not speak TLS.
    #[error("TLS with {target}: {reason}")]
    Refused { target: SocketAddr, reason: String },
}

impl Encryption {
    /// Makes the handshake.
    ///
    /// # Errors
    ///
    /// See [`Unencrypted`].
    pub async fn on<C: AsyncRead + AsyncWrite + Unpin>(
        &self,
        connection: C,
        target: SocketAddr,
    ) -> Result<TlsStream<C>, Unencrypted> {
        let mut config = if self.verify { verified()? } else { unverified() };
        if self.http2 {
            Arc::make_mut(&mut config).alpn_protocols = vec![b"h2".to_vec()];
        }
        self.shake(config, connection, target).await
    }

    async fn shake<C: AsyncRead + AsyncWrite + Unpin>(
        &self,
        config: Arc<ClientConfig>,
        connection: C,
        target: SocketAddr,
    ) -> Result<TlsStream<C>, Unencrypted> {
        let failed = |reason: String| Unencrypted::Refused { target, reason };
        let name = match &self.host {
            Some(host) => ServerName::try_from(host.clone())
                .map_err(|_| failed(format!("invalid TLS server name `{host}`")))?,
            None => ServerName::IpAddress(target.ip().into()),
        };
        TlsConnector::from(config).connect(name, connection).await.map_err(|error| {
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
                )) => UNSUPPORTED,
                Some(_) | None => "",
            };
            failed(cause.map_or_else(|| error.to_string(), reason) + hint)
        })
    }
}

/// The same words for the same trouble, whatever the time is.
#[allow(
    clippy::wildcard_enum_match_arm,
    reason = "rustls' list may grow; it has words for the rest"
)]
pub(crate) fn reason(error: &Error) -> String {
    if let Error::AlertReceived(
        AlertDescription::CertificateRequired
        | AlertDescription::BadCertificate
        | AlertDescription::UnknownCA,
    ) = error
    {
        return format!("the server requires a client certificate that it trusts ({error})");
    }
    let Error::InvalidCertificate(fault) = error else { return error.to_string() };
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "an open set, whose texts do for the rare ones"
    )]
    match fault {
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
            CA_AS_SERVER.to_owned()
        }
        other => format!("its certificate: {other}"),
    }
}

fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    Arc::clone(PROVIDER.get_or_init(|| Arc::new(ring::default_provider())))
}

/// New connections read the system's CAs again.
pub(crate) fn forget_system_roots() {
    *SYSTEM.lock().unwrap_or_else(PoisonError::into_inner) = None;
}

/// Trusts the system's CAs.
fn verified() -> Result<Arc<ClientConfig>, Unencrypted> {
    let mut cached = SYSTEM.lock().unwrap_or_else(PoisonError::into_inner);
    let config = cached.get_or_insert_with(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        (!roots.is_empty()).then(|| Arc::new(trusting(roots)))
    });
    config.clone().ok_or(Unencrypted::NoAuthorities)
}

fn trusting(roots: RootCertStore) -> ClientConfig {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has the suites of both versions")
        .with_root_certificates(roots)
        .with_no_client_auth()
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// A server whose certificate was valid until the first day of that year, and who knows its authority.
    async fn server(until: i32) -> (SocketAddr, RootCertStore) {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(params.self_signed(&key).unwrap().der().clone()).unwrap();
        let issuer = Issuer::new(params, key);

        let mut params = CertificateParams::new(vec!["www.example.org".to_owned()]).unwrap();
        params.not_after = date_time_ymd(until, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &issuer).unwrap().der().clone();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let _refused = acceptor.accept(connection).await;
            }
        });
        (at, roots)
    }

    async fn shake(at: SocketAddr, roots: Option<RootCertStore>, host: &str) -> Result<(), String> {
        let config = roots.map_or_else(unverified, |roots| Arc::new(trusting(roots)));
        let encryption = Encryption { host: Some(host.to_owned()), verify: true, http2: false };
        let connection = tokio::net::TcpStream::connect(at).await.unwrap();
        match encryption.shake(config, connection, at).await {
            Ok(_) => Ok(()),
            Err(Unencrypted::Refused { reason, .. }) => Err(reason),
            Err(other) => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn a_certificate_is_believed_if_time_name_and_authority_are_right() {
        let (at, roots) = server(2090).await;
        let (old, olds) = server(2001).await;
        let name = "www.example.org";
        assert_eq!(shake(at, Some(roots.clone()), name).await, Ok(()));
        #[rustfmt::skip]
        let cases = [
            (at,  Some(roots),        "mail.example.org", "its certificate is for another name; set the expected name with `check.host`"),
            (at,  Some(olds.clone()), name, "its certificate is not signed by a trusted CA"),
            (old, Some(olds),         name, "its certificate has expired"),
        ];
        for (at, roots, host, fault) in cases {
            assert_eq!(shake(at, roots, host).await, Err(fault.to_owned()));
            assert_eq!(shake(at, None, host).await, Ok(()), "where nobody asks");
        }
    }
}
