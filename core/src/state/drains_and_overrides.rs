//! Operators' drains and overrides, which take precedence over the document and health checks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::State;
use super::event_log::Events;
use super::override_map::{Drains, Overrides};
use crate::command::{Drain, Place, Verdict};
use crate::model::{Document, NodeId, RealServer};
use crate::stored_text::is_rollback;

/// All active drains and overrides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DrainsAndOverrides {
    pub(super) drains: Drains,
    pub(super) overrides: Overrides,
}

impl DrainsAndOverrides {
    /// Drains `places`, or undrains them if `drain` is `None`. A reboot drain replaces an existing drain only to close
    /// it.
    pub(super) fn set_drain(
        &mut self,
        places: &[Place],
        drain: Option<&Drain>,
        events: &mut Events,
    ) {
        let current = &self.drains.0;
        match drain {
            Some(drain) if drain.for_reboot && !drain.closed => {
                let new = places.iter().filter(|place| !current.contains_key(place));
                let new: Vec<Place> = new.cloned().collect();
                events.emit_drain_events(current, &new, Some(drain));
                self.drains.insert_missing(places, drain);
            }
            Some(drain) => {
                events.emit_drain_events(current, places, Some(drain));
                self.drains.set(places, Some(drain));
            }
            None => {
                events.emit_drain_events(current, &self.drains.covered_by(places), None);
                self.drains.set(places, None);
            }
        }
    }

    /// Ends the drains that a machine set for its reboot, because it is up again.
    pub(super) fn end_reboot_drains(&mut self, places: &[Place], events: &mut Events) {
        let current = &self.drains.0;
        let reboot_drained =
            |place: &&Place| current.get(place).is_some_and(|drain| drain.for_reboot);
        let reboot_drained: Vec<Place> = places.iter().filter(reboot_drained).cloned().collect();
        events.emit_drain_events(current, &reboot_drained, None);
        self.drains.remove_reboot_drains(places);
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
        events.emit_drain_events(&self.drains.0, places, None);
        for place in places {
            self.drains.0.remove(place);
            self.overrides.0.remove(place);
        }
    }

    /// Returns a real server's weight after drains and overrides. If `service` is `None`, per-service drains are
    /// ignored.
    pub(super) fn weight(&self, real_server: &RealServer, service: Option<&str>) -> u32 {
        match self.override_verdict(real_server) {
            _ if self.drains.lookup(real_server, service).is_some() => 0,
            Some(Verdict::Weight(weight)) => weight,
            Some(Verdict::Up | Verdict::Down) | None => real_server.weight,
        }
    }

    /// Whether a real server is up. An up or down override takes precedence over `is_healthy`.
    pub(super) fn is_up(&self, real_server: &RealServer, is_healthy: bool) -> bool {
        match self.override_verdict(real_server) {
            Some(Verdict::Up) => true,
            Some(Verdict::Down) => false,
            Some(Verdict::Weight(_)) | None => is_healthy,
        }
    }

    /// Whether a real server has weight 0 in all of `services`.
    pub(super) fn has_zero_weight<'a>(
        &self,
        real_server: &RealServer,
        mut services: impl Iterator<Item = &'a str>,
    ) -> bool {
        let is_zero = |service| self.weight(real_server, service) == 0;
        is_zero(None)
            || services
                .next()
                .is_some_and(|first| is_zero(Some(first)) && services.all(|it| is_zero(Some(it))))
    }

    fn override_verdict(&self, real_server: &RealServer) -> Option<Verdict> {
        self.overrides.lookup(real_server, None).map(|(_, entry)| entry.verdict)
    }
}

impl State {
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
                    place.has(server)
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
