//! The gRPC server: one port for operators and agents, one table for who may call what.

mod apply;
pub mod authorization;
mod backup;
mod ca;
mod change_trace;
mod confirm_change;
pub mod control_service;
mod diagnostics;
mod drain;
mod drain_director;
mod dry_run;
mod enrolment;
mod events;
mod explain_weights;
mod failover;
mod grpc_health;
mod handler_state;
mod ipvs;
mod operator_certificates;
mod overrides;
pub mod peer_service;
mod pending_change;
mod plan;
mod probe_service;
mod push_pool_members;
mod read_desired_state;
mod real_server_readiness;
mod reflection;
mod rejoin;
mod remove_node;
mod tokens;
mod upgrade;
mod vip_interface_check;

#[doc(hidden)]
pub use peer_service as peer;

#[doc(hidden)]
pub use control_service as control;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use lvsmesh_proto::internal::v1::peer_server::PeerServer;
use lvsmesh_proto::v1::control_server::ControlServer;
use tokio::net::TcpListener;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic_health::pb::health_server::HealthServer;

use authorization::Authorization;
pub(crate) use change_trace::Traces;
use control_service::ControlService;
use grpc_health::HealthService;
pub use handler_state::Handles;
use peer_service::PeerService;
pub(crate) use pending_change::Changes;
pub(crate) use push_pool_members::PoolSync;

use crate::raft::transport::MAX_BATCH_BYTES;
use crate::transport::incoming_connections;
use crate::transport::unix_socket::LocalSocket;

// Paths of earlier releases.
#[doc(hidden)]
pub use {crate::released_paths::in_api::*, crate::status::ipvs_table as table, crate::ui as page};

/// A request longer than this is refused. A Raft message may carry a snapshot with 200 documents.
const LONGEST_RAFT_BATCH: usize = MAX_BATCH_BYTES + (1 << 20);
/// A document of ten thousand real servers has about 1 MiB.
const LONGEST_REQUEST: usize = 8 << 20;
/// Calls at once on one connection.
const STREAMS: u32 = 256;
/// A client that has vanished is noticed after the sum of both.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why there is no server.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// Another program has the address.
    #[error("cannot listen on listen.grpc {address}")]
    Bind {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    /// The certificates, or the listener broke.
    #[error("the gRPC server failed")]
    Serve(#[source] tonic::transport::Error),
    /// What the program was built with.
    #[error("cannot start the gRPC reflection service")]
    Reflection(#[from] tonic_reflection::server::Error),
}

/// The server's listener, bound.
#[derive(Debug)]
pub struct Api {
    listener: TcpListener,
    local: Option<LocalSocket>,
}

impl Api {
    /// Takes the address.
    ///
    /// # Errors
    ///
    /// If another program has it.
    pub async fn bind(address: SocketAddr) -> Result<Self, ServerError> {
        let listener = TcpListener::bind(address)
            .await
            .map_err(|source| ServerError::Bind { address, source })?;
        Ok(Self { listener, local: None })
    }

    /// Also serves operators on this machine, over a socket in that directory. The agent goes on without one.
    #[must_use]
    pub fn and_locally(self, run_dir: &Path) -> Self {
        let local = LocalSocket::bind(run_dir)
            .map_err(|error| {
                let run_dir = run_dir.display();
                tracing::warn!(%error, %run_dir, "cannot create the local socket for lvsctl; lvsctl now needs a client certificate, even as root on this machine");
            })
            .ok();
        Self { local, ..self }
    }

    /// Serves until shutdown, and then until the calls under way are answered. `pages`: those for Prometheus.
    ///
    /// # Errors
    ///
    /// If the certificates cannot be used, or the listener breaks.
    pub async fn serve(self, handles: Handles, pages: axum::Router) -> Result<(), ServerError> {
        let Handles { fleet, pki, shutdown, .. } = &handles;
        let credentials = pki.credentials.as_ref();
        let authority = match credentials {
            Some(_) => Authorization::Certificates {
                fleet: fleet.identity.fleet.clone(),
                state: fleet.raft.state.clone(),
            },
            None => Authorization::Anybody,
        };
        let control = ControlServer::new(ControlService::new(handles.clone()))
            .max_decoding_message_size(LONGEST_REQUEST);
        let peer = PeerServer::new(PeerService::new(handles.clone()))
            .max_decoding_message_size(LONGEST_RAFT_BATCH);
        let health = HealthServer::new(HealthService::new(fleet.clone(), shutdown.clone()));
        let (current, older) = (reflection::current(shutdown)?, reflection::older(shutdown)?);
        let server = |authority: Authorization| {
            let peers = fleet.authenticator();
            Server::builder()
                .max_concurrent_streams(STREAMS)
                .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
                .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
                .layer(tower::layer::layer_fn(move |inner| authority.guard(peers.clone(), inner)))
                .add_routes(Routes::default().into_axum_router().merge(pages.clone()).into())
                .add_service(control.clone())
                .add_service(health.clone())
                .add_service(current.clone())
                .add_service(older.clone())
        };
        let local = async {
            let Some(socket) = self.local else { return Ok(()) };
            let identity = &fleet.identity;
            let authority = Authorization::Local {
                id: identity.id,
                name: identity.name.clone(),
                state: fleet.raft.state.clone(),
            };
            let stopping = shutdown.cancelled();
            server(authority).serve_with_incoming_shutdown(socket.connections(), stopping).await
        };
        let everywhere = async {
            let server = server(authority).add_service(peer);
            let stopping = shutdown.cancelled();
            match credentials {
                Some(credentials) => {
                    let incoming =
                        incoming_connections::certified(self.listener, credentials.clone());
                    server.serve_with_incoming_shutdown(incoming, stopping).await
                }
                None => {
                    let incoming = incoming_connections::connections(self.listener);
                    server.serve_with_incoming_shutdown(incoming, stopping).await
                }
            }
        };
        tokio::try_join!(everywhere, local).map(drop).map_err(ServerError::Serve)
    }
}
