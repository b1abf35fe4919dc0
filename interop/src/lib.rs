//! Support for the keepalived and ipvsadm formats. [`import`] converts them to a document, [`export`] does the reverse,
//! and [`ipvsadm`] parses and prints IPVS tables. `snmp` presents a director's state as keepalived's MIB.
//!
//! # Stability
//!
//! This crate is internal to lvsmesh; the supported API is gRPC (`docs/reference/grpc.md`). Released paths, signatures,
//! fields and variants stay, but structs and enums may gain members. New items in an `internal` module may change.

pub mod agent_config;
pub mod export;
pub mod fuzzing;
pub mod import;
pub mod ipvsadm;
#[doc(hidden)]
mod released_paths;
#[doc(hidden)]
pub mod snmp;
