//! Connections between agents and from operators, and their authentication.

pub(crate) mod authenticator;
pub mod channels;
pub mod dial;
pub mod incoming_connections;
pub mod lease_hmac;
pub mod rate_limit;
pub mod trailers;
pub mod unix_socket;
