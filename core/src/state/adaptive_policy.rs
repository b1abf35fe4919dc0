//! What `no_quorum: adaptive` currently means, and whether all directors know it (ADR 0021).

use super::State;
use crate::command::AdaptiveStep;
use crate::membership::is_redundant;
use crate::model::{Document, Member, NoQuorum};
use crate::vrrp::no_quorum_fallback::Policy;

/// The replicated part of `no_quorum: adaptive`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdaptivePolicy {
    /// Whether the leader has committed `strict`. It does so under any policy, so that a later change to `adaptive`
    /// never passes through the fallback.
    pub is_committed: bool,
    /// Set while the document has `adaptive`, and that means `strict`.
    pub rollout: Option<StrictRollout>,
}

/// How far the knowledge that `adaptive` means `strict` has spread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StrictRollout {
    /// Index of the entry that brought `strict` into force.
    pub since: u64,
    /// Index of an entry that was appended after that one was committed.
    pub barrier: Option<u64>,
    /// Whether every director has applied `strict`, and would still have it after a power cut.
    pub is_confirmed: bool,
}

impl State {
    /// Returns the policy that this node must follow. Unlike the document's key, it is never `adaptive`.
    #[must_use]
    pub fn no_quorum(&self) -> NoQuorum {
        self.no_quorum_with(self.document())
    }

    /// Returns what [`Self::no_quorum`] would be with this document.
    #[must_use]
    pub fn no_quorum_with(&self, document: &Document) -> NoQuorum {
        let policy = document.fleet.no_quorum;
        if policy != NoQuorum::Adaptive {
            policy
        } else if self.adaptive_policy.is_committed || forbids_fallback(document, self.members()) {
            NoQuorum::Strict
        } else {
            NoQuorum::VrrpFallback
        }
    }

    /// Under `adaptive`, returns the policy that operators may rely on: `strict` only once every director has it.
    #[must_use]
    pub fn reported_adaptive_policy(&self) -> Option<Policy> {
        let is_strict = self.adaptive_policy.rollout.is_some_and(|it| it.is_confirmed);
        let policy = if is_strict { Policy::Strict } else { Policy::Vrrp };
        (self.document().fleet.no_quorum == NoQuorum::Adaptive).then_some(policy)
    }

    #[must_use]
    pub const fn adaptive_policy(&self) -> AdaptivePolicy {
        self.adaptive_policy
    }

    /// Ignores a step that an entry since its proposal has made obsolete.
    pub(super) fn advance_adaptive_policy(&mut self, step: AdaptiveStep) {
        let is_possible = is_redundant(self.members());
        let AdaptivePolicy { is_committed, rollout } = &mut self.adaptive_policy;
        match (step, rollout) {
            (AdaptiveStep::Commit, _) => *is_committed |= is_possible,
            (AdaptiveStep::Barrier { since }, Some(rollout)) if rollout.since == since => {
                rollout.barrier.get_or_insert(self.applied_index);
            }
            (AdaptiveStep::Confirm { since }, Some(rollout)) if rollout.since == since => {
                rollout.is_confirmed = true;
            }
            (AdaptiveStep::Barrier { .. } | AdaptiveStep::Confirm { .. }, _) => {}
        }
    }

    /// Returns to the fallback if too few members are left for `strict`.
    pub(super) fn adapt_policy_to_members(&mut self) {
        self.adaptive_policy.is_committed &= is_redundant(self.members());
    }

    /// Begins or ends the rollout. Must be called after each entry.
    pub(super) fn update_strict_rollout(&mut self) {
        let is_strict = self.document().fleet.no_quorum == NoQuorum::Adaptive
            && self.no_quorum() == NoQuorum::Strict;
        let new = StrictRollout { since: self.applied_index, barrier: None, is_confirmed: false };
        let rollout = &mut self.adaptive_policy.rollout;
        *rollout = is_strict.then_some(rollout.unwrap_or(new));
    }
}

/// Whether a second director could not probe a group, so that lost adverts alone would give it two holders.
fn forbids_fallback<'a>(document: &Document, members: impl Iterator<Item = &'a Member>) -> bool {
    document.has_unprobed_group() && members.filter(|it| it.is_director()).nth(1).is_some()
}
