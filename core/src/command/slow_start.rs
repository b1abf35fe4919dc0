//! Slow start progress.

use std::net::SocketAddr;

/// The value of [`SlowStartStep::tenths`] at full weight.
pub(crate) const FULL_WEIGHT_TENTHS: u8 = 10;

/// The slow start progress of one real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowStartStep {
    pub pool: String,
    /// The address as listed in the pool.
    pub real_server: SocketAddr,
    /// The current weight in tenths of the full weight. Slow start ends at [`FULL_WEIGHT_TENTHS`].
    pub tenths: u8,
}
