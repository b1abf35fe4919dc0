//! When each step of a failover happened, as the new holder saw it.
//!
//! The lease thread only notes moments here. Another task makes a trace of them afterwards.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;

/// One failover to this node. The moments are in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The holder before.
    pub from: NodeId,
    /// It, or its guard, said that it had stopped. Otherwise it fell silent.
    pub released: bool,
    /// Its last beat arrived.
    pub beat: Mono,
    /// This node's promise to it ended.
    pub free: Mono,
    /// This node was elected, and had its lease.
    pub won: Mono,
    /// Its forwarding table was in place.
    pub claimed: Mono,
    /// The last gratuitous ARP or neighbour advertisement of the claim left.
    pub announced: Mono,
}

/// Gathers the moments of the next one.
#[derive(Debug, Default)]
pub(super) struct Stopwatch {
    so_far: Option<Takeover>,
    announcing: bool,
}

impl Stopwatch {
    /// A holder's beat has arrived, and this node has promised until then.
    pub(super) fn beat(&mut self, from: NodeId, now: Mono, until: Mono) {
        let so_far = Takeover {
            from,
            released: false,
            beat: now,
            free: until,
            won: now,
            claimed: now,
            announced: now,
        };
        *self = Self { so_far: Some(so_far), announcing: false };
    }

    pub(super) fn released(&mut self, now: Mono) {
        if let Some(so_far) = &mut self.so_far {
            (so_far.released, so_far.free) = (true, now);
        }
    }

    pub(super) fn won(&mut self, now: Mono) {
        if let Some(so_far) = &mut self.so_far {
            (so_far.free, so_far.won) = (so_far.free.min(now), now);
        }
    }

    pub(super) fn claimed(&mut self, now: Mono) {
        if let Some(so_far) = &mut self.so_far {
            so_far.claimed = now;
            self.announcing = true;
        }
    }

    /// Whether only [`Self::finish`] is missing.
    pub(super) const fn is_announcing(&self) -> bool {
        self.announcing
    }

    /// The announcements are over; the last one left then.
    pub(super) fn finish(&mut self, last: Option<Mono>) -> Option<Takeover> {
        let so_far = std::mem::take(self).so_far?;
        let announced = last.map_or(so_far.claimed, |last| last.max(so_far.claimed));
        Some(Takeover { announced, ..so_far })
    }
}
