//! Builds a group's status and warnings for operators.

use std::net::IpAddr;

use lvsmesh_core::doctor::STRANGER_REMEDY;
use lvsmesh_core::doctor::network::vip_conflict_message;
use lvsmesh_core::failover::SenderId;
use lvsmesh_core::model::{Attach, Peers};
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::packet::arp::{DisplayMac, Mac};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::{AddressClaim, Group, UnrelatedRouter};
use lvsmesh_core::vrrp::foreign_master_coexistence::State;
use lvsmesh_core::vrrp::no_quorum_fallback;

use super::{GroupContext, Operation, VipGroup};
use crate::lease::status::{FilterFault, Foreign, LeaseStatus, Unleased};

impl VipGroup {
    pub(in crate::lease) fn unclaimable_reason(&self, group: &Group) -> Option<String> {
        let local_conflict =
            || self.local_conflict_warning(group).filter(|_| group.is_vetoed_locally());
        self.interface.as_ref().err().cloned().or_else(local_conflict)
    }

    /// Returns why this node does not or would not serve one of the addresses, although it can claim the group.
    fn address_fault(&self, group: &Group, context: &GroupContext<'_>) -> Option<String> {
        let responder = &self.segment(context)?.responder;
        let is_unserved = |it: &IpAddr| !group.is_vetoed_locally() && !group.answers_for(*it);
        let local = group.local_conflict().filter(is_unserved);
        local.map(|address| vip_conflict_message(address, &self.vip.interface)).or_else(|| {
            self.vip.addresses.iter().find_map(|it| {
                Some(format!("cannot answer NDP for {it}: {}", responder.fault(*it)?))
            })
        })
    }

    pub(in crate::lease) fn add_to_status(
        &self,
        now: Mono,
        context: &GroupContext<'_>,
        status: &mut LeaseStatus,
    ) {
        let Some(group) = context.engine.group(self.id) else { return };
        let name = || self.vip.name.clone();
        if self.interface.is_ok() {
            // A group is not armed if it was claimed before the filter was attached, or if the filter is full.
            let unarmed = (group.is_claimed() && !self.is_registered_in_filter())
                .then_some(FilterFault::Unarmed);
            let fault =
                self.filtered_ifindexes().find_map(|it| context.egress_filter.interface_fault(it));
            match fault.or(unarmed) {
                Some(fault) => status.gate_faults.insert(fault),
                None => status.gated.insert(name()),
            };
        }
        status.unclaimable.extend(self.unclaimable_reason(group).map(|fault| (name(), fault)));
        let suggests_cut = group.is_missing_adverts(now) && self.advert_only_interface().is_none();
        status.unadvertised.extend(suggests_cut.then(name));
        status.awaiting_first_advert.extend(group.awaits_first_advert().then(name));
        status.masters.insert(name(), group.master());
        status.learning.extend(group.is_learning().then(name));
        status.awaiting_previous_holder.extend(group.awaits_previous_holder(now).then(name));
        status.local_conflicts.extend(group.local_conflict().map(|_| name()));
        status.blocked.extend(blocked_reason(group, now).map(|reason| (name(), reason)));
        status.occupants.extend(group.outside_occupant(now).map(|mac| (name(), mac)));
        status.faults.extend(self.interface.as_ref().err().cloned());
        status.faults.extend(self.local_conflict_warning(group));
        let with_group = |fault: &String| format!("vips/{}: {fault}", self.vip.name);
        status.faults.extend(self.errors.values().next().map(with_group));
        status.faults.extend(self.advert_mismatches.warnings(now, &self.vip.name));
        status.faults.extend(self.warnings(group, now, context).iter().map(with_group));
        self.add_claim_to_status(group, context, status);
        if let Some(fault) = self.address_fault(group, context) {
            let line = with_group(&fault);
            status.faults.extend(group.local_conflict().is_none().then(|| line.clone()));
            status.incomplete.insert(name(), line);
            status.unserved_addresses.extend(group.is_claimed().then(|| (name(), fault)));
        }
        if let Ok(interface) = &self.interface {
            status.senders.extend([SenderId::of_mac(interface.mac)]);
            match &interface.advert_link {
                Ok(link) => status.senders.extend([SenderId::of_source(link.source)]),
                Err(fault) => status.faults.push(format!(
                    "{fault}, so it sends and receives no VRRP adverts for the group"
                )),
            }
        }
        self.add_routers_to_status(group, now, status);
    }

