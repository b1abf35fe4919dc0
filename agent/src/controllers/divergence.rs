//! On the leader: finds nodes whose replicated state or log has diverged from the leader's.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::model::{Member, NodeId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::doctor::state_consistency::compare_with_member;
use crate::fleet::handle::FleetHandle;

const COMPARE_INTERVAL: Duration = Duration::from_secs(5);

/// Number of non-voters compared per round, in rotation. Voters are compared in every round.
const LEARNERS_PER_ROUND: usize = 4;

/// Result of the last comparison with one node.
#[derive(Default)]
struct ReplicaComparison {
    queried_at: Option<Instant>,
    /// The log index at which the node was last compared. It is compared again only once the index has changed.
    compared_index: u64,
    state_difference: Option<String>,
}

pub(crate) async fn run(
    fleet: FleetHandle,
    diverged_nodes: watch::Sender<BTreeMap<String, String>>,
) {
    let mut replicas = BTreeMap::<NodeId, ReplicaComparison>::new();
    loop {
        sleep(COMPARE_INTERVAL).await;
        let (state, status) = (fleet.applied_state(), fleet.raft.status.borrow().clone());
        replicas.retain(|id, _| status.leading && state.member(*id).is_some());
        let mut due: Vec<&Member> = Vec::new();
        for member in state.members().filter(|member| status.leading && member.id != status.id) {
            let replica = replicas.entry(member.id).or_default();
            if !status.heard.contains(&member.id) {
                replica.compared_index = 0;
            } else if replica.compared_index != state.applied() {
                due.push(member);
            }
        }
        due.sort_by_key(|it| {
            (!status.voters.contains(&it.id), replicas.get(&it.id).and_then(|it| it.queried_at))
        });
        due.truncate(
            due.iter().filter(|it| status.voters.contains(&it.id)).count() + LEARNERS_PER_ROUND,
        );
        let comparisons =
            join_all(due.iter().map(|member| compare_with_member(&fleet, member))).await;
        for (member, comparison) in due.into_iter().zip(comparisons) {
            let replica = replicas.entry(member.id).or_default();
            replica.queried_at = Some(Instant::now());
            if let Some(comparison) = comparison {
                let parts = comparison.differing.join(", ");
                replica.compared_index = comparison.index;
                replica.state_difference =
                    (!parts.is_empty()).then(|| format!("its replicated state differs ({parts})"));
            }
        }
        let fault = |(id, replica): (&NodeId, &ReplicaComparison)| {
            let ahead = status
                .ahead
                .contains(id)
                .then_some("it has committed entries that the leader lacks");
            let (description, name) =
                (ahead.or(replica.state_difference.as_deref())?, &state.member(*id)?.name);
            let line = format!(
                "{description}; save both states with `lvsctl snapshot save --stale`, then rejoin the wrong node with \
                 `lvs-agent join ADDRESS --replace`: see docs/recovery.md"
            );
            Some((name.clone(), line))
        };
        let diverged: BTreeMap<String, String> = replicas.iter().filter_map(fault).collect();
        diverged_nodes.send_modify(|current| {
            for (node, description) in
                diverged.iter().filter(|(node, _)| !current.contains_key(*node))
            {
                tracing::error!(node, "a node has diverged from the leader: {description}");
            }
            *current = diverged;
        });
    }
}
