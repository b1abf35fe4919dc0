//! Conversions of the state and the steps of `no_quorum: adaptive`.

use lvsmesh_core::command::AdaptiveStep;
use lvsmesh_core::state::{AdaptivePolicy, StrictRollout};

use super::error::DecodeError;
use crate::internal::v1::{self as internal, adaptive_step::Step};

pub(super) const fn encode_step(step: AdaptiveStep) -> internal::AdaptiveStep {
    let step = match step {
        AdaptiveStep::Commit => Step::Commit(true),
        AdaptiveStep::Barrier { since } => Step::Barrier(since),
        AdaptiveStep::Confirm { since } => Step::Confirm(since),
    };
    internal::AdaptiveStep { step: Some(step) }
}

pub(super) fn decode_step(wire: internal::AdaptiveStep) -> Result<AdaptiveStep, DecodeError> {
    Ok(match wire.step.ok_or(DecodeError::Missing { field: "entry.adapt.step" })? {
        Step::Commit(_) => AdaptiveStep::Commit,
        Step::Barrier(since) => AdaptiveStep::Barrier { since },
        Step::Confirm(since) => AdaptiveStep::Confirm { since },
    })
}

/// Returns `None` for the initial state, so that the snapshots and hashes of older fleets stay the same.
pub(super) fn to_snapshot(policy: AdaptivePolicy) -> Option<internal::AdaptivePolicy> {
    let AdaptivePolicy { is_committed, rollout } = policy;
    (policy != AdaptivePolicy::default()).then(|| internal::AdaptivePolicy {
        is_committed,
        strict_since: rollout.map(|it| it.since),
        barrier: rollout.and_then(|it| it.barrier),
        is_confirmed: rollout.is_some_and(|it| it.is_confirmed),
    })
}

pub(super) fn from_snapshot(wire: Option<internal::AdaptivePolicy>) -> AdaptivePolicy {
    let internal::AdaptivePolicy { is_committed, strict_since, barrier, is_confirmed } =
        wire.unwrap_or_default();
    let rollout = strict_since.map(|since| StrictRollout { since, barrier, is_confirmed });
    AdaptivePolicy { is_committed, rollout }
}
