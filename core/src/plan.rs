//! From what is and what should be to what to do.
//!
//! *In*: what a machine's kernel has ([`Observed`]), what it should have ([`NodePlan`]), the record of what is ours ([`Owned`]). *Out*:
//! operations in the order in which they may be performed, each with its reason, so specific that performing one needs no decision.
//!
//! The files here are the nouns; `diff/` compares them.

pub mod action;
mod addresses_and_sysctls;
mod desired_kernel_state;
pub(crate) mod diff;
pub mod firewall_marks;
pub mod forwarding;
pub mod hash_schedulers;
pub mod ipvs_settings;
mod ipvs_table;
mod observed_kernel_state;
pub mod restore_ipvs_table;

#[doc(hidden)]
pub use restore_ipvs_table as restore;

pub use action::{Action, GlobalsAction, HostAction, MarksAction, Op, PathAction, TableAction};
pub(crate) use addresses_and_sysctls::arp_sysctls;
pub use addresses_and_sysctls::{Address, LOOPBACK, Raised, Sysctl, Want};
pub use desired_kernel_state::{DirectorSide, NodePlan, RealServerSide};
pub use diff::{
    Failed, Plan, address_fault, arp_fault, batches, blocks, diff, diff_within, director_fault,
    real_server_fault, teardown,
};
pub use ipvs_settings::{Globals, SyncDaemon, SyncRole, Timeout};
pub use ipvs_table::{
    Counters, Destination, Extent, Method, ServiceKey, ServiceSpec, Table, VirtualService,
};
pub use observed_kernel_state::{Observed, Owned};

// Paths of earlier releases.
#[doc(hidden)]
pub use {crate::released_paths::plan::*, hash_schedulers as hashed};
