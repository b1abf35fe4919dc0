//! Code shared by `lvs-agent` and `lvsctl`, apart from the protocol: text files, script permissions and OTLP setup.

pub mod atomic_file;
pub mod otlp;
pub mod scripts;
pub mod shell;
pub mod text;
pub mod tree;
