//! Predicts which VIPs stop being served after a change, and which have a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::client_effects::{ClientEffect, Impact, LiveDirectors, by_name};
use crate::doctor::{OwnInterface, interface_of};
use crate::document::groups_by_scoped_address;
use crate::failover::director_ranking::Programs;
use crate::kernel_target::{preferred_directors_in, set_directors};
use crate::model::{Attach, Failback, NodeId, SetName, Vip};
use crate::state::State;
use crate::verdict::service_health::Reason;
use crate::vip_engine::reconfiguration::{Interruption, interruption};

pub(super) fn effects(old: &State, new: &State, directors: &LiveDirectors) -> Vec<ClientEffect> {
    let outlook = Outlook::new(old, new, directors);
    let new_groups = by_name(&new.document().vips, |vip| &vip.name);
    let new_owners = groups_by_scoped_address(new.document().vips.iter());

    let mut effects = Vec::new();
    for vip in old.document().vips.iter().filter(|it| !directors.unserved_groups.contains(&it.name))
    {
        let mut addresses_by_owner: BTreeMap<Option<&String>, Vec<IpAddr>> = BTreeMap::new();
        for address in &vip.addresses {
            let owner = new_owners.get(&vip.scoped(*address)).map(|it| &it.name);
            addresses_by_owner.entry(owner).or_default().push(*address);
        }
        if vip.addresses.is_empty() {
            addresses_by_owner.insert(new_groups.get(&vip.name).map(|it| &it.name), Vec::new());
        }
        for (owner, addresses) in addresses_by_owner {
            let subject = Subject { old: vip, addresses };
            match owner.and_then(|name| new_groups.get(name)) {
                Some(owner) => effects.extend(outlook.effects_on(&subject, owner)),
                None => effects.push(subject.removal()),
            }
        }
    }
    effects
}

/// Addresses of one group that are all in the same group, or in none, after the change.
struct Subject<'a> {
    old: &'a Vip,
    /// Empty for a group that has no addresses, and only runs notify scripts.
    addresses: Vec<IpAddr>,
}

impl Subject<'_> {
    fn removal(&self) -> ClientEffect {
        let name = &self.old.name;
        let description = match self.addresses.as_slice() {
            [] => format!("VIP group {name} is removed, so no director is its master"),
            addresses => format!("VIP group {name} no longer serves {}", list(addresses)),
        };
        ClientEffect { impact: Impact::Outage, addresses: self.addresses.clone(), description }
    }

    fn effect(&self, impact: Impact, cause: &str) -> ClientEffect {
        let name = &self.old.name;
        let description = match self.addresses.as_slice() {
            [] => format!("VIP group {name} {cause}"),
            addresses => format!("VIP group {name} ({}) {cause}", list(addresses)),
        };
        ClientEffect { impact, addresses: self.addresses.clone(), description }
    }

    fn filter(&self, is_wanted: impl Fn(IpAddr) -> bool) -> Option<Self> {
        let addresses: Vec<IpAddr> =
            self.addresses.iter().copied().filter(|it| is_wanted(*it)).collect();
        (!addresses.is_empty()).then_some(Self { old: self.old, addresses })
    }
}

fn list(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Where a failover set is held after the change.
struct Placement {
    /// The directors that may hold the set and have answered, the most preferred first.
    candidates: Vec<NodeId>,
    /// The director that holds the set right after the change.
    first_holder: Option<NodeId>,
    /// Why that director does not keep the set.
    reason_to_move: Option<String>,
    /// The director that holds the set in the end, because no other can claim more of its groups.
    last_holder: Option<NodeId>,
}

struct Outlook<'a> {
    /// The state after the change.
    state: &'a State,
    directors: &'a LiveDirectors,
    placements: BTreeMap<&'a SetName, Placement>,
}

impl<'a> Outlook<'a> {
    fn new(old: &State, new: &'a State, directors: &'a LiveDirectors) -> Self {
        let old_sets = old.document().failover_sets();
        let mut outlook = Self { state: new, directors, placements: BTreeMap::new() };
        for set in new.document().failover_sets() {
            let allowed = set_directors(new, set).into_iter().map(|member| member.id);
            let candidates: Vec<NodeId> =
                allowed.filter(|id| directors.interfaces.contains_key(id)).collect();
            let first_holder = match set.is_default() || old_sets.contains(set) {
                true => directors.holders.get(set).copied(),
                false => candidates.first().copied(),
            };
            let reason_to_move = first_holder
                .and_then(|holder| outlook.reason_to_move([old, new], set, holder, &candidates));
            let last_holder = candidates.iter().copied().min_by_key(|id| {
                (outlook.unclaimable_groups(new, set, *id).len(), Some(*id) != first_holder)
            });
            let placement = Placement { candidates, first_holder, reason_to_move, last_holder };
            outlook.placements.insert(set, placement);
        }
        outlook
    }