    fn add_claim_to_status(
        &self,
        group: &Group,
        context: &GroupContext<'_>,
        status: &mut LeaseStatus,
    ) {
        let is_pending = group.is_partly_claimed() || group.is_about_to_claim();
        let claim = match (group.is_fully_claimed(), is_pending) {
            (true, _) => Claim::Held(group.claim_number()),
            (false, true) => Claim::Pending,
            (false, false) => Claim::Released,
        };
        status.claims.insert(self.vip.name.clone(), claim);
        if group.is_partly_claimed() {
            status.partly_claimed.extend(&self.vip.addresses);
        }
        let is_default = group.is_in_default_set();
        status.yielding |= is_default && group.coexist().state() == State::Yielding;
        if !group.is_claimed() {
            return;
        }
        status.claims_default_group |= is_default;
        if is_default && group.is_held_without_lease() {
            let has_taken_over =
                group.fallback().state() == (no_quorum_fallback::State::Master { sticky: false });
            let policy = if has_taken_over { Unleased::Vrrp } else { Unleased::Sticky };
            status.unleased = status.unleased.max(Some(policy));
            status.unleased_priority = status.unleased_priority.max(Some(group.advert().priority));
        }
        if self.vip.attach == Attach::Responder {
            let is_heard = |address: &IpAddr| {
                self.segment(context).is_some_and(|it| it.responder.fault(*address).is_none())
            };
            status.answering.extend(group.served_addresses().filter(is_heard));
        } else {
            let added = group.served_addresses().filter(|address| self.has_added(*address));
            status.attached.extend(added);
            status.relabelled.extend(&self.relabelled);
        }
        let conflict = group.conflicting_address().map(|(address, mac)| {
            let mac = mac.map(|mac| format!(" ({})", DisplayMac(mac))).unwrap_or_default();
            format!("another host answers ARP or NDP for {address}{mac}")
        });
        let stranger = group.strangers(context.clock.now()).next().map(describe_stranger);
        let other_user = conflict.clone().or(stranger);
        status.address_conflicts.extend(other_user.map(|it| (self.vip.name.clone(), it)));
        let error =
            self.errors.iter().find(|(operation, _)| matches!(operation, Operation::AddAddress(_)));
        let reason = conflict.or_else(|| error.map(|(_, error)| error.clone()));
        status.unserved_addresses.extend(reason.map(|reason| (self.vip.name.clone(), reason)));
    }

    fn add_routers_to_status(&self, group: &Group, now: Mono, status: &mut LeaseStatus) {
        if group.is_in_default_set() {
            status.rival = status.rival.max(group.rival(now));
            status.hears_member |= group.hears_member(now);
        }
        status.member_adverts.extend(group.hears_member(now).then(|| self.vip.name.clone()));
        let rejection = group.advert_rejection(now);
        status.advert_rejections.extend(rejection.map(|it| (self.vip.name.clone(), it.to_owned())));
        status.neighbours.extend(group.unrelated_router(now).map(|router| Foreign {
            vip: self.vip.name.clone(),
            source: router.source,
            priority: router.priority,
            yielding: false,
            misfit: Some(UnrelatedRouter::DESCRIPTION.to_owned()),
            is_agent: false,
        }));
        status.foreign.extend(group.foreign_master(now).map(|master| Foreign {
            vip: self.vip.name.clone(),
            source: master.source,
            is_agent: group.is_unreported_agent(master.source),
            priority: master.priority,
            yielding: group.coexist().state() == State::Yielding,
            misfit: self.advert_mismatches.description_for(master.source).map(str::to_owned),
        }));
    }

    /// Returns a warning if another program on this machine has one of the VIPs.
    fn local_conflict_warning(&self, group: &Group) -> Option<String> {
        let address = group.local_conflict()?;
        let conflict = vip_conflict_message(address, &self.vip.interface);
        let advice = if group.answers_for(address) {
            "stop that program: it cannot receive the agent's VRRP adverts because both run on the same machine"
        } else if group.is_vetoed_locally() {
            "this node will not take over this group's VIPs until that address is removed"
        } else {
            "this node will not serve that address until it is removed"
        };
        Some(format!("vips/{}: {conflict}; {advice}", self.vip.name))
    }

    /// Returns the advert interface if missing adverts say nothing about the group's clients, or about a takeover.
    fn advert_only_interface(&self) -> Option<&str> {
        self.vip.separate_advert_interface().filter(|_| !self.vip.probed().is_empty())
    }

