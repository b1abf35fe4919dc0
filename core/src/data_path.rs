//! Evidence that clients' packets reach the real servers, and where they stop if not. It reports, and never acts.
//!
//! *In*: samples of the IPVS connection table, and replies to probes. *Out*: a [`Fault`] for a service's verdict, and a
//! [`Diagnosis`] for each real server.

mod diagnosis;
mod listener;
mod monitor;
#[cfg(test)]
mod tests;

pub use diagnosis::{Clients, Diagnosis, Evidence, Hop, Probe, Reply, Scheduled, diagnose};
pub use listener::{Listener, Server, listeners};
pub use monitor::{BATCH, Entry, Fault, Monitor, Sample, TICK};
