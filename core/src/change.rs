//! Around a change of the document: its preview, its trace, and its automatic rollback.

pub mod auto_rollback;
pub mod preview;
pub mod trace;
