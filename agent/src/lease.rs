//! The lease thread: the only thread that sends ARP, neighbour advertisements and VRRP adverts, and that claims and
//! releases VIPs. It is a plain OS thread.
//!
//! *Inputs*: [`LeaseCommand`]s from the rest of the agent, lease datagrams, and packets from the VIPs' segments.
//! *Outputs*: [`Tenure`] and [`LeaseStatus`], directives to Raft, packets, and address changes.
//!
//! | file | contents |
//! |---|---|
//! | `thread.rs`, `thread/` | the event loop, and the effects of the state machine ([`lvsmesh_core::lease`]) |
//! | `vip_group.rs`, `vip_group/` | one VIP group: claim and release, foreign masters, holding without a quorum |
//! | `sockets.rs`, `interface.rs`, `arp_responder.rs` | a group's sockets and packets |
//! | `address_renewal.rs`, `report_inbox.rs` | addresses on interfaces; received fitness reports |
//! | `egress_filter.rs` | the eBPF filter that enforces the lease's expiry in the kernel |
//! | `failover_timing.rs` | timestamps of a failover, for its trace |
//! | `advert_schedule.rs`, `clock.rs` | send times; the clock and suspend detection |
//! | `persisted_lease_promise.rs`, `realtime.rs` | the promise record; CPU priority |

mod address_renewal;
mod advert_mismatch;
mod advert_schedule;
mod arp_responder;
mod clock;
mod commands;
mod config;
mod counters;
mod egress_filter;
mod failover_timing;
mod handle;
mod interface;
mod persisted_lease_promise;
mod realtime;
mod report_inbox;
mod sockets;
mod status;
#[cfg(test)]
#[cfg(feature = "privileged")]
mod tests;
mod thread;
mod vip_group;

pub use advert_mismatch::Reason;
pub use commands::{LeaseCommand, LeaseInputs, LeaseReceiver, WithoutQuorum, queue};
pub use config::{LeaseStartError, LeaseThreadConfig};
pub use counters::Counters;
pub use egress_filter::remove_egress_filters;
pub use failover_timing::Takeover;
pub use handle::LeaseHandle;
pub use realtime::{Demotion, RealTimeHandle};
pub use status::{FilterFault, Foreign, LeaseStatus, Tenure, Unleased};
pub use thread::spawn;

pub use crate::released_paths::aliases::lease::*;
