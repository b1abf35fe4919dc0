//! The Raft thread's job queue.
//!
//! Only peer messages are bounded: directives must not be lost, and proposers wait for their replies anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc;

use lvsmesh_core::command::Outcome;
use lvsmesh_core::fleet::sole_voter::{LogPosition, Objection};
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use raft::eraftpb::Message;
use tokio::sync::oneshot;

use super::error::ProposeError;

/// Maximum number of queued peer messages. Further ones are dropped, and Raft retransmits them.
const MAX_QUEUED_MESSAGES: usize = 4096;

/// A command from the lease thread to the Raft thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directive {
    /// Perform the vote or campaign that is parked at the vote gate under this ticket.
    Pass(u64),
    /// Discard the vote or campaign that is parked at the vote gate under this ticket.
    Drop(u64),
    /// Start an election.
    Campaign,
    /// The lease's heartbeats have begun or ceased to show the leader to every voter.
    Steady(bool),
    /// Step down, if still in `term`.
    StepDown { term: u64 },
    /// Transfer leadership if still in `term`, and step down even if the transfer fails.
    HandOver {
        term: u64,
        /// The successor.
        to: NodeId,
    },
}

/// A request to the Raft thread.
#[derive(Debug)]
pub(super) enum Job {
    Messages(Vec<Message>),
    Directive(Directive),
    Propose {
        request: u64,
        data: Vec<u8>,
        reply: oneshot::Sender<Result<Outcome, ProposeError>>,
    },
    Change {
        request: u64,
        change: Change,
        reply: oneshot::Sender<Result<(), ProposeError>>,
    },
    Write(DirectWrite, oneshot::Sender<bool>),
    SetPriority(i64),
    Unreachable(NodeId),
    GetLastLogPosition(oneshot::Sender<LogPosition>),
    /// Another director requests consent to lead as sole voter.
    Consent(NodeId, LogPosition, oneshot::Sender<Result<(), Objection>>),
    /// Allow leading as sole voter: all other directors have consented to a log that ends at this position.
    LeadAlone(LogPosition),
    StopCampaigning,
    Retire,
    Stop,
}

/// A log write outside the Raft protocol. The reply is whether it was made.
#[derive(Clone, Copy, Debug)]
pub(super) enum DirectWrite {
    Sync,
    Exclude(NodeId),
    ForceSoleVoter(NodeId),
    DeclareDown(NodeId),
}

/// The sending half of the Raft thread's job queue.
#[derive(Clone, Debug)]
pub(super) struct Inbox {
    queue: mpsc::Sender<Job>,
    queued_message_count: Arc<AtomicUsize>,
    proposer_id: u64,
    last_request_id: Arc<AtomicU64>,
}

/// The receiving half of the Raft thread's job queue.
#[derive(Debug)]
pub(super) struct InboxReceiver {
    pub(super) queue: mpsc::Receiver<Job>,
    queued_message_count: Arc<AtomicUsize>,
}

/// Creates the queue. `proposer_id` identifies this process's entries in the log.
pub(super) fn new_inbox(proposer_id: u64) -> (Inbox, InboxReceiver) {
    let (sender, receiver) = mpsc::channel();
    let queued_message_count = Arc::new(AtomicUsize::new(0));
    let inbox = Inbox {
        queue: sender,
        queued_message_count: Arc::clone(&queued_message_count),
        proposer_id,
        last_request_id: Arc::default(),
    };
    (inbox, InboxReceiver { queue: receiver, queued_message_count })
}

impl Inbox {
    /// Queues a job without blocking. If the thread has exited, the job is dropped, which closes its reply channel.
    pub(super) fn send(&self, job: Job) {
        drop(self.queue.send(job));
    }

    pub(super) fn send_messages(&self, messages: Vec<Message>) {
        let count = messages.len();
        if self.queued_message_count.fetch_add(count, Ordering::Relaxed) + count
            > MAX_QUEUED_MESSAGES
        {
            self.queued_message_count.fetch_sub(count, Ordering::Relaxed);
            tracing::debug!(count, "the Raft thread is overloaded; messages dropped");
            return;
        }
        self.send(Job::Messages(messages));
    }

    /// Returns the proposer ID and a new request ID.
    pub(super) fn next_request_id(&self) -> (u64, u64) {
        (self.proposer_id, self.last_request_id.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

impl InboxReceiver {
    /// Frees the queue capacity of `count` received messages.
    pub(super) fn release_message_capacity(&self, count: usize) {
        self.queued_message_count.fetch_sub(count, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_drops_peer_messages_but_not_directives() {
        let (inbox, receiver) = new_inbox(1);
        for _ in 0..MAX_QUEUED_MESSAGES + 10 {
            inbox.send_messages(vec![Message::default()]);
        }
        inbox.send(Job::Directive(Directive::Campaign));
        assert_eq!(receiver.queue.try_iter().count(), MAX_QUEUED_MESSAGES + 1);
        receiver.release_message_capacity(MAX_QUEUED_MESSAGES);
        inbox.send_messages(vec![Message::default()]);
        assert_eq!(receiver.queue.try_iter().count(), 1);
    }
}
