//! Derives events from log entries.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::event_log::{AffectedPools, Events, NotificationProgress};
use crate::command::{Drain, Place};
use crate::events::{Event, Fact, Kind};
use crate::model::{Document, Member, NodeId, Pool, SetName, text};

type Members = BTreeMap<NodeId, Member>;

/// Returns an event about the holder of `set`. It names the set only in a fleet with named sets.
pub(super) fn holder_event(kind: Kind, set: &SetName, document: &Document) -> Event {
    let failover_set = if document.has_named_sets() { set.to_string() } else { String::new() };
    Event { failover_set, ..Event::new(kind) }
}

/// Returns the event for the start of a director's `drain`, or for its end if that is `None`.
pub(super) fn director_drain_event(director: &str, drain: Option<&Drain>) -> Event {
    let node = director.to_owned();
    let Some(drain) = drain else { return Event { node, ..Event::new(Kind::DirectorUndrained) } };
    Event {
        node,
        reason: drain.to_string(),
        author: drain.author.clone(),
        message: drain.message.clone(),
        ..Event::new(Kind::DirectorDrained)
    }
}

/// Returns the event for the start of a `drain` of real servers, or for the end of their last one if that is `None`.
pub(super) fn drain_event(place: &Place, drain: Option<&Drain>) -> Event {
    let (author, message) = drain.map_or_default(|it| (it.author.clone(), it.message.clone()));
    Event {
        real_server: place.real_server(),
        service: place.service.clone().unwrap_or_default(),
        pool: place.pool.clone().unwrap_or_default(),
        reason: drain.map_or_default(ToString::to_string),
        author,
        message,
        ..Event::new(if drain.is_some() { Kind::Drained } else { Kind::Undrained })
    }
}

/// An event about one real server of a pool.
pub(super) fn server_event(
    kind: Kind,
    (pool, address): (String, SocketAddr),
    reason: Option<String>,
) -> Event {
    let reason = reason.unwrap_or_default();
    Event { pool, real_server: address.to_string(), reason, ..Event::new(kind) }
}

impl Events {
    /// Whether an observation by the leader would emit an event or change the reported state.
    pub(super) fn is_new_fact(&self, fact: &Fact, members: &Members, document: &Document) -> bool {
        let reported = &self.reported;
        match fact {
            Fact::Holds { node, .. } => {
                let name = members.get(node).map(|member| &member.name);
                name.is_some_and(|name| reported.unheld || reported.holder != *name)
            }
            Fact::HoldsSet { set, node, .. } => {
                let name = members.get(node).map(|member| member.name.as_str());
                !set.is_default()
                    && name.is_some()
                    && reported.current_holder(set) != name
                    && document.groups_in(set).next().is_some()
            }
            Fact::SetUnheld { set, .. } => {
                !set.is_default() && reported.current_holder(set).is_some()
            }
            Fact::TrialServed { group, by } => self.trial_server(group) != Some(by),
            Fact::Yields { .. } => true,
            Fact::Unheld { .. } => !reported.unheld && !reported.holder.is_empty(),
            Fact::Silent(node) => members.contains_key(node) && !reported.silent.contains(node),
            Fact::Answers(node) => reported.silent.contains(node),
            Fact::Differs { node, .. } => {
                members.contains_key(node) && !reported.differing.contains(node)
            }
            Fact::Agrees(node) => reported.differing.contains(node),
            Fact::Repaired { node, run, count, .. } => {
                members.contains_key(node) && *count > self.reported_repair_count(*node, *run)
            }
            Fact::Ends { node, end_ms, .. } => {
                members.contains_key(node) && reported.ending.get(node) != Some(end_ms)
            }
            Fact::Fails { partner, .. } => !reported.failing.contains(partner),
            Fact::Works(partner) | Fact::Removed(partner) => reported.failing.contains(partner),
            Fact::Regained { since_ms, .. } => reported.without_quorum != *since_ms,
            Fact::Sending { target, upto } => {
                let progress = reported.delivery_progress.get(target);
                progress.is_some_and(|progress| {
                    *upto > progress.done.max(progress.begun) && *upto <= reported.last
                })
            }
            Fact::Sent { target, upto } => reported
                .delivery_progress
                .get(target)
                .is_some_and(|progress| *upto > progress.done && *upto <= reported.last),
        }
    }

