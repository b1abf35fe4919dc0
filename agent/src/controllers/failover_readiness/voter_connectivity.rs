//! Tests the gRPC and lease ports of the other voters. Followers send each other nothing until the leader fails, which
//! is too late to discover a firewall.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::version::Feature;
use lvsmesh_proto::internal::v1::{Links, PingRequest};
use tokio::time::timeout;
use tonic::Code;

use crate::fleet::handle::FleetHandle;
use crate::lease::LeaseCommand;

/// Number of consecutive failures after which a link counts as broken.
const FAILURE_THRESHOLD: u32 = 4;

/// Tests the links to the other voters, and counts each voter's consecutive failures.
#[derive(Debug, Default)]
pub(super) struct LinkTester {
    rounds: u32,
    failures: BTreeMap<NodeId, FailureCounts>,
}

#[derive(Clone, Copy, Debug, Default)]
struct FailureCounts {
    calls: u32,
    datagrams: u32,
}

impl LinkTester {
    /// Tests each link once, and returns the broken links. Returns `None` until enough rounds have run to detect one.
    pub(super) async fn run_round(&mut self, fleet: &FleetHandle) -> Option<Links> {
        let (state, voters) = (fleet.applied_state(), fleet.raft.status.borrow().voters.clone());
        let supports_probes = state.allows(Feature::LinkProbes);
        if supports_probes {
            fleet.lease.inputs.send_command(LeaseCommand::Probe);
        }
        let others =
            voters.iter().filter(|id| **id != fleet.identity.id).filter_map(|id| state.member(*id));
        let ping_results =
            join_all(others.map(async |member| (member.id, responds_to_ping(fleet, member).await)))
                .await;
        let probe_senders = fleet.lease.counters.probe_senders.take();
        let previous = std::mem::take(&mut self.failures);
        for (id, responded) in ping_results {
            let FailureCounts { calls, datagrams } = previous.get(&id).copied().unwrap_or_default();
            let calls = if responded { 0 } else { calls.saturating_add(1) };
            let datagrams = if supports_probes && !probe_senders.contains(&id) {
                datagrams.saturating_add(1)
            } else {
                0
            };
            self.failures.insert(id, FailureCounts { calls, datagrams });
        }
        self.rounds = self.rounds.saturating_add(1);
        let broken = |count: fn(&FailureCounts) -> u32| {
            self.failures
                .iter()
                .filter(|(_, it)| count(it) >= FAILURE_THRESHOLD)
                .map(|(id, _)| id.0)
                .collect()
        };
        (self.rounds >= FAILURE_THRESHOLD)
            .then(|| Links { uncalled: broken(|it| it.calls), unheard: broken(|it| it.datagrams) })
    }
}

async fn responds_to_ping(fleet: &FleetHandle, member: &Member) -> bool {
    let mut peer = fleet.channels.peer_client(member);
    match timeout(fleet.timeouts.answer, peer.ping(PingRequest {})).await {
        Ok(Ok(_)) => true,
        // An older agent does not implement `Ping`.
        Ok(Err(status)) => matches!(status.code(), Code::Unimplemented | Code::PermissionDenied),
        Err(_) => false,
    }
}
