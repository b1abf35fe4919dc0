//! What the revisions, the events and the audit log have recorded about a past time.
//!
//! They record faults and operators' actions, but not that anything worked. So nothing here is ever healthy: whatever
//! has no recorded condition is unknown.

mod conditions;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::override_map::{Overrides, PlaceMap};
use super::route_reports::route_event_kind;
use super::{Revision, State};
use crate::command::{Announcement, Override, Place, Verdict};
use crate::events::{Event, Kind};
use crate::model::{Member, Pool, PoolSource, RealServer, SetName};
use crate::stored_text::{AuditedCommand, NodeFault, OVERRIDE_EXPIRY, director_faults};

/// The record of the fleet at a past time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoricalState<'a> {
    pub revision: Revision,
    /// The events that began the faults and drains which lasted at that time, newest first.
    pub conditions: Vec<&'a Event>,
    /// The nodes that the record names up to that time, by name. It does not say when the others joined.
    pub nodes: BTreeMap<&'a str, PastNode<'a>>,
    holders: BTreeMap<SetName, &'a str>,
    /// By VIP group and director, with the event that reported it.
    routes: BTreeMap<(&'a str, &'a str), (Announcement, &'a Event)>,
    /// The machine that served each VIP group on trial.
    trial_servers: BTreeMap<&'a str, &'a str>,
    /// The conditions from health checks, by pool and real server.
    health: BTreeMap<&'a str, BTreeMap<SocketAddr, &'a Event>>,
    drains: PlaceMap<&'a Event>,
    overrides: Overrides,
}

/// A node at a past time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastNode<'a> {
    pub is_director: bool,
    /// The worst recorded fault and its reason, which may be empty.
    pub fault: Option<(NodeFault, &'a str)>,
    addresses: &'a [IpAddr],
    /// Why the node was not ready as a real server.
    unready: Option<&'a str>,
}

/// A real server at a past time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastServer<'a> {
    pub address: SocketAddr,
    pub node: Option<&'a str>,
    /// The worst recorded condition and its reason.
    pub condition: Option<(ServerCondition, String)>,
}

/// What the record can say about a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerCondition {
    ForcedDown,
    Down,
    Drained,
    Suspect,
}

impl<'a> HistoricalState<'a> {
    /// Returns the name of the node that was last recorded as the holder of `set`, unless the set was lost since.
    #[must_use]
    pub fn holder_of(&self, set: &SetName) -> Option<&'a str> {
        self.holders.get(set).copied()
    }

    /// Whether `set` was recorded to have no holder.
    #[must_use]
    pub fn was_lost(&self, set: &SetName) -> bool {
        self.conditions.iter().any(|event| event.holder_set().as_ref() == Some(set))
    }

    /// Returns each director's recorded announcement of a routed VIP group, with its reason.
    pub fn routes_of(&self, group: &str) -> impl Iterator<Item = (&'a str, Announcement, &'a str)> {
        let routes = self.routes.iter().filter(move |((name, _), _)| *name == group);
        routes.map(|((_, director), (route, event))| (*director, *route, event.reason.as_str()))
    }

    /// Returns the machine that was recorded to serve a VIP group on trial.
    #[must_use]
    pub fn trial_server(&self, group: &str) -> Option<&'a str> {
        self.trial_servers.get(group).copied().filter(|name| !name.is_empty())
    }

    /// Returns the real servers of `pool` in `service`. Discovery results are not recorded, so of such a pool it
    /// returns only those that failed their health checks.
    #[must_use]
    pub fn real_servers(&self, pool: &Pool, service: &str) -> Vec<PastServer<'a>> {
        let describe = |server: &RealServer| self.real_server(&pool.name, service, server);
        match &pool.source {
            PoolSource::Listed(listed) => listed.iter().map(describe).collect(),
            PoolSource::Discovery(_) => {
                let failed = self.health.get(pool.name.as_str()).into_iter().flatten();
                failed.map(|(it, _)| describe(&RealServer::new(it.ip(), it.port(), 1))).collect()
            }
        }
    }

    fn real_server(&self, pool: &str, service: &str, server: &RealServer) -> PastServer<'a> {
        let address = server.socket_addr();
        let node = self.nodes.iter().find(|(_, node)| node.addresses.contains(&server.address));
        let health = self.health.get(pool).and_then(|servers| servers.get(&address));
        let check = |kind| health.filter(|it| it.kind == kind).map(|it| it.reason.clone());
        let forced_down =
            self.overrides.lookup(pool, server, None).filter(|(_, it)| it.verdict == Verdict::Down);
        let unready = node.and_then(|(name, node)| Some(format!("{name}: {}", node.unready?)));
        let drain = self.drains.lookup(pool, server, Some(service));
        let worst_first = [
            (ServerCondition::ForcedDown, forced_down.map(|(_, it)| it.to_string())),
            (ServerCondition::Down, unready.or_else(|| check(Kind::RealServerDown))),
            (ServerCondition::Drained, drain.map(|(_, event)| event.reason.clone())),
            (ServerCondition::Suspect, check(Kind::RealServerSuspect)),
        ];
        PastServer {
            address,
            node: node.map(|(name, _)| *name),
            condition: worst_first.into_iter().find_map(|(it, reason)| Some((it, reason?))),
        }
    }
}

