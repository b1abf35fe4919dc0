//! When a change is taken back that nobody has confirmed.
//!
//! *In*: the replicated state, look after look, on every node. *Out*: what the leader is to put into the log.
//!
//! Only spans count, never a moment: each node measures with its own monotonic clock how long ago it heard what was left, and the leader says it anew all the
//! time. So the next leader goes on where the last one stopped, also one that has just been started. While nobody leads, time goes by all the same on every
//! node that runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::command::Fate;
use crate::model::text;
use crate::placement::{ServiceView, explain};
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
                "nobody confirmed it within {}",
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

/// Names of the services that have enough real servers.
#[must_use]
pub fn well(state: &State) -> Vec<String> {
    let views = explain(state);
    views.iter().filter(|view| lack(view).is_none()).map(|view| view.name.clone()).collect()
}

/// What a service lacks now that had enough before the change on trial.
#[must_use]
pub fn shortage(state: &State) -> Option<String> {
    let well: BTreeSet<&str> = state.trial()?.well.iter().map(String::as_str).collect();
    let views = explain(state);
    views.iter().filter(|view| well.contains(view.name.as_str())).find_map(lack)
}

/// The VIP groups that are served, as `vips/NAME`. `unclaimable`: those that the leader cannot claim, with the reasons.
#[must_use]
pub fn served_groups(state: &State, unclaimable: &BTreeMap<String, String>) -> Vec<String> {
    let groups = state.document().vips.iter().filter(|_| !state.events().known().unheld);
    groups
        .filter(|vip| !unclaimable.contains_key(&vip.name))
        .map(|vip| format!("vips/{}", vip.name))
        .collect()
}

/// Names a VIP group that was served before the change on trial, and is not any more.
#[must_use]
pub fn lost_group(state: &State, unclaimable: &BTreeMap<String, String>) -> Option<String> {
    let before = state.trial()?.well.iter().filter_map(|name| name.strip_prefix("vips/"));
    before.filter(|name| state.document().vip(name).is_some()).find_map(|name| {
        let unheld = state.events().known().unheld.then_some("no director holds the VIPs");
        let why = unclaimable.get(name).map(String::as_str).or(unheld)?;
        Some(format!("VIP group {name} is down: {why}"))
    })
}

fn lack(view: &ServiceView) -> Option<String> {
    let name = &view.name;
    if let Some(sorry) = view.stand_in() {
        return Some(format!("service {name} is on its sorry pool {}", sorry.pool));
    }
    if view.ready() == 0 {
        return Some(format!("service {name} has no real server that gets traffic"));
    }
    let shortage = view.shortage.as_ref()?;
    Some(format!("service {name} is below its quorum: {shortage}"))
}

#[cfg(test)]
mod tests;
