//! Operators' drains and overrides, which take precedence over the document and health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::State;
use super::derive_events::drain_event;
use super::event_log::Events;
use super::override_map::{Drains, Overrides};
use crate::command::{Drain, Place, Verdict};
use crate::model::{Document, Member, NodeId, RealServer};
use crate::stored_text::is_rollback;

/// All active drains and overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DrainsAndOverrides {
    pub(super) drains: Drains,
    pub(super) overrides: Overrides,
}

impl DrainsAndOverrides {
    /// Drains `places`. The new drain replaces those for a reboot, and those for which `replaces` holds. A reboot drain
    /// is added beside another one only to close it.
    pub(super) fn add_drain(
        &mut self,
        places: &[Place],
        drain: &Drain,
        replaces: impl Fn(&Drain) -> bool,
        events: &mut Events,
    ) {
        for place in places {
            let drains = self.drains.0.entry(place.clone()).or_default();
            let yields = drain.for_reboot && !drain.closed && !drains.is_empty();
            if !yields && !drains.contains(drain) {
                events.emit(drain_event(place, Some(drain)));
                drains.retain(|old| !old.for_reboot && !replaces(old));
                drains.push(drain.clone());
            }
        }
    }

    /// Ends the drains for which `ends` holds. A target has an event once its last drain has ended.
    pub(super) fn end_drains(
        &mut self,
        ends: impl Fn(&Place, &Drain) -> bool,
        events: &mut Events,
    ) {
        for place in self.drains.remove_if(ends) {
            events.emit(drain_event(&place, None));
        }
    }

    /// Ends the drains that a machine set for its reboot, because it is up again.
    pub(super) fn end_reboot_drains(&mut self, places: &[Place], events: &mut Events) {
        // The events have the order of `places`.
        for place in places {
            self.end_drains(|drained, drain| drained == place && drain.for_reboot, events);
        }
    }

    /// Returns the targets of the overrides that expire at or before `unix_ms`.
    pub(super) fn expired_overrides(&self, unix_ms: u64) -> Vec<Place> {
        let expired = self.overrides.0.iter();
        let expired = expired.filter(|(_, entry)| entry.end_ms.is_some_and(|end| end <= unix_ms));
        expired.map(|(place, _)| place.clone()).collect()
    }

    /// Removes all drains and overrides of `places`.
    pub(super) fn clear(&mut self, places: &[Place]) {
        self.drains.set(places, None);
        self.overrides.set(places, None);
    }

    /// Removes the drains and overrides whose target is one of `places`, but not those with a narrower target.
    pub(super) fn remove_exactly(&mut self, places: &[Place], events: &mut Events) {
        for place in places {
            if self.drains.0.remove(place).is_some() {
                events.emit(drain_event(place, None));
            }
            self.overrides.0.remove(place);
        }
    }

    /// Returns a real server's weight after drains and overrides. If `service` is `None`, per-service drains are
    /// ignored.
    pub(super) fn weight(
        &self,
        pool: &str,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> u32 {
        match self.override_verdict(pool, real_server) {
            _ if self.drains.lookup(pool, real_server, service).is_some() => 0,
            Some(Verdict::Weight(weight)) => weight,
            Some(Verdict::Up | Verdict::Down) | None => real_server.weight,
        }
    }

    /// Whether a real server is up. An up or down override takes precedence over `is_healthy`.
    pub(super) fn is_up(&self, pool: &str, real_server: &RealServer, is_healthy: bool) -> bool {
        match self.override_verdict(pool, real_server) {
            Some(Verdict::Up) => true,
            Some(Verdict::Down) => false,
            Some(Verdict::Weight(_)) | None => is_healthy,
        }
    }

    /// Whether a real server has weight 0 in all of `services`.
    pub(super) fn has_zero_weight<'a>(
        &self,
        pool: &str,
        real_server: &RealServer,
        mut services: impl Iterator<Item = &'a str>,
    ) -> bool {
        let is_zero = |service| self.weight(pool, real_server, service) == 0;
        is_zero(None)
            || services
                .next()
                .is_some_and(|first| is_zero(Some(first)) && services.all(|it| is_zero(Some(it))))
    }

    fn override_verdict(&self, pool: &str, real_server: &RealServer) -> Option<Verdict> {
        self.overrides.lookup(pool, real_server, None).map(|(_, entry)| entry.verdict)
    }
}

impl State {
    /// Whether two authors count as one. Root is the same author on every director.
    #[must_use]
    pub fn is_same_author(&self, left: &str, right: &str) -> bool {
        let is_root_on_director = |author: &str| {
            let Some(name) = author.strip_prefix("local/") else { return false };
            let former = || self.former_members.iter().rfind(|member| member.name == name);
            self.member_by_name(name).or_else(former).is_some_and(Member::is_director)
        };
        left == right || (is_root_on_director(left) && is_root_on_director(right))
    }

    /// Whether an undrain by `author` ends `drain` without consent.
    #[must_use]
    pub fn may_undrain(&self, author: &str, drain: &Drain) -> bool {
        drain.for_reboot || self.is_same_author(author, &drain.author)
    }

