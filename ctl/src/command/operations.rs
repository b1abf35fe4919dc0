//! Commands that move traffic or change the membership.

mod connection_loss;
pub(crate) mod drain;
pub(crate) mod failover;
pub(crate) mod node;
pub(crate) mod overrides;
pub(crate) mod upgrade;
