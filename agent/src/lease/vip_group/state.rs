//! The state of one VIP group.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::BorrowedFd;
use std::time::Duration;

use lvsmesh_core::model::{Peers, Vip, Vrrp};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::address_conflicts::AddressConflicts;
use lvsmesh_core::vrrp::foreign_master_coexistence::{Coexist, State};
use lvsmesh_core::vrrp::no_quorum_fallback::{self, Fallback, Policy, TakeoverPolicy};

use super::no_quorum_policy::NodeFallbackConfig;
use crate::crash_guard::Guard;
use crate::lease::advert_mismatch::Mismatches;
use crate::lease::advert_schedule::Schedule;
use crate::lease::arp_responder::Responder;
use crate::lease::egress_filter::FilterRegistration;
use crate::lease::interface::{Interface, ResolveError, resolve_interface};
use crate::lease::sockets::{ForeignClaim, Segment};

/// The runtime state of one VIP group on this node.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) vip: Vip,
    /// The group's sockets, or a one-line reason why it cannot be used on this node.
    pub(super) segment: Result<Segment, String>,
    pub(super) vrrp_coexistence: Coexist,
    /// The state machine for holding the group without a lease.
    pub(super) no_quorum_fallback: Fallback,
    /// End of the initial listening period. Before it, missing adverts do not prove that no other node advertises.
    pub(super) listening_until: Mono,
    /// When an advert of this virtual router was last received or sent, or else when the group was opened.
    pub(super) last_advert_at: Mono,
    /// Whether the interface is down, or another fault keeps this node from serving the group.
    pub(super) is_down: bool,
    /// The send schedule. `Some` exactly while the group is claimed.
    pub(super) send_schedule: Option<Schedule>,
    /// The group's registration in the egress filter, kept while the group is claimed or its VIPs could not be removed.
    pub(super) filter_registration: Option<FilterRegistration>,
    pub(super) pending_announcement: Option<PendingAnnouncement>,
    pub(super) logged_foreign_masters: BTreeSet<IpAddr>,
    /// A VIP that another program on this machine has on the group's interface.
    pub(super) local_conflict_address: Option<IpAddr>,
    /// Since when this node has had the lease for this group.
    pub(super) leased_since: Option<Mono>,
    /// Source addresses of members' adverts that the configuration does not list.
    pub(super) learned_member_sources: BTreeSet<IpAddr>,
    pub(super) advert_mismatches: Mismatches,
    /// The most recent claim of one of the VIPs by another host.
    pub(super) last_foreign_claim: Option<ForeignClaim>,
    /// The last emission error, so that a persistent error is logged only once.
    pub(super) last_send_error: Option<String>,
    /// The advert priority while the group is held under a lease.
    pub(super) leased_advert_priority: u8,
    pub(super) takeover_policy: TakeoverPolicy,
    pub(super) last_member_advert_at: Option<Mono>,
    /// A router with this VRID but other addresses.
    pub(super) unrelated_router: Option<UnrelatedRouter>,
    pub(super) other_masters: OtherMasters,
    pub(super) address_conflicts: AddressConflicts,
    /// When to probe the addresses in `address_conflicts` again.
    pub(super) conflict_recheck_at: Mono,
    /// The error from the last refresh, if the kernel rejected one of the addresses.
    pub(super) address_refresh_error: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PendingAnnouncement {
    pub(super) next_address_index: usize,
    pub(super) due_at: Mono,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct UnrelatedRouter {
    pub(super) source: IpAddr,
    pub(super) priority: u8,
    pub(super) last_advert_at: Mono,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OtherMasters {
    /// How many times another master has started advertising.
    pub(super) split_brain_count: u64,
    pub(super) last_advert_at: Option<Mono>,
}

impl Group {
    pub(crate) fn new(
        vip: Vip,
        all_vips: &BTreeSet<IpAddr>,
        directors: &[BTreeSet<IpAddr>],
        node_config: &NodeFallbackConfig,
        now: Mono,
    ) -> Self {
        let segment = resolve_interface(&vip, all_vips, node_config.policy)
            .map_err(|error| error.to_string())
            .and_then(|interface| Segment::open(&vip, interface, directors));
        let source = segment
            .as_ref()
            .map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |segment| segment.interface.advert_source);
        let Vrrp { coexist, priority: leased_advert_priority, version, advert_interval, .. } =
            vip.vrrp;
        let mut vrrp_coexistence =
            Coexist::new(coexist, leased_advert_priority, version, advert_interval, source);
        if vip.probed().is_empty() {
            vrrp_coexistence.listen_first(now);
        }
        let mut group = Self {
            listening_until: now.after(advert_interval * 6 / 5),
            last_advert_at: now,
            is_down: node_config.down_groups.contains(&vip.name),
            no_quorum_fallback: Fallback::new(
                node_config.fallback_config_for_group(&vip, segment.as_ref().ok()),
                now,
            ),
            vip,
            segment,
            vrrp_coexistence,
            send_schedule: None,
            filter_registration: None,
            pending_announcement: None,
            logged_foreign_masters: BTreeSet::new(),
            local_conflict_address: None,
            leased_since: None,
            learned_member_sources: BTreeSet::new(),
            advert_mismatches: Mismatches::default(),
            last_foreign_claim: None,
            last_send_error: None,
            leased_advert_priority,
            takeover_policy: TakeoverPolicy::default(),
            last_member_advert_at: None,
            unrelated_router: None,
            other_masters: OtherMasters::default(),
            address_conflicts: AddressConflicts::default(),
            conflict_recheck_at: now,
            address_refresh_error: None,
        };
        group.apply_takeover_policy(node_config, now);
        let _ = group
            .no_quorum_fallback
            .step(now, no_quorum_fallback::Input::Fit(node_config.is_eligible && !group.is_down));
        group
    }

    /// Applies the changes that the other groups received while this group was being opened in the background.
    pub(crate) fn apply_missed_updates(
        &mut self,
        directors: &[BTreeSet<IpAddr>],
        node_config: &NodeFallbackConfig,
        now: Mono,
    ) {
        self.update_advert_destinations(directors, None);
        self.listening_until = now.after(self.vip.vrrp.advert_interval * 6 / 5);
        self.no_quorum_fallback = Fallback::new(
            node_config.fallback_config_for_group(&self.vip, self.segment.as_ref().ok()),
            now,
        );
        self.is_down = node_config.down_groups.contains(&self.vip.name);
        self.apply_takeover_policy(node_config, now);
        let _ = self
            .no_quorum_fallback
            .step(now, no_quorum_fallback::Input::Fit(node_config.is_eligible && !self.is_down));
    }

    pub(super) fn apply_takeover_policy(&mut self, node_config: &NodeFallbackConfig, now: Mono) {
        self.leased_advert_priority =
            node_config.penalized_advert_priority(&self.vip).unwrap_or(self.vip.vrrp.priority);
        self.vrrp_coexistence.set_priority(self.leased_advert_priority);
        self.takeover_policy = node_config.takeover_policy_for(&self.vip);
        let _ = self
            .no_quorum_fallback
            .step(now, no_quorum_fallback::Input::Stance(self.takeover_policy));
    }

    /// Updates the destinations of unicast adverts from the directors' current addresses.
    pub(crate) fn update_advert_destinations(
        &mut self,
        directors: &[BTreeSet<IpAddr>],
        guard: Option<&Guard>,
    ) {
        let Ok(segment) = &mut self.segment else { return };
        segment.encode_adverts(&self.vip, directors);
        if self.send_schedule.is_some()
            && let Some(guard) = guard
        {
            guard.register_priority_zero_adverts(
                &self.vip.name,
                segment.priority_zero_adverts(&self.vip),
            );
        }
    }

    /// Whether the interface has changed, so that the group must be reopened.
    pub(in crate::lease) fn needs_reopen(
        &self,
        resolved: &Result<Interface, ResolveError>,
    ) -> bool {
        match (&self.segment, resolved) {
            (_, Err(ResolveError::LookupFailed(_))) => false,
            (Ok(segment), Ok(interface)) => segment.interface != *interface,
            // Retry an unusable group even if its interface resolves, because its sockets may have failed to open.
            (Err(_), Ok(_)) | (Ok(_), Err(_)) => true,
            (Err(previous_fault), Err(ResolveError::Unusable(fault))) => previous_fault != fault,
        }
    }

    pub(crate) fn ifindex(&self) -> Option<u32> {
        self.segment.as_ref().ok().map(|segment| segment.interface.index)
    }

    pub(crate) fn filter_registration(&self) -> Option<&FilterRegistration> {
        self.filter_registration.as_ref()
    }

    pub(crate) fn socket_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let segment = self.segment.as_ref().ok();
        let responder = segment.filter(|_| self.is_claimed()).and_then(|s| s.responder.as_ref());
        let request_sockets = responder.into_iter().flat_map(Responder::socket_fds);
        segment.into_iter().flat_map(Segment::socket_fds).chain(request_sockets)
    }

    /// Whether this node has the lease and is probing the addresses before it claims them.
    pub(crate) fn is_probing_with_lease(&self) -> bool {
        self.vrrp_coexistence.state() == State::Checking
    }

    /// Whether the claim is still probing or has initial announcements left to send.
    pub(crate) fn is_claim_in_progress(&self) -> bool {
        let due = self
            .send_schedule
            .as_ref()
            .is_some_and(|schedule| schedule.next_burst_announcement_at().is_some());
        due || self.pending_announcement.is_some() || self.is_probing_with_lease()
    }

    pub(crate) fn is_claimed(&self) -> bool {
        self.send_schedule.is_some()
    }

    /// Whether the holder's multicast adverts are expected on this interface, but none has arrived recently.
    pub(super) fn is_missing_adverts(&self, now: Mono) -> bool {
        // `rp_filter` drops packets that arrive on an interface without an address.
        let numbered = self.segment.as_ref().is_ok_and(|it| it.interface.netmask.is_some());
        let expects_adverts = numbered && !self.is_down && self.vip.vrrp.peers == Peers::Multicast;
        expects_adverts && !self.is_advert_recent(now, self.last_advert_at)
    }

    /// Whether a router that last advertised at `advert_at` still counts as active.
    pub(super) fn is_advert_recent(&self, now: Mono, advert_at: Mono) -> bool {
        now.since(advert_at) <= (self.vip.vrrp.advert_interval * 3).max(Duration::from_secs(3))
    }

    pub(crate) fn is_held_without_lease(&self) -> bool {
        self.no_quorum_fallback.is_master()
    }

    /// Whether this node is probing the addresses before it takes them over without a lease.
    pub(crate) fn is_probing_without_lease(&self) -> bool {
        matches!(self.no_quorum_fallback.state(), no_quorum_fallback::State::Probing { .. })
    }

    /// Whether another member may hold the VIPs without a lease: its adverts arrive, or it is too early to rule that
    /// out.
    pub(crate) fn may_have_other_unleased_holder(&self, now: Mono) -> bool {
        let is_still_listening =
            self.no_quorum_fallback.config().policy != Policy::Strict && now < self.listening_until;
        is_still_listening
            || self.vrrp_coexistence.foreign(now).is_some_and(|foreign| foreign.member)
    }

    pub(super) fn conflict_recheck_deadline(&self) -> Option<Mono> {
        (self.is_claimed() && self.address_conflicts.suspects().next().is_some())
            .then_some(self.conflict_recheck_at)
    }

    pub(crate) fn next_timer_deadline(&self) -> Option<Mono> {
        let announcing = self.pending_announcement.map(|pending| pending.due_at);
        let emission =
            self.send_schedule.as_ref().map(|schedule| schedule.deadline(announcing.is_some()));
        let announcing = announcing.filter(|_| emission.is_some());
        let timers = [
            self.vrrp_coexistence.deadline(),
            self.no_quorum_fallback.deadline(),
            self.conflict_recheck_deadline(),
        ];
        [emission, announcing].into_iter().chain(timers).flatten().min()
    }

    /// Makes the address refresh, an advert and the announcements due immediately, if the group is claimed.
    pub(crate) fn reassert_claim(&mut self, now: Mono) {
        if let Some(schedule) = &mut self.send_schedule {
            schedule.restart(now);
        }
    }
}
