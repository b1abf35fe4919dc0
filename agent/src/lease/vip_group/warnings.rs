//! Builds a group's status and warnings for operators.

use std::net::IpAddr;

use lvsmesh_core::doctor::STRANGER_REMEDY;
use lvsmesh_core::doctor::network::vip_conflict_message;
use lvsmesh_core::failover::GroupView;
use lvsmesh_core::failover::SenderId;
use lvsmesh_core::model::{Attach, Peers};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::packet::arp::{DisplayMac, Mac};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::{AddressClaim, Group, UnrelatedRouter};
use lvsmesh_core::vrrp::foreign_master_coexistence::State;
use lvsmesh_core::vrrp::no_quorum_fallback;

use super::{GroupContext, Operation, VipGroup};
use crate::lease::status::{FilterFault, Foreign, GroupStatus, LeaseStatus, Unleased};

impl VipGroup {
    pub(in crate::lease) fn unclaimable_reason(&self, group: &Group) -> Option<NodeFault> {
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
        let name = &self.vip.name;
        let mut record = self.group_status(group, now);
        if self.interface.is_ok() {
            // A group is not armed if it was claimed before the filter was attached, or if the filter is full.
            let unarmed = (group.is_claimed() && !self.is_registered_in_filter())
                .then_some(FilterFault::Unarmed);
            let fault =
                self.filtered_ifindexes().find_map(|it| context.egress_filter.interface_fault(it));
            let fault = fault.or(unarmed);
            record.is_gated = fault.is_none();
            status.gate_faults.extend(fault);
        }
        status.faults.extend(self.interface.as_ref().err().cloned());
        status.faults.extend(self.local_conflict_warning(group));
        if let Some(error) = self.errors.values().next() {
            status
                .faults
                .push(node_fault!(GroupOperationFailed(name, error), "vips/{name}: {error}"));
        }
        status.faults.extend(self.advert_mismatches.warnings(now, name));
        status.faults.extend(self.warnings(group, now, context));
        self.add_claim_to_status(group, context, status);
        if group.is_claimed() {
            self.add_address_conflicts(group, context, &mut record);
        }
        if let Some(reason) = self.address_fault(group, context) {
            let fault = node_fault!(AddressRejected(name, reason), "vips/{name}: {reason}");
            status.faults.extend(group.local_conflict().is_none().then(|| fault.clone()));
            record.incomplete = Some(fault);
            record.unserved_address = group.is_claimed().then_some(reason);
        }
        if let Ok(interface) = &self.interface {
            status.senders.extend([SenderId::of_mac(interface.mac)]);
            match &interface.advert_link {
                Ok(link) => status.senders.extend([SenderId::of_source(link.source)]),
                Err(fault) => status.faults.push(node_fault!(
                    AdvertLinkUnusable(name, fault.id),
                    "{fault}, so it sends and receives no VRRP adverts for the group"
                )),
            }
        }
        if group.is_in_default_set() {
            status.rival = status.rival.max(group.rival(now));
            status.hears_member |= record.hears_member;
        }
        status.groups.insert(name.clone(), record);
    }

    /// Returns the part of the group's status that needs no socket or filter.
    fn group_status(&self, group: &Group, now: Mono) -> GroupStatus {
        let is_pending = group.is_partly_claimed() || group.is_about_to_claim();
        GroupStatus {
            claim: match (group.is_fully_claimed(), is_pending) {
                (true, _) => Claim::Held(group.claim_number()),
                (false, true) => Claim::Pending,
                (false, false) => Claim::Released,
            },
            master: group.master(),
            view: GroupView {
                is_unadvertised: group.is_missing_adverts(now)
                    && self.advert_only_interface().is_none(),
                awaits_first_advert: group.awaits_first_advert(),
                is_learning: group.is_learning(),
                ..GroupView::default()
            },
            unclaimable: self.unclaimable_reason(group),
            blocked: blocked_reason(group, now),
            occupant: group.outside_occupant(now),
            awaits_previous_holder: group.awaits_previous_holder(now),
            has_local_conflict: group.local_conflict().is_some(),
            hears_member: group.hears_member(now),
            foreign: group.foreign_master(now).map(|master| Foreign {
                source: master.source,
                is_agent: group.is_unreported_agent(master.source),
                priority: master.priority,
                yielding: group.coexist().state() == State::Yielding,
                misfit: self.advert_mismatches.description_for(master.source).map(str::to_owned),
            }),
            advert_rejection: group.advert_rejection(now).map(str::to_owned),
            neighbour: group.unrelated_router(now).map(|router| Foreign {
                source: router.source,
                priority: router.priority,
                yielding: false,
                misfit: Some(UnrelatedRouter::DESCRIPTION.to_owned()),
                is_agent: false,
            }),
            ..GroupStatus::default()
        }
    }

    fn add_claim_to_status(
        &self,
        group: &Group,
        context: &GroupContext<'_>,
        status: &mut LeaseStatus,
    ) {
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
    }

    /// Records the other hosts that use an address of the claimed group, and an address that could not be added.
    fn add_address_conflicts(
        &self,
        group: &Group,
        context: &GroupContext<'_>,
        record: &mut GroupStatus,
    ) {
        let conflict = group.conflicting_address().map(|(address, mac)| {
            let mac = mac.map_or_default(|mac| format!(" ({})", DisplayMac(mac)));
            format!("another host answers ARP or NDP for {address}{mac}")
        });
        let stranger = group.strangers(context.clock.now()).next().map(describe_stranger);
        record.address_conflict = conflict.clone().or(stranger);
        let error =
            self.errors.iter().find(|(operation, _)| matches!(operation, Operation::AddAddress(_)));
        record.unserved_address = conflict.or_else(|| error.map(|(_, error)| error.clone()));
    }

