//! The replicated log. The rest of the agent accesses it through [`RaftHandle`].
//!
//! Inputs: proposals, peer messages and directives from the lease thread. Outputs: the applied state, the Raft status,
//! and vote gate requests for the lease thread.
//!
//! ```text
//!   RaftHandle ─ inbox ─▶ driver (thread "raft") ─▶ node ─▶ storage (redb)
//!       ▲                   │       │        └─ watch<Applied>, watch<RaftStatus>
//!       └ deliver,          │       └─▶ NotifyLease: Gate, Raft, Voters, LeaderHeard, Applied
//!         send_directive    └─▶ transport ═ Peer.Raft ═▶ peers
//! ```

pub mod applied_index;
mod command_name;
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
pub use driver::{NotifyLease, Outbound};
pub use error::{BadBatch, ProposeError, RaftError};
pub use handle::RaftHandle;
pub use inbox::Directive;
pub use status::{Applied, RaftStatus};

/// Startup configuration of the Raft thread.
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// Path of the log, created by `initial_log::bootstrap_with_document` or [`initial_log::join`].
    pub log: PathBuf,
    /// Election priority. A voter with a higher priority rejects this node unless this node's log is newer.
    pub priority: i64,
}

/// Opens the log, restores the state and starts the Raft thread. The returned handle already has the restored state.
///
/// The thread exits after [`RaftHandle::shutdown`] or a fatal error, which closes the handle's channels. A failed log
/// write is retried until it succeeds; see [`RaftHandle::fault`].
///
/// # Errors
///
/// If the log cannot be opened or read, or the thread cannot be spawned.
pub fn spawn(
    config: &RaftConfig,
    applied_index: AppliedIndex,
    notify_lease: NotifyLease,
    outbound: impl Outbound,
) -> Result<(RaftHandle, JoinHandle<Result<(), RaftError>>), RaftError> {
    let store = storage::RedbStore::open_allowing_read_only(&config.log)?;
    disk_health::check_not_regressed(&store)?;
    driver::spawn(
        store,
        Some(applied_index),
        config.priority,
        driver::Compaction::default(),
        notify_lease,
        outbound,
    )
}
