//! Copies the holder's IPVS connections to the standbys.
//!
//! ```text
//! holder's kernel ─ master daemon on lo ─► agent ═ gRPC ═► agent ─ backup daemon on lo ─► standby's kernel
//!                   /proc/net/ip_vs_conn ──┘
//! ```
//!
//! The reconciler runs the daemons, and publishes this director's [`CopyRoles`]. On a holder, [`run`] keeps one `link`
//! to each standby, which [`receive`] serves there. [`lvsmesh_core::connection_copy`] makes the decisions.

mod handover;
mod injector;
mod kernel_stream;
mod link;
mod receiver;
mod sender;
mod standby_state;
mod table_reader;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lvsmesh_core::connection_copy::{CopiedTable, Legacy, Takeovers};
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::copy_roles::{CopyHost, CopyRoles};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::status::CopyState;
use lvsmesh_proto::internal::v1 as wire;
pub(crate) use receiver::receive;
pub(crate) use sender::run;
use standby_state::StandbyState;
use tokio::sync::{Mutex, watch};

/// What the reconciler, the two ends of the copy and the status share. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct ConnectionCopy(Arc<Shared>);

impl std::ops::Deref for ConnectionCopy {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

/// The contents of a [`ConnectionCopy`].
#[derive(Debug, Default)]
pub struct Shared {
    // From the reconciler.
    pub(crate) roles: watch::Sender<CopyRoles>,
    pub(crate) table: watch::Sender<CopiedTable>,
    pub(crate) takeovers: watch::Sender<Takeovers>,
    /// What the last plan assumed about this machine.
    pub(crate) host: watch::Sender<CopyHost>,
    /// When this director took over each copied group that it holds.
    pub(crate) held_since: watch::Sender<BTreeMap<String, Mono>>,

    // From the sender.
    standbys: watch::Sender<BTreeMap<NodeId, StandbyState>>,
    /// Counts the times that the master daemon was found silent.
    pub(crate) master_restarts: watch::Sender<u8>,
    /// When the last planned move began.
    moved_at: watch::Sender<Option<Mono>>,

    // From the receivers.
    /// By VIP group: the stream through which this director has all connections of the holder, and what it knows.
    legacies: watch::Sender<BTreeMap<String, (u64, Legacy)>>,
    /// The groups of the stream that ended last, and the time of its last record.
    ended_stream: watch::Sender<(BTreeSet<String>, Mono)>,

    injector: Mutex<injector::Injector>,
    /// Locked while the kernel's table is read.
    table_reader: Arc<Mutex<()>>,
}

impl Shared {
    /// Returns what this director has inherited with `group`, and forgets it.
    pub(crate) fn take_legacy(&self, group: &str) -> Option<Legacy> {
        let mut legacy = None;
        self.legacies.send_modify(|all| legacy = all.remove(group));
        legacy.map(|(_, legacy)| legacy)
    }

    /// Whether a standby of this director can never get its connections.
    pub(crate) fn lacks_receiver(&self) -> bool {
        self.standbys.borrow().values().any(|it| it.state() == CopyState::Unavailable)
    }

    /// Whether this director's table may lack idle connections, because it took over without a copy.
    pub(crate) fn may_lack_connections(&self) -> bool {
        raw_now() < self.takeovers.borrow().uncertain_until()
    }

    /// Returns how much of this director's connections `standby` has, or `None` if none are copied to it.
    pub(crate) fn state_of(&self, standby: NodeId) -> Option<CopyState> {
        self.standbys.borrow().get(&standby).map(StandbyState::state)
    }

    /// Returns the services whose entries on this director are copies.
    pub(crate) fn received_services(&self) -> BTreeSet<ServiceKey> {
        let roles = self.roles.borrow().clone();
        if roles.receiving_obstacle.is_some() {
            return BTreeSet::new();
        }
        self.table.borrow().services_except(&roles.held).copied().collect()
    }

    /// Returns the state of each standby, for this node's report. There is none after the last tenure.
    pub(crate) fn report(&self) -> Vec<wire::StandbyCopy> {
        if self.roles.borrow().held.is_empty() {
            return Vec::new();
        }
        self.standbys.borrow().iter().map(|(id, standby)| standby.to_wire(*id)).collect()
    }
}
