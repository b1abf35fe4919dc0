//! `SyncPool`: a client pushes a pool's real servers over a long-lived stream.
//!
//! *In*: a stream of complete real server lists, sent to any agent. *Out*: the pool's resulting status on the leader.
//! The lists are processed like those of a file source.

use std::net::IpAddr;
use std::pin::Pin;

use futures_util::{Stream, StreamExt as _};
use lvsmesh_core::command::SourceStatus;
use lvsmesh_core::model::{Discovery, PoolSource, RealServer};
use lvsmesh_proto::internal::status::SyncState;
use lvsmesh_proto::v1::{FoundServer, SyncPoolRequest, SyncPoolResponse};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use crate::discovery::push_queue::{PushClient, PushQueues};
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::{CallContext, map_stream_status};
use crate::fleet::changes::leader_task::wait_for_leadership_loss;
use crate::fleet::handle::FleetHandle;

pub(crate) type ResponseStream =
    Pin<Box<dyn Stream<Item = Result<SyncPoolResponse, Status>> + Send>>;

/// Maximum number of responses queued for a slow reader. Further responses are delayed, not dropped.
const MAX_QUEUED_RESPONSES: usize = 4;

/// Maximum number of real servers in one message, the same as for a file source.
const MAX_REAL_SERVERS: usize = 500_000;

/// Dependencies of the `SyncPool` RPC, through which a client pushes a pool's real servers.
#[derive(Clone, Debug)]
pub(crate) struct PoolSync {
    pub(crate) fleet: FleetHandle,
    pub(crate) push_queues: PushQueues,
}

/// Serves a `SyncPool` stream if this node is the leader, and otherwise forwards it to the leader.
pub(crate) async fn sync_pool(
    pools: &PoolSync,
    request: Request<Streaming<SyncPoolRequest>>,
) -> Result<ResponseStream, Status> {
    let context = CallContext::for_non_idempotent_call(&request);
    let mut messages = request.into_inner();
    let leader = pools.fleet.leader.call(
        &context,
        || async {
            pools.fleet.leader.confirm().await?;
            Ok(None)
        },
        async |_, address| Ok(Some(address)),
    );
    if let Some(leader) = leader.await? {
        let forwarded = messages.filter_map(|message| std::future::ready(message.ok()));
        let mut request = context.request(forwarded);
        // The context's deadline is meant for a unary call and must not end the stream.
        request.metadata_mut().remove("grpc-timeout");
        let mut client = pools.fleet.channels.control_client(leader);
        let response = client.sync_pool(request).await.map_err(map_stream_status)?;
        return Ok(response.into_inner().map(|it| it.map_err(map_stream_status)).boxed());
    }
    let Some(first) = messages.message().await? else {
        return Ok(futures_util::stream::empty().boxed());
    };
    if !context.may_change_pool(&first.pool) {
        return Err(context.out_of_scope_error(format!("`{}`", first.pool)).into());
    }
    let pool = require_push_pool(&pools.fleet, &first.pool)?;
    let real_servers = parse_real_servers(&pool, &first)?;
    tracing::info!(%pool, author = context.author, "a SyncPool client connected");
    let client = PushClient::register(pools.push_queues.channel_for(&pool));
    client.push(Some(real_servers));
    let (responses, receiver) = mpsc::channel(MAX_QUEUED_RESPONSES);
    let pools = pools.clone();
    drop(tokio::spawn(async move {
        let result = tokio::select! {
            result = serve_stream(&pools.fleet, &pool, &client, messages, &responses) => result,
            // The client has disconnected.
            () = responses.closed() => return,
        };
        tracing::info!(%pool, "the SyncPool client disconnected; the pool keeps its real servers");
        if let Err(status) = result {
            // The client may already be gone.
            let _sent = responses.send(Err(status)).await;
        }
    }));
    Ok(ReceiverStream::new(receiver).boxed())
}

