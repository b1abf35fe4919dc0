//! Checks whether client packets reach the real servers, and finds where they stop. The results are only reported and
//! never trigger an action.
//!
//! The inputs are samples of the IPVS connection table and replies to probes. The outputs are a [`Fault`] for a
//! service's verdict and a [`Diagnosis`] for each real server.

mod connection_limits;
mod diagnosis;
mod listener;
mod monitor;
mod sample;
#[cfg(test)]
mod tests;

pub use connection_limits::{ConnectionLimits, limited_services};
pub use diagnosis::{Clients, Diagnosis, Evidence, Hop, Probe, Reply, Scheduled, diagnose};
pub use listener::{Listener, Server, listeners};
pub use monitor::{BATCH, Fault, Monitor};
pub use sample::{Entry, Sample, TICK};
