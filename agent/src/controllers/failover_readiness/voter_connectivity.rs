//! Tests the gRPC and lease ports of the other voters. Followers send each other nothing until the leader fails, which
//! is too late to discover a firewall.
//!
//! The path probes show that the lease port is open, and an open Raft stream that the gRPC port is. So a voter is
//! pinged only when one of them is missing, or if it leads: a stream takes 5 s to time out.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::version::Feature;
use lvsmesh_proto::internal::v1::Links;

use crate::fleet::calls::ping::responds_to_ping;
use crate::fleet::handle::FleetHandle;
use crate::lease::LeaseCommand;

/// Number of consecutive failures after which a link counts as broken.
const FAILURE_THRESHOLD: u32 = 4;

/// Tests the links to the other voters, and counts each voter's consecutive failures.
#[derive(Debug, Default)]
pub(super) struct LinkTester {
    completed_rounds: u32,
    consecutive_failures: BTreeMap<NodeId, FailureCounts>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct FailureCounts {
    failed_grpc_pings: u32,
    missed_udp_probes: u32,
}

impl LinkTester {
    /// Tests each link once, and returns the broken links. Returns `None` until enough rounds have run to detect one.
    pub(super) async fn run_round(
        &mut self,
        fleet: &FleetHandle,
        uses_path_probes: bool,
    ) -> Option<Links> {
        let (state, voters) = (fleet.applied_state(), fleet.raft.status.borrow().voters.clone());
        // 0.10.0 takes the absence of this probe for a broken link.
        let is_quiet = uses_path_probes && state.allows(Feature::QUIET_VOTERS);
        if !is_quiet {
            fleet.lease.inputs.send_command(LeaseCommand::Probe);
        }
        let (leader, ended_streams) =
            (fleet.raft.status.borrow().leader, fleet.raft.take_ended_streams());
        let is_in_doubt = |id: NodeId| {
            let has_failed = self.consecutive_failures.get(&id) != Some(&FailureCounts::default());
            !is_quiet || has_failed || leader == Some(id) || ended_streams.contains(&id)
        };
        let others =
            voters.iter().filter(|id| **id != fleet.identity.id).filter_map(|id| state.member(*id));
        let ping_results = join_all(others.map(async |member| {
            let started_at = Instant::now();
            if !is_in_doubt(member.id) || responds_to_ping(fleet, member).await {
                return (member.id, 0);
            }
            // A stream that has timed out stands for the pings that would have failed meanwhile.
            let has_timed_out = is_quiet
                && ended_streams.contains(&member.id)
                && started_at.elapsed() >= fleet.timeouts.answer / 2;
            (member.id, if has_timed_out { FAILURE_THRESHOLD } else { 1 })
        }))
        .await;
        let probe_senders = fleet.lease.counters.probe_senders.take();
        let previous = std::mem::take(&mut self.consecutive_failures);
        for (id, failures) in ping_results {
            let FailureCounts { failed_grpc_pings, missed_udp_probes } =
                previous.get(&id).copied().unwrap_or_default();
            let failed_grpc_pings =
                if failures == 0 { 0 } else { failed_grpc_pings.saturating_add(failures) };
            let missed_udp_probes =
                if probe_senders.contains(&id) { 0 } else { missed_udp_probes.saturating_add(1) };
            self.consecutive_failures
                .insert(id, FailureCounts { failed_grpc_pings, missed_udp_probes });
        }
        self.completed_rounds = self.completed_rounds.saturating_add(1);
        let broken = |count: fn(&FailureCounts) -> u32| {
            self.consecutive_failures
                .iter()
                .filter(|(_, it)| count(it) >= FAILURE_THRESHOLD)
                .map(|(id, _)| id.0)
                .collect()
        };
        (self.completed_rounds >= FAILURE_THRESHOLD).then(|| Links {
            uncalled: broken(|it| it.failed_grpc_pings),
            silent_voters: broken(|it| it.missed_udp_probes),
        })
    }
}
