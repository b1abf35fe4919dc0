//! What `lvs-agent` and `lvsctl` share beside the protocol: reading and writing text files, and the OTLP exporter set-up.
//!
//! # Stability
//!
//! This crate is internal to lvsmesh; the supported API is gRPC (`docs/reference/grpc.md`). Released paths, signatures,
//! fields and variants stay, but structs and enums may gain members. New items in an `internal` module may change.

pub mod otlp;
pub mod text;
pub mod tree;
