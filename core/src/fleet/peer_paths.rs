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

pub use networks::{Networks, Offering};
pub use paths::{Call, Config, PROBE_INTERVAL, PeerPaths};
pub use peer::{KnownSpare, Offer, PathFault, VerifiedSpare};
pub use wire::{Path, Probe, copy_header, open_copy};
