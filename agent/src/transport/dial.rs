//! Outgoing connections to other agents.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use lvsmesh_core::fleet::peer_paths::VerifiedSpare;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig};
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

use super::authenticator::{Authenticator, Callee, PeerChannel};
use super::peer_error::{PeerError, PeerErrorKind};
use super::peer_routes::{ANY_INCARNATION, PeerRoutes, Route, route_closed_error};
use super::routed_channel::RoutedChannel;
use crate::tls::credentials::{Credentials, SERVER_NAME};

/// Timeout for the TCP handshake, and again for the TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 keepalive ping interval and timeout. A peer that lost power is detected after their sum, whereas TCP alone
/// would take minutes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Handshake and keepalive timeout for `lvs-agent join`, which makes only one attempt, unlike a running agent.
pub(crate) const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Limits the segments of TLS connections to what fits the minimum IPv6 MTU. A post-quantum handshake fills a
/// full-size segment, which a switch with a smaller MTU drops without an ICMP error.
const MAX_SEGMENT_LEN: u32 = 1220;

/// Opens channels to agents.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    client_auth: ClientAuth,
    uses_join_timeout: bool,
    uses_full_segments: bool,
    authenticator: Option<Authenticator>,
    /// `None` outside a running agent, which knows no spares.
    routes: Option<PeerRoutes>,
}

/// How this end of a connection authenticates.
#[derive(Clone, Debug, Default)]
enum ClientAuth {
    /// No TLS.
    #[default]
    Nothing,
    /// Mutual TLS with the current credentials.
    Certificate(Credentials),
    /// TLS without a client certificate.
    Anonymous(Arc<ClientConfig>),
}

impl Connector {
    /// Creates a connector that uses mutual TLS with the credentials current at connection time, or no TLS if
    /// `credentials` is `None`.
    #[must_use]
    pub fn new(credentials: Option<Credentials>) -> Self {
        let client_auth = credentials.map_or(ClientAuth::Nothing, ClientAuth::Certificate);
        Self { client_auth, ..Self::default() }
    }

    /// Creates a connector without a client certificate. See [`crate::pki::anonymous_client`] for `config`.
    #[must_use]
    pub fn anonymous(config: Arc<ClientConfig>) -> Self {
        Self { client_auth: ClientAuth::Anonymous(config), ..Self::default() }
    }

    /// Makes the channels wait up to [`JOIN_TIMEOUT`] for a busy agent.
    #[must_use]
    pub(crate) const fn for_joining(mut self) -> Self {
        self.uses_join_timeout = true;
        self
    }

    /// Lifts [`MAX_SEGMENT_LEN`], to test a path.
    pub(super) fn with_full_segments(self) -> Self {
        Self { uses_full_segments: true, ..self }
    }

    /// Makes the channels send this member's identity and verify the peer's.
    pub(crate) fn with_authenticator(self, authenticator: Authenticator) -> Self {
        Self { authenticator: Some(authenticator), ..self }
    }

    /// Makes the channels to members follow `routes`.
    pub(crate) fn with_routes(self, routes: PeerRoutes) -> Self {
        Self { routes: Some(routes), ..self }
    }

    pub(super) fn routes(&self) -> PeerRoutes {
        self.routes.clone().unwrap_or_default()
    }

    /// Like [`Self::channel`], for calls to another member.
    pub(crate) fn peer_channel(&self, callee: Callee) -> PeerChannel {
        self.peer_channel_on(callee, self.routes().current(callee.address))
    }

    /// Returns a channel to whichever run of the member's agent answers at an unverified spare `address`.
    pub(super) fn spare_test_channel(&self, callee: Callee, address: IpAddr) -> PeerChannel {
        let spare = Some(VerifiedSpare { address, incarnation: ANY_INCARNATION });
        self.peer_channel_on(callee, Arc::new(Route { spare, ..Route::default() }))
    }

    fn peer_channel_on(&self, callee: Callee, route: Arc<Route>) -> PeerChannel {
        PeerChannel {
            channel: RoutedChannel::new(self, callee, route),
            avoids_spare: false,
            authenticator: self.authenticator.clone(),
            expected_node: callee.node,
        }
    }

    /// Returns a channel that connects on first use and reconnects when needed. Must be called inside a Tokio runtime.
    #[must_use]
    pub fn channel(&self, addr: SocketAddr) -> Channel {
        self.connect(addr.into(), Arc::default())
    }

