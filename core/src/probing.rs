//! What the leader does for the checks of all pools: whom it probes when, and what it tells the fleet. And what other directors make of the same real servers.

mod encapsulation;
mod forwarding_paths;
mod probe_location;
mod query;
mod routed_pools;
mod scheduler;
mod slow_start;
mod standby_results;
#[cfg(test)]
mod tests;

pub use encapsulation::wrap;
pub use forwarding_paths::ForwardingPath;
pub use probe_location::Delegate;
pub use query::{Query, direct_queries};
pub use routed_pools::{RoutedPool, of as routed_pools};
pub use scheduler::{Change, ProbeScheduler};
pub use slow_start::SlowStart;
pub use standby_results::{Differing, Opinion, Opinions};

// Names of earlier releases.
#[doc(hidden)]
pub use {ForwardingPath as Way, ProbeScheduler as Rounds, SlowStart as Easing};
