//! On the leader: finds nodes whose replicated state or log contradicts its own.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::model::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::doctor::state_consistency::compare_with;
use crate::fleet::handle::FleetHandle;
use crate::fleet::node_faults::NodeFaults;

const INTERVAL: Duration = Duration::from_secs(5);

/// Voters are compared in every round, and this many other nodes in rotation.
const LEARNERS_PER_ROUND: usize = 4;

/// What is known of one node's state.
#[derive(Default)]
struct Replica {
    asked: Option<Instant>,
    /// The log index of the last comparison. An idle fleet needs no further one.
    compared: u64,
    difference: Option<String>,
}

/// Never returns.
pub(crate) async fn run(fleet: FleetHandle, faults: watch::Sender<NodeFaults>) {
    let mut replicas = BTreeMap::<NodeId, Replica>::new();
    loop {
        sleep(INTERVAL).await;
        let (state, status) = (fleet.applied(), fleet.raft.status.borrow().clone());
        replicas.retain(|id, _| status.leading && state.member(*id).is_some());
        let mut due: Vec<&Member> = Vec::new();
        for member in state.members().filter(|member| status.leading && member.id != status.id) {
            let replica = replicas.entry(member.id).or_default();
            if !status.heard.contains(&member.id) {
                replica.compared = 0;
            } else if replica.compared != state.applied() {
                due.push(member);
            }
        }
        due.sort_by_key(|it| {
            (!status.voters.contains(&it.id), replicas.get(&it.id).and_then(|it| it.asked))
        });
        due.truncate(
            due.iter().filter(|it| status.voters.contains(&it.id)).count() + LEARNERS_PER_ROUND,
        );
        let comparisons = join_all(due.iter().map(|member| compare_with(&fleet, member))).await;
        for (member, comparison) in due.into_iter().zip(comparisons) {
            let replica = replicas.entry(member.id).or_default();
            replica.asked = Some(Instant::now());
            if let Some(comparison) = comparison {
                let parts = comparison.differing.join(", ");
                replica.compared = comparison.index;
                replica.difference =
                    (!parts.is_empty()).then(|| format!("its replicated state differs ({parts})"));
            }
        }
        let fault = |(id, replica): (&NodeId, &Replica)| {
            let ahead = status
                .ahead
                .contains(id)
                .then_some("it has committed entries that the leader lacks");
            let (how, name) = (ahead.or(replica.difference.as_deref())?, &state.member(*id)?.name);
            let line = format!(
                "{how}; save both states with `lvsctl snapshot save --stale`, then rejoin the wrong node with \
                 `lvs-agent join ADDRESS --replace`: see docs/recovery.md"
            );
            Some((name.clone(), line))
        };
        let diverged: BTreeMap<String, String> = replicas.iter().filter_map(fault).collect();
        faults.send_modify(|faults| {
            for (node, how) in
                diverged.iter().filter(|(node, _)| !faults.diverged.contains_key(*node))
            {
                tracing::error!(node, "a node has diverged from the leader: {how}");
            }
            faults.diverged = diverged;
        });
    }
}
