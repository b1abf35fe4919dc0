//! `lvsctl node down` in a fleet with a quorum: another node votes until the director returns (ADR 0019).

use std::collections::BTreeSet;

use crate::document::sets_without_voter;
use crate::membership::{Configuration, desired_voters};
use crate::model::{Member, NodeId, SetName};
use crate::state::State;

/// Why a node keeps its vote.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it is not a director; the vote of a real server moves by itself")]
    NoDirector,
    #[error("it has no vote")]
    NoVote,
    #[error("it is still reachable")]
    Reachable,
    #[error("it is the last director that votes")]
    LastDirector,
    #[error("no other director that votes may hold failover set {0}")]
    LastOfSet(SetName),
    #[error("no reachable real server is left to take its vote")]
    NoSubstitute,
}

/// Checks that `director` may be declared down while the `reachable` nodes run.
///
/// # Errors
///
/// The reason why it may not.
pub fn check(
    state: &State,
    voters: &BTreeSet<NodeId>,
    reachable: &BTreeSet<NodeId>,
    director: &Member,
) -> Result<(), Obstacle> {
    if !director.is_director() {
        return Err(Obstacle::NoDirector);
    } else if !voters.contains(&director.id) {
        return Err(Obstacle::NoVote);
    } else if reachable.contains(&director.id) {
        return Err(Obstacle::Reachable);
    }
    let silent = state.members().map(|it| it.id).filter(|id| !reachable.contains(id)).collect();
    let down = state.down_directors().iter().copied().chain([director.id]).collect();
    let after = desired_voters(state.members(), &silent, &down, voters);
    if after.contains(&director.id) || !(&after - voters).is_subset(reachable) {
        return Err(Obstacle::NoSubstitute);
    }
    let directors: Vec<&Member> = state.members().filter(|it| it.is_director()).collect();
    let voting = |ids: &BTreeSet<NodeId>| -> Vec<&Member> {
        directors.iter().copied().filter(|it| ids.contains(&it.id)).collect()
    };
    if voting(&after).is_empty() {
        return Err(Obstacle::LastDirector);
    }
    let unheld = |ids| sets_without_voter(state.document(), &directors, &voting(ids));
    let unheld_before = unheld(voters);
    if let Some(set) = unheld(&after).into_iter().find(|set| !unheld_before.contains(set)) {
        return Err(Obstacle::LastOfSet(set.clone()));
    }
    Ok(())
}

/// Returns a director that was declared down, and has caught up and votes. The leader then ends the declaration. Any
/// earlier, the director would for a moment not count for `no_quorum: auto`.
#[must_use]
pub fn returned_director(state: &State, config: Configuration<'_>) -> Option<NodeId> {
    let mut down = state.down_directors().iter().copied();
    down.find(|id| config.voters.contains(id) && config.has_caught_up(*id))
}

#[cfg(test)]
mod tests;
