//! What the lease thread starts with, and why it may not start.

use std::net::SocketAddr;
use std::path::PathBuf;

use lvsmesh_core::lease::Timing;
use lvsmesh_core::model::NodeId;

use super::commands::LeaseInputs;
use crate::crash_guard::Guard;
use crate::transport::lease_hmac::LeaseKey;

/// What the lease thread needs to start.
#[derive(Debug)]
pub struct LeaseThreadConfig {
    /// This node.
    pub own: NodeId,
    /// The fleet's name.
    pub fleet: String,
    /// Raft's durable term when the agent started.
    pub term: u64,
    /// Where its UDP socket listens.
    pub listen: SocketAddr,
    /// The fleet's keys, the one first that seals.
    pub keys: Vec<LeaseKey>,
    /// From the section `beat`.
    pub timing: Timing,
    /// Where the promise record lives; must exist and must not outlive a boot (`/run/lvsmesh`).
    pub run_dir: PathBuf,
    /// This node may have voted before. Without a promise record of this boot, the thread then promises nothing until every earlier promise has ended.
    pub voted_before: bool,
    /// Ask for `SCHED_RR` and locked memory. Without the permission the thread logs that, and runs without them.
    pub realtime: bool,
    /// Have the kernel drop packets that claim a VIP after the lease's end, where it can.
    pub gate: bool,
    /// Cleans up after this process. `None` only on nodes that never hold.
    pub guard: Option<Guard>,
    /// The sending end of the queue that the thread reads.
    pub inputs: LeaseInputs,
}

/// Why the lease thread could not start.
#[derive(Debug, thiserror::Error)]
pub enum LeaseStartError {
    /// The UDP socket.
    #[error("cannot open the lease socket on {address}")]
    Bind {
        /// `listen.lease`.
        address: SocketAddr,
        source: std::io::Error,
    },
    /// The promise record.
    #[error("cannot open the lease promise file {}", path.display())]
    Promise { path: PathBuf, source: std::io::Error },
    /// Clocks, netlink socket or thread.
    #[error("cannot start the lease thread: {what}")]
    System { what: &'static str, source: std::io::Error },
}
