//! The fleet as it was at a moment: the document of then, and what events say of it.
//!
//! Traffic and the answers of sources are not remembered, nor are overrides that have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::override_map::Placed;
use super::{History, State};
use crate::command::{Drain, Place};
use crate::events::{Event, Kind};
use crate::health::Unhealthy;

/// What was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Past {
    /// The document of then, with the drains and the health of then. It has no members: what they were ready for is not remembered.
    pub state: State,
    /// Name of the node that held the VIPs; `None`: nobody did.
    pub holder: Option<String>,
    /// Names of members that did not answer.
    pub silent: BTreeSet<String>,
}

impl Past {
    /// The state of then with the members of `now`, for asking who announced a routed VIP group.
    #[must_use]
    pub fn with_members(&self, now: &State) -> State {
        let mut state = State { members: now.members.clone(), ..self.state.clone() };
        state.events.known.silent =
            now.members().filter(|it| self.silent.contains(&it.name)).map(|it| it.id).collect();
        state
    }
}

impl State {
    /// The earliest moment of which enough is remembered, in milliseconds since 1970; `None` before the first document.
    #[must_use]
    pub fn remembers_since(&self) -> Option<u64> {
        let first = self.history.summaries().next()?;
        let event = self.events.all().next().filter(|event| event.number > 1);
        Some(event.map_or(first.unix_ms, |event| event.unix_ms.max(first.unix_ms)))
    }

    /// The fleet at that moment, by the leader's clock; `None` if that is not remembered.
    #[must_use]
    pub fn as_of(&self, unix_ms: u64) -> Option<Past> {
        if unix_ms < self.remembers_since()? {
            return None;
        }
        let revision =
            self.history.revisions().find(|revision| revision.summary.unix_ms <= unix_ms)?;
        // Another leader's clock may be behind, so the order of the log counts.
        let events: Vec<&Event> = self.events.all().collect();
        let before = events.iter().rposition(|event| event.unix_ms <= unix_ms);
        let (before, after) = events.split_at(before.map_or(0, |last| last + 1));
        let mut state = Self {
            applied: self.applied,
            fleet: self.fleet.clone(),
            version: self.version,
            discovered: self.discovered.clone(),
            routes: self.routes.before(before, after),
            ..Self::default()
        };
        let drains = self.drains_before(before, after);
        let overrides = self.said.overrides.0.iter().filter(|(_, said)| said.unix_ms <= unix_ms);
        state.said.overrides =
            Placed(overrides.map(|(at, said)| (at.clone(), said.clone())).collect());
        state.said.drains = Placed(drains);
        state.health = self.faults_before(before, after);
        for (node, fault) in self.unready_before(before, after) {
            let Some(member) = self.member_by_name(&node) else { continue };
            for pool in &revision.document.pools {
                let own = self
                    .real_servers(pool)
                    .iter()
                    .filter(|real_server| member.addresses.contains(&real_server.address));
                let keys = own.map(|own| (pool.name.clone(), own.socket_addr()));
                state
                    .health
                    .extend(keys.map(|key| (key, Unhealthy::Failed(format!("{node}: {fault}")))));
            }
        }
        state.history = History::whole(vec![revision]).ok()?;
        state.short = state.weighed();
        Some(Past {
            holder: self.holder_before(before, after),
            silent: self.silent_before(after),
            state,
        })
    }

    /// Takes back, from the last one on, what was drained and undrained after that moment.
    fn drains_before(&self, before: &[&Event], after: &[&Event]) -> BTreeMap<Place, Drain> {
        let mut drains = self.said.drains.0.clone();
        for (index, event) in after.iter().enumerate().rev() {
            let Some(place) = place(event) else { continue };
            if event.kind == Kind::Drained {
                drains.remove(&place);
            } else if event.kind == Kind::Undrained {
                let same = |it: &&&Event| {
                    it.kind == Kind::Drained
                        && (&it.real_server, &it.service) == (&event.real_server, &event.service)
                };
                let earlier = before.iter().chain(&after[..index]).rev().find(same);
                let (author, message, unix_ms) = earlier.map_or_else(
                    || ("somebody".to_owned(), String::new(), 0),
                    |it| (it.author.clone(), it.message.clone(), it.unix_ms),
                );
                let drain = Drain { author, unix_ms, message, for_reboot: false };
                drains.insert(place, drain);
            }
        }
        drains
    }

    /// The same of real servers that failed their checks.
    fn faults_before(
        &self,
        before: &[&Event],
        after: &[&Event],
    ) -> BTreeMap<(String, SocketAddr), Unhealthy> {
        let mut faults = self.health.clone();
        for (index, event) in after.iter().enumerate().rev() {
            let Ok(at) = event.real_server.parse::<SocketAddr>() else { continue };
            let key = (event.pool.clone(), at);
            if event.kind == Kind::RealServerDown {
                faults.remove(&key);
            } else if event.kind == Kind::RealServerUp {
                let earlier = before.iter().chain(&after[..index]).rev();
                let fault = last_fault(earlier, |it| {
                    it.pool == event.pool && it.real_server == event.real_server
                });
                faults.insert(key, Unhealthy::Failed(fault));
            }
        }
        faults
    }

    /// The same of nodes that could not answer as real servers.
    fn unready_before(&self, before: &[&Event], after: &[&Event]) -> BTreeMap<String, String> {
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
                let same = |it: &Event| it.real_server.is_empty() && it.node == event.node;
                faults.insert(event.node.clone(), last_fault(earlier, same));
            }
        }
        faults
    }

    fn holder_before(&self, before: &[&Event], after: &[&Event]) -> Option<String> {
        let about = |event: &&&Event| matches!(event.kind, Kind::VipsMoved | Kind::VipsLost);
        let moved = |event: &Event| event.kind == Kind::VipsMoved;
        let known = self.events.known();
        let name = match (before.iter().rev().find(about), after.iter().find(about)) {
            (Some(last), _) => moved(last).then(|| last.node.clone()),
            (None, Some(first)) if moved(first) => Some(first.from.clone()),
            // They were lost later, so somebody had them.
            (None, Some(_)) => after
                .iter()
                .find(|event| moved(event))
                .map_or_else(|| Some(known.holder.clone()), |next| Some(next.from.clone())),
            (None, None) => (!known.unheld).then(|| known.holder.clone()),
        };
        name.filter(|name| !name.is_empty())
    }

    fn silent_before(&self, after: &[&Event]) -> BTreeSet<String> {
        let known = self.events.known().silent.iter();
        let mut silent: BTreeSet<String> =
            known.filter_map(|id| Some(self.member(*id)?.name.clone())).collect();
        for event in after.iter().rev() {
            if event.kind == Kind::NodeLost {
                silent.remove(&event.node);
            } else if event.kind == Kind::NodeBack {
                silent.insert(event.node.clone());
            }
        }
        silent
    }
}

fn last_fault<'a>(
    mut earlier: impl Iterator<Item = &'a &'a Event>,
    same: impl Fn(&Event) -> bool,
) -> String {
    let fault = earlier.find(|it| it.kind == Kind::RealServerDown && same(it));
    fault.map_or_else(|| "the reason is no longer recorded".to_owned(), |it| it.reason.clone())
}

/// What was drained, or taken back.
fn place(event: &Event) -> Option<Place> {
    let text = &event.real_server;
    let place = match text.parse() {
        Ok(address) => Place::whole(address),
        Err(_) => Place::at(text.parse().ok()?),
    };
    let service = Some(event.service.clone()).filter(|service| !service.is_empty());
    Some(Place { service, ..place })
}
