//! When a change is taken back that nobody has confirmed.
//!
//! *In*: the replicated state, look after look, on every node. *Out*: what the leader is to put into the log.
//!
//! Only spans count, never a moment: each node measures with its own monotonic clock how long ago it heard what was left, and the leader says it anew all the
//! time. So the next leader goes on where the last one stopped, also one that has just been started. While nobody leads, time goes by all the same on every
//! node that runs.

mod routing;

use std::collections::BTreeSet;
use std::time::Duration;

pub use routing::{lockout_warnings, with_reverted_routing};

use crate::command::Fate;
use crate::kernel_planner::explain;
use crate::model::text;
use crate::service_health::{Facts, Level, Reason};
use crate::state::{State, Trial};
use crate::time::Mono;

/// A service may have too little for so long: after a change, real servers set up their sides and new ones are probed.
pub const GRACE: Duration = Duration::from_secs(10);

/// How often the log hears what is left, at most and at least.
const COUNTS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// What a node remembers of a change on trial.
#[derive(Clone, Debug, Default)]
pub struct Countdown {
    /// The entry that said last what is left, and when it was seen here.
    heard: Option<(u64, Mono)>,
    /// Since when a service has too little.
    short: Option<Mono>,
}

impl Countdown {
    /// What is due now. `shortage`: what [`shortage`] says; only a leader need find that out.
    #[must_use]
    pub fn look(
        &mut self,
        now: Mono,
        trial: Option<&Trial>,
        shortage: Option<&str>,
    ) -> Option<Due> {
        let Some(trial) = trial else {
            *self = Self::default();
            return None;
        };
        let heard = self.heard.filter(|(index, _)| *index == trial.index);
        let (_, since) = *self.heard.insert(heard.unwrap_or((trial.index, now)));
        let gone = now.since(since);
        let left = Duration::from_millis(trial.left_ms).saturating_sub(gone);
        let within = Duration::from_millis(trial.within_ms);
        if left.is_zero() {
            return Some(Due::Back(format!(
                "it was not confirmed within {}",
                text::duration(within)
            )));
        }
        match shortage {
            None => self.short = None,
            Some(shortage) if now.since(*self.short.get_or_insert(now)) >= GRACE => {
                return Some(Due::Back(shortage.to_owned()));
            }
            Some(_) => {}
        }
        let [least, most] = COUNTS;
        (gone >= (within / 20).clamp(least, most))
            .then(|| Due::Say(u64::try_from(left.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// What the leader is to put into the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    /// So many milliseconds are left.
    Say(u64),
    /// The change is taken back, for that reason.
    Back(String),
}

impl Due {
    /// As the log has it. `author` takes back, at that moment by its wall clock.
    #[must_use]
    pub fn fate(self, author: String, unix_ms: u64) -> Fate {
        match self {
            Self::Say(left_ms) => Fate::Left(left_ms),
            Self::Back(why) => Fate::TakenBack { author, why, unix_ms },
        }
    }
}

/// The services that work, and as `vips/NAME` the VIP groups that are served: what a change on trial must not break.
#[must_use]
pub fn well(state: &State, facts: &Facts) -> Vec<String> {
    let services =
        explain(state).into_iter().filter(|view| facts.verdict(view).failure().is_none());
    let groups = state.document().vips.iter().filter(|vip| lost(facts, &vip.name).is_none());
    services.map(|view| view.name).chain(groups.map(|vip| format!("vips/{}", vip.name))).collect()
}

/// What worked before the change on trial, and no longer does.
#[must_use]
pub fn shortage(state: &State, facts: &Facts) -> Option<String> {
    broken(state, facts, &state.trial()?.well).into_iter().next()
}

/// Those of `well` that still exist and no longer work, one line each.
#[must_use]
pub fn broken(state: &State, facts: &Facts, well: &[String]) -> Vec<String> {
    let well: BTreeSet<&str> = well.iter().map(String::as_str).collect();
    let groups =
        state.document().vips.iter().filter(|vip| well.contains(&*format!("vips/{}", vip.name)));
    let groups = groups.filter_map(|vip| {
        Some(format!("VIP group {} is down: {}", vip.name, lost(facts, &vip.name)?))
    });
    let services = explain(state).into_iter().filter(|view| well.contains(view.name.as_str()));
    groups
        .chain(services.filter_map(|view| Some(facts.verdict(&view).failure()?.about(&view.name))))
        .collect()
}

fn lost(facts: &Facts, group: &str) -> Option<Reason> {
    facts.of_group(group).filter(|reason| reason.level() == Level::Down)
}

#[cfg(test)]
mod tests;
