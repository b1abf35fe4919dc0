//! Configuration and startup errors of the lease thread.

use std::net::SocketAddr;
use std::path::PathBuf;

use lvsmesh_core::lease::Timing;
use lvsmesh_core::model::NodeId;

use super::commands::LeaseInputs;
use crate::crash_guard::Guard;
use crate::transport::lease_hmac::LeaseKey;

#[derive(Debug)]
pub struct LeaseThreadConfig {
    /// This node's ID.
    pub own: NodeId,
    /// The fleet's name.
    pub fleet: String,
    /// Raft's persisted term when the agent started.
    pub term: u64,
    /// Local address of the lease's UDP socket.
    pub listen: SocketAddr,
    /// The accepted HMAC keys for lease datagrams. The first one signs.
    pub keys: Vec<LeaseKey>,
    /// Timers from the `beat` section of `agent.toml`.
    pub timing: Timing,
    /// Directory of the promise record (`/run/lvsmesh`). It must exist, and must not survive a reboot.
    pub run_dir: PathBuf,
    /// Whether this node may have voted before. If so, and there is no promise record from this boot, it neither votes
    /// nor campaigns until any earlier promise must have expired.
    pub voted_before: bool,
    /// Whether to request `SCHED_RR` and locked memory. Without permission, the thread warns and runs without them.
    pub realtime: bool,
    /// Whether to use the eBPF egress filter, where available. It drops VIP announcements after the lease expires.
    pub gate: bool,
    /// The guard process, which cleans up after a crash. `None` only on nodes that never hold the VIPs.
    pub guard: Option<Guard>,
    /// The sending end of the thread's own command queue.
    pub inputs: LeaseInputs,
}

/// Why the lease thread could not start.
#[derive(Debug, thiserror::Error)]
pub enum LeaseStartError {
    #[error("cannot open the lease socket on {address}")]
    Bind {
        /// The value of `listen.lease`.
        address: SocketAddr,
        source: std::io::Error,
    },
    #[error("cannot open the lease promise file {}", path.display())]
    Promise { path: PathBuf, source: std::io::Error },
    /// A clock, the netlink socket or a thread is unavailable.
    #[error("cannot start the lease thread: {what}")]
    System { what: &'static str, source: std::io::Error },
}
