//! Weights reported by `dynamic` health checks.

use std::net::SocketAddr;

/// The latest weight that a `dynamic` health check reported for a real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DynamicWeight {
    pub pool: String,
    /// The address as listed in the pool.
    pub real_server: SocketAddr,
    /// `None` restores the weight from the document or the discovery source.
    pub weight: Option<u32>,
}
