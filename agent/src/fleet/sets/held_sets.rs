//! The failover sets that this node holds, and the IPVS services that belong to each.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::document;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::membership;
use lvsmesh_core::model::{Document, Member, NodeId, SetName, Vip};
use lvsmesh_core::state::State;

use crate::fleet::handle::FleetHandle;

impl FleetHandle {
    /// Returns the failover sets that this node holds or is about to, including the default set.
    pub(crate) fn held_sets(&self) -> BTreeSet<SetName> {
        self.lease.tenures().into_keys().collect()
    }

    /// Returns the names of the sets that this node does not hold. Empty in a fleet without named sets.
    pub(crate) fn other_set_names(&self) -> Vec<String> {
        let (state, held) = (self.applied_state(), self.held_sets());
        let sets = state.document().failover_sets();
        if sets.iter().all(|set| set.is_default()) {
            return Vec::new();
        }
        sets.into_iter().filter(|set| !held.contains(*set)).map(ToString::to_string).collect()
    }
}

/// Returns the VIP groups that need a holder, except those of sets whose `directors` leave out the director `id`.
pub(crate) fn groups_allowed_on(state: &State, id: NodeId) -> Vec<Vip> {
    let (document, director) = (state.document(), state.member(id).filter(|it| it.is_director()));
    let mut sets = document.failover_sets();
    sets.retain(|set| director.is_none_or(|director| document.may_hold(set, director)));
    document.held().filter(|vip| sets.contains(&vip.failover_set)).cloned().collect()
}

/// Returns the failover sets whose faults concern `member`: those that it may hold, or the default set in a fleet
/// without named sets.
pub(crate) fn own_sets(document: &Document, member: Option<&Member>) -> Vec<SetName> {
    if !document.has_named_sets() {
        return vec![SetName::DEFAULT];
    }
    let may_hold = |set: &&SetName| member.is_some_and(|member| document.may_hold(set, member));
    document.failover_sets().into_iter().filter(may_hold).cloned().collect()
}

/// Returns the failover sets that only directors without a vote may hold, once the member `removed` is gone.
pub(crate) fn sets_without_voter(state: &State, removed: Option<NodeId>) -> Vec<&SetName> {
    let members: Vec<&Member> = state.members().filter(|it| Some(it.id) != removed).collect();
    let ids = membership::voters(members.iter().copied());
    let voters: Vec<&Member> = members.iter().copied().filter(|it| ids.contains(&it.id)).collect();
    document::sets_without_voter(state.document(), &members, &voters)
}

/// Returns the VIP group of each IPVS service that a failover set's holder forwards. Empty without named sets.
pub(crate) fn groups_by_ipvs_service(document: &Document) -> BTreeMap<ServiceKey, &Vip> {
    let mut by_service = BTreeMap::new();
    if document.named_sets().next().is_none() {
        return by_service;
    }
    let groups: BTreeMap<&String, &Vip> = document.held().map(|vip| (&vip.name, vip)).collect();
    for service in &document.services {
        if let Some(&vip) = groups.get(&service.vip) {
            by_service.extend(service_keys(service, vip).into_iter().map(|key| (key, vip)));
        }
    }
    by_service
}