    /// Returns one-line warnings about adverts, foreign masters and arbiters.
    fn warnings(&self, group: &Group, now: Mono, context: &GroupContext<'_>) -> Vec<String> {
        let Ok(interface) = &self.interface else { return Vec::new() };
        let (coexist, mut lines) = (group.coexist(), Vec::new());
        if let Some(link) = self.advert_only_interface().filter(|_| group.is_missing_adverts(now)) {
            lines.push(format!("this director receives no VRRP adverts on {link}"));
        }
        let sources = &self.vip.vrrp.sources;
        if let Ok(link) = &interface.advert_link
            && !sources.is_empty()
            && !sources.contains(&link.source)
        {
            lines.push(format!(
                "this machine has none of the addresses in `vrrp.sources`, so its adverts come from {}",
                link.source
            ));
        }
        if self.vip.vrrp.peers != Peers::Multicast
            && interface.advert_link.is_ok()
            && self.advert_destinations(context).is_empty()
        {
            lines.push(
                "unicast VRRP adverts have no recipient: no other director has an address in the same address family, \
                 and `unicast_peers` is empty"
                    .to_owned(),
            );
        }
        lines.extend(interface.prefixes.fault.clone());
        lines.extend(shared_vrid_warning(group));
        lines.extend(
            group.strangers(now).map(|it| format!("{}; {STRANGER_REMEDY}", describe_stranger(it))),
        );
        let is_used_without_adverts = coexist.is_occupied() && coexist.foreign(now).is_none();
        if let Some(claim) = group.last_address_claim().filter(|_| is_used_without_adverts) {
            let claim = describe_claim(claim);
            let wait = match group.waits_for_unadvertised_backup() {
                true => {
                    ", and then for four advert intervals, in case it has a VRRP backup; `vrrp.coexist: contest` skips \
                     that wait"
                }
                false => "",
            };
            lines.push(format!(
                "{claim} but sends no VRRP adverts; not claiming the VIPs until it stops answering{wait}"
            ));
        }
        if coexist.state() == State::Contesting {
            lines.push(
                "taking over from an external VRRP master: sending adverts, but not claiming the VIPs until it steps \
                 down"
                    .to_owned(),
            );
        }
        if let Some(source) = coexist.unyielding_master()
            && coexist.foreign(now).is_some_and(|master| master.source == source)
        {
            let reason = self.advert_mismatches.description_for(source).unwrap_or(
                "its VRRP settings seem to match this group's; check the log on that machine",
            );
            lines.push(format!("{source} ignores our higher-priority adverts: {reason}"));
        }
        if group.is_in_default_set() && group.needs_arbiter_to_take_over(now) {
            let arbiters: Vec<String> =
                interface.arbiters.iter().map(ToString::to_string).collect();
            lines.push(format!(
                "no quorum; will take over if no host answers ARP or NDP for the VIP and an arbiter is reachable ({})",
                arbiters.join(", ")
            ));
        }
        lines
    }
}

/// Returns why the group is not claimed, although this node has the lease and sees no other master.
fn blocked_reason(group: &Group, now: Mono) -> Option<String> {
    let coexist = group.coexist();
    let is_waiting =
        !group.is_claimed() && !matches!(coexist.state(), State::NoLease | State::Active);
    (is_waiting && coexist.foreign(now).is_none()).then(|| {
        let shared_vrid = shared_vrid_warning(group).filter(|_| group.vip().vrrp.virtual_mac);
        let reason = shared_vrid.or_else(|| group.last_address_claim().map(describe_claim));
        reason.unwrap_or_else(|| "it is checking for another master".to_owned())
    })
}

fn shared_vrid_warning(group: &Group) -> Option<String> {
    let (source, vrrp) = (group.vrid_owner()?.source, &group.vip().vrrp);
    let consequence =
        if vrrp.virtual_mac { "the VIPs are not claimed" } else { "no multicast adverts are sent" };
    Some(format!(
        "{source} already uses VRID {} for other addresses, so {consequence}; change `vrrp.vrid`",
        vrrp.vrid
    ))
}

fn describe_stranger((mac, address): (Mac, IpAddr)) -> String {
    let mac = DisplayMac(mac);
    format!("another host ({mac}) uses {address} in ARP or NDP, and may draw clients to itself")
}

fn describe_claim(AddressClaim { address, mac, .. }: AddressClaim) -> String {
    format!("{} answers ARP or NDP for {address}", DisplayMac(mac))
}