    /// Returns the number of drift repairs already reported since the node's agent start identified by `run`.
    fn reported_repair_count(&self, node: NodeId, run: u64) -> u64 {
        let repairs = self.reported.repaired.get(&node);
        repairs.filter(|(reported_run, _)| *reported_run == run).map_or(0, |(_, count)| *count)
    }

    /// Records the leader's observations, made at `unix_ms` by its clock.
    pub(super) fn record_facts(
        &mut self,
        facts: Vec<Fact>,
        members: &Members,
        document: &Document,
        unix_ms: u64,
    ) {
        for fact in facts {
            if self.is_new_fact(&fact, members, document) {
                self.record_fact(fact, members, document, unix_ms);
            }
        }
    }

    fn record_fact(&mut self, fact: Fact, members: &Members, document: &Document, unix_ms: u64) {
        let name = |id: NodeId| members.get(&id).map_or_default(|it| it.name.clone());
        let event = match fact {
            Fact::Holds { node, why } => {
                let node = name(node);
                let reported = &mut self.reported;
                // Prefer the previous holder's reason for the move, which is more accurate than the new holder's.
                let reason = reported.handover_reason(&node, unix_ms).map_or(why, str::to_owned);
                reported.yields = None;
                let from = std::mem::replace(&mut reported.holder, node.clone());
                reported.unheld = false;
                let event = holder_event(Kind::VipsMoved, &SetName::DEFAULT, document);
                Event { node, from, reason, ..event }
            }
            Fact::HoldsSet { set, node, why } => {
                let (node, event) = (name(node), holder_event(Kind::VipsMoved, &set, document));
                self.reported.unheld_sets.remove(&set);
                let from = self.reported.set_holders.insert(set, node.clone()).unwrap_or_default();
                Event { node, from, reason: why, ..event }
            }
            Fact::SetUnheld { set, why } => {
                let event = Event { reason: why, ..holder_event(Kind::VipsLost, &set, document) };
                self.reported.unheld_sets.insert(set);
                event
            }
            Fact::TrialServed { group, by } => {
                let from = self.trial_server(&group).unwrap_or_default().to_owned();
                Event { node: by, from, target: group, ..Event::new(Kind::TrialVipMoved) }
            }
            Fact::Yields { why } => {
                self.reported.yields = Some((why, unix_ms));
                return;
            }
            Fact::Unheld { why } => {
                self.reported.unheld = true;
                Event { reason: why, ..holder_event(Kind::VipsLost, &SetName::DEFAULT, document) }
            }
            Fact::Silent(node) => {
                self.reported.silent.push(node);
                Event { node: name(node), ..Event::new(Kind::NodeLost) }
            }
            Fact::Answers(node) => {
                self.reported.silent.retain(|silent| *silent != node);
                Event { node: name(node), ..Event::new(Kind::NodeBack) }
            }
            Fact::Differs { node, what } => {
                self.reported.differing.push(node);
                Event { node: name(node), reason: what, ..Event::new(Kind::DirectorsDisagree) }
            }
            Fact::Agrees(node) => {
                self.reported.differing.retain(|differing| *differing != node);
                Event { node: name(node), ..Event::new(Kind::DirectorsAgree) }
            }
            Fact::Repaired { node, run, count, last } => {
                let new_repairs = count - self.reported_repair_count(node, run);
                let reason = if new_repairs == 1 {
                    last
                } else {
                    format!("{new_repairs} changes, the last: {last}")
                };
                self.reported.repaired.insert(node, (run, count));
                Event { node: name(node), reason, ..Event::new(Kind::DriftRepaired) }
            }
            Fact::Ends { node, end_ms, what } => {
                self.reported.ending.insert(node, end_ms);
                Event { node: name(node), reason: what, ..Event::new(Kind::CertificateEnds) }
            }
            Fact::Fails { partner, why } => {
                self.reported.failing.insert(partner.clone());
                partner.into_event(Some(why))
            }
            Fact::Works(partner) => {
                self.reported.failing.remove(&partner);
                partner.into_event(None)
            }
            Fact::Removed(partner) => {
                self.reported.failing.remove(&partner);
                partner.into_removal_event()
            }
            Fact::Regained { since_ms, span_ms } => {
                self.reported.without_quorum = since_ms;
                let duration = Duration::from_secs((span_ms / 1000).max(1));
                let reason =
                    format!("for {}, from {}", text::duration(duration), text::time(since_ms));
                Event { reason, ..Event::new(Kind::NoQuorum) }
            }
            Fact::Sending { target, upto } => {
                self.reported.delivery_progress.entry(target).or_default().begun = upto;
                return;
            }
            Fact::Sent { target, upto } => {
                self.reported.delivery_progress.entry(target).or_default().done = upto;
                return;
            }
        };
        self.emit(event);
    }