impl State {
    /// Returns the earliest time that [`Self::as_of`] accepts, in Unix milliseconds, or `None` before the first
    /// document.
    #[must_use]
    pub fn history_start_ms(&self) -> Option<u64> {
        let first = self.history.summaries().next()?;
        let event = self.events.first_recent().filter(|event| event.number > 1);
        Some(event.map_or(first.unix_ms, |event| event.unix_ms.max(first.unix_ms)))
    }

    /// Returns the record of `unix_ms` by the leader's clock, or `None` if the history does not reach that far back.
    #[must_use]
    pub fn as_of(&self, unix_ms: u64) -> Option<HistoricalState<'_>> {
        if unix_ms < self.history_start_ms()? {
            return None;
        }
        let revision =
            self.history.revisions().find(|revision| revision.summary.unix_ms <= unix_ms)?;
        // Split by log order, because a later leader's clock may be behind.
        let events: Vec<&Event> = self.events.all().collect();
        let before = events.iter().rposition(|event| event.unix_ms <= unix_ms);
        let (before, after) = events.split_at(before.map_or(0, |last| last + 1));
        let last_change_ms = self.last_change_ms(&revision, before, unix_ms);

        let mut conditions = conditions::lasting(before, after, &self.active_alerts(), |event| {
            // A source can drop a real server at any time.
            let pool = revision.document.pool(&event.pool);
            let is_discovered = !event.real_server.is_empty()
                && pool.is_some_and(|pool| matches!(pool.source, PoolSource::Discovery(_)));
            event.unix_ms >= if is_discovered { unix_ms } else { last_change_ms }
        });
        let mut holders = BTreeMap::new();
        let held = revision.document.held().filter(|vip| !vip.trial);
        for set in held.map(|vip| &vip.failover_set).collect::<BTreeSet<_>>() {
            match before.iter().rfind(|event| event.holder_set().as_ref() == Some(set)) {
                Some(last) if last.kind == Kind::VipsLost => conditions.push(last),
                Some(last) => drop(holders.insert(set.clone(), last.node.as_str())),
                None => holders.extend(self.first_holder(set, after).map(|it| (set.clone(), it))),
            }
        }
        let nodes = self.past_nodes(before, &conditions, &holders, unix_ms);
        let mut routes = reported_routes(before);
        routes.retain(|(group, director), _| {
            let is_lost = |it: &PastNode<'_>| matches!(it.fault, Some((NodeFault::Unreachable, _)));
            revision.document.routed().any(|vip| vip.name == *group)
                && nodes.get(director).is_some_and(|it| !is_lost(it))
        });
        let impaired = routes.values().filter(|(route, _)| *route != Announcement::Ready);
        conditions.extend(impaired.map(|(_, event)| *event));
        conditions.sort_by_key(|event| std::cmp::Reverse(event.number));
        conditions.dedup_by_key(|event| event.number);

