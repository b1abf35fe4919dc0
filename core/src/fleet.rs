//! The fleet's members: who a peer is, whose vote moves, and how voters reach each other.

pub mod address_report;
pub mod api_addresses;
pub mod departures;
pub mod node_down;
pub mod peer_identity;
pub mod peer_paths;
pub mod sole_voter;
#[cfg(test)]
pub(crate) mod test_fleet;
pub mod vote_swap;
