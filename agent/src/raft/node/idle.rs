//! Reduces the work of an idle node: its caller sleeps through ticks that do nothing, and followers respond to only
//! some heartbeats.
//!
//! A node that cannot hold campaigns, and the standby of a pair counts the quorum as lost, after one promise without a
//! sign of the leader. So heartbeats are rare only while the lease's own reach every voter.

use lvsmesh_core::model::NodeId;
use raft::Progress;
use raft::eraftpb::{Message, MessageType};

use super::{
    COMMIT_PERSIST_DELAY_TICKS, HEARTBEAT_TICKS, LEADER_SILENT_TICKS, Node, NodeInput,
    PEER_ACTIVE_TICKS,
};
use crate::raft::storage::LogStore;

/// Maximum ticks in one sleep, unless the lease is steady. Longer than a heartbeat interval, so that only the leader's
/// messages wake a follower. Shorter than [`LEADER_SILENT_TICKS`], because a sleeping node cannot notice its own pause.
const MAX_SLEEP_TICKS: u64 = (HEARTBEAT_TICKS as u64 + LEADER_SILENT_TICKS) / 2;

/// Interval of heartbeats while the lease is steady and no log is behind.
pub(super) const SLOW_HEARTBEAT_TICKS: u64 = 50;

/// Time after a follower's last message from which heartbeats request a response, as every third one of the usual rate
/// does. This much of [`PEER_ACTIVE_TICKS`] may already have passed when a follower stalls.
const REQUEST_RESPONSE_AFTER_TICKS: u64 = 5 * HEARTBEAT_TICKS as u64 / 2;

/// Context of a heartbeat that needs no response. raft-rs copies it into the response, which the follower then drops.
/// An older follower sends that response, and raft-rs ignores the unknown context.
const NO_RESPONSE_NEEDED: &[u8] = b"idle";

/// Returns whether `message` responds to a heartbeat that needs no response.
pub(super) fn is_unneeded_response(message: &Message) -> bool {
    message.msg_type() == MessageType::MsgHeartbeatResponse && message.context == NO_RESPONSE_NEEDED
}

impl<S: LogStore> Node<S> {
    /// Returns the number of ticks up to and including the next one that can have an effect. The caller may hold back
    /// the earlier ones, but must feed those that have elapsed before any other input. Valid from a [`Node::flush`]
    /// until the next input.
    pub(crate) fn ticks_until_due(&self) -> u64 {
        let is_status_outdated =
            self.status_key.is_none() || (self.is_leader() && self.has_input_since_tick);
        if is_status_outdated || self.handover_term.is_some() {
            return 1;
        }
        let persist_at = self.unsaved_since_tick.map(|since| since + COMMIT_PERSIST_DELAY_TICKS);
        let leader_due_at = self.is_leader().then(|| self.next_heartbeat_or_peer_timeout());
        let due_at =
            self.snapshot_deadlines.values().copied().chain(persist_at).chain(leader_due_at).min();
        let max_sleep = if self.is_steady { SLOW_HEARTBEAT_TICKS * 3 / 2 } else { MAX_SLEEP_TICKS };
        due_at.unwrap_or(u64::MAX).saturating_sub(self.ticks).clamp(1, max_sleep)
    }

    /// Sends the heartbeats that are due, and the first one of the usual rate at once.
    pub(super) fn tick_leader(&mut self) {
        let last_slow_heartbeat = self.slow_heartbeat_tick.take();
        if self.may_send_few_heartbeats() {
            let last = last_slow_heartbeat.unwrap_or(self.ticks);
            let is_due = self.ticks >= last + SLOW_HEARTBEAT_TICKS;
            self.slow_heartbeat_tick = Some(if is_due { self.ticks } else { last });
            if is_due {
                self.raw.ping();
            }
        } else {
            // A new entry has just been sent instead.
            if last_slow_heartbeat.is_some() && !self.is_steady {
                self.raw.ping();
            }
            self.raw.tick();
        }
    }

    fn may_send_few_heartbeats(&self) -> bool {
        let raft = &self.raw.raft;
        let is_behind = |(id, progress): (&u64, &Progress)| {
            progress.matched < raft.raft_log.last_index()
                && (raft.prs().conf().voters().contains(*id)
                    || self.is_recently_active(NodeId(*id)))
        };
        self.is_steady && self.handover_term.is_none() && !raft.prs().iter().any(is_behind)
    }

    /// Returns the current interval of this leader's heartbeats, in ticks.
    pub(super) const fn heartbeat_interval(&self) -> u64 {
        if self.slow_heartbeat_tick.is_some() {
            SLOW_HEARTBEAT_TICKS
        } else {
            HEARTBEAT_TICKS as u64
        }
    }

    /// Returns the next tick at which this leader sends heartbeats, or stops counting a peer as active.
    fn next_heartbeat_or_peer_timeout(&self) -> u64 {
        let until_heartbeat = HEARTBEAT_TICKS.saturating_sub(self.raw.raft.heartbeat_elapsed());
        let heartbeat_at = self
            .slow_heartbeat_tick
            .map_or(self.ticks + until_heartbeat as u64, |last| last + SLOW_HEARTBEAT_TICKS);
        self.peer_seen_ticks
            .values()
            .map(|seen_at| seen_at + PEER_ACTIVE_TICKS + 1)
            .filter(|timeout_at| *timeout_at > self.ticks)
            .fold(heartbeat_at, u64::min)
    }

    /// Records whether `input` may change the parts of a leader's status that only a tick refreshes.
    pub(super) fn record_input(&mut self, input: &NodeInput) {
        let is_routine = matches!(input, NodeInput::Message(message)
            if message.msg_type() == MessageType::MsgHeartbeatResponse
                && self.is_recently_active(NodeId(message.from)));
        if !is_routine {
            self.has_input_since_tick = !matches!(input, NodeInput::Tick);
        }
    }

    /// Marks `heartbeat` as needing no response if its recipient has the whole log and has just sent a message. Any
    /// other follower must respond, because that triggers retransmissions.
    pub(super) fn waive_response_if_idle(&self, heartbeat: &mut Message) {
        let raft = &self.raw.raft;
        let is_caught_up = raft.prs().get(heartbeat.to).is_some_and(|progress| {
            progress.matched == raft.raft_log.last_index() && !progress.is_paused()
        });
        let was_just_heard = self
            .peer_seen_ticks
            .get(&heartbeat.to)
            .is_some_and(|seen_at| self.ticks < seen_at + REQUEST_RESPONSE_AFTER_TICKS);
        if is_caught_up && was_just_heard {
            heartbeat.context = NO_RESPONSE_NEEDED.to_vec();
        }
    }
}
