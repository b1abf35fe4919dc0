//! Certificates, and why an agent does not accept them.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::error::{Exit, Failure, tls_refusal};

/// The DNS name in every agent's certificate; which fleet it is of, its authority says.
const SERVER_NAME: &str = "lvsmesh";

/// Longest wait for one more word of an agent that has just hung up.
const PATIENCE: Duration = Duration::from_secs(1);

/// Whether the agent there speaks TLS alone.
///
/// To HTTP/2 in clear it answers with an alert and hangs up, and whether its answer or a broken pipe is seen first is a race. So: say no more than it
/// reads, and listen.
pub(crate) async fn is_wanted(endpoint: &str) -> bool {
    /// First byte of an alert (RFC 8446, 5.1).
    const ALERT: u8 = 21;
    let endpoint = endpoint.to_owned();
    let asked = tokio::task::spawn_blocking(move || {
        let mut socket = connect(&endpoint)?;
        // As many bytes as a record's header has, none of which begins one.
        socket.write_all(b"PRI *")?;
        let mut first = [0];
        socket.read_exact(&mut first)?;
        io::Result::Ok(first == [ALERT])
    });
    matches!(asked.await, Ok(Ok(true)))
}

fn connect(endpoint: &str) -> io::Result<TcpStream> {
    let address =
        endpoint.to_socket_addrs()?.next().ok_or_else(|| io::Error::other("no address"))?;
    let socket = TcpStream::connect_timeout(&address, PATIENCE)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.set_write_timeout(Some(PATIENCE))?;
    Ok(socket)
}

/// A certificate or a key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Pem {
    /// In that file.
    File(PathBuf),
    Text(String),
}

impl Pem {
    /// As somebody wrote it: the text itself, or where it is.
    pub(crate) fn of(text: String) -> Self {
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
            // It may be a key.
            Self::Text(_) => f.write_str("(PEM)"),
        }
    }
}

/// An operator's certificate as PEM, with the fleet's authority.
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
                Failure::new(Exit::Failed, format!("cannot read {}: {error}", path.display()))
            }),
        };
        let read = |pem: &Pem| match read(pem)? {
            bytes if bytes.trim_ascii().is_empty() => {
                Err(Failure::new(Exit::Failed, format!("{pem:?} is empty: expected PEM")))
            }
            bytes => Ok(bytes),
        };
        Ok(Self { ca: read(ca)?, cert: read(cert)?, key: read(key)? })
    }

    /// For the connection that asks.
    pub(crate) fn config(&self, timeout: Duration) -> ClientTlsConfig {
        ClientTlsConfig::new()
            .domain_name(SERVER_NAME)
            .ca_certificate(Certificate::from_pem(&self.ca))
            .identity(Identity::from_pem(&self.cert, &self.key))
            .timeout(timeout)
    }

    /// Whether they are certificates and a key that go together.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.client().map(drop).map_err(|error| error.to_string())
    }

    /// What an agent that has hung up has against these certificates; `None` if it is not them.
    ///
    /// In TLS 1.3 a server refuses a client's certificate after the client's handshake has ended. By then the call is on its way, and
    /// whether its writer sees the alert or a broken pipe is a race. So: shake hands once more, say nothing, and listen.
    pub(crate) async fn refusal(&self, endpoint: &str) -> Option<String> {
        let (certificates, endpoint) = (self.clone(), endpoint.to_owned());
        let listening = tokio::task::spawn_blocking(move || certificates.listen(&endpoint));
        let heard = listening.await.ok()?;
        heard.err().and_then(|error| tls_refusal(&error))
    }

    fn listen(&self, endpoint: &str) -> io::Result<()> {
        let mut socket = connect(endpoint)?;
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        let mut connection =
            ClientConnection::new(Arc::new(self.client()?), name).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut socket)?;
        }
        // Session tickets may come before the verdict; a server that accepts us speaks HTTP/2 first.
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

    fn client(&self) -> io::Result<ClientConfig> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(&self.ca) {
            roots.add(root.map_err(io::Error::other)?).map_err(io::Error::other)?;
        }
        let chain = CertificateDer::pem_slice_iter(&self.cert)
            .collect::<Result<Vec<_>, _>>()
            .map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(io::Error::other)?;
        let provider = Arc::new(rustls::crypto::ring::default_provider());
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
