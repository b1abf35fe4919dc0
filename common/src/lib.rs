//! Code shared by `lvs-agent` and `lvsctl`, apart from the protocol: text files, consent, script permissions and OTLP.

pub mod atomic_file;
pub mod consent;
pub mod otlp;
pub mod scripts;
pub mod shell;
pub mod text;
pub mod tls;
pub mod tree;
