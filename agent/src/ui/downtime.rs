//! Derives the downtime of real servers from the event log, so it covers only the events that the log still has.

use std::collections::BTreeMap;
use std::ops::Range;

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1::RealServerStatus;
use serde::Serialize;

/// The end of an outage that still lasts.
const ONGOING: u64 = u64::MAX;

/// The times at which a real server has failed its health check, or its agent has reported a fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Downtime {
    /// Start of the current outage, in Unix milliseconds.
    since: Option<u64>,
    /// Number of outages, including the current one.
    count: u32,
    /// Total length of the outages that have ended.
    ended_ms: u64,
}

/// What an event is about.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Server { pool: String, address: String },
    Agent { node: String },
}

impl Subject {
    fn of(event: &Event) -> Self {
        if event.pool.is_empty() {
            Self::Agent { node: event.node.clone() }
        } else {
            Self::Server { pool: event.pool.clone(), address: event.real_server.clone() }
        }
    }

    fn has_fault(&self, state: &State) -> bool {
        match self {
            Self::Server { pool, address } => {
                address.parse().is_ok_and(|address| state.fault(pool, address).is_some())
            }
            Self::Agent { node } => {
                let readiness = state.member_by_name(node).and_then(|it| state.readiness(it.id));
                readiness.is_some_and(|it| it.fault.is_some())
            }
        }
    }
}

/// The recorded outages of all real servers, in Unix milliseconds.
#[derive(Debug)]
pub(super) struct Outages(BTreeMap<Subject, Vec<Range<u64>>>);

impl Outages {
    pub(super) fn new(state: &State) -> Self {
        Self::from_events(state.events().all(), |subject| subject.has_fault(state))
    }

    fn from_events<'a>(
        events: impl Iterator<Item = &'a Event>,
        has_fault: impl Fn(&Subject) -> bool,
    ) -> Self {
        let mut by_subject = BTreeMap::<Subject, Vec<Range<u64>>>::new();
        for event in
            events.filter(|it| matches!(it.kind, Kind::RealServerDown | Kind::RealServerUp))
        {
            let outages = by_subject.entry(Subject::of(event)).or_default();
            let ongoing = outages.pop_if(|it| it.end == ONGOING);
            if event.kind == Kind::RealServerDown {
                outages.push(event.unix_ms..ONGOING);
            } else {
                outages.extend(ongoing.map(|it| it.start..event.unix_ms));
            }
        }
        // No event ends the outage of a real server that is removed, or whose health check is.
        for (subject, outages) in &mut by_subject {
            outages.pop_if(|it| it.end == ONGOING && !has_fault(subject));
        }
        Self(by_subject)
    }

    /// Returns `None` if the server has no recorded outage. Overlapping outages count as one.
    pub(super) fn downtime(&self, pool: &str, server: &RealServerStatus) -> Option<Downtime> {
        let subjects = [
            Subject::Server { pool: pool.to_owned(), address: server.address.clone() },
            Subject::Agent { node: server.node.clone() },
        ];
        let mut outages: Vec<_> =
            subjects.iter().filter_map(|it| self.0.get(it)).flatten().collect();
        outages.sort_by_key(|it| it.start);
        let mut merged: Vec<Range<u64>> = Vec::new();
        for outage in outages {
            match merged.last_mut() {
                Some(last) if outage.start <= last.end => last.end = last.end.max(outage.end),
                Some(_) | None => merged.push(outage.clone()),
            }
        }
        let mut downtime = Downtime::default();
        for outage in merged {
            downtime.count += 1;
            match outage.end {
                ONGOING => downtime.since = Some(outage.start),
                end => downtime.ended_ms += end.saturating_sub(outage.start),
            }
        }
        (downtime.count > 0).then_some(downtime)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str = "192.0.2.3:80";

    /// Each event is the time, the pool or else nothing for the agent, and whether the server went down.
    fn downtime(events: &[(u64, &str, bool)], has_fault: bool) -> Option<(Option<u64>, u32, u64)> {
        let event = |(unix_ms, pool, is_down): &(u64, &str, bool)| Event {
            unix_ms: *unix_ms,
            pool: (*pool).to_owned(),
            real_server: ADDRESS.into(),
            node: "rs-1".into(),
            ..Event::new(if *is_down { Kind::RealServerDown } else { Kind::RealServerUp })
        };
        let events: Vec<Event> = events.iter().map(event).collect();
        let server =
            RealServerStatus { address: ADDRESS.into(), node: "rs-1".into(), ..Default::default() };
        let found = Outages::from_events(events.iter(), |_| has_fault).downtime("web", &server)?;
        Some((found.since, found.count, found.ended_ms))
    }

    #[test]
    fn ended_outages_are_summed_and_the_current_one_has_its_start() {
        let events = [(10, "web", true), (15, "web", false), (20, "db", true), (30, "web", true)];
        assert_eq!(downtime(&events, true), Some((Some(30), 2, 5)));
    }

    #[test]
    fn overlapping_faults_of_the_check_and_the_agent_are_one_outage() {
        let events = [(10, "web", true), (12, "", true), (15, "web", false), (19, "", false)];
        assert_eq!(downtime(&events, false), Some((None, 1, 9)));
    }

    #[test]
    fn outage_without_a_recorded_start_or_end_is_left_out() {
        assert_eq!(downtime(&[(15, "web", false)], false), None);
        assert_eq!(downtime(&[(10, "web", true)], false), None);
        assert_eq!(downtime(&[(10, "web", true), (50, "web", true)], true), Some((Some(50), 1, 0)));
    }
}
