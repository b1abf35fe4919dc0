//! The second path between voters (ADR 0018): which spare address each voter has, and when it is used.
//!
//! *Inputs*: the voters, this machine's networks, probes, the results of calls, and the time. *Outputs*: probes to
//! send, calls to make, the spares that get copies of datagrams, the spares that gRPC uses, and faults.

mod link;
mod networks;
mod paths;
mod peer;
#[cfg(test)]
mod tests;
mod wire;

/// The interface to the agent and the simulator, which may change between releases.
pub mod internal {
    pub use super::networks::{Networks, Offering};
    pub use super::paths::{Call, Config, PROBE_INTERVAL, PeerPaths};
    pub use super::peer::{KnownSpare, Offer, PathFault, VerifiedSpare};
    pub use super::wire::{Path, Probe, copy_header, open_copy};
}
