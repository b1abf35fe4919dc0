//! Schedules the health check probes of all pools, reports health changes, and compares a standby's results with the
//! leader's.

mod encapsulation;
mod forwarding_paths;
mod probe_location;
mod probe_spec;
mod routed_pools;
mod routed_results;
mod scheduler;
mod second_opinion;
mod slow_start;
mod standby_results;
mod suspects;
#[cfg(test)]
mod tests;

pub use encapsulation::wrap;
pub use forwarding_paths::ForwardingPath;
pub use probe_location::Delegate;
pub(crate) use probe_location::agent_addresses;
pub(crate) use probe_spec::PoolQueries;
pub use probe_spec::passes_on_timeout;
pub use probe_spec::{Query, queries};
pub(crate) use routed_pools::routed_pools_by_name as routed_pools;
pub use routed_results::{Reach, RoutedResults};
pub use scheduler::{Change, ProbeScheduler};
pub use second_opinion::SecondOpinion;
pub use slow_start::SlowStart;
pub use standby_results::{Differing, HealthView, HealthViewTracker};
pub use suspects::{Hint, HintedProbe, Suspects, watched_ports};
