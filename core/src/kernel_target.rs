//! Computes a node's desired kernel state from the replicated state.
//!
//! The inputs are the [`State`](crate::state::State), the node ID and what the node holds. The output is a
//! [`NodePlan`](crate::kernel_diff::NodePlan). [`explain()`] and [`explain_weights()`] describe the same decisions as
//! text. One function decides real server eligibility for all of them, so status output never contradicts the IPVS
//! table.
//!
//! A plan here is a desired state. The operations that reach it are computed in [`plan`](crate::kernel_diff).

mod connection_expiry;
pub mod connection_table;
mod conntrack_rules;
pub mod copy_roles;
mod deployments;
mod director_settings;
mod directors_in_pools;
mod document_index;
mod eligibility;
mod exclusion;
mod explain;
mod forwarding_setup;
pub mod found_services;
mod full_plan;
pub mod half_closed;
mod hash_weights;
mod holder_preference;
mod holdings;
mod incremental;
mod interfaces;
pub mod ipvs_sysctls;
mod ipvs_table;
mod listen_addresses;
mod local_discovery;
mod lookup_cache;
mod real_server_setup;
mod sorry_pools;
mod standby_tables;
mod suspects;
#[cfg(test)]
mod tests;
pub mod vip_tests;
mod weight_explanation;
mod weights;

pub use connection_expiry::{connection_expiry_warnings, expires_connections};
pub use deployments::{UndrainOutlook, servers_still_needed};
pub use directors_in_pools::{
    is_forwarded_to, missing_role_warnings, paused_sync_warning, undeclared_address_faults,
};
pub use exclusion::{BlockedVips, Exclusion, blocked_vips};
#[cfg(test)]
pub(crate) use explain::SorryView;
pub use explain::explain_trials;
pub(crate) use explain::{Quorum, RealServerAvailability};
pub use explain::{
    RealServerView, ServiceView, explain, quorums, real_server_availability, service_keys,
    sorry_pool_activity,
};
pub use full_plan::plan_node;
pub use full_plan::{node_needs_table, plan_node_holding};
pub use hash_weights::outgrown_hash_warnings;
pub use holder_preference::election_rank;
pub use holder_preference::{preferred_directors_in, set_directors};
pub use holdings::{Holdings, vip_group_of};
pub use incremental::{Change, IncrementalPlanner};
pub use interfaces::Interfaces;
pub use ipvs_sysctls::{EXPIRE_NODEST_CONN, implied_sysctls};
pub use listen_addresses::{
    ListenAddress, parse_socket, required_listen_addresses, socket_accepts,
};
pub use local_discovery::{discovery_pause, servers_awaiting_setup};
pub use standby_tables::{HANDOVER_TIME, HandedOverServices, lost_persistence_warning};
pub use weight_explanation::{
    PoolExplanation, WeightExplanation, desired_service_table, explain_weights,
    service_keys_by_name, service_names_by_key,
};
