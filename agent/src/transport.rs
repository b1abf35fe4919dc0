//! Connections between agents and from operators, and their authentication.

pub(crate) mod authenticator;
pub mod channels;
pub mod dial;
pub mod incoming_connections;
pub mod lease_hmac;
pub(crate) mod peer_routes;
pub mod rate_limit;
mod routed_channel;
pub mod trailers;
pub mod unix_socket;
