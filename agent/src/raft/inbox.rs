//! The Raft thread's job queue.
//!
//! Only peer messages are bounded: directives must not be lost, and proposers wait for their replies anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc;

use lvsmesh_core::command::Outcome;
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::sole_voter::{LogPosition, Objection};
use raft::eraftpb::Message;
use tokio::sync::oneshot;

use super::error::ProposeError;

/// Maximum number of queued peer messages. Further ones are dropped, and Raft retransmits them.
const MAX_QUEUED_MESSAGES: usize = 4096;

/// A command from the lease thread to the Raft thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directive {
    /// Perform the gated step with this ticket.
    Pass(u64),
    /// Discard the gated step with this ticket.
    Drop(u64),
    /// Start an election.
    Campaign,
    /// Step down, if still in `term`.
    StepDown { term: u64 },
    /// Transfer leadership of `term`, and step down even if the transfer fails.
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
    /// All other directors have consented to a log that ends at this position.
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
}

/// The sending half of the queue.
#[derive(Clone, Debug)]
pub(super) struct Inbox {
    queue: mpsc::Sender<Job>,
    queued_messages: Arc<AtomicUsize>,
    proposer_id: u64,
    last_request_id: Arc<AtomicU64>,
}

/// The receiving half of the queue, owned by the Raft thread.
#[derive(Debug)]
pub(super) struct InboxReceiver {
    pub(super) queue: mpsc::Receiver<Job>,
    queued_messages: Arc<AtomicUsize>,
}

/// Creates the queue. `proposer_id` identifies this process's entries in the log.
pub(super) fn new_inbox(proposer_id: u64) -> (Inbox, InboxReceiver) {
    let (sender, receiver) = mpsc::channel();
    let queued_messages = Arc::new(AtomicUsize::new(0));
    let inbox = Inbox {
        queue: sender,
        queued_messages: Arc::clone(&queued_messages),
        proposer_id,
        last_request_id: Arc::default(),
    };
    (inbox, InboxReceiver { queue: receiver, queued_messages })
}

impl Inbox {
    /// Queues a job without blocking. If the thread has exited, the job is dropped, which closes its reply channel.
    pub(super) fn send(&self, job: Job) {
        drop(self.queue.send(job));
    }

    pub(super) fn send_messages(&self, messages: Vec<Message>) {
        let count = messages.len();
        if self.queued_messages.fetch_add(count, Ordering::Relaxed) + count > MAX_QUEUED_MESSAGES {
            self.queued_messages.fetch_sub(count, Ordering::Relaxed);
            tracing::debug!(count, "the Raft thread is overloaded; messages dropped");
            return;
        }
        self.send(Job::Messages(messages));
    }

    /// Returns the proposer ID and a new request ID.
    pub(super) fn next_request(&self) -> (u64, u64) {
        (self.proposer_id, self.last_request_id.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

impl InboxReceiver {
    /// Frees the queue capacity of `count` received messages.
    pub(super) fn release_capacity(&self, count: usize) {
        self.queued_messages.fetch_sub(count, Ordering::Relaxed);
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
        receiver.release_capacity(MAX_QUEUED_MESSAGES);
        inbox.send_messages(vec![Message::default()]);
        assert_eq!(receiver.queue.try_iter().count(), 1);
    }
}
