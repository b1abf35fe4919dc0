//! The last sign of another director as the holder of a set. It dates a failover, and decides nothing.

use std::time::Duration;

use super::engine::Engine;
use super::group::Group;
use crate::lease::Message;
use crate::model::{NodeId, SetName};
use crate::time::Mono;

/// For this long after a holder's heartbeats have expired, an advert may come from a standby that only probes.
const CONTEST_PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HolderSign {
    pub holder: NodeId,
    pub seen_at: Mono,
    /// When the holder released the set, or counts as dead.
    pub expires_at: Mono,
    pub has_released: bool,
}

impl Engine {
    /// Returns the last heartbeat of another holder of `set`, or its last advert if it has held without heartbeats.
    #[must_use]
    pub fn last_holder_sign(&self, set: &SetName) -> Option<HolderSign> {
        let heartbeat = self.named.sets.get(set).map_or(self.tenure.last_sign, |it| it.last_sign);
        let groups = self.groups().filter(|group| group.vip().failover_set == *set);
        let advert = groups.filter_map(Group::last_holder_sign).max_by_key(|it| it.seen_at);
        let (Some(heartbeat), Some(advert)) = (heartbeat, advert) else {
            return heartbeat.or(advert);
        };
        let is_goodbye = advert.has_released
            && advert.holder == heartbeat.holder
            && advert.seen_at >= heartbeat.seen_at;
        Some(if advert.seen_at > heartbeat.expires_at.after(CONTEST_PERIOD) {
            advert
        } else {
            HolderSign { has_released: heartbeat.has_released || is_goodbye, ..heartbeat }
        })
    }

    /// Records what a datagram, which the lease has processed, shows of the default set's holder.
    pub(super) fn record_lease_sign(&mut self, now: Mono, holder: NodeId, message: Message) {
        let promise = self.lease.promise().filter(|it| it.to == holder && it.until > now);
        if let (Message::Hold { .. }, Some(promise)) = (message, promise) {
            let expires_at = promise.until;
            self.tenure.last_sign =
                Some(HolderSign { holder, seen_at: now, expires_at, has_released: false });
        } else if let (Message::Relinquish { .. }, None, Some(sign)) =
            (message, promise, &mut self.tenure.last_sign)
            && sign.holder == holder
            && now < sign.expires_at
        {
            (sign.expires_at, sign.has_released) = (now, true);
        }
    }
}
