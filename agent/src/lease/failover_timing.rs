//! Timestamps of the steps of a failover, as observed by the new holder.
//!
//! The lease thread only records them. Another task turns them into a trace afterwards.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;

/// The timestamps of one failover to this node, in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Takeover {
    /// The previous holder.
    pub from: NodeId,
    /// Whether the previous holder or its guard sent RELINQUISH. Otherwise its heartbeats just stopped.
    pub released: bool,
    /// When the previous holder's last heartbeat arrived.
    pub beat: Mono,
    /// When this node's promise to the previous holder ended.
    pub free: Mono,
    /// When this node had won both the election and the lease.
    pub won: Mono,
    /// When this node's IPVS table was programmed and it claimed the VIPs.
    pub claimed: Mono,
    /// When the claim's last gratuitous ARP or neighbour advertisement was sent.
    pub announced: Mono,
}

/// Collects the timestamps of the next failover.
#[derive(Debug, Default)]
pub(super) struct TakeoverRecorder {
    takeover: Option<Takeover>,
    is_announcing: bool,
}

impl TakeoverRecorder {
    /// Restarts the recording at a holder's heartbeat. This node's promise expires at `promised_until`.
    pub(super) fn record_heartbeat(&mut self, from: NodeId, now: Mono, promised_until: Mono) {
        let takeover = Takeover {
            from,
            released: false,
            beat: now,
            free: promised_until,
            won: now,
            claimed: now,
            announced: now,
        };
        *self = Self { takeover: Some(takeover), is_announcing: false };
    }

    pub(super) fn record_relinquish(&mut self, now: Mono) {
        if let Some(takeover) = &mut self.takeover {
            (takeover.released, takeover.free) = (true, now);
        }
    }

    pub(super) fn record_lease_won(&mut self, now: Mono) {
        if let Some(takeover) = &mut self.takeover {
            (takeover.free, takeover.won) = (takeover.free.min(now), now);
        }
    }

    pub(super) fn record_claim(&mut self, now: Mono) {
        if let Some(takeover) = &mut self.takeover {
            takeover.claimed = now;
            self.is_announcing = true;
        }
    }

    /// Whether the VIPs are claimed and the recording waits for the last gratuitous ARP or neighbour advertisement.
    pub(super) const fn is_announcing(&self) -> bool {
        self.is_announcing
    }

    /// Ends the recording after the last announcement, and returns the failover's timestamps.
    pub(super) fn finish_recording(&mut self, last_announced_at: Option<Mono>) -> Option<Takeover> {
        let takeover = std::mem::take(self).takeover?;
        let announced = last_announced_at
            .map_or(takeover.claimed, |last_announced_at| last_announced_at.max(takeover.claimed));
        Some(Takeover { announced, ..takeover })
    }
}
