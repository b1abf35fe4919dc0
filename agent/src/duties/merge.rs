//! Keeps the served state in step with the log, and commits what the holder has decided without it.
//!
//! *In*: the applied state, and the journal of [`Serving`](crate::fleet::serving::Serving). *Out*: its commands, in order and with their original
//! times. If another node leads by then, only drains and overrides are sent there.

use std::time::Duration;

use lvsmesh_core::state::{Journal, Pending, is_operators};
use lvsmesh_proto::convert::{decode_entry, encode_entry_at};
use lvsmesh_proto::internal::v1::MergeRequest;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::fleet::call_error::CallError;
use crate::fleet::context::Context;
use crate::wire::channels::one_line;

/// Between two attempts.
const RETRY: Duration = Duration::from_millis(100);

/// Runs until `shutdown` turns true.
pub async fn run(context: Context, mut shutdown: watch::Receiver<bool>) {
    let follow = async {
        let mut applied = context.raft.state.clone();
        applied.mark_changed();
        while applied.changed().await.is_ok() {
            context.serving.refresh();
        }
    };
    tokio::select! {
        biased;
        _ = shutdown.wait_for(|stop| *stop) => {}
        _ = async { tokio::join!(follow, commit(&context)) } => {}
    }
}

async fn commit(context: &Context) {
    let serving = &context.serving;
    let mut view = serving.subscribe();
    loop {
        view.mark_unchanged();
        let Some(pending) = serving.first() else {
            if view.changed().await.is_err() {
                return;
            }
            continue;
        };
        let number = pending.number;
        match offer(context, pending).await {
            Ok(()) => serving.amend(|journal| journal.committed(number)),
            Err(reason) => {
                tracing::trace!(reason, "a local change is not committed yet");
                sleep(RETRY).await;
            }
        }
    }
}

async fn offer(context: &Context, Pending { unix_ms, command, .. }: Pending) -> Result<(), String> {
    if context.serving.commits() {
        return context
            .raft
            .propose_at(unix_ms, command)
            .await
            .map(drop)
            .map_err(|error| error.to_string());
    }
    let known = context.raft.status.borrow().leader;
    let leader = match context.raft.fault() {
        _ if context.serving.holds() => None,
        // Raft's status stands still with the log.
        Some(_) => context.holder().await,
        None => known,
    };
    let leader = leader.filter(|leader| *leader != context.identity.id);
    let address =
        leader.and_then(|id| Some(context.applied().member(id)?.grpc)).ok_or("no leader")?;
    if !is_operators(&command) {
        context.serving.amend(Journal::forget_observations);
        return Ok(());
    }
    let request = MergeRequest {
        from: context.identity.id.0,
        entry: encode_entry_at(unix_ms, &command, "", 0, 0),
    };
    let answer = timeout(context.pace.leader, context.channels.peer(address).merge(request)).await;
    answer.map_err(|_| "no answer")?.map(drop).map_err(|status| one_line(&status))
}

/// Commits a drain or an override that a former holder has taken.
pub(crate) async fn accept(context: &Context, request: &MergeRequest) -> Result<(), CallError> {
    let invalid = |field, reason: &str| CallError::Field { field, reason: reason.to_owned() };
    let sender = lvsmesh_core::model::NodeId(request.from);
    if !context.applied().member(sender).is_some_and(|member| member.is_director()) {
        return Err(invalid("from", "expected a director"));
    }
    let entry = decode_entry(&request.entry).ok().filter(|entry| is_operators(&entry.command));
    let entry = entry.ok_or_else(|| invalid("entry", "expected a drain or an override"))?;
    context.leader.propose(entry.command).await.map(drop)
}