    /// Returns a warning if another program on this machine has one of the VIPs.
    fn local_conflict_warning(&self, group: &Group) -> Option<NodeFault> {
        let address = group.local_conflict()?;
        let conflict = vip_conflict_message(address, &self.vip.interface);
        let advice = if group.answers_for(address) {
            "stop that program: it cannot receive the agent's VRRP adverts because both run on the same machine"
        } else if group.is_vetoed_locally() {
            "this node will not take over this group's VIPs until that address is removed"
        } else {
            "this node will not serve that address until it is removed"
        };
        let name = &self.vip.name;
        let (is_answered, is_vetoed) = (group.answers_for(address), group.is_vetoed_locally());
        Some(node_fault!(
            LocalConflict(name, address, is_answered, is_vetoed),
            "vips/{name}: {conflict}; {advice}"
        ))
    }

    /// Returns the advert interface if missing adverts say nothing about the group's clients, or about a takeover.
    fn advert_only_interface(&self) -> Option<&str> {
        self.vip.separate_advert_interface().filter(|_| !self.vip.probed().is_empty())
    }

    /// Returns warnings about adverts, foreign masters and arbiters.
    fn warnings(&self, group: &Group, now: Mono, context: &GroupContext<'_>) -> Vec<NodeFault> {
        let Ok(interface) = &self.interface else { return Vec::new() };
        let (name, coexist) = (&self.vip.name, group.coexist());
        let mut faults = Vec::new();
        if let Some(link) = self.advert_only_interface().filter(|_| group.is_missing_adverts(now)) {
            faults.push(node_fault!(
                AdvertsMissing(name, link),
                "vips/{name}: this director receives no VRRP adverts on {link}"
            ));
        }
        let sources = &self.vip.vrrp.sources;
        if let Ok(link) = &interface.advert_link
            && !sources.is_empty()
            && !sources.contains(&link.source)
        {
            faults.push(node_fault!(
                AdvertSourceUnlisted(name, link.source),
                "vips/{name}: this machine has none of the addresses in `vrrp.sources`, so its adverts come from {}",
                link.source
            ));
        }
        if self.vip.vrrp.peers != Peers::Multicast
            && interface.advert_link.is_ok()
            && self.advert_destinations(context).is_empty()
        {
            faults.push(node_fault!(
                AdvertsWithoutRecipient(name),
                "vips/{name}: unicast VRRP adverts have no recipient: no other director has an address in the same \
                 address family, and `unicast_peers` is empty"
            ));
        }
        if let Some(error) = &interface.prefixes.fault {
            faults.push(node_fault!(PrefixNotKept(name, error), "vips/{name}: {error}"));
        }
        if let Some((owner, warning)) = group.vrid_owner().zip(shared_vrid_warning(group)) {
            faults.push(node_fault!(SharedVrid(name, owner.source), "vips/{name}: {warning}"));
        }
        for (mac, address) in group.strangers(now) {
            faults.push(node_fault!(
                Stranger(name, DisplayMac(mac), address),
                "vips/{name}: {}; {STRANGER_REMEDY}",
                describe_stranger((mac, address))
            ));
        }
        let is_used_without_adverts = coexist.is_occupied() && coexist.foreign(now).is_none();
        if let Some(claim) = group.last_address_claim().filter(|_| is_used_without_adverts) {
            let waits_for_backup = group.waits_for_unadvertised_backup();
            let wait = match waits_for_backup {
                true => {
                    ", and then for four advert intervals, in case it has a VRRP backup; `vrrp.coexist: contest` skips \
                     that wait"
                }
                false => "",
            };
            faults.push(node_fault!(
                AddressInUse(name, claim.address, DisplayMac(claim.mac), waits_for_backup),
                "vips/{name}: {} but sends no VRRP adverts; not claiming the VIPs until it stops answering{wait}",
                describe_claim(claim)
            ));
        }
        if coexist.state() == State::Contesting {
            faults.push(node_fault!(
                Contesting(name),
                "vips/{name}: taking over from an external VRRP master: sending adverts, but not claiming the VIPs \
                 until it steps down"
            ));
        }
        if let Some(source) = coexist.unyielding_master()
            && coexist.foreign(now).is_some_and(|master| master.source == source)
        {
            let reason = self.advert_mismatches.description_for(source).unwrap_or(
                "its VRRP settings seem to match this group's; check the log on that machine",
            );
            faults.push(node_fault!(
                AdvertsIgnored(name, source),
                "vips/{name}: {source} ignores our higher-priority adverts: {reason}"
            ));
        }
        if group.is_in_default_set() && group.needs_arbiter_to_take_over(now) {
            let arbiters =
                Vec::from_iter(interface.arbiters.iter().map(ToString::to_string)).join(", ");
            faults.push(node_fault!(
                AwaitingArbiter(name, arbiters),
                "vips/{name}: no quorum; will take over if no host answers ARP or NDP for the VIP and an arbiter is \
                 reachable ({arbiters})"
            ));
        }
        faults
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
