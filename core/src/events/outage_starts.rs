//! Remembers when each failover set lost its holder.
//!
//! The loss becomes an event only after the time that a takeover may need, and often under a new leader. Every voter
//! therefore keeps the times, whether or not it leads.

use std::collections::BTreeMap;

use crate::model::SetName;
use crate::model::text;

/// For each set that has VIP groups: since when this node has seen no holder.
#[derive(Clone, Debug, Default)]
pub struct OutageStarts(BTreeMap<SetName, Observation>);

#[derive(Clone, Copy, Debug, Default)]
struct Observation {
    was_ever_held: bool,
    unheld_since_ms: Option<u64>,
}

impl OutageStarts {
    /// Records a sample, which says for every set whether it has a holder.
    pub fn record(&mut self, unix_ms: u64, is_held: &BTreeMap<SetName, bool>) {
        self.0.retain(|set, _| is_held.contains_key(set));
        for (set, is_held) in is_held {
            let observation = self.0.entry(set.clone()).or_default();
            if *is_held {
                *observation = Observation { was_ever_held: true, unheld_since_ms: None };
            } else {
                observation.unheld_since_ms.get_or_insert(unix_ms);
            }
        }
    }

    /// Says when the set's outage began, as far as this node has seen it.
    #[must_use]
    pub fn describe(&self, set: &SetName) -> String {
        let Observation { was_ever_held, unheld_since_ms } =
            self.0.get(set).copied().unwrap_or_default();
        match (unheld_since_ms.map(text::time), was_ever_held) {
            (None, _) => String::new(),
            (Some(start), true) => format!("the outage began at {start}"),
            (Some(start), false) => {
                format!("the leader has seen no holder since it began to watch at {start}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_has_the_first_time_without_a_holder() {
        let mut starts = OutageStarts::default();
        let mut reason_after = |seconds: u64, is_held: bool| {
            starts.record(seconds * 1000, &[(SetName::DEFAULT, is_held)].into());
            starts.describe(&SetName::DEFAULT)
        };
        // The agent has started during the outage, or the set was held only between two samples.
        assert!(reason_after(1, false).ends_with("began to watch at 1970-01-01T00:00:01Z"));
        assert_eq!(reason_after(2, true), "");
        reason_after(3, false);
        assert_eq!(reason_after(9, false), "the outage began at 1970-01-01T00:00:03Z");
        reason_after(10, true);
        assert_eq!(reason_after(11, false), "the outage began at 1970-01-01T00:00:11Z");
    }
}
