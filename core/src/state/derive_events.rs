//! What an entry of the log made happen, for everybody to be told.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::event_log::{Events, Told, Weighed};
use crate::command::{Drain, Place};
use crate::events::{Event, Fact, Kind};
use crate::model::{Document, Member, NodeId, Pool, text};

type Members = BTreeMap<NodeId, Member>;

/// A holder has this long to give the VIPs away after it has said why.
const YIELDING_MS: u64 = 30_000;

impl Events {
    /// Whether a fact would make an event, or is to be remembered for one.
    pub(super) fn is_news(&self, fact: &Fact, members: &Members) -> bool {
        let known = &self.known;
        match fact {
            Fact::Holds { node, .. } => {
                let name = members.get(node).map(|member| &member.name);
                name.is_some_and(|name| known.unheld || known.holder != *name)
            }
            Fact::Yields { .. } => true,
            Fact::Unheld { .. } => !known.unheld && !known.holder.is_empty(),
            Fact::Silent(node) => members.contains_key(node) && !known.silent.contains(node),
            Fact::Answers(node) => known.silent.contains(node),
            Fact::Differs { node, .. } => {
                members.contains_key(node) && !known.differing.contains(node)
            }
            Fact::Agrees(node) => known.differing.contains(node),
            Fact::Repaired { node, run, count, .. } => {
                members.contains_key(node) && *count > self.told(*node, *run)
            }
            Fact::Ends { node, end_ms, .. } => {
                members.contains_key(node) && known.ending.get(node) != Some(end_ms)
            }
            Fact::Fails { partner, .. } => !known.failing.contains(partner),
            Fact::Works(partner) => known.failing.contains(partner),
            Fact::Regained { since_ms, .. } => known.without_quorum != *since_ms,
            Fact::Sending { target, upto } => {
                let told = known.told.get(target);
                told.is_some_and(|told| *upto > told.done.max(told.begun) && *upto <= known.last)
            }
            Fact::Sent { target, upto } => {
                known.told.get(target).is_some_and(|told| *upto > told.done && *upto <= known.last)
            }
        }
    }

    /// How many repairs of that run of a node's agent were told.
    fn told(&self, node: NodeId, run: u64) -> u64 {
        let told = self.known.repaired.get(&node);
        told.filter(|(known, _)| *known == run).map_or(0, |(_, count)| *count)
    }

    /// Takes what the leader sees, at that moment by its clock.
    pub(super) fn learn(&mut self, facts: Vec<Fact>, members: &Members, unix_ms: u64) {
        for fact in facts {
            if self.is_news(&fact, members) {
                self.accept(fact, members, unix_ms);
            }
        }
    }

    fn accept(&mut self, fact: Fact, members: &Members, unix_ms: u64) {
        let name = |id: NodeId| members.get(&id).map_or_else(String::new, |it| it.name.clone());
        let event = match fact {
            Fact::Holds { node, why } => {
                let node = name(node);
                let known = &mut self.known;
                // Whoever gave them away knows better than whoever got them.
                let yields = known.yields.take().filter(|(_, said)| {
                    known.holder != node && unix_ms.saturating_sub(*said) < YIELDING_MS
                });
                let reason = yields.map_or(why, |(why, _)| why);
                let from = std::mem::replace(&mut known.holder, node.clone());
                known.unheld = false;
                Event { node, from, reason, ..Event::new(Kind::VipsMoved) }
            }
            Fact::Yields { why } => {
                self.known.yields = Some((why, unix_ms));
                return;
            }
            Fact::Unheld { why } => {
                self.known.unheld = true;
                Event { reason: why, ..Event::new(Kind::VipsLost) }
            }
            Fact::Silent(node) => {
                let event = Event { node: name(node), ..Event::new(Kind::NodeLost) };
                self.known.silent.push(node);
                event
            }
            Fact::Answers(node) => {
                let event = Event { node: name(node), ..Event::new(Kind::NodeBack) };
                self.known.silent.retain(|silent| *silent != node);
                event
            }
            Fact::Differs { node, what } => {
                self.known.differing.push(node);
                Event { node: name(node), reason: what, ..Event::new(Kind::DirectorsDisagree) }
            }
            Fact::Agrees(node) => {
                self.known.differing.retain(|differing| *differing != node);
                Event { node: name(node), ..Event::new(Kind::DirectorsAgree) }
            }
            Fact::Repaired { node, run, count, last } => {
                let more = count - self.told(node, run);
                let reason =
                    if more == 1 { last } else { format!("{more} changes, the last: {last}") };
                let event = Event { node: name(node), reason, ..Event::new(Kind::DriftRepaired) };
                self.known.repaired.insert(node, (run, count));
                event
            }
            Fact::Ends { node, end_ms, what } => {
                let event =
                    Event { node: name(node), reason: what, ..Event::new(Kind::CertificateEnds) };
                self.known.ending.insert(node, end_ms);
                event
            }
            Fact::Fails { partner, why } => {
                self.known.failing.insert(partner.clone());
                partner.event(Some(why))
            }
            Fact::Works(partner) => {
                self.known.failing.remove(&partner);
                partner.event(None)
            }
            Fact::Regained { since_ms, span_ms } => {
                self.known.without_quorum = since_ms;
                let span = Duration::from_secs((span_ms / 1000).max(1));
                let reason = format!("for {}, from {}", text::duration(span), text::time(since_ms));
                Event { reason, ..Event::new(Kind::NoQuorum) }
            }
            Fact::Sending { target, upto } => {
                self.known.told.entry(target).or_default().begun = upto;
                return;
            }
            Fact::Sent { target, upto } => {
                self.known.told.entry(target).or_default().done = upto;
                return;
            }
        };
        self.note(event);
    }

