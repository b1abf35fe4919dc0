//! Reconstructs the fleet's state at a past time from the revision history and the event log.
//!
//! Traffic, past discovery results and expired or removed overrides are not recorded.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::event_log::AffectedPools;
use super::override_map::PlaceMap;
use super::{History, State};
use crate::command::{Drain, Place};
use crate::events::{Event, Kind};
use crate::health::Unhealthy;
use crate::model::SetName;

/// The fleet's state at a past time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoricalState {
    /// The document, drains and health at that time. Has no members, because their past readiness is not recorded.
    pub state: State,
    /// Name of the node that held the default failover set, if any.
    pub holder: Option<String>,
    /// Name of the holder of each named failover set that had one.
    pub set_holders: BTreeMap<SetName, String>,
    /// Names of the members that were unreachable.
    pub silent: BTreeSet<String>,
}

impl HistoricalState {
    /// Returns the name of the node that held `set`, if any.
    #[must_use]
    pub fn holder_of(&self, set: &SetName) -> Option<&str> {
        if set.is_default() {
            self.holder.as_deref()
        } else {
            self.set_holders.get(set).map(String::as_str)
        }
    }

    /// Returns the past state with the members of `current`, to find which directors announced a routed VIP group.
    #[must_use]
    pub fn with_members(&self, current: &State) -> State {
        let mut state = State { members: current.members.clone(), ..self.state.clone() };
        state.events.reported.silent =
            current.members().filter(|it| self.silent.contains(&it.name)).map(|it| it.id).collect();
        state
    }
}

impl State {
    /// Returns the earliest time that can be reconstructed, in Unix milliseconds, or `None` before the first document.
    #[must_use]
    pub fn history_start_ms(&self) -> Option<u64> {
        let first = self.history.summaries().next()?;
        let event = self.events.first_recent().filter(|event| event.number > 1);
        Some(event.map_or(first.unix_ms, |event| event.unix_ms.max(first.unix_ms)))
    }

    /// Returns the fleet's state at `unix_ms` by the leader's clock, or `None` if the history does not reach that far
    /// back.
    #[must_use]
    pub fn as_of(&self, unix_ms: u64) -> Option<HistoricalState> {
        if unix_ms < self.history_start_ms()? {
            return None;
        }
        let revision =
            self.history.revisions().find(|revision| revision.summary.unix_ms <= unix_ms)?;
        // Split by log order, because a later leader's clock may be behind.
        let events: Vec<&Event> = self.events.all().collect();
        let before = events.iter().rposition(|event| event.unix_ms <= unix_ms);
        let (before, after) = events.split_at(before.map_or(0, |last| last + 1));
        let mut state = Self {
            applied_index: self.applied_index,
            fleet_name: self.fleet_name.clone(),
            cluster_version: self.cluster_version,
            discovered: self.discovered.clone(),
            routes: self.routes.reconstruct_before(before, after),
            ..Self::default()
        };
        let drains = self.reconstruct_drains(before, after);
        let overrides = self
            .drains_and_overrides
            .overrides
            .0
            .iter()
            .filter(|(_, entry)| entry.unix_ms <= unix_ms);
        state.drains_and_overrides.overrides =
            PlaceMap(overrides.map(|(place, entry)| (place.clone(), entry.clone())).collect());
        state.drains_and_overrides.drains = PlaceMap(drains);
        state.health_faults = self.reconstruct_health_faults(before, after);
        for (node, fault) in self.reconstruct_readiness_faults(before, after) {
            let Some(member) = self.member_by_name(&node) else { continue };
            for pool in &revision.document.pools {
                let node_server = self
                    .real_servers(pool)
                    .iter()
                    .filter(|real_server| member.addresses.contains(&real_server.address));
                let keys =
                    node_server.map(|node_server| (pool.name.clone(), node_server.socket_addr()));
                state
                    .health_faults
                    .extend(keys.map(|key| (key, Unhealthy::Failed(format!("{node}: {fault}")))));
            }
        }
        state.history = History::from_revisions(vec![revision]).ok()?;
        state.update_pool_quorums(&AffectedPools::All);
        let set_holders = state
            .document()
            .named_sets()
            .filter_map(|set| Some((set.clone(), self.reconstruct_holder(set, before, after)?)))
            .collect();
        Some(HistoricalState {
            holder: self.reconstruct_holder(&SetName::DEFAULT, before, after),
            set_holders,
            silent: self.reconstruct_unreachable_nodes(after),
            state,
        })
    }

