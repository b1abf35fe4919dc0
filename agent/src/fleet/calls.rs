//! Calls between nodes: their destination, the caller's identity, timeouts and errors.

pub(crate) mod call_error;
pub(crate) mod director_heartbeat;
pub(crate) mod leader_forwarding;
mod leader_report;
mod node_request_dispatch;
pub(crate) mod peer_authentication;
pub(crate) mod ping;
pub(crate) mod timeouts;
