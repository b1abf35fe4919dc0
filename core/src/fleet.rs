//! The fleet's members: who votes, who a peer is, and how voters reach each other.

pub mod adaptive_quorum;
pub mod address_report;
pub mod api_addresses;
pub mod fleet_id;
pub mod membership;
pub mod node_down;
pub mod peer_identity;
pub mod peer_paths;
pub mod sole_voter;
#[cfg(test)]
mod test_fleet;
pub mod vote_swap;