    /// Takes note of what was drained, or taken back.
    pub(super) fn note_drains(
        &mut self,
        standing: &BTreeMap<Place, Drain>,
        places: &[Place],
        drain: Option<&Drain>,
    ) {
        for place in places {
            if standing.get(place) == drain {
                continue;
            }
            let kind = if drain.is_some() { Kind::Drained } else { Kind::Undrained };
            let reason = drain.map_or_else(String::new, ToString::to_string);
            let real_server = place.real_server();
            let service = place.service.clone().unwrap_or_default();
            let (author, message) =
                drain.map(|it| (it.author.clone(), it.message.clone())).unwrap_or_default();
            self.note(Event { real_server, service, reason, author, message, ..Event::new(kind) });
        }
    }

    /// Ends an entry that was proposed at that moment: tells which pools have too little by now, or enough again, and keeps all that the entry made
    /// happen. `weight`: what is up in a pool, and what is needed.
    pub(super) fn conclude(
        &mut self,
        document: &Document,
        weighed: &Weighed,
        unix_ms: u64,
        weight: impl Fn(&Pool) -> (u64, u64),
    ) {
        match weighed {
            Weighed::None => {}
            Weighed::Only(pools) => {
                for pool in pools.iter().filter_map(|pool| document.pool(pool)) {
                    self.weigh(document, pool, &weight);
                }
            }
            Weighed::All => {
                let names: BTreeSet<&str> =
                    document.pools.iter().map(|pool| pool.name.as_str()).collect();
                self.known.pools.retain(|name, _| names.contains(name.as_str()));
                document.pools.iter().for_each(|pool| self.weigh(document, pool, &weight));
            }
        }
        self.keep(unix_ms);
        if *weighed == Weighed::All {
            // A new target is told what happens from now on.
            let new = Told { done: self.known.last, begun: 0 };
            let told = &self.known.told;
            let targets = document.fleet.notifications.targets();
            let targets =
                targets.map(|target| (target.to_owned(), told.get(target).copied().unwrap_or(new)));
            self.known.told = targets.collect();
        }
    }

    /// Tells if a pool has no longer enough, or has it again. One that never had is being built.
    fn weigh(&mut self, document: &Document, pool: &Pool, weight: &impl Fn(&Pool) -> (u64, u64)) {
        let (up, needed) = weight(pool);
        let enough = up >= needed;
        match (self.known.pools.get(&pool.name), enough) {
            (Some(true), true) | (Some(false) | None, false) => return,
            (None, true) => {}
            (Some(false), true) => {
                let back = Event { pool: pool.name.clone(), ..Event::new(Kind::PoolBack) };
                self.note(back);
            }
            (Some(true), false) => {
                let shortage = match up {
                    0 => "no real server accepts new connections".to_owned(),
                    _ => format!("the available weight is {up}, below the required {needed}"),
                };
                let stands_in =
                    pool.sorry.as_ref().and_then(|sorry| document.pool(sorry.pool.as_deref()?));
                let stands_in = stands_in.filter(|sorry| {
                    let (up, needed) = weight(sorry);
                    up >= needed
                });
                let reason = match stands_in {
                    Some(sorry) => format!("{shortage}; using sorry pool {}", sorry.name),
                    None => shortage,
                };
                let name = pool.name.clone();
                self.note(Event { pool: name, reason, ..Event::new(Kind::PoolShort) });
            }
        }
        self.known.pools.insert(pool.name.clone(), enough);
    }

    /// Forgets what was known of a node that is no member any more.
    pub(super) fn forget_node(&mut self, node: NodeId) {
        let known = &mut self.known;
        known.silent.retain(|silent| *silent != node);
        known.differing.retain(|differing| *differing != node);
        known.repaired.remove(&node);
        known.ending.remove(&node);
    }
}
