//! What an operator is told about a group.

use std::fmt;

use lvsmesh_core::failover::Rival;
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::foreign_master_coexistence::State;
use lvsmesh_core::vrrp::no_quorum_fallback::{self, Policy};

use super::state::Group;
use crate::lease::egress_filter::Gates;
use crate::lease::sockets::ForeignClaim;
use crate::lease::status::{Foreign, LeaseStatus, Ungated, Unleased};

pub(super) const UNRELATED: &str = "it shares the VRID but none of the addresses, and is ignored";

impl Group {
    /// The member that advertises below the group's priority.
    pub(super) fn rival(&self, now: Mono) -> Option<Rival> {
        let member = self.coexist.foreign(now).filter(|foreign| foreign.member)?;
        Some(Rival::of(member.priority, self.vip.vrrp.priority, self.coexist.outranked(now)))
    }

    /// Why it cannot be claimed here.
    pub(crate) fn fault(&self) -> Option<String> {
        let lodged = || self.describe_lodger().filter(|_| !self.is_attached());
        self.segment.as_ref().err().cloned().or_else(lodged)
    }

    /// Adds the group to the outlook.
    pub(crate) fn describe(&self, now: Mono, gates: &Gates, outlook: &mut LeaseStatus) {
        if let Some(ifindex) = self.ifindex() {
            let fault = gates.fault(ifindex);
            // A group that was claimed before there was a gate, or for which the gate has no room, is not armed.
            let gated = fault.is_none() && (self.armed.is_some() || !self.is_attached());
            if gated {
                outlook.gated.insert(self.vip.name.clone());
            } else {
                outlook.gate_faults.insert(fault.unwrap_or(Ungated::Unarmed));
            }
        }
        outlook.unclaimable.extend(self.fault().map(|fault| (self.vip.name.clone(), fault)));
        if self.is_unadvertised(now) {
            outlook.unadvertised.insert(self.vip.name.clone());
        }
        outlook.faults.extend(self.segment.as_ref().err().cloned());
        outlook.faults.extend(self.describe_lodger());
        let trouble = self.trouble.as_ref().filter(|_| self.is_attached());
        outlook.faults.extend(trouble.map(|trouble| format!("vips/{}: {trouble}", self.vip.name)));
        outlook.faults.extend(self.oddities.lines(now, &self.vip.name));
        outlook.faults.extend(self.standing(now));
        self.describe_fallback(now, outlook);
        let claim = match (self.is_attached(), self.is_checking()) {
            (true, _) => Claim::Held(self.other_masters.0),
            (false, true) => Claim::Pending,
            (false, false) => Claim::Released,
        };
        outlook.claims.insert(self.vip.name.clone(), claim);
        outlook.blocked.extend(self.blocker(now).map(|why| (self.vip.name.clone(), why)));
        outlook.local_conflicts.extend(self.lodged.map(|_| self.vip.name.clone()));
        outlook.rival = outlook.rival.max(self.rival(now));
        outlook.yielding |= self.coexist.state() == State::Yielding;
        outlook.hears_member |= self.member_heard.is_some_and(|at| self.is_recent(now, at));
        if let Some((source, priority, _)) =
            self.neighbour.filter(|(.., at)| self.is_recent(now, *at))
        {
            let (vip, misfit) = (self.vip.name.clone(), Some(UNRELATED.to_owned()));
            outlook.neighbours.push(Foreign { vip, source, priority, yielding: false, misfit });
        }
        if let Some(foreign) = self.coexist.foreign(now).filter(|foreign| !foreign.member) {
            outlook.foreign.push(Foreign {
                vip: self.vip.name.clone(),
                source: foreign.source,
                priority: foreign.priority,
                yielding: self.coexist.state() == State::Yielding,
                misfit: self.oddities.of(foreign.source).map(str::to_owned),
            });
        }
        if self.is_attached() {
            let by_agent = self.segment.as_ref().is_ok_and(|segment| segment.responder.is_some());
            let which = if by_agent { &mut outlook.answering } else { &mut outlook.attached };
            which.extend(self.vip.addresses.iter().filter(|it| !self.conflicts.contains(**it)));
            outlook
                .unserved_addresses
                .extend(self.unserved_address().map(|why| (self.vip.name.clone(), why)));
        }
    }

    fn blocker(&self, now: Mono) -> Option<String> {
        let waits = !matches!(self.coexist.state(), State::NoLease | State::Active);
        (waits && self.coexist.foreign(now).is_none()).then(|| match self.sighting {
            Some(ForeignClaim { address, mac }) => {
                format!("{} answers ARP or NDP for {address}", Hex(mac))
            }
            None => "it is checking for another master".to_owned(),
        })
    }

    /// Warnings about adverts and foreign masters, one line each.
    fn standing(&self, now: Mono) -> Vec<String> {
        let group = &self.vip.name;
        let mut lines = Vec::new();
        if let Ok(segment) = &self.segment
            && segment.is_alone()
        {
            lines.push(format!(
                "vips/{group}: unicast VRRP adverts have no recipient: no other director has an address in the same address family, and `unicast_peers` is empty"
            ));
        }
        if let Some(sighting) = self.sighting.filter(|_| self.coexist.is_occupied()) {
            let ForeignClaim { address, mac } = sighting;
            lines.push(format!(
                "vips/{group}: {} answers ARP or NDP for {address} but sends no VRRP adverts; not claiming the VIPs until it stops answering",
                Hex(mac)
            ));
        }
        if self.coexist.state() == State::Contesting {
            lines.push(format!(
                "vips/{group}: taking over from an external VRRP master: sending adverts, but not claiming the VIPs until it steps down"
            ));
        }
        if let Some(source) = self.coexist.unimpressed()
            && self.coexist.foreign(now).is_some_and(|foreign| foreign.source == source)
        {
            let why = self.oddities.of(source).unwrap_or(
                "its VRRP settings seem to match this group's; check the log on that machine",
            );
            lines
                .push(format!("vips/{group}: {source} ignores our higher-priority adverts: {why}"));
        }
        lines
    }

    /// Adds the group to the outlook.
    fn describe_fallback(&self, now: Mono, outlook: &mut LeaseStatus) {
        let held = match self.fallback.state() {
            no_quorum_fallback::State::Master { sticky: true } => Some(Unleased::Sticky),
            no_quorum_fallback::State::Master { sticky: false } => Some(Unleased::Vrrp),
            no_quorum_fallback::State::Idle | no_quorum_fallback::State::Probing { .. } => None,
        };
        outlook.unleased = outlook.unleased.max(held);
        let waits = self.fallback.terms().policy == Policy::Vrrp && self.fallback.is_orphan(now);
        if let Ok(segment) = &self.segment
            && waits
            && !self.stance.gateway_optional
            && held.is_none()
            && !self.is_attached()
            && !segment.interface.arbiters.is_empty()
        {
            let arbiters: Vec<_> =
                segment.interface.arbiters.iter().map(ToString::to_string).collect();
            outlook.faults.push(format!(
                "vips/{}: no quorum; will take over if no host answers ARP or NDP for the VIP and an arbiter is reachable ({})",
                self.vip.name,
                arbiters.join(", ")
            ));
        }
    }
}

/// A hardware address as text.
pub(super) struct Hex(pub(super) Mac);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, last] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{last:02x}")
    }
}
