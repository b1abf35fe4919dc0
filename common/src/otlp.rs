//! Export of traces, metrics and logs over OTLP, with gRPC or HTTP.
//!
//! The SDK collects batches on its own threads. There `exporter` encodes them and adds them to a `backlog`, which a
//! task sends through a `client`. The SDK's own exporters are not used, because their retries cannot outlast the
//! timeout of one request, cannot be interrupted at shutdown, and count no losses.

mod backlog;
mod client;
mod endpoint;
mod environment;
mod exporter;
pub(crate) mod tls;

pub use backlog::{Problem, ProblemKind, dropped_items};
pub use endpoint::{Endpoint, InvalidEnvVar, Signal};
pub use environment::Environment;
pub use exporter::Exports;