        let trials = before.iter().filter(|event| event.kind == Kind::TrialVipMoved);
        let drains = conditions.iter().filter_map(|event| Some((drained_place(event)?, *event)));
        Some(HistoricalState {
            trial_servers: trials.map(|it| (it.target.as_str(), it.node.as_str())).collect(),
            health: health_by_pool(&conditions),
            drains: PlaceMap(drains.collect()),
            overrides: self.past_overrides(last_change_ms, unix_ms),
            revision,
            conditions,
            nodes,
            holders,
            routes,
        })
    }

    /// Returns when the document or the members last changed, up to `unix_ms`. That can end a condition silently.
    fn last_change_ms(&self, revision: &Revision, before: &[&Event], unix_ms: u64) -> u64 {
        let removals = self.node_removals().map(|(_, removed_ms)| removed_ms);
        let replacements = before.iter().filter(|event| event.kind == Kind::NodeReplaced);
        let changes = removals.chain(replacements.map(|event| event.unix_ms));
        changes.filter(|changed_ms| *changed_ms <= unix_ms).fold(revision.summary.unix_ms, u64::max)
    }

    /// Returns the name and the time of each removal in the audit log.
    fn node_removals(&self) -> impl Iterator<Item = (&str, u64)> {
        self.audit_log.all().filter_map(|(_, record)| {
            Some((AuditedCommand::parse(&record.what).removed_node?, record.unix_ms))
        })
    }

    /// Returns who held `set` before the events `after`, for a set without earlier events. The end of a trial has none.
    fn first_holder<'a>(&'a self, set: &SetName, after: &[&'a Event]) -> Option<&'a str> {
        let is_move = |event: &&&Event| {
            event.kind == Kind::VipsMoved && event.holder_set().as_ref() == Some(set)
        };
        let last_holder = self.events.reported_state().last_holder(set);
        let name = after.iter().find(is_move).map_or(last_holder, |next| next.from.as_str());
        Some(name).filter(|name| !name.is_empty())
    }

    fn current_or_former_member(&self, name: &str) -> Option<&Member> {
        self.member_by_name(name).or_else(|| self.former_members.iter().rfind(|it| it.name == name))
    }

    fn past_nodes<'a>(
        &'a self,
        before: &[&'a Event],
        conditions: &[&'a Event],
        holders: &BTreeMap<SetName, &'a str>,
        unix_ms: u64,
    ) -> BTreeMap<&'a str, PastNode<'a>> {
        let faults = node_faults(before, conditions, unix_ms);
        let named = before.iter().flat_map(|it| [&it.node, &it.from].map(|name| (name, it)));
        let mut last_named: BTreeMap<&str, u64> =
            named.map(|(name, event)| (name.as_str(), event.unix_ms)).collect();
        let removals: Vec<_> = self.node_removals().collect();
        last_named.retain(|name, named_ms| {
            match removals.iter().find(|(removed, at)| removed == name && *at >= *named_ms) {
                Some((_, removed_ms)) => *removed_ms > unix_ms,
                None => self.member_by_name(name).is_some(),
            }
        });
        let directors: BTreeSet<&str> = holders.values().copied().collect();
        let faulty = faults.iter().map(|(name, ..)| *name);
        let names = last_named.into_keys().chain(faulty).chain(directors.iter().copied());
        let node = |name: &'a str| {
            let member = self.current_or_former_member(name);
            let own_faults = faults.iter().filter(|(faulty, ..)| *faulty == name);
            let unready =
                conditions.iter().find(|it| it.kind == Kind::RealServerDown && it.node == name);
            PastNode {
                is_director: directors.contains(name) || member.is_some_and(Member::is_director),
                fault: own_faults.map(|(_, fault, reason)| (*fault, *reason)).min(),
                addresses: member.map_or(&[], |member| &member.addresses),
                unready: unready.map(|event| event.reason.as_str()),
            }
        };
        names.map(|name| (name, node(name))).collect()
    }

    /// Returns the overrides that are older than `unix_ms` and still apply, and those that the audit log shows to have
    /// forced a real server down from some time after `since_ms` until then.
    fn past_overrides(&self, since_ms: u64, unix_ms: u64) -> Overrides {
        let mut overrides = BTreeMap::<Place, Override>::new();
        let records = self.audit_log.all().map(|(_, record)| record);
        for record in records.filter(|record| (since_ms..=unix_ms).contains(&record.unix_ms)) {
            if record.what.starts_with(OVERRIDE_EXPIRY) {
                overrides.retain(|place, _| !record.what.contains(&place.address.to_string()));
            }
            let command = AuditedCommand::parse(&record.what);
            let Some(target) = command.real_server.filter(|_| !command.is_drain) else { continue };
            let of_node = self.current_or_former_member(target).into_iter();
            let of_node = of_node.flat_map(|it| &it.addresses).copied().map(Place::all_ports);
            for place in of_node.chain(parse_place(target)) {
                overrides.retain(|other, _| !place.covers(other) && !other.covers(&place));
                let forced = command.forces_down.then(|| Override {
                    verdict: Verdict::Down,
                    author: record.author.clone(),
                    unix_ms: record.unix_ms,
                    message: String::new(),
                    end_ms: None,
                });
                overrides.extend(forced.map(|forced| (place, forced)));
            }
        }
        let current = self.overrides().filter(|(_, it)| it.unix_ms <= unix_ms);
        overrides.extend(current.map(|(place, it)| (place.clone(), it.clone())));
        PlaceMap(overrides)
    }
}