    /// Emits events for pools that lost or regained their quorum, then logs all events of the entry proposed at
    /// `unix_ms`. `pool_weights` returns a pool's available and required weight.
    pub(super) fn commit_entry_events(
        &mut self,
        document: &Document,
        affected_pools: &AffectedPools,
        unix_ms: u64,
        keeps_older_events: bool,
        pool_weights: impl Fn(&Pool) -> (u64, u64),
    ) {
        match affected_pools {
            AffectedPools::None => {}
            AffectedPools::Only(pools) => {
                for pool in pools.iter().filter_map(|pool| document.pool(pool)) {
                    self.emit_pool_quorum_change(document, pool, &pool_weights);
                }
            }
            AffectedPools::All => {
                let names: BTreeSet<&str> =
                    document.pools.iter().map(|pool| pool.name.as_str()).collect();
                self.reported.pools.retain(|name, _| names.contains(name.as_str()));
                for pool in &document.pools {
                    self.emit_pool_quorum_change(document, pool, &pool_weights);
                }
            }
        }
        self.commit_staged(unix_ms, keeps_older_events);
        if *affected_pools == AffectedPools::All {
            // A new notification target receives only future events.
            let initial_progress = NotificationProgress { done: self.reported.last, begun: 0 };
            let progress = &self.reported.delivery_progress;
            let targets = document.fleet.notifications.targets();
            let targets = targets.map(|target| {
                (target.to_owned(), progress.get(target).copied().unwrap_or(initial_progress))
            });
            self.reported.delivery_progress = targets.collect();
            let sets = document.failover_sets();
            self.reported.set_holders.retain(|set, _| sets.contains(set));
            self.reported.unheld_sets.retain(|set| sets.contains(set));
        }
    }

    /// Emits an event if a pool lost or regained its quorum. A pool that never had its quorum is still being set up.
    fn emit_pool_quorum_change(
        &mut self,
        document: &Document,
        pool: &Pool,
        pool_weights: &impl Fn(&Pool) -> (u64, u64),
    ) {
        let (available, required) = pool_weights(pool);
        let has_quorum = available >= required;
        match (self.reported.pools.get(&pool.name), has_quorum) {
            (Some(true), true) | (Some(false) | None, false) => return,
            (None, true) => {}
            (Some(false), true) => {
                let recovered = Event { pool: pool.name.clone(), ..Event::new(Kind::PoolBack) };
                self.emit(recovered);
            }
            (Some(true), false) => {
                let shortage = match available {
                    0 => "no real server accepts new connections".to_owned(),
                    _ => format!(
                        "the available weight is {available}, below the required {required}"
                    ),
                };
                let sorry_pool = pool.sorry_pool().and_then(|name| document.pool(name));
                let sorry_pool = sorry_pool.filter(|sorry| {
                    let (available, required) = pool_weights(sorry);
                    available >= required
                });
                let reason = match sorry_pool {
                    Some(sorry) => format!("{shortage}; using sorry pool {}", sorry.name),
                    None => shortage,
                };
                let name = pool.name.clone();
                self.emit(Event { pool: name, reason, ..Event::new(Kind::PoolShort) });
            }
        }
        self.reported.pools.insert(pool.name.clone(), has_quorum);
    }

    /// Drops the reported state of a removed node.
    pub(super) fn forget_node(&mut self, node: NodeId) {
        let reported = &mut self.reported;
        reported.silent.retain(|silent| *silent != node);
        reported.differing.retain(|differing| *differing != node);
        reported.repaired.remove(&node);
        reported.ending.remove(&node);
    }
}
