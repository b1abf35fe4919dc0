//! Joining, leaving, and recovering from a lost quorum.

mod addresses;
mod differences;
mod disasters;
mod members;
mod rejoin;
mod removed;
mod sole_voter;