/// Returns the recorded faults of nodes, each with the node's name and the reason.
fn node_faults<'a>(
    before: &[&'a Event],
    conditions: &[&'a Event],
    unix_ms: u64,
) -> Vec<(&'a str, NodeFault, &'a str)> {
    const FAULTS: [(Kind, NodeFault); 3] = [
        (Kind::NodeLost, NodeFault::Unreachable),
        (Kind::DirectorDrained, NodeFault::Drained),
        (Kind::TrackingFailed, NodeFault::TrackingFailed),
    ];
    let lasting = conditions.iter().filter_map(|event| {
        let (_, fault) = FAULTS.iter().find(|(kind, _)| *kind == event.kind)?;
        Some((event.node.as_str(), *fault, event.reason.as_str()))
    });
    // No event ends the faults that explain a failover, so they are known only for its moment.
    let failovers = before.iter().filter(|it| it.unix_ms == unix_ms && it.holder_set().is_some());
    lasting.chain(failovers.flat_map(|event| director_faults(&event.reason))).collect()
}

/// Returns the last announcement that `events` report, by VIP group and director.
fn reported_routes<'a>(
    events: &[&'a Event],
) -> BTreeMap<(&'a str, &'a str), (Announcement, &'a Event)> {
    let mut routes = BTreeMap::new();
    for &event in events {
        let route = Announcement::ALL.into_iter().find(|it| route_event_kind(*it) == event.kind);
        let Some(route) = route else { continue };
        for group in event.target.split(", ") {
            routes.insert((group, event.node.as_str()), (route, event));
        }
    }
    routes
}

fn health_by_pool<'a>(
    conditions: &[&'a Event],
) -> BTreeMap<&'a str, BTreeMap<SocketAddr, &'a Event>> {
    let mut health = BTreeMap::<_, BTreeMap<_, _>>::new();
    for &event in conditions.iter().filter(|event| !event.pool.is_empty()) {
        if let Ok(address) = event.real_server.parse() {
            health.entry(event.pool.as_str()).or_default().insert(address, event);
        }
    }
    health
}

fn drained_place(event: &Event) -> Option<Place> {
    let place = parse_place(&event.real_server).filter(|_| event.kind == Kind::Drained)?;
    let service = Some(event.service.clone()).filter(|service| !service.is_empty());
    let pool = Some(event.pool.clone()).filter(|pool| !pool.is_empty());
    Some(Place { service, pool, ..place })
}

/// Parses an address with or without a port.
fn parse_place(text: &str) -> Option<Place> {
    text.parse().map(Place::all_ports).or_else(|_| text.parse().map(Place::at)).ok()
}
