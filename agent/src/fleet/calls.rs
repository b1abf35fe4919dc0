//! Calls between nodes: their destination, the caller's identity, timeouts and errors.

pub mod call_error;
pub(crate) mod director_heartbeat;
pub mod leader_forwarding;
mod node_request_dispatch;
pub mod peer_authentication;
pub mod timeouts;
