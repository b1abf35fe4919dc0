//! Replicated state and one node give that node's plan.
//!
//! *In*: [`State`](crate::state::State), the node, and whether it holds. *Out*: [`NodePlan`](crate::plan::NodePlan), what the node's kernel should
//! look like; and [`explain()`] and [`chains()`], the same decisions in words. All ask one function whether a real server gets traffic, so that a status never
//! says otherwise than the table.

mod chain;
mod director;
mod explain;
mod host;
mod interfaces;
mod listeners;
mod lookup;
mod names;
mod place;
mod placer;
mod preference;
mod serving;
mod sides;
mod table;
#[cfg(test)]
mod tests;
mod tiers;
mod weights;

pub use chain::{Chain, Link, PoolChains, chains, listens, named, wanted};
pub use director::implied_sysctls;
pub use explain::{
    RealServerView, ServiceView, SorryView, explain, listened, on_sorry, quorums, standings,
};
pub use interfaces::Interfaces;
pub use listeners::{Door, doors, socket, takes};
pub use place::{needs_table, place};
pub use placer::{Change, Placer};
pub use preference::{preferred, standing};
