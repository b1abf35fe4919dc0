//! This node's view of its fleet: membership, leader forwarding, node status queries and call errors.

pub mod audit;
pub mod call_error;
pub mod clone_detection;
pub(crate) mod cluster_version;
mod demote_on_shutdown;
pub(crate) mod drains_and_overrides;
pub mod failback_handle;
pub mod failover_readiness;
pub mod failure_impact;
pub(crate) mod fitness_report;
pub mod fleet_service_health;
pub(crate) mod fleet_view;
pub mod handle;
pub(crate) mod held_sets;
pub(crate) mod join_tracker;
pub mod leader_forwarding;
pub(crate) mod leader_task;
pub mod local_service_health;
pub(crate) mod node_faults;
mod node_request_dispatch;
pub mod node_status;
pub(crate) mod notify_results;
pub mod peer_authentication;
pub mod removal_detection;
pub(crate) mod route_announcement_status;
pub mod served_state;
pub(crate) mod set_authority;
pub(crate) mod set_handovers;
pub(crate) mod set_holders;
mod set_moves;
pub mod status_report_store;
pub mod status_reports;
pub mod timeouts;
pub mod voter_shutdown_notices;
pub(crate) mod watch_channel;

pub use crate::released_paths::aliases::fleet::*;
