//! Code shared by `lvs-agent` and `lvsctl`, apart from the protocol: text files, script permissions and OTLP setup.
//!
//! # Stability
//!
//! This crate is internal to lvsmesh; the supported API is gRPC (`docs/reference/grpc.md`). Released paths, signatures,
//! fields and variants stay, but structs and enums may gain members. New items in an `internal` module may change.

pub mod internal;
pub mod otlp;
#[doc(hidden)]
mod released_paths;
pub mod text;
pub mod tree;
