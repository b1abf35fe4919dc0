//! Replicated state and one node give that node's plan.
//!
//! *In*: [`State`](crate::state::State), the node, and whether it holds. *Out*: [`NodePlan`](crate::plan::NodePlan), what the node's kernel should
//! look like; and [`explain()`] and [`chains()`], the same decisions in words. All ask one function whether a real server gets traffic, so that a status never
//! says otherwise than the table.

mod director_settings;
mod document_index;
mod eligibility;
mod explain;
mod forwarding_setup;
mod full_plan;
mod holder_preference;
mod incremental;
mod interfaces;
mod ipvs_table;
mod listen_addresses;
mod lookup_cache;
mod real_server_setup;
mod sorry_pools;
#[cfg(test)]
mod tests;
mod weight_explanation;
mod weights;

pub use director_settings::implied_sysctls;
pub use explain::{
    Quorum, RealServerView, ServiceView, SorryView, Standing, explain, listened, on_sorry, quorums,
    standings,
};
pub use full_plan::{needs_table, place};
pub use holder_preference::{preferred, standing};
pub use incremental::{Change, Placer};
pub use interfaces::Interfaces;
pub use listen_addresses::{ListenAddress, doors, parse_socket, takes};
pub use weight_explanation::{Chain, Link, PoolChains, chains, listens, named, wanted};

// Names of earlier releases.
#[doc(hidden)]
pub use ListenAddress as Door;