    /// Returns a channel whose connections end when `route` is closed. Without TLS there is no other route.
    pub(super) fn connect(
        &self,
        Callee { address: addr, node }: Callee,
        route: Arc<Route>,
    ) -> Channel {
        let uri = |scheme| {
            format!("{scheme}://{addr}").parse::<Uri>().expect("a socket address makes a URI")
        };
        let (handshake_timeout, keepalive_timeout) = match self.uses_join_timeout {
            true => (JOIN_TIMEOUT, JOIN_TIMEOUT),
            false => (HANDSHAKE_TIMEOUT, KEEPALIVE_TIMEOUT),
        };
        let max_segment_len = (!self.uses_full_segments).then_some(MAX_SEGMENT_LEN);
        // The endpoint uses `http` because the connector handles TLS below the channel. `origin` sets the scheme that
        // requests carry.
        let endpoint = Endpoint::from(uri("http"))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(keepalive_timeout)
            .keep_alive_while_idle(true);
        if matches!(self.client_auth, ClientAuth::Nothing) {
            return endpoint.connect_timeout(handshake_timeout).connect_lazy();
        }
        let (client_auth, authenticator) = (self.client_auth.clone(), self.authenticator.clone());
        let connect = service_fn(move |_: Uri| {
            let config = match &client_auth {
                ClientAuth::Certificate(credentials) => Ok(credentials.client_config()),
                ClientAuth::Anonymous(config) => Ok(Arc::clone(config)),
                ClientAuth::Nothing => Err(io::Error::other("TLS is not configured")),
            };
            let (authenticator, route) = (authenticator.clone(), Arc::clone(&route));
            async move {
                let connecting =
                    connect_with_segment_limit(config?, addr, handshake_timeout, max_segment_len);
                let connected = route.closed.run_until_cancelled(connecting).await;
                let connected = connected.ok_or_else(route_closed_error)?;
                let wrap = |stream| TokioIo::new(route.bind(stream));
                let Some(authenticator) = authenticator else { return connected.map(wrap) };
                let stream = connected.map_err(classify_handshake_error)?;
                let leaf = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
                authenticator
                    .check_server(node, leaf.map_or(&[], |leaf| leaf))
                    .map_err(io::Error::other)?;
                Ok(wrap(stream))
            }
        });
        endpoint.origin(uri("https")).connect_with_connector_lazy(connect)
    }
}

/// Replaces an error about the peer's certificate with a [`PeerError`].
fn classify_handshake_error(error: io::Error) -> io::Error {
    let (kind, message) = match certificate_error(&error) {
        Some(CertificateError::ExpiredContext { .. }) => {
            (PeerErrorKind::ExpiredCertificate, error.to_string())
        }
        _ if is_untrusted_ca_error(&error) => {
            (PeerErrorKind::UnknownCa, format!("{error}; it has another CA"))
        }
        _ => return error,
    };
    io::Error::other(PeerError { kind, message })
}

fn certificate_error(error: &io::Error) -> Option<&CertificateError> {
    let rustls::Error::InvalidCertificate(reason) = error.get_ref()?.downcast_ref()? else {
        return None;
    };
    Some(reason)
}

/// Whether the connection failed because the peer's certificate is from an untrusted CA.
#[must_use]
pub(crate) fn is_untrusted_ca_error(error: &io::Error) -> bool {
    // All CAs of a fleet have the same name, so another CA of this fleet causes a bad signature.
    matches!(
        certificate_error(error),
        Some(CertificateError::UnknownIssuer | CertificateError::BadSignature)
    )
}

/// Opens a TLS connection directly, so that the caller can inspect the error. `step_timeout` applies to TCP and TLS
/// separately.
///
/// # Errors
///
/// If the peer is unreachable or the handshake fails. In TLS 1.3, a rejection of the client certificate arrives only
/// after the handshake.
pub async fn connect_tls(
    config: Arc<ClientConfig>,
    addr: SocketAddr,
    step_timeout: Duration,
) -> io::Result<TlsStream<TcpStream>> {
    connect_with_segment_limit(config, addr, step_timeout, Some(MAX_SEGMENT_LEN)).await
}

async fn connect_with_segment_limit(
    config: Arc<ClientConfig>,
    addr: SocketAddr,
    step_timeout: Duration,
    max_segment_len: Option<u32>,
) -> io::Result<TlsStream<TcpStream>> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(len) = max_segment_len {
        // The SYN announces the limit, so it applies in both directions.
        SockRef::from(&socket).set_tcp_mss(len)?;
    }
    let timeout_error = |step: &'static str| {
        move |_| io::Error::new(io::ErrorKind::TimedOut, format!("{step} timed out"))
    };
    let tcp = timeout(step_timeout, socket.connect(addr));
    let tcp = tcp.await.map_err(timeout_error("connecting"))??;
    tcp.set_nodelay(true)?;
    let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
    let tls = TlsConnector::from(config).connect(name, tcp);
    timeout(step_timeout, tls).await.map_err(timeout_error("the TLS handshake"))?
}
