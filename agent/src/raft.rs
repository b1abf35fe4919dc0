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

pub(crate) mod applied_index;
mod command_name;
mod disk_health;
mod driver;
mod error;
mod handle;
mod inbox;
pub(crate) mod initial_log;
pub mod node;
mod sole_voter_record;
mod state_machine;
mod status;
pub mod storage;
pub mod transport;

use std::path::Path;
use std::thread::JoinHandle;

use applied_index::AppliedIndex;
pub(crate) use disk_health::{HUNG_WRITE_TIMEOUT, clear_regressed, is_regressed};
pub(crate) use driver::{NotifyLease, Outbound};
pub(crate) use error::{ProposeError, RaftError};
pub(crate) use handle::RaftHandle;
pub(crate) use inbox::Directive;
use lvsmesh_core::state::State;
use state_machine::StateMachine;
pub use status::{Applied, RaftStatus};
use storage::{LogStore, RedbStore};

/// Opens the log for [`spawn`].
///
/// # Errors
///
/// If the log cannot be opened, or has lost entries.
pub(crate) fn open_log(path: &Path) -> Result<RedbStore, RaftError> {
    let store = RedbStore::open_allowing_read_only(path)?;
    disk_health::check_not_regressed(&store)?;
    Ok(store)
}

/// Returns the state after the stored entry `last`, as a starting agent would restore it.
///
/// # Errors
///
/// If the log cannot be read or decoded.
pub(crate) fn stored_state(store: &impl LogStore, last: u64) -> Result<State, RaftError> {
    let mut machine = StateMachine::default();
    machine.replay(node::read_stored_log(store, last)?, u64::MAX)?;
    Ok(machine.state().clone())
}

/// Restores the state and starts the Raft thread. The returned handle already has the restored state.
///
/// The thread exits after [`RaftHandle::shutdown`] or a fatal error, which closes the handle's channels. A failed log
/// write is retried until it succeeds; see [`RaftHandle::fault`].
///
/// # Errors
///
/// If the log cannot be read, or the thread cannot be spawned.
pub fn spawn(
    store: RedbStore,
    applied_index: AppliedIndex,
    notify_lease: NotifyLease,
    outbound: impl Outbound,
) -> Result<(RaftHandle, JoinHandle<Result<(), RaftError>>), RaftError> {
    driver::spawn(
        store,
        Some(applied_index),
        0,
        driver::Compaction::default(),
        notify_lease,
        outbound,
    )
}
