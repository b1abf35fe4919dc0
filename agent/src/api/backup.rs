//! `lvsctl snapshot save`: the state in the form of a backup, as a stream.

use std::pin::Pin;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use futures_util::{Stream, StreamExt as _, stream};
use lvsmesh_proto::backup;
use lvsmesh_proto::internal::v1::SnapshotHeader;
use lvsmesh_proto::v1::{SaveSnapshotRequest, SaveSnapshotResponse};
use tonic::Status;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;

/// Bytes of one message.
const PIECE: usize = 256 << 10;

/// The stream.
pub(super) type Pieces = Pin<Box<dyn Stream<Item = Result<SaveSnapshotResponse, Status>> + Send>>;

/// Sends the leader's state, which a majority has just confirmed to be the newest; with `stale`, what this node has applied.
pub(super) async fn save(
    fleet: &FleetHandle,
    context: &CallContext,
    stale: bool,
) -> Result<Pieces, CallError> {
    if stale {
        return Ok(pieces(&here(fleet, context, true)));
    }
    let started = Instant::now();
    let answer = fleet.leader.call(
        context,
        || async {
            fleet.leader.confirm().await?;
            Ok(pieces(&here(fleet, context, false)))
        },
        async |channels, address| {
            let request = context.request(SaveSnapshotRequest { stale: false });
            let answer = channels.control_client(address).save_snapshot(request).await?;
            Ok(answer.into_inner().boxed() as Pieces)
        },
    );
    answer.await.map_err(|error| {
        // A read changes nothing, so there is nothing to confirm.
        if matches!(error, CallError::Unconfirmed { .. }) {
            CallError::NoQuorum { waited_ms: started.elapsed().as_millis() }
        } else {
            error
        }
    })
}

fn here(fleet: &FleetHandle, context: &CallContext, stale: bool) -> Vec<u8> {
    let state = fleet.raft.state.borrow().state.clone();
    let status = fleet.raft.status.borrow().clone();
    let ids = |ids: &std::collections::BTreeSet<_>| {
        ids.iter().map(|id: &lvsmesh_core::model::NodeId| id.0).collect()
    };
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let header = SnapshotHeader {
        epoch: fleet.identity.epoch,
        term: status.term,
        voters: ids(&status.voters),
        learners: ids(&status.learners),
        taken_unix_ms: u64::try_from(since.as_millis()).unwrap_or(u64::MAX),
        taken_by: fleet.identity.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        stale,
        ..SnapshotHeader::default()
    };
    backup::encode_for(context.level, header, &state)
}

fn pieces(file: &[u8]) -> Pieces {
    let pieces: Vec<_> = file
        .chunks(PIECE)
        .map(|piece| Ok(SaveSnapshotResponse { piece: piece.to_vec() }))
        .collect();
    stream::iter(pieces).boxed()
}
