//! Routed VIP groups: every director announces them to a router, which spreads the traffic.
//!
//! A director that hears no leader cannot tell whether it alone is cut off or the majority is gone. So doubt makes its route worse and never
//! withdraws it: the router prefers directors that are ready, and uses all spare ones if there is none. See ADR 0014.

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
pub use directors::{Director, by_seniority, directors, is_last, is_relieved, route_without};
pub use forwarding::{GroupTable, inspect};
pub use hash_order::{OrderRank, OrderSurvey};
pub use kernel_state_lag::{Freshness, PATIENCE};
pub use packet_meter::{PacketCounters, PacketMeter, PacketRate};
