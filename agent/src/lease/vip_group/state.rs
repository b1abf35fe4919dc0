//! One VIP group: what is kept of it.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::BorrowedFd;
use std::time::Duration;

use lvsmesh_core::model::{Peers, Vip, Vrrp};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::address_conflicts::AddressConflicts;
use lvsmesh_core::vrrp::foreign_master_coexistence::{Coexist, State};
use lvsmesh_core::vrrp::no_quorum_fallback::{self, Fallback, Policy, Stance};

use super::no_quorum_policy::NodeTerms;
use crate::crash_guard::Guard;
use crate::lease::advert_mismatch::Mismatches;
use crate::lease::advert_schedule::Schedule;
use crate::lease::arp_responder::Responder;
use crate::lease::egress_filter::Armed;
use crate::lease::interface::{Interface, Unresolved, resolve};
use crate::lease::sockets::{ForeignClaim, Segment};

/// One group.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) vip: Vip,
    /// `Err`: why the group cannot be used here, in one line.
    pub(super) segment: Result<Segment, String>,
    pub(super) coexist: Coexist,
    /// The machine for the time without a lease.
    pub(super) fallback: Fallback,
    /// From then on, silence means that nobody advertises.
    pub(super) heard_by: Mono,
    /// When an advert of this virtual router was last heard or sent, or the group was opened.
    pub(super) advertised: Mono,
    /// Its interface is down, or another fault keeps this node from serving it.
    pub(super) down: bool,
    /// While the group is claimed.
    pub(super) schedule: Option<Schedule>,
    /// While there is a gate, and the group is claimed or its VIPs could not be removed.
    pub(super) armed: Option<Armed>,
    /// An announcement under way: the next address, and when it is due.
    pub(super) announcing: Option<(usize, Mono)>,
    /// Foreign masters that have been logged.
    pub(super) logged: BTreeSet<IpAddr>,
    /// A VIP that another program on this machine has on the group's interface.
    pub(super) lodged: Option<IpAddr>,
    /// Since when the lease is held.
    pub(super) held_since: Option<Mono>,
    /// Unlisted addresses that members' adverts have come from.
    pub(super) kin: BTreeSet<IpAddr>,
    /// Adverts that are not as they should be.
    pub(super) oddities: Mismatches,
    /// The last machine that said it has one of the VIPs.
    pub(super) sighting: Option<ForeignClaim>,
    /// The last error, so that a persistent one is logged once.
    pub(super) trouble: Option<String>,
    /// The advert priority under a lease.
    pub(super) priority: u8,
    pub(super) stance: Stance,
    /// When another member last advertised.
    pub(super) member_heard: Option<Mono>,
    /// A router with this VRID and other addresses: its address and priority, and when it was heard.
    pub(super) neighbour: Option<(IpAddr, u8, Mono)>,
    /// How often another master has begun to advertise, and its last advert.
    pub(super) other_masters: (u64, Option<Mono>),
    pub(super) conflicts: AddressConflicts,
    /// When to probe the addresses in `conflicts` again.
    pub(super) recheck_at: Mono,
    /// Why the kernel refuses one of the addresses.
    pub(super) refused: Option<String>,
}