    /// Returns the drains at the time between the events `before` and `after`, by undoing `after` in reverse order.
    fn reconstruct_drains(&self, before: &[&Event], after: &[&Event]) -> BTreeMap<Place, Drain> {
        let mut drains = self.drains_and_overrides.drains.0.clone();
        for (index, event) in after.iter().enumerate().rev() {
            let Some(place) = drain_event_target(event) else { continue };
            if event.kind == Kind::Drained && event.reason.starts_with(Drain::CLOSED) {
                drains.entry(place).and_modify(|drain| drain.closed = false);
            } else if event.kind == Kind::Drained {
                drains.remove(&place);
            } else if event.kind == Kind::Undrained {
                let is_matching_drain = |it: &&&Event| {
                    it.kind == Kind::Drained
                        && (&it.real_server, &it.service) == (&event.real_server, &event.service)
                };
                let earlier = before.iter().chain(&after[..index]).rev().find(is_matching_drain);
                let (author, message, unix_ms) = earlier.map_or_else(
                    || ("somebody".to_owned(), String::new(), 0),
                    |it| (it.author.clone(), it.message.clone(), it.unix_ms),
                );
                let drain = Drain { author, unix_ms, message, for_reboot: false, closed: false };
                drains.insert(place, drain);
            }
        }
        drains
    }

    /// Returns the health check failures at the time between the events `before` and `after`.
    fn reconstruct_health_faults(
        &self,
        before: &[&Event],
        after: &[&Event],
    ) -> BTreeMap<(String, SocketAddr), Unhealthy> {
        let mut faults = self.health_faults.clone();
        for (index, event) in after.iter().enumerate().rev() {
            let Ok(address) = event.real_server.parse::<SocketAddr>() else { continue };
            let key = (event.pool.clone(), address);
            if event.kind == Kind::RealServerDown {
                faults.remove(&key);
            } else if event.kind == Kind::RealServerUp {
                let earlier = before.iter().chain(&after[..index]).rev();
                let fault = last_down_reason(earlier, |it| {
                    it.pool == event.pool && it.real_server == event.real_server
                });
                faults.insert(key, Unhealthy::Failed(fault));
            }
        }
        faults
    }

    /// Returns the readiness faults, by node name, at the time between the events `before` and `after`.
    fn reconstruct_readiness_faults(
        &self,
        before: &[&Event],
        after: &[&Event],
    ) -> BTreeMap<String, String> {
        let fault = |it: &crate::command::Readiness| {
            Some((self.member(it.node)?.name.clone(), it.fault.clone()?))
        };
        let mut faults: BTreeMap<String, String> =
            self.readiness.iter().filter_map(fault).collect();
        for (index, event) in after.iter().enumerate().rev() {
            if !event.real_server.is_empty() {
                continue;
            }
            if event.kind == Kind::RealServerDown {
                faults.remove(&event.node);
            } else if event.kind == Kind::RealServerUp {
                let earlier = before.iter().chain(&after[..index]).rev();
                let is_same_node = |it: &Event| it.real_server.is_empty() && it.node == event.node;
                faults.insert(event.node.clone(), last_down_reason(earlier, is_same_node));
            }
        }
        faults
    }

    fn reconstruct_holder(
        &self,
        set: &SetName,
        before: &[&Event],
        after: &[&Event],
    ) -> Option<String> {
        let is_holder_event = |event: &&&Event| event.holder_set().as_ref() == Some(set);
        let is_move = |event: &Event| event.kind == Kind::VipsMoved;
        let reported = self.events.reported_state();
        let mut later = after.iter().filter(is_holder_event).peekable();
        let name = match before.iter().rev().find(is_holder_event) {
            Some(last) => is_move(last).then_some(last.node.as_str()),
            None if later.peek().is_none() => reported.current_holder(set),
            // The next move names the previous holder, even if the VIPs were lost in between.
            None => Some(
                later
                    .find(|event| is_move(event))
                    .map_or(reported.last_holder(set), |next| next.from.as_str()),
            ),
        };
        name.filter(|name| !name.is_empty()).map(str::to_owned)
    }

    fn reconstruct_unreachable_nodes(&self, after: &[&Event]) -> BTreeSet<String> {
        let unreachable_ids = self.events.reported_state().silent.iter();
        let mut names: BTreeSet<String> =
            unreachable_ids.filter_map(|id| Some(self.member(*id)?.name.clone())).collect();
        for event in after.iter().rev() {
            if event.kind == Kind::NodeLost {
                names.remove(&event.node);
            } else if event.kind == Kind::NodeBack {
                names.insert(event.node.clone());
            }
        }
        names
    }
}

fn last_down_reason<'a>(
    mut earlier: impl Iterator<Item = &'a &'a Event>,
    is_match: impl Fn(&Event) -> bool,
) -> String {
    let fault = earlier.find(|it| it.kind == Kind::RealServerDown && is_match(it));
    fault.map_or_else(|| "the reason is no longer recorded".to_owned(), |it| it.reason.clone())
}

/// Returns the target of a drain or undrain event.
fn drain_event_target(event: &Event) -> Option<Place> {
    let text = &event.real_server;
    let place = match text.parse() {
        Ok(address) => Place::all_ports(address),
        Err(_) => Place::at(text.parse().ok()?),
    };
    let service = Some(event.service.clone()).filter(|service| !service.is_empty());
    Some(Place { service, ..place })
}
