//! Decides when `no_quorum: adaptive` becomes `strict`, and which changes would weaken it (ADR 0021).

use std::collections::{BTreeMap, BTreeSet};

use crate::command::AdaptiveStep;
use crate::failover::policy;
use crate::membership::{Configuration, is_redundant};
use crate::model::{Document, NoQuorum, NodeId};
use crate::state::State;
use crate::vrrp::no_quorum_fallback::Policy;

/// Whether the leader is to commit `strict` with these voters, once the cluster version allows it.
#[must_use]
pub fn is_strict_due(state: &State, voters: &BTreeSet<NodeId>) -> bool {
    !state.adaptive_policy().is_committed
        && is_redundant(voters.iter().filter_map(|id| state.member(*id)))
}

/// Whether only the directors' answers are missing for [`AdaptiveStep::Confirm`].
#[must_use]
pub fn awaits_answers(state: &State, config: Configuration<'_>) -> bool {
    let rollout = state.adaptive_policy().rollout.filter(|it| !it.is_confirmed);
    rollout
        .and_then(|it| it.barrier)
        .is_some_and(|barrier| have_directors_reached(state, config.matched, barrier))
}

fn have_directors_reached(state: &State, indexes: &BTreeMap<NodeId, u64>, index: u64) -> bool {
    let mut directors = state.members().filter(|it| it.is_director());
    directors.all(|director| indexes.get(&director.id).is_some_and(|reached| *reached >= index))
}

/// Returns the step that a settled leader proposes next. `applied` has each director's answer to the question which
/// entry it has applied, and matters only if [`awaits_answers`].
#[must_use]
pub fn next_step(
    state: &State,
    config: Configuration<'_>,
    applied: &BTreeMap<NodeId, u64>,
) -> Option<AdaptiveStep> {
    if is_strict_due(state, config.voters) {
        return Some(AdaptiveStep::Commit);
    }
    let rollout = state.adaptive_policy().rollout?;
    let since = rollout.since;
    if rollout.barrier.is_none() {
        return Some(AdaptiveStep::Barrier { since });
    }
    (awaits_answers(state, config) && have_directors_reached(state, applied, since))
        .then_some(AdaptiveStep::Confirm { since })
}

/// Returns the policy in force if `document` has `adaptive`, and would replace that policy with the fallback. A fleet
/// without a VIP group that needs a holder has nothing to lose.
#[must_use]
pub fn weakened_policy(
    state: &State,
    voters: &BTreeSet<NodeId>,
    document: &Document,
) -> Option<Policy> {
    let falls_back = document.fleet.no_quorum == NoQuorum::Adaptive
        && state.no_quorum_with(document) == NoQuorum::VrrpFallback
        && !is_strict_due(state, voters);
    let in_force = policy(state, voters);
    (falls_back && in_force != Policy::Vrrp && state.document().held().next().is_some())
        .then_some(in_force)
}

#[cfg(test)]
mod tests;
