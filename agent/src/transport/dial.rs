//! Connections that this agent makes to others.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use lvsmesh_core::peer_identity::SECOND_INIT;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::authenticator::{Authenticator, Callee, PeerChannel};
use crate::tls::credentials::{Credentials, SERVER_NAME};

/// A peer that does not finish the TCP handshake, or after it the TLS handshake, within this is unreachable.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a silent connection is asked whether it is still there, and how long the answer may take: a peer that lost its power is noticed
/// after their sum, where TCP alone would wait for minutes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long `lvs-agent join` waits for either handshake, and for a sign of life. It has one attempt, where a running agent tries again.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens channels to agents.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    shown: ClientAuth,
    joining: bool,
    authenticator: Option<Authenticator>,
}

/// How this end of a connection authenticates.
#[derive(Clone, Debug, Default)]
enum ClientAuth {
    /// Nothing, and nothing is encrypted.
    #[default]
    Nothing,
    /// Its certificate, as it is at that time.
    Certificate(Credentials),
    /// Nothing: the other end alone shows a certificate.
    Stranger(Arc<ClientConfig>),
}

impl Connector {
    /// Channels on which both ends show certificates: this one what the credentials are at that time. Without credentials nothing is encrypted.
    #[must_use]
    pub fn new(credentials: Option<Credentials>) -> Self {
        Self {
            shown: credentials.map_or(ClientAuth::Nothing, ClientAuth::Certificate),
            joining: false,
            authenticator: None,
        }
    }

    /// Channels of a machine without a certificate, which trusts whom that says: see [`crate::pki::anonymous_client`].
    #[must_use]
    pub const fn stranger(config: Arc<ClientConfig>) -> Self {
        Self { shown: ClientAuth::Stranger(config), joining: false, authenticator: None }
    }

    /// Makes its channels wait [`JOIN_TIMEOUT`] for a busy agent.
    #[must_use]
    pub const fn for_joining(mut self) -> Self {
        self.joining = true;
        self
    }

    /// For a member of a fleet: both ends of its channels are identified.
    pub(crate) fn with_authenticator(self, authenticator: Authenticator) -> Self {
        Self { authenticator: Some(authenticator), ..self }
    }

    /// As [`Self::channel`], to another member.
    pub(crate) fn peer_channel(&self, callee: Callee) -> PeerChannel {
        PeerChannel {
            channel: self.connect(callee),
            authenticator: self.authenticator.clone(),
            expected: callee.node,
        }
    }

    /// A channel that connects when it is first used, and again whenever it was lost. Must be called inside a tokio runtime.
    #[must_use]
    pub fn channel(&self, addr: SocketAddr) -> Channel {
        self.connect(addr.into())
    }

    fn connect(&self, Callee { address: addr, node }: Callee) -> Channel {
        let uri = |scheme| {
            format!("{scheme}://{addr}").parse::<Uri>().expect("a socket address makes a URI")
        };
        let (handshake, keepalive) = match self.joining {
            true => (JOIN_TIMEOUT, JOIN_TIMEOUT),
            false => (HANDSHAKE_TIMEOUT, KEEPALIVE_TIMEOUT),
        };
        // To the channel this is a plain connection: TLS is made below it. What it says of itself in its requests is the origin.
        let endpoint = Endpoint::from(uri("http"))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(keepalive)
            .keep_alive_while_idle(true);
        if matches!(self.shown, ClientAuth::Nothing) {
            return endpoint.connect_timeout(handshake).connect_lazy();
        }
        let (shown, authenticator) = (self.shown.clone(), self.authenticator.clone());
        let connect = service_fn(move |_: Uri| {
            let config = match &shown {
                ClientAuth::Certificate(credentials) => Ok(credentials.client()),
                ClientAuth::Stranger(config) => Ok(Arc::clone(config)),
                ClientAuth::Nothing => Err(io::Error::other("TLS is not configured")),
            };
            let authenticator = authenticator.clone();
            async move {
                let connected = shake_hands(config?, addr, handshake).await;
                let Some(authenticator) = authenticator else { return connected.map(TokioIo::new) };
                let stream = connected.map_err(explain_other_ca)?;
                let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                authenticator
                    .check_server(node, leaf.map_or(&[], |leaf| leaf))
                    .map_err(io::Error::other)?;
                Ok(TokioIo::new(stream))
            }
        });
        endpoint.origin(uri("https")).connect_with_connector_lazy(connect)
    }
}

fn explain_other_ca(error: io::Error) -> io::Error {
    if !is_by_another_authority(&error) {
        return error;
    }
    io::Error::other(format!(
        "{error}; it has another CA, so it may belong to another fleet: {SECOND_INIT}"
    ))
}

/// Whether that is why there is no connection: the other end's certificate is by an authority that this end does not trust.
#[must_use]
pub fn is_by_another_authority(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    // Two authorities of one fleet have the same name: then it is the signature that is wrong.
    let unknown = [CertificateError::UnknownIssuer, CertificateError::BadSignature];
    matches!(cause, Some(rustls::Error::InvalidCertificate(why)) if unknown.contains(why))
}

/// Connects with TLS, for somebody who wants to know why that fails. TCP and TLS may each take `limit`.
///
/// # Errors
///
/// If nobody answers there, or one end does not trust the other. In TLS 1.3 what the other end says of us comes only later.
pub async fn shake_hands(
    config: Arc<ClientConfig>,
    addr: SocketAddr,
    limit: Duration,
) -> io::Result<TlsStream<TcpStream>> {
    let late = |what: &'static str| {
        move |_| io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out"))
    };
    let tcp = timeout(limit, TcpStream::connect(addr));
    let tcp = tcp.await.map_err(late("connecting"))??;
    tcp.set_nodelay(true)?;
    let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
    let tls = TlsConnector::from(config).connect(name, tcp);
    timeout(limit, tls).await.map_err(late("the TLS handshake"))?
}
