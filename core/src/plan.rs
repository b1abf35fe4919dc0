//! From what is and what should be to what to do.
//!
//! *In*: what a machine's kernel has ([`Observed`]), what it should have ([`NodePlan`]), the record of what is ours ([`Owned`]). *Out*:
//! operations in the order in which they may be performed, each with its reason, so specific that performing one needs no decision.
//!
//! The files here are the nouns; `diff/` compares them.

pub mod action;
mod addresses_and_sysctls;
mod desired_kernel_state;
mod diff;
pub mod forwarding;
pub mod hash_schedulers;
pub mod ipvs_settings;
pub mod marks;
mod observed;
pub mod restore;
mod table;

pub use action::{Action, GlobalsAction, HostAction, MarksAction, Op, PathAction, TableAction};
pub(crate) use addresses_and_sysctls::arp_sysctls;
pub use addresses_and_sysctls::{Address, LOOPBACK, Raised, Sysctl, Want};
pub use desired_kernel_state::{DirectorSide, NodePlan, RealServerSide};
pub use diff::{
    Failed, Plan, batches, blocks, diff, diff_within, director_fault, real_server_fault, teardown,
};
pub use ipvs_settings::{Globals, SyncDaemon, SyncRole, Timeout};
pub use observed::{Observed, Owned};
pub use table::{
    Counters, Destination, Extent, Method, ServiceKey, ServiceSpec, Table, VirtualService,
};

// Paths of earlier releases.
#[doc(hidden)]
pub use {
    crate::plan::forwarding as path, crate::plan::hash_schedulers as hashed,
    crate::plan::ipvs_settings as globals,
};
