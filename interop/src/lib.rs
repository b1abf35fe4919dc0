//! The formats of keepalived and ipvsadm: [`import`] turns them into a document, [`export`] does the reverse, and [`ipvsadm`] reads and prints IPVS tables.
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
