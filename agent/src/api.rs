//! The gRPC server. Operators and agents share one port and one authorization table.

mod access;
mod changes;
mod members;
mod reads;
mod server;
mod traffic;

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use futures_util::{Stream, TryStreamExt as _, future};
use lvsmesh_core::fleet::api_addresses::is_closed_to_api;
use lvsmesh_proto::internal::v1::peer_server::PeerServer;
use lvsmesh_proto::v1::control_server::ControlServer;
use tokio::net::{TcpListener, TcpStream};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic_health::pb::health_server::HealthServer;

use access::authorization::Authorization;
pub(crate) use changes::change_trace::Traces;
pub(crate) use changes::pending_change::ChangeHandles;
use server::control_service::ControlService;
use server::grpc_health::HealthService;
pub(crate) use server::handler_state::Handles;
use server::http1_callers::LimitHttp1;
use server::large_requests::LimitLargeRequests;
use server::peer_service::PeerService;
pub(crate) use traffic::push_pool_members::PoolSync;

use self::access::roleless_operators::RolelessOperators;
use crate::raft::transport::MAX_BATCH_BYTES;
use crate::transport::incoming_connections;
use crate::transport::peer_routes::check_spare_call;
use crate::transport::unix_socket::LocalSocket;

/// Maximum size of a `Peer` request, in bytes. A Raft message may carry a snapshot with 200 revisions.
const MAX_PEER_REQUEST_LEN: usize = MAX_BATCH_BYTES + (1 << 20);
/// Maximum size of a `Control` request, in bytes. A document with 10,000 real servers takes about 1 MiB.
const MAX_CONTROL_REQUEST_LEN: usize = 8 << 20;
const MAX_CONCURRENT_STREAMS: u32 = 256;
/// A dead client is detected after this interval plus `KEEPALIVE_TIMEOUT`.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// An error that prevents the gRPC server from starting or running.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The listen address cannot be bound, usually because it is in use.
    #[error("cannot listen on listen.grpc {address}")]
    Bind {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    /// The certificates are unusable, or the listener failed.
    #[error("the gRPC server failed")]
    Serve(#[source] tonic::transport::Error),
    /// The compiled-in protobuf descriptors are invalid.
    #[error("cannot start the gRPC reflection service")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// The gRPC server's bound listeners.
#[derive(Debug)]
pub(crate) struct Api {
    listener: TcpListener,
    local_socket: Option<LocalSocket>,
}

impl Api {
    /// Binds the TCP listener.
    ///
    /// # Errors
    ///
    /// If the address cannot be bound, usually because it is in use.
    pub(crate) async fn bind(address: SocketAddr) -> Result<Self, ServerError> {
        let listener = TcpListener::bind(address)
            .await
            .map_err(|source| ServerError::Bind { address, source })?;
        Ok(Self { listener, local_socket: None })
    }

    /// Adds a Unix socket in `run_dir` for local operators. A failure is logged, and the agent continues without the
    /// socket.
    #[must_use]
    pub(crate) fn with_local_socket(self, run_dir: &Path) -> Self {
        let local_socket = LocalSocket::bind(run_dir)
            .map_err(|error| {
                let run_dir = run_dir.display();
                tracing::warn!(%error, %run_dir, "cannot create the local socket for lvsctl; lvsctl now needs a client certificate, even as root on this machine");
            })
            .ok();
        Self { local_socket, ..self }
    }

    /// Serves until shutdown, then finishes the requests in flight. `prometheus_routes` are served on the same port.
    ///
    /// # Errors
    ///
    /// If the certificates are unusable or the listener fails.
    pub(crate) async fn serve(
        self,
        handles: Handles,
        prometheus_routes: axum::Router,
    ) -> Result<(), ServerError> {
        let Handles { fleet, pki, shutdown, .. } = &handles;
        let credentials = pki.credentials.as_ref();
        let authorization = match credentials {
            Some(_) => Authorization::Certificates { fleet: fleet.identity.fleet.clone() },
            None => Authorization::Anybody,
        };
        let control = ControlService::new(handles.clone());
        let watch_limit = control.watch_limit.clone();
        let control =
            ControlServer::new(control).max_decoding_message_size(MAX_CONTROL_REQUEST_LEN);
        let peer = PeerServer::new(PeerService::new(handles.clone()));
        let readiness = handles.doctor.failover_readiness.subscribe();
        let check_path = move |request: tonic::Request<()>| {
            let own_incarnation = || readiness.borrow().paths.offer.as_ref()?.incarnation;
            check_spare_call(request.metadata(), own_incarnation).map(|()| request)
        };
        let control = InterceptedService::new(LimitLargeRequests::new(control), check_path.clone());
        let peer_with_limit = |max_request_len: usize| {
            InterceptedService::new(
                peer.clone().max_decoding_message_size(max_request_len),
                check_path.clone(),
            )
        };
        let health =
            HealthService { fleet: fleet.clone(), watch_limit, shutdown: shutdown.clone() };
        let health = HealthServer::new(health);
        let (reflection_v1, reflection_v1alpha) = (
            server::reflection::v1_service(shutdown)?,
            server::reflection::v1alpha_service(shutdown)?,
        );
        let builder = || Server::builder().max_concurrent_streams(MAX_CONCURRENT_STREAMS);
        let server = |builder: Server, authorization: Authorization| {
            let peers = fleet.authenticator();
            builder
                .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
                .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
                .layer(tower::layer::layer_fn(move |inner| {
                    LimitHttp1(authorization.wrap_service(peers.clone(), inner))
                }))
                .add_routes(
                    Routes::default().into_axum_router().merge(prometheus_routes.clone()).into(),
                )
                .add_service(control.clone())
                .add_service(health.clone())
                .add_service(reflection_v1.clone())
                .add_service(reflection_v1alpha.clone())
        };
        let serve_local = async {
            let Some(socket) = self.local_socket else { return Ok(()) };
            let identity = &fleet.identity;
            let authorization = Authorization::Local {
                id: identity.id,
                name: identity.name.clone(),
                state: fleet.raft.state.clone(),
            };
            let stopping = shutdown.cancelled();
            server(builder(), authorization)
                .serve_with_incoming_shutdown(socket.connections(), stopping)
                .await
        };
        let serve_tcp = async {
            let main_server = server(builder(), authorization.clone())
                .add_service(peer_with_limit(MAX_PEER_REQUEST_LEN));
            let incoming = connections_outside_vips(self.listener, &handles);
            let Some(credentials) = credentials else {
                return main_server
                    .serve_with_incoming_shutdown(incoming, shutdown.cancelled())
                    .await;
            };
            let http1_server = server(builder().accept_http1(true), authorization.clone());
            let anonymous_server =
                server(server::anonymous_callers::server_builder(), authorization).add_service(
                    peer_with_limit(server::anonymous_callers::MAX_REQUEST_LEN.into()),
                );
            let incoming =
                incoming_connections::tls_connections(incoming, credentials.clone(), |from| {
                    is_member_address(&handles, from)
                });
            let mut roleless_operators = RolelessOperators::default();
            let incoming = incoming.inspect_ok(|connection| {
                if let Some([certificate, ..]) = connection.get_ref().1.peer_certificates() {
                    roleless_operators.warn_once(&handles.fleet.identity.fleet, certificate);
                }
            });
            let (certified, anonymous) = server::anonymous_callers::split(incoming);
            let (http2, http1) = server::http1_callers::split(certified);
            let serve_http1 =
                http1_server.serve_with_incoming_shutdown(http1, shutdown.cancelled());
            let serve_anonymous =
                anonymous_server.serve_with_incoming_shutdown(anonymous, shutdown.cancelled());
            // A shutdown does not wait for anonymous callers or HTTP/1.1 scrapes.
            tokio::select! {
                result = main_server.serve_with_incoming_shutdown(http2, shutdown.cancelled()) => result,
                Err(error) = serve_http1 => Err(error),
                Err(error) = serve_anonymous => Err(error),
            }
        };
        tokio::try_join!(serve_tcp, serve_local).map(drop).map_err(ServerError::Serve)
    }
}

/// Returns the accepted connections, and closes those that arrive at a VIP before anything is read or sent. A listener
/// that `listen.grpc` binds to one address accepts all of its connections.
fn connections_outside_vips(
    listener: TcpListener,
    handles: &Handles,
) -> impl Stream<Item = Result<TcpStream, Infallible>> + use<> {
    let is_wildcard = listener.local_addr().is_ok_and(|address| address.ip().is_unspecified());
    let fleet = handles.fleet.clone();
    incoming_connections::connections(listener).try_filter(move |connection| {
        let Ok(local) = connection.local_addr() else { return future::ready(false) };
        let is_closed =
            is_wildcard && is_closed_to_api(&fleet.applied_state(), fleet.identity.id, local.ip());
        if is_closed {
            tracing::debug!(%local, "closed a connection to the API at a VIP");
        }
        future::ready(!is_closed)
    })
}

/// Whether `address` is a member's registered or spare address.
fn is_member_address(handles: &Handles, address: IpAddr) -> bool {
    let state = handles.fleet.applied_state();
    state.members().any(|it| it.grpc.ip() == address || it.addresses.contains(&address))
        || handles.doctor.failover_readiness.borrow().paths.spare_addresses.contains(&address)
}
