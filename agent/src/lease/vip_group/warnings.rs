//! Builds a group's status and warnings for operators.

use std::fmt;

use lvsmesh_core::failover::Rival;
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::foreign_master_coexistence::State;
use lvsmesh_core::vrrp::no_quorum_fallback::{self, Policy};

use super::state::{Group, UnrelatedRouter};
use crate::lease::egress_filter::FilterManager;
use crate::lease::sockets::ForeignClaim;
use crate::lease::status::{FilterFault, Foreign, LeaseStatus, Unleased};

pub(super) const UNRELATED_ROUTER_WARNING: &str =
    "it shares the VRID but none of the addresses, and is ignored";

impl Group {
    /// Compares this node with another member that advertises below the group's configured priority, if there is one.
    pub(super) fn classify_rival_member(&self, now: Mono) -> Option<Rival> {
        let member = self.vrrp_coexistence.foreign(now).filter(|foreign| foreign.member)?;
        Some(Rival::classify(
            member.priority,
            self.vip.vrrp.priority,
            self.vrrp_coexistence.outranked(now),
        ))
    }

    pub(crate) fn unclaimable_reason(&self) -> Option<String> {
        let local_conflict = || self.local_conflict_warning().filter(|_| !self.is_claimed());
        self.segment.as_ref().err().cloned().or_else(local_conflict)
    }

    pub(crate) fn add_to_status(&self, now: Mono, gates: &FilterManager, status: &mut LeaseStatus) {
        if let Some(ifindex) = self.ifindex() {
            let fault = gates.interface_fault(ifindex);
            // A group is not armed if it was claimed before the filter was attached, or if the filter is full.
            let is_filtered =
                fault.is_none() && (self.filter_registration.is_some() || !self.is_claimed());
            if is_filtered {
                status.gated.insert(self.vip.name.clone());
            } else {
                status.gate_faults.insert(fault.unwrap_or(FilterFault::Unarmed));
            }
        }
        status
            .unclaimable
            .extend(self.unclaimable_reason().map(|fault| (self.vip.name.clone(), fault)));
        if self.is_missing_adverts(now) {
            status.unadvertised.insert(self.vip.name.clone());
        }
        status.faults.extend(self.segment.as_ref().err().cloned());
        status.faults.extend(self.local_conflict_warning());
        let error = self.last_send_error.as_ref().filter(|_| self.is_claimed());
        status.faults.extend(error.map(|error| format!("vips/{}: {error}", self.vip.name)));
        status.faults.extend(self.advert_mismatches.warnings(now, &self.vip.name));
        status.faults.extend(self.advert_warnings(now));
        self.add_fallback_to_status(now, status);
        let claim = match (self.is_claimed(), self.is_probing_with_lease()) {
            (true, _) => Claim::Held(self.other_masters.split_brain_count),
            (false, true) => Claim::Pending,
            (false, false) => Claim::Released,
        };
        status.claims.insert(self.vip.name.clone(), claim);
        status
            .blocked
            .extend(self.claim_blocked_reason(now).map(|reason| (self.vip.name.clone(), reason)));
        status.local_conflicts.extend(self.local_conflict_address.map(|_| self.vip.name.clone()));
        status.rival = status.rival.max(self.classify_rival_member(now));
        status.yielding |= self.vrrp_coexistence.state() == State::Yielding;
        status.hears_member |=
            self.last_member_advert_at.is_some_and(|at| self.is_advert_recent(now, at));
        if let Some(UnrelatedRouter { source, priority, .. }) =
            self.unrelated_router.filter(|router| self.is_advert_recent(now, router.last_advert_at))
        {
            let (vip, mismatch) =
                (self.vip.name.clone(), Some(UNRELATED_ROUTER_WARNING.to_owned()));
            status.neighbours.push(Foreign {
                vip,
                source,
                priority,
                yielding: false,
                misfit: mismatch,
            });
        }
        if let Some(foreign) = self.vrrp_coexistence.foreign(now).filter(|foreign| !foreign.member)
        {
            status.foreign.push(Foreign {
                vip: self.vip.name.clone(),
                source: foreign.source,
                priority: foreign.priority,
                yielding: self.vrrp_coexistence.state() == State::Yielding,
                misfit: self.advert_mismatches.description_for(foreign.source).map(str::to_owned),
            });
        }
        if self.is_claimed() {
            let has_responder =
                self.segment.as_ref().is_ok_and(|segment| segment.responder.is_some());
            let served_vips =
                if has_responder { &mut status.answering } else { &mut status.attached };
            served_vips.extend(
                self.vip.addresses.iter().filter(|it| !self.address_conflicts.contains(**it)),
            );
            status.unserved_addresses.extend(
                self.unserved_address_reason().map(|reason| (self.vip.name.clone(), reason)),
            );
        }
    }

