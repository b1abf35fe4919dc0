//! What a director has seen of another holder.

use std::time::Duration;

use super::probe_test::ProbeTest;
use crate::time::Mono;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct HolderEvidence {
    /// The start of the takeover timers.
    pub(super) seen_at: Mono,
    /// Cleared if adverts turn out not to reach this node.
    pub(super) last_advert: Option<LastAdvert>,
    /// Whether the last advert had priority 0.
    pub(super) has_resigned: bool,
    /// Set only while missing heartbeats would justify an early takeover.
    pub(super) last_heartbeat_at: Option<Mono>,
    pub(super) probe_test: ProbeTest,
    /// How often a stall of this node has restarted the takeover timers since the holder was last heard.
    pub(super) timer_restarts: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct LastAdvert {
    pub(super) at: Mono,
    /// Whether the sender is a member that has lowered its priority because of a fault.
    pub(super) is_unfit: bool,
}

impl HolderEvidence {
    pub(super) fn new(now: Mono) -> Self {
        Self {
            seen_at: now,
            last_advert: None,
            has_resigned: false,
            last_heartbeat_at: None,
            probe_test: ProbeTest::default(),
            timer_restarts: 0,
        }
    }

    /// Records an advert. If the last heartbeat is older than `heartbeat_timeout`, the holder is alive without them,
    /// so their absence justifies no early takeover.
    pub(super) fn record_advert(&mut self, now: Mono, is_unfit: bool, heartbeat_timeout: Duration) {
        self.last_advert = Some(LastAdvert { at: now, is_unfit });
        (self.has_resigned, self.timer_restarts) = (false, 0);
        self.last_heartbeat_at.take_if(|last| now.since(*last) > heartbeat_timeout);
    }

    /// Discards the grounds for an early takeover, because this node is now the holder.
    pub(super) fn forget(&mut self) {
        (self.probe_test, self.last_heartbeat_at, self.has_resigned) =
            (ProbeTest::default(), None, false);
        self.timer_restarts = 0;
    }
}
