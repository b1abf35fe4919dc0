//! The lease thread: the only thread that sends ARP, neighbour advertisements and VRRP adverts, and that claims and
//! releases VIPs. It is a plain OS thread. [`lvsmesh_core::vip_engine`] makes all decisions; the thread moves packets
//! and calls the kernel.
//!
//! *Inputs*: [`LeaseCommand`]s from the rest of the agent, lease datagrams, and packets from the VIPs' segments.
//! *Outputs*: [`Tenure`] and [`LeaseStatus`], directives to Raft, packets, and address changes.
//!
//! | file | contents |
//! |---|---|
//! | `thread.rs`, `thread/` | the event loop: the engine's inputs and effects |
//! | `vip_group.rs`, `vip_group/` | one VIP group's addresses, packets and warnings |
//! | `segment.rs`, `interface.rs`, `arp_responder.rs` | the sockets that the groups of an interface share |
//! | `listening_sockets.rs` | the same sockets for groups on trial, which the lease thread never sees |
//! | `address_renewal.rs`, `report_inbox.rs` | addresses on interfaces; received fitness reports |
//! | `egress_filter.rs` | the eBPF filter that enforces the lease's expiry in the kernel |
//! | `failover_timing.rs`, `clock.rs` | timestamps of a failover, for its trace; the clock and suspend detection |
//! | `persisted_lease_promise.rs`, `realtime.rs` | the promise record; CPU priority |
//! | `work_budget.rs` | the time that one iteration may spend on single addresses |

mod address_probes;
mod address_renewal;
mod advert_mismatch;
mod advert_socket;
mod arp_responder;
mod clock;
mod commands;
mod config;
mod counters;
mod egress_filter;
mod failover_timing;
mod handle;
mod interface;
mod kept_prefixes;
mod listening_sockets;
mod own_removals;
mod persisted_lease_promise;
mod probe_inbox;
mod realtime;
mod report_inbox;
mod segment;
mod status;
#[cfg(test)]
#[cfg(feature = "privileged")]
mod tests;
mod thread;
mod vip_group;
mod work_budget;

pub(crate) use address_probes::probe_new_addresses;
pub(crate) use advert_mismatch::Reason;
pub use commands::queue;
pub(crate) use commands::{LeaseCommand, LeaseInputs, WithoutQuorum};
pub(crate) use config::{LeaseStartError, LeaseThreadConfig};
pub(crate) use egress_filter::remove_egress_filters;
pub(crate) use failover_timing::Release;
pub(crate) use failover_timing::Takeover;
pub use handle::LeaseHandle;
pub(crate) use listening_sockets::ListeningSockets;
pub(crate) use realtime::Demotion;
pub use realtime::RealTimeHandle;
pub(crate) use status::FilterFault;
pub use status::{GroupStatus, LeaseStatus, Tenure, Unleased};
pub use thread::spawn;

pub(crate) use crate::telemetry::vip_list::{format_addresses, format_vips};