    fn claim_blocked_reason(&self, now: Mono) -> Option<String> {
        let is_waiting = !matches!(self.vrrp_coexistence.state(), State::NoLease | State::Active);
        (is_waiting && self.vrrp_coexistence.foreign(now).is_none()).then(|| {
            match self.last_foreign_claim {
                Some(ForeignClaim { address, mac }) => {
                    format!("{} answers ARP or NDP for {address}", DisplayMac(mac))
                }
                None => "it is checking for another master".to_owned(),
            }
        })
    }

    /// Returns one-line warnings about adverts and foreign masters.
    fn advert_warnings(&self, now: Mono) -> Vec<String> {
        let group = &self.vip.name;
        let mut lines = Vec::new();
        if let Ok(segment) = &self.segment
            && segment.has_no_advert_recipients()
        {
            lines.push(format!(
                "vips/{group}: unicast VRRP adverts have no recipient: no other director has an address in the same address family, and `unicast_peers` is empty"
            ));
        }
        if let Some(claim) = self.last_foreign_claim.filter(|_| self.vrrp_coexistence.is_occupied())
        {
            let ForeignClaim { address, mac } = claim;
            lines.push(format!(
                "vips/{group}: {} answers ARP or NDP for {address} but sends no VRRP adverts; not claiming the VIPs until it stops answering",
                DisplayMac(mac)
            ));
        }
        if self.vrrp_coexistence.state() == State::Contesting {
            lines.push(format!(
                "vips/{group}: taking over from an external VRRP master: sending adverts, but not claiming the VIPs until it steps down"
            ));
        }
        if let Some(source) = self.vrrp_coexistence.unyielding_master()
            && self.vrrp_coexistence.foreign(now).is_some_and(|foreign| foreign.source == source)
        {
            let reason = self.advert_mismatches.description_for(source).unwrap_or(
                "its VRRP settings seem to match this group's; check the log on that machine",
            );
            lines.push(format!(
                "vips/{group}: {source} ignores our higher-priority adverts: {reason}"
            ));
        }
        lines
    }

    /// Adds the no-quorum state to `status`, with a warning if a takeover depends on the arbiters.
    fn add_fallback_to_status(&self, now: Mono, status: &mut LeaseStatus) {
        let unleased = match self.no_quorum_fallback.state() {
            no_quorum_fallback::State::Master { sticky: true } => Some(Unleased::Sticky),
            no_quorum_fallback::State::Master { sticky: false } => Some(Unleased::Vrrp),
            no_quorum_fallback::State::Idle | no_quorum_fallback::State::Probing { .. } => None,
        };
        status.unleased = status.unleased.max(unleased);
        let awaits_takeover = self.no_quorum_fallback.config().policy == Policy::Vrrp
            && self.no_quorum_fallback.is_quorum_lost(now);
        if let Ok(segment) = &self.segment
            && awaits_takeover
            && !self.takeover_policy.gateway_optional
            && unleased.is_none()
            && !self.is_claimed()
            && !segment.interface.arbiters.is_empty()
        {
            let arbiters: Vec<_> =
                segment.interface.arbiters.iter().map(ToString::to_string).collect();
            status.faults.push(format!(
                "vips/{}: no quorum; will take over if no host answers ARP or NDP for the VIP and an arbiter is reachable ({})",
                self.vip.name,
                arbiters.join(", ")
            ));
        }
    }
}

pub(super) struct DisplayMac(pub(super) Mac);

impl fmt::Display for DisplayMac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, last] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{last:02x}")
    }
}
