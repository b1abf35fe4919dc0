//! Connections between agents and from operators, and their authentication.

pub(crate) mod authenticator;
pub mod channels;
pub(crate) mod closable;
pub(crate) mod connection_slots;
pub mod dial;
pub(crate) mod incoming_connections;
pub(crate) mod lease_hmac;
pub mod peer_error;
pub(crate) mod peer_routes;
pub(crate) mod plain_http;
pub(crate) mod rate_limit;
mod routed_channel;
pub mod trailers;
pub(crate) mod unix_socket;