    /// Returns the authors of the current drains that count as `author`.
    fn drain_authors_like(&self, author: &str) -> BTreeSet<String> {
        let authors: BTreeSet<&str> = self.drains().map(|(_, it)| it.author.as_str()).collect();
        let same = authors.into_iter().filter(|other| self.is_same_author(other, author));
        same.map(str::to_owned).collect()
    }

    pub(super) fn start_drains(&mut self, places: &[Place], drain: &Drain) {
        let keeps_others = self.rules().keeps_each_authors_drain;
        let own = self.drain_authors_like(&drain.author);
        let replaces = |old: &Drain| !keeps_others || own.contains(&old.author);
        self.update_drains_and_overrides(places, |drains_and_overrides, events| {
            drains_and_overrides.add_drain(places, drain, replaces, events);
        });
    }

    /// Ends the drains that `places` cover. With an `author`, only that author's and those for a reboot.
    pub(super) fn end_drains(&mut self, places: &[Place], author: Option<&str>) {
        let own = author.map(|author| self.drain_authors_like(author));
        let ends = |drained: &Place, drain: &Drain| {
            places.iter().any(|place| place.covers(drained))
                && own.as_ref().is_none_or(|own| drain.for_reboot || own.contains(&drain.author))
        };
        self.update_drains_and_overrides(places, |drains_and_overrides, events| {
            drains_and_overrides.end_drains(ends, events);
        });
    }

    /// Returns the targets of the old drains and overrides that a change to `document` ends: those of the addresses
    /// that it adds and that no pool lists so far. They were meant for an earlier server.
    ///
    /// A rollback, which its `message` identifies, brings that server back and ends none. A server that still drains
    /// after its removal, or whose removal awaits confirmation, counts as listed. The first document ends none.
    #[must_use]
    pub fn places_cleared_by(&self, document: &Document, message: &str) -> Vec<Place> {
        if is_rollback(message) || self.revision() == 0 {
            return Vec::new();
        }
        let mut places = self.unmatched_places();
        if places.is_empty() {
            return Vec::new();
        }
        let pools = self.declared_document().pools.iter();
        let current = pools.flat_map(|pool| self.real_servers(pool)).map(|it| it.address);
        let unconfirmed =
            self.pending_change().into_iter().flat_map(|it| static_addresses(&it.before));
        let known: BTreeSet<IpAddr> = current.chain(unconfirmed).collect();
        let added: BTreeSet<IpAddr> =
            static_addresses(document).filter(|it| !known.contains(it)).collect();
        places.retain(|place| added.contains(&place.address));
        places.into_iter().cloned().collect()
    }

    /// Returns the targets of the drains and overrides that match no real server. A node's name stands for all its
    /// addresses, so those match as long as one of them does.
    pub(crate) fn unmatched_places(&self) -> BTreeSet<&Place> {
        let DrainsAndOverrides { drains, overrides } = &self.drains_and_overrides;
        let places: BTreeSet<&Place> = drains.0.keys().chain(overrides.0.keys()).collect();
        let mut by_address: BTreeMap<IpAddr, Vec<&Place>> = BTreeMap::new();
        for place in &places {
            by_address.entry(place.address).or_default().push(place);
        }
        let mut matched: BTreeSet<&Place> = BTreeSet::new();
        for pool in &self.document().pools {
            for server in self.real_servers(pool) {
                let applies = |place: &&Place| {
                    place.has_in(&pool.name, server)
                        && place.service.as_ref().is_none_or(|it| self.uses_pool(it, &pool.name))
                };
                matched.extend(
                    by_address.get(&server.address).into_iter().flatten().copied().filter(applies),
                );
            }
        }
        let mut machines: BTreeMap<NodeId, Vec<IpAddr>> = BTreeMap::new();
        if matched.len() < places.len() {
            machines.extend(self.members().map(|member| (member.id, member.addresses.clone())));
            for (address, member) in self.reported_owners() {
                machines.entry(member.id).or_default().push(address);
            }
        }
        let has_matched_sibling = |place: &Place| {
            let mut addresses =
                machines.values().filter(|it| it.contains(&place.address)).flatten();
            addresses.any(|&address| matched.contains(&Place { address, ..place.clone() }))
        };
        places.difference(&matched).copied().filter(|place| !has_matched_sibling(place)).collect()
    }

    /// Whether `pool` is the pool of `service`, or one of its sorry pools.
    fn uses_pool(&self, service: &str, pool: &str) -> bool {
        let document = self.declared_document();
        let first =
            document.services.iter().find(|it| it.name == service).map(|it| it.pool.as_str());
        let pools = std::iter::successors(first, |name| document.pool(name)?.sorry_pool());
        pools.take(document.pools.len()).any(|name| name == pool)
    }
}

/// Returns the addresses of the real servers that `document` itself lists.
fn static_addresses(document: &Document) -> impl Iterator<Item = IpAddr> {
    document.pools.iter().flat_map(|pool| pool.source.listed()).map(|server| server.address)
}
