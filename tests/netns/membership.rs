//! Joining, leaving, and recovering from a lost quorum.

mod adaptive_policy;
mod addresses;
mod differences;
mod disasters;
mod ephemeral;
mod init;
mod members;
mod node_down;
mod rejoin;
mod removed;
mod sole_voter;
