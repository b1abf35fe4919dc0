//! Finds paths to voters that deliver small packets and lose full-size ones.
//!
//! A switch drops frames above its MTU without an ICMP error, so TCP repeats them at the same size. The members' TLS
//! connections avoid such segments, but other traffic does not.

use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::doctor::Finding;
use lvsmesh_core::doctor::check_large_packets;
use lvsmesh_core::model::Member;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::PingRequest;
use tokio::time::timeout;

use crate::fleet::handle::FleetHandle;

/// Fills a jumbo frame.
const PADDING_LEN: usize = 10_000;
/// Limits the wait for each response, because a test makes four calls in sequence. It ends before a stalled
/// handshake would fail.
const MAX_TIMEOUT: Duration = Duration::from_millis(1500);

pub(super) async fn large_packet_finding(fleet: &FleetHandle, state: &State) -> Option<Finding> {
    let voters = fleet.raft.status.borrow().voters.clone();
    let others = voters.iter().filter(|id| **id != fleet.identity.id);
    let test = async |member: &Member| {
        // The second attempt rules out a voter that has stalled or stopped between two calls.
        let is_lossy =
            loses_large_message(fleet, member).await && loses_large_message(fleet, member).await;
        is_lossy.then(|| member.name.clone())
    };
    let lossy = join_all(others.filter_map(|id| state.member(*id)).map(test)).await;
    check_large_packets(&lossy.into_iter().flatten().collect::<Vec<_>>())
}

/// Whether `member` responds to a small request, and then not to a large one.
async fn loses_large_message(fleet: &FleetHandle, member: &Member) -> bool {
    // A lost segment blocks its whole connection.
    let mut peer = fleet.channels.unshared_client(member);
    let mut full_size_peer = fleet.channels.full_segment_client(member);
    let limit = fleet.timeouts.answer.min(MAX_TIMEOUT);
    let large = PingRequest { padding: vec![0; PADDING_LEN], ..PingRequest::default() };
    matches!(timeout(limit, peer.ping(PingRequest::default())).await, Ok(Ok(_)))
        && timeout(limit, full_size_peer.ping(large)).await.is_err()
}
