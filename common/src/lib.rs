//! Code shared by `lvs-agent` and `lvsctl`, apart from the protocol: text file I/O and OTLP exporter setup.
//!
//! # Stability
//!
//! This crate is internal to lvsmesh; the supported API is gRPC (`docs/reference/grpc.md`). Released paths, signatures,
//! fields and variants stay, but structs and enums may gain members. New items in an `internal` module may change.

pub mod otlp;
#[doc(hidden)]
mod released_paths;
pub mod text;
pub mod tree;
