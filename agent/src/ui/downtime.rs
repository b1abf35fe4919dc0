//! Derives the downtime of real servers from the event log, so it covers only the events that the log still has.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::model::{PoolIndex, RealServer};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1::RealServerStatus;
use serde::Serialize;

/// The end of an outage that still lasts.
const ONGOING: u64 = u64::MAX;

/// Time after a change of a real server's port in which a failure continues its outage. The health checks start again
/// with that change, and no event records it if they pass.
const RECHECK_MS: u64 = 120_000;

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
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Server { pool: String, address: String },
    Agent { node: String },
}

/// The real servers that each pool has now.
type PoolServers<'a> = BTreeMap<&'a str, BTreeSet<SocketAddr>>;

/// Returns today's address of the event's real server. Its port changes to or from 0 when its pool gains or loses a
/// service on another port.
fn current_address(event: &Event, servers: &PoolServers<'_>) -> Option<SocketAddr> {
    let recorded: SocketAddr = event.real_server.parse().ok()?;
    let listed = servers.get(event.pool.as_str())?;
    let [first, last] = [0, u16::MAX].map(|port| SocketAddr::new(recorded.ip(), port));
    let is_successor = |it: &&SocketAddr| it.port() == 0 || recorded.port() == 0;
    listed.get(&recorded).or_else(|| listed.range(first..=last).find(is_successor)).copied()
}

impl Subject {
    /// Returns `None` for a real server that its pool no longer has.
    fn of(event: &Event, servers: &PoolServers<'_>) -> Option<Self> {
        if event.pool.is_empty() {
            return Some(Self::Agent { node: event.node.clone() });
        }
        let address = current_address(event, servers)?.to_string();
        Some(Self::Server { pool: event.pool.clone(), address })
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
        let pools = PoolIndex::new(state.declared_document());
        let mut servers = PoolServers::new();
        for pool in state.events().all().filter_map(|event| pools.get(&event.pool)) {
            let addresses = || state.real_servers(pool).iter().map(RealServer::socket_addr);
            servers.entry(&pool.name).or_insert_with(|| addresses().collect());
        }
        let follows_revision = |unix_ms: u64| {
            let recent = unix_ms.saturating_sub(RECHECK_MS)..=unix_ms;
            state.history().summaries().any(|it| recent.contains(&it.unix_ms))
        };
        Self::from_events(state.events().all(), &servers, follows_revision, |subject| {
            subject.has_fault(state)
        })
    }

    fn from_events<'a>(
        events: impl Iterator<Item = &'a Event>,
        servers: &PoolServers<'_>,
        follows_revision: impl Fn(u64) -> bool,
        has_fault: impl Fn(&Subject) -> bool,
    ) -> Self {
        let mut by_subject = BTreeMap::<Subject, Vec<Range<u64>>>::new();
        let mut last_addresses = BTreeMap::<Subject, &str>::new();
        for event in
            events.filter(|it| matches!(it.kind, Kind::RealServerDown | Kind::RealServerUp))
        {
            let Some(subject) = Subject::of(event, servers) else { continue };
            let last_address = last_addresses.insert(subject.clone(), &event.real_server);
            let has_new_port = last_address.is_some_and(|it| it != event.real_server);
            let outages = by_subject.entry(subject).or_default();
            let ongoing = outages.pop_if(|it| it.end == ONGOING);
            if event.kind == Kind::RealServerDown {
                let continued = ongoing.filter(|_| has_new_port && follows_revision(event.unix_ms));
                outages.push(continued.unwrap_or(event.unix_ms..ONGOING));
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
    use lvsmesh_core::command::{Command, HealthChange};
    use lvsmesh_core::health::Unhealthy;
    use lvsmesh_core::model::{Check, CheckKind, PoolSource};

    use super::*;
    use crate::fixtures::{TestFleet, ip, reference_document};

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
        let listed = BTreeSet::from([ADDRESS.parse().unwrap()]);
        let servers = PoolServers::from([("web", listed.clone()), ("db", listed)]);
        let outages = Outages::from_events(events.iter(), &servers, |_| true, |_| has_fault);
        let found = outages.downtime("web", &server)?;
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
    fn outages_follow_a_server_whose_port_changes_to_0_and_back() {
        let with_port = |port| {
            let mut document = reference_document();
            let pool = &mut document.pools[0];
            pool.source = PoolSource::Listed(vec![RealServer::new(ip(3), port, 1)]);
            pool.checks = vec![Check { port: Some(80), ..Check::new(CheckKind::Tcp) }];
            document
        };
        let record = |fleet: &mut TestFleet, unix_ms, port, is_down: bool| {
            let real_server = SocketAddr::new(ip(3), port);
            let fault = is_down.then(|| Unhealthy::Failed("refused".into()));
            let change = HealthChange { pool: "web".into(), real_server, fault };
            drop(fleet.state.apply_locally(unix_ms, Command::Health(vec![change])));
            let server =
                RealServerStatus { address: real_server.to_string(), ..Default::default() };
            let found = Outages::new(&fleet.state).downtime("web", &server).unwrap();
            (found.since, found.count, found.ended_ms)
        };
        let mut fleet = TestFleet::with_document(with_port(80));
        fleet.apply_command(Command::Observed(vec![]));
        record(&mut fleet, 10, 80, true);
        record(&mut fleet, 15, 80, false);
        record(&mut fleet, 20, 80, true);
        fleet.apply_document(with_port(0));
        assert_eq!(record(&mut fleet, 30, 0, true), (Some(20), 2, 5));
        // The server passes its first check, and fails much later.
        fleet.apply_document(with_port(80));
        let later = 2 * RECHECK_MS;
        assert_eq!(record(&mut fleet, later, 80, true), (Some(later), 2, 5));
    }

    #[test]
    fn outage_without_a_recorded_start_or_end_is_left_out() {
        assert_eq!(downtime(&[(15, "web", false)], false), None);
        assert_eq!(downtime(&[(10, "web", true)], false), None);
        assert_eq!(downtime(&[(10, "web", true), (50, "web", true)], true), Some((Some(50), 1, 0)));
    }
}
