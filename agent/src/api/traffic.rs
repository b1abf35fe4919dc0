//! Requests that move traffic without a change of the document.

pub(crate) mod drain;
pub(crate) mod drain_director;
pub(crate) mod failover;
mod last_server;
pub(crate) mod overrides;
mod pool_limits;
pub(crate) mod push_pool_members;
pub(crate) mod set_failover;
