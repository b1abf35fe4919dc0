//! Routed VIP groups: every director announces them to a router, which spreads the traffic.
//!
//! A director without contact to a leader cannot distinguish its own isolation from the loss of the majority. It
//! therefore lowers its route's preference to *spare* instead of withdrawing the route. The router prefers *ready*
//! directors, and uses all spare ones if none is ready. See ADR 0014.

mod announcer;
mod bgp_sessions;
mod directors;
mod forwarding;
mod hash_order;
mod kernel_state_lag;
mod packet_meter;
#[cfg(test)]
mod tests;

pub use announcer::{Announcer, Decision, Inputs};
pub use bgp_sessions::{Bfd, ExportMonitor, Session};
pub use directors::{
    Director, by_seniority, directors, has_other_ready_director, is_last, route_without,
};
pub use forwarding::{GroupTable, inspect};
pub use hash_order::{OrderRank, OrderSurvey};
pub use kernel_state_lag::{Freshness, MAX_STALENESS};
pub use packet_meter::{PacketCounters, PacketMeter, PacketRate};
