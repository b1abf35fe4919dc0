//! The lease thread: a plain OS thread that alone emits ARP, neighbour advertisements and adverts, and alone adds VIPs to interfaces and removes them.
//!
//! *In*: [`Order`]s from the rest of the agent, lease datagrams, what is heard on the VIPs' segments. *Out*: [`Tenure`] and [`LeaseStatus`], directives to
//! Raft, packets, addresses.
//!
//! | file | what |
//! |---|---|
//! | `thread.rs`, `thread/` | the loop, and the lease machine ([`lvsmesh_core::lease`]) with its effects |
//! | `vip_group.rs`, `vip_group/` | one VIP group: claimed or not, beside foreign masters, without a quorum |
//! | `sockets.rs`, `interface.rs`, `arp_responder.rs` | a group's sockets, and its packets |
//! | `address_renewal.rs`, `report_inbox.rs` | addresses on interfaces; fitness reports that have arrived |
//! | `egress_filter.rs` | the deadline in the packet path |
//! | `failover_timing.rs` | the moments of a failover, for its trace |
//! | `advert_schedule.rs`, `clock.rs`, `persisted_lease_promise.rs`, `realtime.rs` | when to send; time; promises on disk; scheduling priority |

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
pub use commands::{LeaseInputs, LeaseReceiver, Order, WithoutQuorum, queue};
pub use config::{LeaseStartError, LeaseThreadConfig};
pub use counters::Counters;
pub use egress_filter::remove_gates;
pub use failover_timing::Takeover;
pub use handle::LeaseHandle;
pub use realtime::{Demotion, Favoured};
pub use status::{Foreign, LeaseStatus, Tenure, Ungated, Unleased};
pub use thread::spawn;

// Names of earlier releases.
#[doc(hidden)]
pub use {crate::transport::lease_hmac::LeaseKey, LeaseStatus as Outlook};
