//! Failover sets: who holds each, what a holder does for it, and how it moves.

pub(crate) mod failover_traces;
pub(crate) mod held_sets;
pub(crate) mod set_authority;
pub(crate) mod set_handovers;
pub(crate) mod set_holders;
mod set_moves;
