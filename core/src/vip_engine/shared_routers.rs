//! Makes the groups of one [virtual router](crate::vrrp::virtual_router) look like one to other routers.
//!
//! Each group decides by itself, from the adverts that all receive and from the probes on its own link. But only one
//! claimed group, the *advertiser*, sends the regular adverts, and only the last one to be released sends priority 0.

use super::effect::{AdvertKind, Effect, GroupEffect};
use super::engine::Engine;
use super::group::Group;
use super::input::GroupId;
use crate::time::Mono;
use crate::vrrp::PRIORITY_GOODBYE;
use crate::vrrp::virtual_router::{RouterAddresses, shared_routers};

/// The virtual routers that have several groups.
#[derive(Debug, Default)]
pub(super) struct SharedRouters {
    /// The groups of each. A removed group stays listed until the next timer, so that the priority-0 advert of a router
    /// whose groups are all removed has all addresses.
    groups: Vec<Vec<GroupId>>,
    /// The groups whose adverts have changed in this step.
    changed: Vec<GroupId>,
}

impl Engine {
    /// Finds the shared routers, and tells each group the addresses of its router.
    pub(super) fn index_shared_routers(&mut self) {
        let found = shared_routers(self.groups.iter().map(|(id, group)| (*id, group.vip())));
        let routers: Vec<(Vec<GroupId>, RouterAddresses)> = found
            .iter()
            .map(|groups| (groups.iter().map(|(id, _)| *id).collect(), RouterAddresses::of(groups)))
            .collect();
        for (id, group) in self.groups.iter_mut() {
            let router = routers.iter().find(|(ids, _)| ids.contains(id));
            if group.set_router_addresses(router.map(|(_, addresses)| addresses)) {
                self.shared_routers.changed.push(*id);
            }
        }
        self.shared_routers.groups = routers.into_iter().map(|(ids, _)| ids).collect();
    }

    /// Chooses each router's advertiser, and removes the redundant adverts from the effects since `out[first]`.
    pub(super) fn merge_shared_adverts(&mut self, now: Mono, first: usize, out: &mut Vec<Effect>) {
        let SharedRouters { groups: routers, mut changed } =
            std::mem::take(&mut self.shared_routers);
        if routers.is_empty() && changed.is_empty() {
            return;
        }
        let mut effects = out.split_off(first);
        for ids in &routers {
            self.choose_advertiser(ids, &mut changed);
            self.remove_redundant_adverts(ids, &mut effects);
        }
        self.shared_routers.groups = routers;
        // These come first, because a group that is released or muted would take the egress filter's entry with it.
        changed.sort_by_key(|id| !self.groups.get(id).is_some_and(Group::is_advertiser));
        for id in changed {
            if let Some(group) = self.groups.get_mut(&id).filter(|group| group.is_claimed()) {
                group.advertise_now(now);
                out.push(Effect::Group(id, GroupEffect::UpdateAdvertiser));
            }
        }
        out.append(&mut effects);
    }

    /// Prefers a group that serves to one that is silent, and then the current advertiser.
    fn choose_advertiser(&mut self, ids: &[GroupId], changed: &mut Vec<GroupId>) {
        let groups = ids.iter().rev().filter_map(|id| Some((*id, self.groups.get(id)?)));
        let best =
            groups.max_by_key(|(_, it)| (it.is_serving(), it.is_claimed(), it.is_advertiser()));
        let advertiser = best.map(|(id, _)| id);
        for id in ids {
            let is_advertiser = Some(*id) == advertiser;
            // A mutable borrow in each step would discard the overview of the groups.
            if self.groups.get(id).is_some_and(|group| group.is_advertiser() != is_advertiser)
                && self.groups.get_mut(id).is_some_and(|group| group.set_advertiser(is_advertiser))
            {
                changed.push(*id);
            }
        }
    }

    fn remove_redundant_adverts(&self, ids: &[GroupId], effects: &mut Vec<Effect>) {
        let is_other_claimed = |sender: GroupId| {
            ids.iter().any(|id| *id != sender && self.groups.get(id).is_some_and(Group::is_claimed))
        };
        // Of equal adverts the last one stays, so that priority 0 follows the release of the other groups.
        let mut later_adverts = Vec::new();
        for index in (0..effects.len()).rev() {
            let Effect::Group(id, GroupEffect::Advertise(advert, kind)) = &effects[index] else {
                continue;
            };
            if !ids.contains(id) {
                continue;
            }
            let is_redundant = match kind {
                AdvertKind::Holder => !self.groups.get(id).is_some_and(Group::is_advertiser),
                AdvertKind::Contest | AdvertKind::Notice => {
                    later_adverts.contains(&(advert.priority, *kind))
                        || (advert.priority == PRIORITY_GOODBYE && is_other_claimed(*id))
                }
            };
            if is_redundant {
                effects.remove(index);
            } else {
                later_adverts.push((advert.priority, *kind));
            }
        }
    }
}
