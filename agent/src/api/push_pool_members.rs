//! `SyncPool`: a client fills a pool for as long as it likes.
//!
//! *In*: a stream of snapshots, at any agent. *Out*: what the leader has made of them. The pool's source takes them as it would take a file's.

use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;

use futures_util::{Stream, StreamExt as _};
use lvsmesh_core::command::SourceStatus;
use lvsmesh_core::model::{Discovery, PoolSource, RealServer};
use lvsmesh_proto::v1::{FoundServer, SyncPoolRequest, SyncPoolResponse};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use crate::discovery::push_queue::Client;
use crate::discovery::push_queue::PushQueues;
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::raft::RaftStatus;

/// What is answered.
pub(super) type Answers = Pin<Box<dyn Stream<Item = Result<SyncPoolResponse, Status>> + Send>>;

/// Answers that wait for a slow reader, who then misses none but gets them late.
const WAITING: usize = 4;

/// Most real servers of one message, as of a file.
const MOST: usize = 500_000;

/// What `SyncPool` needs.
#[derive(Clone, Debug)]
pub(crate) struct PoolSync {
    pub(crate) fleet: FleetHandle,
    pub(crate) pushed: PushQueues,
}

/// Takes the stream here if this node leads, and passes it on to the leader if it does not.
pub(super) async fn sync(
    pools: &PoolSync,
    request: Request<Streaming<SyncPoolRequest>>,
) -> Result<Answers, Status> {
    let context = CallContext::from_call(&request, "", false);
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
        let onward = messages.filter_map(|message| std::future::ready(message.ok()));
        let mut request = context.request(onward);
        // The errand's end is that of a single answer.
        request.metadata_mut().remove("grpc-timeout");
        let answer = pools.fleet.channels.control_client(leader).sync_pool(request).await?;
        return Ok(answer.into_inner().boxed());
    }
    let Some(first) = messages.message().await? else {
        return Ok(futures_util::stream::empty().boxed());
    };
    let pool = fills(&pools.fleet, &first.pool)?;
    let found = read(&pool, &first)?;
    tracing::info!(%pool, author = context.author, "a SyncPool client connected");
    let client = Client::of(pools.pushed.of(&pool));
    client.say(Some(found));
    let (answers, receiver) = mpsc::channel(WAITING);
    let pools = pools.clone();
    drop(tokio::spawn(async move {
        let ended = tokio::select! {
            ended = follow(&pools.fleet, &pool, &client, messages, &answers) => ended,
            // Whoever asked is gone.
            () = answers.closed() => return,
        };
        tracing::info!(%pool, "the SyncPool client disconnected; the pool keeps its real servers");
        if let Err(status) = ended {
            // Nobody may be there to hear it.
            let _heard = answers.send(Err(status)).await;
        }
    }));
    Ok(ReceiverStream::new(receiver).boxed())
}

async fn follow(
    fleet: &FleetHandle,
    pool: &str,
    client: &Client,
    mut messages: Streaming<SyncPoolRequest>,
    answers: &mpsc::Sender<Result<SyncPoolResponse, Status>>,
) -> Result<(), Status> {
    let mut status = fleet.raft.status.clone();
    let mut taken = client.before;
    loop {
        tokio::select! {
            message = messages.message() => {
                let Some(message) = message? else { return Ok(()) };
                if !message.pool.is_empty() && message.pool != pool {
                    return Err(wrong("pool", format!("this SyncPool stream is for pool `{pool}`, not for `{}`", message.pool)).into());
                }
                fills(fleet, pool)?;
                client.say(Some(read(pool, &message)?));
            }
            more = client.taken(taken) => {
                let Some(more) = more else {
                    return Err(Status::aborted(format!("another SyncPool client took over pool `{pool}`")));
                };
                taken = more;
                let _heard = answers.send(Ok(answer(fleet, pool))).await;
            }
            () = deposed(&mut status) => {
                return Err(Status::unavailable("this node is no longer the leader; reconnect"));
            }
        }
    }
}

/// Returns when this node no longer leads, or Raft has ended.
async fn deposed(status: &mut watch::Receiver<RaftStatus>) {
    let _seen_or_ended = status.wait_for(|status| !status.settled).await.is_ok();
}

/// The pool, if clients may fill it.
fn fills(fleet: &FleetHandle, name: &str) -> Result<String, CallError> {
    let state = fleet.applied();
    match state.document().pool(name).map(|pool| &pool.source) {
        Some(PoolSource::Discovery(Discovery::Push)) => Ok(name.to_owned()),
        Some(_) => Err(wrong(
            "pool",
            format!(
                "pool `{name}` does not use `push` discovery; set `discovery: {{ push: {{}} }}` in the document"
            ),
        )),
        None => Err(wrong("pool", format!("pool `{name}` not found"))),
    }
}

fn read(pool: &str, message: &SyncPoolRequest) -> Result<Vec<RealServer>, CallError> {
    if message.real_servers.len() > MOST {
        let count = message.real_servers.len();
        return Err(wrong(
            "real_servers",
            format!("{count} real servers for pool `{pool}` exceed the limit of {MOST}"),
        ));
    }
    let one = |(index, server): (usize, &FoundServer)| {
        let FoundServer { address, port, weight } = server;
        let port = u16::try_from(*port).ok().filter(|port| *port > 0);
        let weight = weight.unwrap_or(1);
        match address.parse::<IpAddr>().ok().zip(port) {
            Some((address, port)) if weight <= u32::from(u16::MAX) => {
                let at = SocketAddr::new(address, port);
                Ok(RealServer::new(at.ip(), at.port(), weight))
            }
            Some(_) => Err(wrong(
                "real_servers",
                format!("entry {}: invalid weight {weight}: expected 0 to 65535", index + 1),
            )),
            None => Err(wrong(
                "real_servers",
                format!("entry {}: invalid address {address:?} or port {}", index + 1, server.port),
            )),
        }
    };
    message.real_servers.iter().enumerate().map(one).collect()
}

fn wrong(field: &'static str, reason: String) -> CallError {
    CallError::Field { field, reason }
}

/// What the pool has by now.
fn answer(fleet: &FleetHandle, pool: &str) -> SyncPoolResponse {
    let state = fleet.applied();
    let Some(found) = state.discovered(pool) else { return SyncPoolResponse::default() };
    let (state, reason) = match &found.status {
        SourceStatus::Synced => ("synced", ""),
        SourceStatus::Stale(reason) => ("stale", reason.as_str()),
        SourceStatus::Lost(reason) => ("lost", reason.as_str()),
    };
    SyncPoolResponse {
        state: state.to_owned(),
        reason: reason.to_owned(),
        real_servers: u32::try_from(found.real_servers.len()).unwrap_or(u32::MAX),
    }
}
