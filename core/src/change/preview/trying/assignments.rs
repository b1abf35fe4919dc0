//! Selects the directors that send a change's probes: those whose results would count after the commit.

use std::collections::{BTreeMap, BTreeSet};

use super::{TryPlan, holder_routes};
use crate::change::preview::LiveDirectors;
use crate::kernel_target::set_directors;
use crate::model::PoolIndex;
use crate::model::{NodeId, SetName, Vip};
use crate::state::State;

/// The part of a [`TryPlan`] that one director runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The pools whose health checks it runs.
    pub pools: BTreeSet<String>,
    /// The services whose new direct-routing servers it probes.
    pub services: BTreeSet<String>,
    /// Whether it checks the new VIPs. All directors do, because each has its own gateways, VRRP daemon and adverts.
    pub has_addresses: bool,
}

impl TryPlan {
    /// Returns the directors that have something to probe. `new` is the state after the change.
    #[must_use]
    pub fn assignments(
        &self,
        new: &State,
        directors: &LiveDirectors,
        leader: NodeId,
    ) -> BTreeMap<NodeId, Assignment> {
        let mut assignments: BTreeMap<NodeId, Assignment> = BTreeMap::new();
        for director in directors.interfaces.keys().filter(|_| !self.addresses.is_empty()) {
            assignments.entry(*director).or_default().has_addresses = true;
        }
        if self.pools.is_empty() && self.paths.is_empty() {
            return assignments;
        }
        let document = new.document();
        let probers = Probers::new(new, directors, leader);
        let by_group: BTreeMap<&String, Vec<NodeId>> =
            document.vips.iter().map(|vip| (&vip.name, probers.of_group(vip))).collect();
        let of_group = |name: &String| by_group.get(name).into_iter().flatten().copied();

        let pools = PoolIndex::new(document);
        let mut by_pool: BTreeMap<&String, BTreeSet<NodeId>> = BTreeMap::new();
        for service in &document.services {
            for pool in pools.tiers(service) {
                by_pool.entry(&pool.name).or_default().extend(of_group(&service.vip));
            }
        }
        for pool in self.pools.iter().filter(|it| it.query_count() > 0) {
            for director in by_pool.remove(&pool.name).unwrap_or_else(|| [leader].into()) {
                assignments.entry(director).or_default().pools.insert(pool.name.clone());
            }
        }
        for path in self.paths.iter().filter(|it| !it.sample.is_empty()) {
            for director in of_group(&path.new.group) {
                assignments.entry(director).or_default().services.insert(path.new.service.clone());
            }
        }
        assignments
    }
}

struct Probers<'a> {
    state: &'a State,
    directors: &'a LiveDirectors,
    by_set: BTreeMap<&'a SetName, Vec<NodeId>>,
}

impl<'a> Probers<'a> {
    fn new(state: &'a State, directors: &'a LiveDirectors, leader: NodeId) -> Self {
        let document = state.document();
        let has_holder_routes = !holder_routes(document).is_empty();
        let mut by_set = BTreeMap::new();
        for set in document.failover_sets() {
            let allowed = set_directors(state, set).into_iter().map(|it| it.id);
            let mut running: Vec<NodeId> =
                allowed.filter(|id| directors.interfaces.contains_key(id)).collect();
            let holder = directors.holders.get(set).unwrap_or(&leader);
            if has_holder_routes && !running.contains(holder) {
                // The next holder does not have the routes yet.
                running.clear();
            } else if !document.has_named_sets() {
                // Only the leader checks. It is the holder, or hands over to the most preferred director.
                running.sort_by_key(|id| *id != leader);
                running.truncate(1);
            }
            by_set.insert(set, running);
        }
        Self { state, directors, by_set }
    }

    fn of_group(&self, vip: &Vip) -> Vec<NodeId> {
        if !vip.is_routed() {
            return self.by_set.get(&vip.failover_set).cloned().unwrap_or_default();
        }
        let announcing = self.state.members().filter(|it| vip.routed.includes(it)).map(|it| it.id);
        announcing.filter(|id| self.directors.interfaces.contains_key(id)).collect()
    }
}
