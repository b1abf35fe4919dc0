//! Export of traces, metrics and logs over OTLP, with gRPC or HTTP.
//!
//! The SDK collects batches on its own threads. There `exporter` encodes them and adds them to a `backlog`, which a
//! task sends through a `client`.
//!
//! The exporters of `opentelemetry-otlp` 0.33 are not used, for three reasons:
//!
//! - They cannot count all losses. They only log the items that a receiver rejects, and report the export as a success.
//! - One timeout limits both a request and all its retries. A request that times out is thus never retried, and the
//!   timeout that outlasts a receiver's restart would also apply to each request.
//! - They sleep between retries on the SDK's thread, and a shutdown cannot interrupt them. With the receiver down, the
//!   process would wait at its exit, or lose the last batches without another attempt.

mod backlog;
mod clear_text;
mod client;
mod endpoint;
mod environment;
mod exporter;
pub(crate) mod tls;

pub use backlog::{Problem, ProblemKind, dropped_items};
pub use endpoint::{Endpoint, InvalidEnvVar, Signal};
pub use environment::Environment;
pub use exporter::Exports;
