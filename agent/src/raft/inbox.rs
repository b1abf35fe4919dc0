//! The raft thread's queue.
//!
//! Only peers' messages are limited: directives must not be lost, and a caller that proposes waits for its answer.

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

/// Further messages of peers are dropped. Raft sends them again.
const MOST_MESSAGES: usize = 4096;

/// What the lease thread tells Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directive {
    /// Permits the step with this ticket.
    Pass(u64),
    /// Forbids the step with this ticket.
    Drop(u64),
    /// Campaign.
    Campaign,
    /// Step down from this term.
    StepDown {
        /// The term that is over for this node.
        term: u64,
    },
    /// Hand the leadership of this term over, and step down from it in any case.
    HandOver {
        /// The term that is over for this node.
        term: u64,
        /// The successor.
        to: NodeId,
    },
}

/// What can be put into the queue.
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
    Write(Write, oneshot::Sender<bool>),
    Priority(i64),
    Unreachable(NodeId),
    Position(oneshot::Sender<LogPosition>),
    /// Another director asks for consent.
    Consent(NodeId, LogPosition, oneshot::Sender<Result<(), Objection>>),
    /// The others have consented to a log that ended there.
    LeadAlone(LogPosition),
    StopCampaigning,
    Retire,
    Stop,
}

/// A write outside Raft's protocol. The answer says whether it was made.
#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    Sync,
    Exclude(NodeId),
    ForceSoleVoter(NodeId),
}

/// The sending end.
#[derive(Clone, Debug)]
pub(super) struct Inbox {
    queue: mpsc::Sender<Job>,
    waiting: Arc<AtomicUsize>,
    proposer: u64,
    requests: Arc<AtomicU64>,
}

/// The raft thread's end.
#[derive(Debug)]
pub(super) struct Outlet {
    pub(super) queue: mpsc::Receiver<Job>,
    waiting: Arc<AtomicUsize>,
}

/// Makes a queue. The proposer's number marks this process' entries in the log.
pub(super) fn inbox(proposer: u64) -> (Inbox, Outlet) {
    let (sender, receiver) = mpsc::channel();
    let waiting = Arc::new(AtomicUsize::new(0));
    let inbox =
        Inbox { queue: sender, waiting: Arc::clone(&waiting), proposer, requests: Arc::default() };
    (inbox, Outlet { queue: receiver, waiting })
}

impl Inbox {
    /// Queues a job. Never blocks. Once the thread has ended the job is dropped, and with it the sender of its answer.
    pub(super) fn put(&self, job: Job) {
        // If the thread has ended, the caller sees that its answer's sender was dropped.
        drop(self.queue.send(job));
    }

    pub(super) fn put_messages(&self, messages: Vec<Message>) {
        let count = messages.len();
        if self.waiting.fetch_add(count, Ordering::Relaxed) + count > MOST_MESSAGES {
            self.waiting.fetch_sub(count, Ordering::Relaxed);
            tracing::debug!(count, "the Raft thread is overloaded; messages dropped");
            return;
        }
        self.put(Job::Messages(messages));
    }

    /// Who proposes, and the number of a new request.
    pub(super) fn next_request(&self) -> (u64, u64) {
        (self.proposer, self.requests.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

impl Outlet {
    /// Messages were taken out.
    pub(super) fn took(&self, messages: usize) {
        self.waiting.fetch_sub(messages, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_messages_is_dropped_and_verdicts_never_are() {
        let (inbox, outlet) = inbox(1);
        for _ in 0..MOST_MESSAGES + 10 {
            inbox.put_messages(vec![Message::default()]);
        }
        inbox.put(Job::Directive(Directive::Campaign));
        assert_eq!(outlet.queue.try_iter().count(), MOST_MESSAGES + 1);
        outlet.took(MOST_MESSAGES);
        inbox.put_messages(vec![Message::default()]);
        assert_eq!(outlet.queue.try_iter().count(), 1);
    }
}
