//! What `lvs-agent` and `lvsctl` share beside the protocol: reading and writing text files, and the OTLP exporter set-up.

pub mod otlp;
pub mod text;
pub mod tree;
