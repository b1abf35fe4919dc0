//! Tests both ports of the other voters. Followers send each other nothing until the leader fails, which is too late to find a firewall.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::version::Feature;
use lvsmesh_proto::internal::v1::{Links, PingRequest};
use tokio::time::timeout;
use tonic::Code;

use crate::fleet::handle::FleetHandle;
use crate::lease::LeaseCommand;

/// A link is broken after so many failures in a row.
const FAILURES: u32 = 4;

/// Failures in a row, by voter.
#[derive(Debug, Default)]
pub(super) struct Tester {
    rounds: u32,
    failures: BTreeMap<NodeId, Failures>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Failures {
    calls: u32,
    datagrams: u32,
}

impl Tester {
    /// Tests each link once. `None` until a broken one would have shown.
    pub(super) async fn round(&mut self, fleet: &FleetHandle) -> Option<Links> {
        let (state, voters) = (fleet.applied(), fleet.raft.status.borrow().voters.clone());
        let probes = state.allows(Feature::LinkProbes);
        if probes {
            fleet.lease.inputs.send_command(LeaseCommand::Probe);
        }
        let others =
            voters.iter().filter(|id| **id != fleet.identity.id).filter_map(|id| state.member(*id));
        let called =
            join_all(others.map(async |member| (member.id, answers(fleet, member).await))).await;
        let heard = fleet.lease.counters.probe_senders.take();
        let before = std::mem::take(&mut self.failures);
        for (id, answered) in called {
            let Failures { calls, datagrams } = before.get(&id).copied().unwrap_or_default();
            let calls = if answered { 0 } else { calls.saturating_add(1) };
            let datagrams =
                if probes && !heard.contains(&id) { datagrams.saturating_add(1) } else { 0 };
            self.failures.insert(id, Failures { calls, datagrams });
        }
        self.rounds = self.rounds.saturating_add(1);
        let broken = |count: fn(&Failures) -> u32| {
            self.failures
                .iter()
                .filter(|(_, it)| count(it) >= FAILURES)
                .map(|(id, _)| id.0)
                .collect()
        };
        (self.rounds >= FAILURES)
            .then(|| Links { uncalled: broken(|it| it.calls), unheard: broken(|it| it.datagrams) })
    }
}

async fn answers(fleet: &FleetHandle, member: &Member) -> bool {
    let mut peer = fleet.channels.peer_client(member);
    match timeout(fleet.timeouts.answer, peer.ping(PingRequest {})).await {
        Ok(Ok(_)) => true,
        // An older agent does not know the call.
        Ok(Err(status)) => matches!(status.code(), Code::Unimplemented | Code::PermissionDenied),
        Err(_) => false,
    }
}