    fn lacks_interface(&self, director: NodeId, vip: &Vip) -> bool {
        let reported = self.directors.interfaces.get(&director).and_then(Option::as_ref);
        reported.is_some_and(|names| !names.contains(&vip.interface))
    }

    fn unclaimable_groups<'s>(
        &self,
        state: &'s State,
        set: &'s SetName,
        director: NodeId,
    ) -> Vec<&'s Vip> {
        state.document().groups_in(set).filter(|vip| self.lacks_interface(director, vip)).collect()
    }

    fn reason_to_move(
        &self,
        [old, new]: [&State; 2],
        set: &SetName,
        holder: NodeId,
        candidates: &[NodeId],
    ) -> Option<String> {
        let name = &new.member(holder)?.name;
        if !candidates.contains(&holder) {
            return Some(format!("`directors` excludes {name}"));
        }
        let unclaimable = |director: NodeId| self.unclaimable_groups(new, set, director);
        let on_holder = unclaimable(holder);
        if candidates.iter().any(|other| unclaimable(*other).len() < on_holder.len()) {
            return Some(format!("{name} has no interface `{}`", on_holder.first()?.interface));
        }
        let failback_targets = |state: &State| -> BTreeSet<NodeId> {
            let has_failback = state.document().fleet.failback != Failback::Never;
            let preferred = preferred_directors_in(state, set, holder).into_iter().map(|it| it.id);
            preferred.filter(|id| has_failback && candidates.contains(id)).collect()
        };
        let target = *failback_targets(new).difference(&failback_targets(old)).next()?;
        Some(format!("`failback` prefers {} to {name}", new.member(target)?.name))
    }

    /// Returns the effects on addresses that are in the group `new` after the change.
    fn effects_on(&self, subject: &Subject<'_>, new: &Vip) -> Vec<ClientEffect> {
        let old = subject.old;
        if let Some(cause) = self.reason_to_be_down(old, new) {
            return vec![subject.effect(Impact::Outage, &format!("is down: {cause}"))];
        }
        if let Some(cause) = self.failure_on_next_holder(old, new) {
            return vec![subject.effect(Impact::Outage, &cause)];
        }
        if let Some(stranded) = subject.filter(|it| self.leaves_its_subnet(it, old, new)) {
            let cause = format!(
                "moves to {}, but its subnet is only on {}, so clients there cannot find its holder",
                new.interface, old.interface
            );
            return vec![stranded.effect(Impact::Outage, &cause)];
        }
        let mut effects = Vec::new();
        if let Some(cause) = self.cause_of_gap(old, new) {
            effects.push(subject.effect(Impact::Gap, &cause));
        } else if let Some(relabelled) = subject.filter(|it| old.label(it) != new.label(it)) {
            let cause = "is removed and added again, to change the label";
            effects.push(relabelled.effect(Impact::Gap, cause));
        }
        let unpredictable = |cause: &str| subject.effect(Impact::Unpredictable, cause);
        if new.is_routed() && !old.is_routed() {
            effects.push(unpredictable(
                "is reachable only if the routers accept the directors' routes",
            ));
        } else if old.interface != new.interface {
            let interface = &new.interface;
            effects.push(unpredictable(&format!(
                "is reachable only if its clients' traffic arrives on {interface}"
            )));
        }
        if let Some(resized) = subject.filter(|it| old.prefixes.get(&it) != new.prefixes.get(&it)) {
            let cause = "gets another prefix length, which changes the holder's routes";
            effects.push(resized.effect(Impact::Unpredictable, cause));
        }
        effects
    }

    fn reason_to_be_down(&self, old: &Vip, vip: &Vip) -> Option<String> {
        let Placement { candidates, last_holder, .. } =
            self.placements.get(&vip.failover_set).filter(|_| !vip.is_routed())?;
        if candidates.is_empty() {
            let has_answers = !self.directors.interfaces.is_empty();
            return has_answers.then(|| "none of its `directors` is running".to_owned());
        }
        let interface = &vip.interface;
        if candidates.iter().all(|id| self.lacks_interface(*id, vip)) {
            let cause = format!("no director has an interface `{interface}`");
            return Some(Reason::Unclaimed(cause).to_string());
        }
        let holder = self.directors.holders.get(&old.failover_set);
        let is_down_already = holder.is_some_and(|id| self.lacks_interface(*id, old));
        (!is_down_already && self.lacks_interface((*last_holder)?, vip)).then(|| {
            format!(
                "no director can claim its whole failover set, and the holder lacks `{interface}`"
            )
        })
    }

    /// Returns the running directors that may hold `vip` and have its interface. None for a routed group.
    fn able_directors(&self, vip: &Vip) -> Vec<NodeId> {
        let placement = self.placements.get(&vip.failover_set).filter(|_| !vip.is_routed());
        let candidates = placement.into_iter().flat_map(|it| &it.candidates).copied();
        candidates.filter(|id| !self.lacks_interface(*id, vip)).collect()
    }

    /// Describes a forced move away from a holder whose tracked items pass, if they fail on all remaining directors.
    fn failure_on_next_holder(&self, old: &Vip, new: &Vip) -> Option<String> {
        let tracked = |vip: &Vip, id| self.directors.tracked.get(&(vip.failover_set.clone(), id));
        let holder = *self.directors.holders.get(&old.failover_set).filter(|_| !old.is_routed())?;
        let successors = self.able_directors(new);
        if successors.contains(&holder) || tracked(old, holder) != Some(&Programs::Pass) {
            return None;
        }
        let failure = |id: &NodeId| match tracked(new, *id)? {
            Programs::Fail(reason) => Some((&self.state.member(*id)?.name, reason)),
            Programs::Pass | Programs::Unknown => None,
        };
        let failures: Vec<_> = successors.iter().map(failure).collect::<Option<_>>()?;
        let (name, reason) = failures.first()?;
        Some(format!("is forced to move to {name}, where {reason}"))
    }

    /// Whether `address` leaves the only interface that has its subnet, on every director. The kernel may go on
    /// answering ARP there for an address of another interface, but nothing announces a failover.
    fn leaves_its_subnet(&self, address: IpAddr, old: &Vip, new: &Vip) -> bool {
        if old.is_routed() || old.interface == new.interface {
            return false;
        }
        let is_left = |interfaces: &Vec<OwnInterface>| {
            let mut with_subnet =
                interfaces.iter().filter(|it| it.subnets().any(|net| net.contains(&address)));
            let only = with_subnet.next().filter(|_| with_subnet.next().is_none());
            only.is_some()
                && only == interface_of(old, interfaces)
                && only != interface_of(new, interfaces)
        };
        let directors = self.able_directors(new);
        !directors.is_empty()
            && directors.iter().all(|id| self.directors.own_interfaces.get(id).is_some_and(is_left))
    }

    fn cause_of_gap(&self, old: &Vip, new: &Vip) -> Option<String> {
        if old.name != new.name {
            return Some(format!(
                "is released, and claimed anew as part of VIP group {}",
                new.name
            ));
        }
        if old.attach != new.attach {
            return Some(format!("is configured anew, with `attach: {}`", new.attach.name()));
        }
        let placement = self.placements.get(&new.failover_set).filter(|_| !new.is_routed())?;
        if let Some(reason) = &placement.reason_to_move {
            return Some(format!("moves to another director, because {reason}"));
        }
        let holder = self.directors.holders.get(&old.failover_set).copied();
        if old.failover_set != new.failover_set
            && (holder.is_none() || holder != placement.first_holder)
        {
            return Some(format!("moves to the holder of failover set {}", new.failover_set));
        }
        // An address that is on the interface stays there during the probes.
        let is_noticed =
            |it: &Interruption| *it != Interruption::Probing || new.attach != Attach::Address;
        let cause = match interruption(old, new).filter(is_noticed) {
            Some(Interruption::HandBack) => {
                "is left to another VRRP router, and is claimed again if none takes it within three advert intervals"
            }
            Some(Interruption::Probing) => {
                "becomes another virtual router, and is claimed anew after probes"
            }
            Some(Interruption::Listening) => {
                "becomes another virtual router, and is claimed anew after three advert intervals"
            }
            None if old.virtual_mac() != new.virtual_mac() || old.interface != new.interface => {
                "gets another MAC address, which clients learn from the announcements"
            }
            None => return None,
        };
        Some(cause.to_owned())
    }
}
