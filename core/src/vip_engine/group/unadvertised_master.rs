//! Lets the backup of a master go first whose adverts do not arrive, as with AH or a private multicast group.
//!
//! Such a master is known only by its answers for the addresses, so these take the place of its adverts (ADR 0007).

use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;
use crate::vip_engine::input::AddressClaim;

const PROBE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
pub(super) struct UnadvertisedMaster {
    /// The address that it has answered for.
    address: IpAddr,
    next_probe_at: Mono,
    /// When its backup must have taken over, if no further answer arrives.
    expires_at: Mono,
}

impl Group {
    /// Postpones the first claim by the master-down interval, if `claim` may come from another VRRP daemon.
    pub(super) fn defer_to_unadvertised_master(
        &mut self,
        claim: AddressClaim,
        context: &Context<'_>,
    ) {
        let now = context.now;
        // Without a daemon, a director's answer is the fleet's own, and must not delay a failover.
        if !self.may_have_unadvertised_master(now)
            || !(self.history.has_seen_daemon || self.addresses.is_last_claim_from_outside)
        {
            return;
        }
        let next_probe_at = now.after(PROBE_INTERVAL);
        let expires_at =
            next_probe_at.after(self.coexist.master_down_interval(self.vip.vrrp.advert_interval));
        self.unadvertised_master =
            Some(UnadvertisedMaster { address: claim.address, next_probe_at, expires_at });
        self.coexist.wait_until(expires_at);
        self.fallback.delay_takeover(expires_at);
    }

    /// Whether the first claim is postponed beyond the last answer of a host that sends no adverts.
    pub const fn waits_for_unadvertised_backup(&self) -> bool {
        self.unadvertised_master.is_some()
    }

    pub(super) fn unadvertised_master_deadline(&self) -> Option<Mono> {
        self.unadvertised_master.map(|master| master.next_probe_at)
    }

    /// Keeps probing while the claim is postponed, so that the wait starts when the answers end.
    pub(super) fn probe_unadvertised_master(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        let Some(master) = self.unadvertised_master.take_if(|it| it.next_probe_at <= now) else {
            return;
        };
        if now < master.expires_at && self.may_have_unadvertised_master(now) {
            context.emit(GroupEffect::Probe(master.address));
            let next_probe_at = now.after(PROBE_INTERVAL);
            self.unadvertised_master = Some(UnadvertisedMaster { next_probe_at, ..master });
        }
    }

    fn may_have_unadvertised_master(&self, now: Mono) -> bool {
        self.defers()
            && !self.is_claimed()
            && self.foreign_master(now).is_none()
            && !self.hears_member(now)
    }
}
