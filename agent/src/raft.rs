//! The replicated log: [`RaftHandle`] is what the rest of the agent uses.
//!
//! *In*: proposals, peers' messages, the lease thread's directives. *Out*: the applied state, Raft's status, and requests that wait for the lease.
//!
//! ```text
//!   RaftHandle ─ inbox ─▶ driver (thread "raft") ─▶ node ─▶ storage (redb)
//!       ▲                   │       │        └─ watch<Applied>, watch<RaftStatus>
//!       └ deliver, direct   │       └─▶ TellLease: Gate, Raft, Voters, LeaderHeard, Applied
//!                           └─▶ transport ═ Peer.Raft ═▶ peers
//! ```

pub mod applied_index;
mod disk_health;
mod driver;
mod error;
mod handle;
mod inbox;
pub mod initial_log;
pub mod node;
mod sole_voter_record;
mod state_machine;
mod status;
pub mod storage;
pub mod transport;

use std::path::PathBuf;
use std::thread::JoinHandle;

use applied_index::AppliedIndex;
pub use disk_health::clear_regressed;
pub(crate) use disk_health::is_regressed;
pub use driver::{Outbound, TellLease};
pub use error::{BadBatch, ProposeError, RaftError};
pub use handle::RaftHandle;
pub use inbox::Directive;
pub use status::{Applied, RaftStatus};

// Paths of earlier releases.
#[doc(hidden)]
pub use {Directive as Verdict, initial_log as start};

/// What Raft needs to start.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// The log, made by [`initial_log::found`] or [`initial_log::join`].
    pub log: PathBuf,
    /// Voters with a higher priority do not vote for this node unless its log is newer than theirs.
    pub priority: i64,
}

/// Starts Raft: opens the log, restores the state, and starts the thread. The handle has the restored state when this returns.
///
/// The thread ends after [`RaftHandle::shutdown`], or with an error after which it would be unsafe to go on. Then the handle's channels are closed. A
/// failed write to the log is retried until it succeeds: see [`RaftHandle::fault`].
///
/// # Errors
///
/// If the log cannot be opened or read, or there is no thread to be had.
pub fn spawn(
    config: &RaftConfig,
    applied: AppliedIndex,
    lease: TellLease,
    outbound: impl Outbound,
) -> Result<(RaftHandle, JoinHandle<Result<(), RaftError>>), RaftError> {
    let store = storage::RedbStore::open_to_serve(&config.log)?;
    disk_health::check_not_regressed(&store)?;
    driver::spawn(
        store,
        Some(applied),
        config.priority,
        driver::Compaction::default(),
        lease,
        outbound,
    )
}
