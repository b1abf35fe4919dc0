//! `lvsctl snapshot save`: streams the state in the backup format.

use std::pin::Pin;
use std::time::Instant;

use futures_util::{Stream, StreamExt as _, stream};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::backup;
use lvsmesh_proto::internal::v1::SnapshotHeader;
use lvsmesh_proto::v1::{SaveSnapshotRequest, SaveSnapshotResponse};
use tonic::Status;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::{CallContext, map_stream_status};
use crate::fleet::handle::FleetHandle;

/// Size of one streamed chunk, in bytes.
const CHUNK_LEN: usize = 256 << 10;

pub(crate) type ChunkStream =
    Pin<Box<dyn Stream<Item = Result<SaveSnapshotResponse, Status>> + Send>>;

/// Streams the leader's state after a majority has confirmed its leadership. With `stale`, streams this node's applied
/// state instead.
pub(crate) async fn stream_snapshot(
    fleet: &FleetHandle,
    context: &CallContext,
    stale: bool,
) -> Result<ChunkStream, CallError> {
    if stale {
        return Ok(into_chunks(&encode_snapshot_file(fleet, stale)));
    }
    let started = Instant::now();
    let response = fleet.leader.call(
        context,
        || async {
            fleet.leader.confirm().await?;
            Ok(into_chunks(&encode_snapshot_file(fleet, stale)))
        },
        async |channels, address| {
            let request = context.request(SaveSnapshotRequest { stale: false });
            let response = channels.control_client(address).save_snapshot(request).await?;
            Ok(response.into_inner().map(|it| it.map_err(map_stream_status)).boxed() as ChunkStream)
        },
    );
    response.await.map_err(|error| {
        // A read has no effect that could be unconfirmed, so report the missing quorum.
        if matches!(error, CallError::Unconfirmed { .. }) {
            CallError::NoQuorum { waited_ms: started.elapsed().as_millis() }
        } else {
            error
        }
    })
}

fn encode_snapshot_file(fleet: &FleetHandle, stale: bool) -> Vec<u8> {
    let state = fleet.raft.state.borrow().state.clone();
    let status = fleet.raft.status.borrow().clone();
    let header = SnapshotHeader {
        epoch: fleet.identity.epoch,
        term: status.term,
        voters: status.voters.iter().map(|id| id.0).collect(),
        learners: status.learners.iter().map(|id| id.0).collect(),
        taken_unix_ms: unix_ms(),
        taken_by: fleet.identity.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        stale,
        ..SnapshotHeader::default()
    };
    backup::encode(header, &state)
}

fn into_chunks(file: &[u8]) -> ChunkStream {
    let chunks: Vec<_> = file
        .chunks(CHUNK_LEN)
        .map(|chunk| Ok(SaveSnapshotResponse { piece: chunk.to_vec() }))
        .collect();
    stream::iter(chunks).boxed()
}
