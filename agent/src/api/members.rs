//! Joining, leaving and upgrading.

pub(crate) mod admission;
pub(crate) mod enrolment;
pub(crate) mod node_down;
pub(crate) mod real_server_readiness;
pub(crate) mod rejoin;
pub(crate) mod remove_node;
mod replacement;
pub(crate) mod upgrade;
mod vote_swap;