async fn serve_stream(
    fleet: &FleetHandle,
    pool: &str,
    client: &PushClient,
    mut messages: Streaming<SyncPoolRequest>,
    responses: &mpsc::Sender<Result<SyncPoolResponse, Status>>,
) -> Result<(), Status> {
    let mut status = fleet.raft.status.clone();
    let mut processed = client.update_count_at_connect;
    loop {
        tokio::select! {
            message = messages.message() => {
                let Some(message) = message? else { return Ok(()) };
                if !message.pool.is_empty() && message.pool != pool {
                    let reason = format!("this SyncPool stream is for pool `{pool}`, not for `{}`", message.pool);
                    return Err(CallError::invalid_field("pool", reason).into());
                }
                require_push_pool(fleet, pool)?;
                client.push(Some(parse_real_servers(pool, &message)?));
            }
            next = client.wait_until_processed(processed) => {
                let Some(next) = next else {
                    return Err(Status::aborted(format!("another SyncPool client took over pool `{pool}`")));
                };
                processed = next;
                let _sent = responses.send(Ok(pool_status(fleet, pool))).await;
            }
            () = wait_for_leadership_loss(&mut status) => {
                return Err(Status::unavailable("this node is no longer the leader; reconnect"));
            }
        }
    }
}

/// Returns the pool's name if the pool exists and uses `push` discovery.
fn require_push_pool(fleet: &FleetHandle, name: &str) -> Result<String, CallError> {
    let state = fleet.applied_state();
    match state.document().pool(name).map(|pool| &pool.source) {
        Some(PoolSource::Discovery(Discovery::Push)) => Ok(name.to_owned()),
        Some(_) => Err(CallError::invalid_field(
            "pool",
            format!(
                "pool `{name}` does not use `push` discovery; set `discovery: {{ push: {{}} }}` in the document"
            ),
        )),
        None => Err(CallError::invalid_field("pool", format!("pool `{name}` not found"))),
    }
}

fn parse_real_servers(pool: &str, message: &SyncPoolRequest) -> Result<Vec<RealServer>, CallError> {
    if message.real_servers.len() > MAX_REAL_SERVERS {
        let count = message.real_servers.len();
        let reason = format!(
            "{count} real servers for pool `{pool}` exceed the limit of {MAX_REAL_SERVERS}"
        );
        return Err(CallError::invalid_field("real_servers", reason));
    }
    let parse_entry = |(index, server): (usize, &FoundServer)| {
        let FoundServer { address, port, weight } = server;
        let port = u16::try_from(*port).ok().filter(|port| *port > 0);
        let weight = weight.unwrap_or(1);
        let reason = match address.parse::<IpAddr>().ok().zip(port) {
            Some((address, port)) if weight <= u32::from(u16::MAX) => {
                return Ok(RealServer::new(address, port, weight));
            }
            Some(_) => format!("invalid weight {weight}: expected 0 to 65535"),
            None => format!("invalid address {address:?} or port {}", server.port),
        };
        Err(CallError::invalid_field("real_servers", format!("entry {}: {reason}", index + 1)))
    };
    message.real_servers.iter().enumerate().map(parse_entry).collect()
}

/// Returns the pool's current discovery status and number of real servers.
fn pool_status(fleet: &FleetHandle, pool: &str) -> SyncPoolResponse {
    let state = fleet.applied_state();
    let Some(discovered) = state.discovered(pool) else { return SyncPoolResponse::default() };
    let (state, reason) = match &discovered.status {
        SourceStatus::Synced => (SyncState::Synced, ""),
        SourceStatus::Stale(reason) => (SyncState::Stale, reason.as_str()),
        SourceStatus::Lost(reason) => (SyncState::Lost, reason.as_str()),
    };
    SyncPoolResponse {
        state: state.name().to_owned(),
        reason: reason.to_owned(),
        real_servers: u32::try_from(discovered.real_servers.len()).unwrap_or(u32::MAX),
    }
}
