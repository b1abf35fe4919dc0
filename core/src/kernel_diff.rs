//! Computes the operations that turn the observed kernel state into the desired state.
//!
//! The inputs are the [`Observed`] state, the desired [`NodePlan`] and the ownership record ([`Owned`]). The output is
//! an ordered list of operations, each with a reason. Operations are fully specified, so executing them needs no
//! further decisions.
//!
//! The modules here define the data types, and `diff/` compares them.
//!
//! This is not `lvsctl plan`, which is [`change_preview`](crate::change::preview). The desired state comes from
//! [`kernel_target`](crate::kernel_target).

pub(crate) mod action;
mod addresses_and_sysctls;
mod conntrack;
mod desired_kernel_state;
pub(crate) mod diff;
pub mod firewall_marks;
pub mod forwarding;
pub mod hash_schedulers;
pub mod ip_forwarding;
pub mod ipvs_settings;
mod ipvs_table;
mod left_behind;
mod observed_kernel_state;
pub mod restore_ipvs_table;
mod router_advertisements;

pub use action::{Action, GlobalsAction, HostAction, MarksAction, Op, PathAction, TableAction};
pub(crate) use addresses_and_sysctls::Want;
pub(crate) use addresses_and_sysctls::arp_sysctls;
pub use addresses_and_sysctls::{Address, LOOPBACK, SettingChange, Sysctl};
pub use conntrack::{
    CONNTRACK_SYSCTL, CONNTRACK_TABLE, ConntrackAction, ConntrackRules, ObservedConntrack,
    Selector, SourceNatRule,
};
pub(crate) use desired_kernel_state::{DirectorSettings, Fnv1a};
pub use desired_kernel_state::{NodePlan, RealServerConfig};
pub use diff::{
    Failed, Plan, address_faults, arp_fault, batches, blocks, diff, diff_within, director_fault,
    real_server_fault, teardown,
};
pub use ipvs_settings::{Globals, SyncDaemon, SyncRole, Timeout};
pub use ipvs_table::{
    Counters, Destination, Extent, Method, ServiceKey, ServiceSpec, Table, VirtualService,
};
pub use left_behind::left_behind;
pub use observed_kernel_state::{Found, Observed, Owned};
pub use router_advertisements::{IPV6_FORWARDING_SYSCTL, Ipv6Uplinks, advertisement_sysctls};