impl Group {
    pub(crate) fn new(
        vip: Vip,
        vips: &BTreeSet<IpAddr>,
        directors: &[BTreeSet<IpAddr>],
        node_terms: &NodeTerms,
        now: Mono,
    ) -> Self {
        let segment = resolve(&vip, vips, node_terms.policy)
            .map_err(|error| error.to_string())
            .and_then(|interface| Segment::open(&vip, interface, directors));
        let source = segment
            .as_ref()
            .map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |segment| segment.interface.source);
        let Vrrp { coexist, priority, version, advert_interval, .. } = vip.vrrp;
        let mut coexist = Coexist::new(coexist, priority, version, advert_interval, source);
        if vip.probed().is_empty() {
            coexist.listen_first(now);
        }
        let mut group = Self {
            heard_by: now.after(advert_interval * 6 / 5),
            advertised: now,
            down: node_terms.down.contains(&vip.name),
            fallback: Fallback::new(node_terms.for_group(&vip, segment.as_ref().ok()), now),
            vip,
            segment,
            coexist,
            schedule: None,
            armed: None,
            announcing: None,
            logged: BTreeSet::new(),
            lodged: None,
            held_since: None,
            kin: BTreeSet::new(),
            oddities: Mismatches::default(),
            sighting: None,
            trouble: None,
            priority,
            stance: Stance::default(),
            member_heard: None,
            neighbour: None,
            other_masters: (0, None),
            conflicts: AddressConflicts::default(),
            recheck_at: now,
            refused: None,
        };
        group.take_posture(node_terms, now);
        let _ =
            group.fallback.step(now, no_quorum_fallback::Input::Fit(node_terms.fit && !group.down));
        group
    }

    /// Takes what was said to the other groups while this one was opened.
    pub(crate) fn catch_up(
        &mut self,
        directors: &[BTreeSet<IpAddr>],
        node_terms: &NodeTerms,
        now: Mono,
    ) {
        self.address(directors, None);
        self.heard_by = now.after(self.vip.vrrp.advert_interval * 6 / 5);
        self.fallback =
            Fallback::new(node_terms.for_group(&self.vip, self.segment.as_ref().ok()), now);
        self.down = node_terms.down.contains(&self.vip.name);
        self.take_posture(node_terms, now);
        let _ =
            self.fallback.step(now, no_quorum_fallback::Input::Fit(node_terms.fit && !self.down));
    }

    pub(super) fn take_posture(&mut self, node_terms: &NodeTerms, now: Mono) {
        self.priority = node_terms.lowered(&self.vip).unwrap_or(self.vip.vrrp.priority);
        self.coexist.set_priority(self.priority);
        self.stance = node_terms.stance(&self.vip);
        let _ = self.fallback.step(now, no_quorum_fallback::Input::Stance(self.stance));
    }

    /// Takes the directors' present addresses, to which adverts by unicast go.
    pub(crate) fn address(&mut self, directors: &[BTreeSet<IpAddr>], guard: Option<&Guard>) {
        let Ok(segment) = &mut self.segment else { return };
        segment.address(&self.vip, directors);
        if self.schedule.is_some()
            && let Some(guard) = guard
        {
            guard.announced(&self.vip.name, segment.farewell(&self.vip));
        }
    }

    /// Whether the interface has changed, so that the group has to be opened again.
    pub(in crate::lease) fn is_outdated(&self, resolved: &Result<Interface, Unresolved>) -> bool {
        match (&self.segment, resolved) {
            (_, Err(Unresolved::Unknown(_))) => false,
            (Ok(segment), Ok(interface)) => segment.interface != *interface,
            // A group that cannot be claimed is tried again as a whole: its sockets may have been the trouble.
            (Err(_), Ok(_)) | (Ok(_), Err(_)) => true,
            (Err(known), Err(Unresolved::Unusable(fault))) => known != fault,
        }
    }

    /// Index of its interface.
    pub(crate) fn ifindex(&self) -> Option<u32> {
        self.segment.as_ref().ok().map(|segment| segment.interface.index)
    }

    pub(crate) fn armed(&self) -> Option<&Armed> {
        self.armed.as_ref()
    }

    pub(crate) fn sockets(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let segment = self.segment.as_ref().ok();
        let responder = segment.filter(|_| self.is_attached()).and_then(|s| s.responder.as_ref());
        let questions = responder.into_iter().flat_map(Responder::sockets);
        segment.into_iter().flat_map(Segment::sockets).chain(questions)
    }

    /// Whether a claim waits for answers to a question.
    pub(crate) fn is_checking(&self) -> bool {
        self.coexist.state() == State::Checking
    }

    /// Whether announcements of a claim are still to come.
    pub(crate) fn is_claiming(&self) -> bool {
        let due = self.schedule.as_ref().is_some_and(|schedule| schedule.announcement().is_some());
        due || self.announcing.is_some() || self.is_checking()
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.schedule.is_some()
    }

    /// Whether a holder's adverts should arrive here and do not. Unicast adverts may go to an address on another interface.
    pub(super) fn is_unadvertised(&self, now: Mono) -> bool {
        // `rp_filter` drops what arrives on an interface without an address.
        let numbered = self.segment.as_ref().is_ok_and(|it| it.interface.netmask.is_some());
        let listens = numbered && !self.down && self.vip.vrrp.peers == Peers::Multicast;
        listens && !self.is_recent(now, self.advertised)
    }

    /// Whether a router that last advertised then is still active.
    pub(super) fn is_recent(&self, now: Mono, advert: Mono) -> bool {
        now.since(advert) <= (self.vip.vrrp.advert_interval * 3).max(Duration::from_secs(3))
    }

    /// Whether the group is held without a lease.
    pub(crate) fn is_held_without(&self) -> bool {
        self.fallback.is_master()
    }

    /// Whether it is about to be.
    pub(crate) fn is_asking(&self) -> bool {
        matches!(self.fallback.state(), no_quorum_fallback::State::Probing { .. })
    }

    /// Whether another member may hold without a lease: it was heard, or cannot have been heard yet.
    pub(crate) fn hears_another(&self, now: Mono) -> bool {
        let new = self.fallback.terms().policy != Policy::Strict && now < self.heard_by;
        new || self.coexist.foreign(now).is_some_and(|foreign| foreign.member)
    }

    pub(super) fn recheck_due(&self) -> Option<Mono> {
        (self.is_attached() && self.conflicts.suspects().next().is_some())
            .then_some(self.recheck_at)
    }

    /// The next moment at which there is something to do.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        let announcing = self.announcing.map(|(_, at)| at);
        let emission =
            self.schedule.as_ref().map(|schedule| schedule.deadline(announcing.is_some()));
        let announcing = announcing.filter(|_| emission.is_some());
        let machines = [self.coexist.deadline(), self.fallback.deadline(), self.recheck_due()];
        [emission, announcing].into_iter().chain(machines).flatten().min()
    }

    /// Has addresses put back, and everything said again, at once.
    pub(crate) fn reassert(&mut self, now: Mono) {
        if let Some(schedule) = &mut self.schedule {
            schedule.reassert(now);
        }
    }
}
