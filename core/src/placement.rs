//! Replicated state and one node give that node's plan.
//!
//! *In*: [`State`](crate::state::State), the node, and whether it holds. *Out*: [`NodePlan`](crate::plan::NodePlan), what the node's kernel should
//! look like; and [`explain()`] and [`chains()`], the same decisions in words. All ask one function whether a real server gets traffic, so that a status never
//! says otherwise than the table.

mod director;
mod eligibility;
mod explain;
mod full_plan;
mod host;
mod incremental;
mod index;
mod interfaces;
mod ipvs_table;
mod listen_addresses;
mod name_index;
mod preference;
mod real_server_setup;
mod sorry_pools;
#[cfg(test)]
mod tests;
mod weight_chain;
mod weights;

pub use director::implied_sysctls;
pub use explain::{
    Quorum, RealServerView, ServiceView, SorryView, Standing, explain, listened, on_sorry, quorums,
    standings,
};
pub use full_plan::{needs_table, place};
pub use incremental::{Change, Placer};
pub use interfaces::Interfaces;
pub use listen_addresses::{ListenAddress, doors, takes};
pub use preference::{preferred, standing};
pub use weight_chain::{Chain, Link, PoolChains, chains, listens, named, wanted};

// Names of earlier releases.
#[doc(hidden)]
pub use ListenAddress as Door;
