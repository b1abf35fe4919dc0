//! Decides when an unconfirmed change is rolled back. The public API calls such a change *on trial*, which is
//! unrelated to VIP groups on trial.
//!
//! *In*: the replicated state, polled on every node. *Out*: the update that the leader should propose.
//!
//! The countdown uses only durations, never wall-clock times. The leader periodically commits the remaining time, and
//! each node measures the time since that entry with its own monotonic clock. A new leader, even a freshly started one,
//! therefore resumes the countdown. The countdown continues on every running node while there is no leader.

mod routing;
mod successors;

use std::collections::BTreeSet;
use std::time::Duration;

pub use routing::{lockout_warnings, with_reverted_routing};

use crate::command::{ConfirmationUpdate, RemovalDrain};
use crate::kernel_target::explain;
use crate::model::text;
use crate::state::{PendingChange, State};
use crate::time::Mono;
use crate::time::millis;
use crate::verdict::service_health::{Facts, Level, Reason};

/// How long a service may fail before an early rollback. After a change, real servers need time to configure their
/// network settings, and new ones need to be probed.
pub const GRACE: Duration = Duration::from_secs(10);

/// Minimum and maximum interval at which the leader writes the time left until rollback to the Raft log.
const CHECKPOINT_INTERVAL_RANGE: [Duration; 2] = [Duration::from_secs(1), Duration::from_mins(1)];

/// A node's local timer for the automatic rollback of an unconfirmed change.
#[derive(Clone, Debug, Default)]
pub struct Countdown {
    /// Index of the entry that last recorded the remaining time, and when this node first saw it.
    last_checkpoint: Option<(u64, Mono)>,
    /// When a previously healthy service or VIP group began to fail.
    failing_since: Option<Mono>,
}

impl Countdown {
    /// Returns the action that is due now: record the remaining time, or roll back. `regression` is the result of
    /// [`describe_first_regression`], which only the leader needs to compute.
    #[must_use]
    pub fn poll(
        &mut self,
        now: Mono,
        pending: Option<&PendingChange>,
        regression: Option<&str>,
    ) -> Option<CountdownAction> {
        let Some(pending) = pending else {
            *self = Self::default();
            return None;
        };
        let checkpoint = self.last_checkpoint.filter(|(index, _)| *index == pending.index);
        let (_, seen_at) = *self.last_checkpoint.insert(checkpoint.unwrap_or((pending.index, now)));
        let elapsed = now.since(seen_at);
        let remaining = Duration::from_millis(pending.left_ms).saturating_sub(elapsed);
        let timeout = Duration::from_millis(pending.within_ms);
        if remaining.is_zero() {
            return Some(CountdownAction::Back(format!(
                "it was not confirmed within {}",
                text::duration(timeout)
            )));
        }
        match regression {
            None => self.failing_since = None,
            Some(regression) if now.since(*self.failing_since.get_or_insert(now)) >= GRACE => {
                return Some(CountdownAction::Back(regression.to_owned()));
            }
            Some(_) => {}
        }
        let [min_interval, max_interval] = CHECKPOINT_INTERVAL_RANGE;
        (elapsed >= (timeout / 20).clamp(min_interval, max_interval))
            .then(|| CountdownAction::Say(millis(remaining)))
    }
}

/// The leader's next action on an unconfirmed change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CountdownAction {
    /// Record the time left until rollback, in milliseconds.
    Say(u64),
    /// Roll the change back, for this reason.
    Back(String),
}

impl CountdownAction {
    /// Converts the action to its log representation. `author` and `unix_ms` are recorded for a rollback.
    #[must_use]
    pub fn into_update(self, author: String, unix_ms: u64) -> ConfirmationUpdate {
        match self {
            Self::Say(left_ms) => ConfirmationUpdate::Left(left_ms),
            Self::Back(why) => {
                ConfirmationUpdate::TakenBack { author, why, unix_ms, drain: RemovalDrain::Default }
            }
        }
    }
}

/// Returns the names of working services, and of served VIP groups as `vips/NAME`. A pending change must not break
/// these.
#[must_use]
pub fn healthy_services_and_groups(state: &State, facts: &Facts) -> Vec<String> {
    let services =
        explain(state).into_iter().filter(|view| facts.verdict(view).failure().is_none());
    let groups =
        state.document().vips.iter().filter(|vip| group_down_reason(facts, &vip.name).is_none());
    services.map(|view| view.name).chain(groups.map(|vip| format!("vips/{}", vip.name))).collect()
}

/// Describes the first service or VIP group that fails, although it worked before the pending change, or has taken over
/// an address or a port that did.
#[must_use]
pub fn describe_first_regression(state: &State, facts: &Facts) -> Option<String> {
    let pending = state.pending_change()?;
    let watched =
        successors::with_successors(&pending.before, state.document(), &pending.healthy_before);
    describe_regressions(state, facts, &watched).into_iter().next()
}

/// Describes each service or VIP group in `healthy_before` that still exists and now fails.
#[must_use]
pub(crate) fn describe_regressions(
    state: &State,
    facts: &Facts,
    healthy_before: &[String],
) -> Vec<String> {
    let healthy_before: BTreeSet<&str> = healthy_before.iter().map(String::as_str).collect();
    let groups = state
        .document()
        .vips
        .iter()
        .filter(|vip| healthy_before.contains(&*format!("vips/{}", vip.name)));
    let groups = groups.filter_map(|vip| {
        Some(format!("VIP group {} is down: {}", vip.name, group_down_reason(facts, &vip.name)?))
    });
    let services =
        explain(state).into_iter().filter(|view| healthy_before.contains(view.name.as_str()));
    groups
        .chain(services.filter_map(|view| {
            Some(facts.verdict(&view).failure()?.describe_for_service(&view.name))
        }))
        .collect()
}

fn group_down_reason(facts: &Facts, group: &str) -> Option<Reason> {
    facts.of_group(group).filter(|reason| reason.level() == Level::Down)
}

#[cfg(test)]
mod tests;
