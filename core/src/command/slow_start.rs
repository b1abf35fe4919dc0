//! How much of its weight a real server has while it starts slowly.

use std::net::SocketAddr;

/// So many parts make a whole weight.
pub const WHOLE: u8 = 10;

/// A real server that is back and does not have its whole weight yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    /// Name of the pool.
    pub pool: String,
    /// As the pool lists it.
    pub real_server: SocketAddr,
    /// Of [`WHOLE`]; with all of them its start is over.
    pub tenths: u8,
}
