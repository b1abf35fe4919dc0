//! What the tasks of this node observe and pass to one another, and the channels that carry it.

pub(crate) mod evidence;
pub(crate) mod failback_handle;
pub(crate) mod failover_readiness;
pub(crate) mod local_service_health;
pub(crate) mod node_faults;
pub(crate) mod notify_results;
pub(crate) mod passing_servers;
