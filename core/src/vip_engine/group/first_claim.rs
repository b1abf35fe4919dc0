//! Lets the VRRP daemon that the fleet is to replace go first, until the fleet has served the group (ADR 0007).

use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use super::claim::Claim;
use super::takeover_record::TakeoverRecord;
use crate::model::{Coexist as CoexistPolicy, Vip};
use crate::time::Mono;
use crate::vip_engine::hand_back_requests::{HandBack, is_takeover, yields_to_foreign_router};
use crate::vip_engine::settings::NodeSettings;
use crate::vrrp::{Master, PRIORITY_GOODBYE};

/// Maximum time for which a claim waits for found services. It is shorter than a VRRP backup's default timeout, and
/// keeps a hung disk from preventing the claim.
pub(super) const FOUND_TABLE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct History {
    /// Who served the group last: [`Master::Unknown`], [`Master::Member`] or [`Master::Router`].
    last_master: Master,
    /// Whether the fleet has served the group since the agent's start or the last `vip yield`.
    was_served_by_fleet: bool,
    /// Whether that rests only on IPv6 adverts, which a keepalived with the imported settings sends too.
    is_fleet_presumed: bool,
    pub(super) takeover: TakeoverRecord,
    /// Whether this machine's IPVS table has found services of the group.
    pub(super) has_found_services: bool,
    has_daemon: bool,
    /// Whether a VRRP daemon has run on this machine since the group was added.
    pub(super) has_seen_daemon: bool,
    /// Whether a VRRP daemon on this machine has the addresses. It may exit before their removal is noticed.
    is_daemon_master: bool,
}

impl Group {
    /// Returns who serves the group, or served it last.
    pub const fn master(&self) -> Master {
        match self.claim {
            Claim::Starting { .. } | Claim::Serving(_) | Claim::Silent(_) => Master::ThisAgent,
            Claim::Released if self.is_vetoed_locally() => Master::LocalProgram,
            Claim::Released => self.history.last_master,
        }
    }

    /// Whether the group waits like the backup with the lowest priority.
    pub(super) fn defers(&self) -> bool {
        self.vip.vrrp.coexist == CoexistPolicy::Yield && !self.history.was_served_by_fleet
    }

    /// Whether this agent has served the group, or has heard an agent advertise it, since the last `vip yield`.
    pub(super) const fn has_fleet_certainly_served(&self) -> bool {
        self.history.was_served_by_fleet && !self.history.is_fleet_presumed
    }

    /// Whether the change to `new`, or a request that arrives with it, returns the group to a foreign router.
    pub(super) fn is_handed_back_by(&self, new: &Vip, settings: &NodeSettings) -> bool {
        let is_requested = match settings.hand_back_requests.get(&new.name) {
            Some(HandBack::Requested) => new.vrrp.coexist == CoexistPolicy::Yield,
            Some(HandBack::IfTakenOver) => self.history.takeover.is_undone_by(&self.vip, new),
            None => false,
        };
        is_requested || yields_to_foreign_router(&self.vip, new)
    }

    pub(super) fn inherit_history(&mut self, old: &Self, is_yielded: bool, now: Mono) {
        self.history = old.history;
        if is_takeover(&old.vip, &self.vip) {
            let is_master_foreign = old.master().is_foreign() || old.history.is_fleet_presumed;
            self.history.takeover.begin(&old.vip, is_master_foreign, now);
        }
        if is_yielded {
            self.history.last_master = Master::Router;
            self.history.was_served_by_fleet = false;
        }
        self.coexist.set_deferring(self.defers());
    }

    pub(super) const fn record_served_by_fleet(&mut self) {
        self.history.last_master = Master::Member;
        self.history.was_served_by_fleet = true;
        self.history.is_fleet_presumed = false;
        self.coexist.set_deferring(false);
    }

    /// Call it on evidence of another VRRP daemon, which may have sent the adverts that passed for the fleet's.
    fn doubt_presumed_member(&mut self) {
        if std::mem::take(&mut self.history.is_fleet_presumed) {
            self.history.last_master = Master::Unknown;
            self.history.was_served_by_fleet = false;
            self.coexist.set_deferring(self.defers());
        }
    }

    /// Records an advert that looks like a member's. After an import, only the mark tells it from that of a keepalived
    /// on a director.
    pub(super) fn record_presumed_member(&mut self, source: IpAddr, priority: u8, is_marked: bool) {
        // A holder that hands the group back advertises priority 0.
        if priority == PRIORITY_GOODBYE {
            return;
        }
        if is_marked || (source.is_ipv6() && !self.history.has_daemon) {
            let is_certain = self.has_fleet_certainly_served();
            self.record_served_by_fleet();
            self.history.is_fleet_presumed = !is_marked && !is_certain;
        } else if source.is_ipv4() {
            self.record_served_by_router();
        }
    }

    /// Call it after the coexistence state machine has seen the router's advert.
    pub(super) fn record_served_by_router(&mut self) {
        self.doubt_presumed_member();
        if self.master() != Master::ThisAgent {
            self.history.last_master = Master::Router;
        }
        if let Some(expiry) = self.coexist.foreign_expiry().filter(|_| self.defers()) {
            self.fallback.delay_takeover(expiry);
        }
    }

    /// Waits in place of the adverts of a daemon on this machine, which the agent does not receive.
    pub(super) fn follow_local_daemon(&mut self, settings: &NodeSettings, now: Mono) {
        if settings.has_local_vrrp_daemon {
            self.doubt_presumed_member();
        }
        let before = self.history;
        let is_held_locally = self.is_vetoed_locally();
        let history = &mut self.history;
        history.has_found_services = settings.found_groups.contains(&self.vip.name);
        history.has_daemon = settings.has_local_vrrp_daemon;
        history.has_seen_daemon |= history.has_daemon;
        history.is_daemon_master =
            is_held_locally && (history.has_daemon || before.is_daemon_master);
        if is_held_locally {
            history.last_master = Master::Router;
            history.takeover.record_foreign_master(now);
        }
        let may_be_starting = history.has_found_services
            && !is_held_locally
            && (!before.has_found_services || (history.has_daemon && !before.has_daemon));
        let has_resigned = before.is_daemon_master && !history.is_daemon_master;

        self.coexist.set_deferring(self.defers());
        if self.defers() && (may_be_starting || has_resigned) {
            let interval = self.vip.vrrp.advert_interval;
            let delay = if may_be_starting {
                self.coexist.master_down_interval(interval)
            } else {
                self.coexist.skew(interval)
            };
            self.coexist.wait_until(now.after(delay));
            self.fallback.delay_takeover(now.after(delay));
        }
    }
}
