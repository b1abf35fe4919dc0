//! The weight that a `dynamic` check gives a real server.

use std::net::SocketAddr;

/// What such a check has said last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rating {
    /// Name of the pool.
    pub pool: String,
    /// As the pool lists it.
    pub real_server: SocketAddr,
    /// `None`: the weight that the document or the pool's source gives it.
    pub weight: Option<u32>,
}
