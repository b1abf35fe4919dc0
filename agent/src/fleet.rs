//! This node among the others: who is a member, who leads, how each of them is, and why a call to them fails.

pub mod audit;
pub mod call_error;
pub mod clone_detection;
pub(crate) mod cluster_version;
pub(crate) mod drains_and_overrides;
pub mod failback_handle;
pub mod failover_readiness;
pub mod failure_impact;
pub mod handle;
pub mod leader;
pub(crate) mod leader_task;
pub mod membership_check;
mod node_call;
pub mod node_status;
pub mod peer_check;
pub mod resignations;
pub(crate) mod route_status;
pub mod served_state;
pub mod status_report_store;
pub mod status_reports;
pub mod timeouts;
pub mod verdict_facts;
pub mod verdict_inputs;
mod vote_resignation;

// Paths of earlier releases.
#[doc(hidden)]
pub use {
    crate::clients::failures as undelivered, crate::discovery::push_queue as pushed,
    crate::discovery::warnings as remarks, crate::fleet::audit as acts,
    crate::fleet::clone_detection as roster, crate::fleet::membership_check as belonging,
    crate::fleet::node_status as answers, crate::fleet::peer_check as judge,
    crate::fleet::timeouts as pace, crate::pki::new_ca as authorities,
    crate::status::diagnostics as portrait, crate::transport::rate_limit as tries,
    crate::ui::sessions as door,
};

#[doc(hidden)]
pub mod context {
    pub use super::failback_handle::FailbackHandle;
    pub use super::handle::FleetHandle as Context;
}
