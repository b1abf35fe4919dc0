//! Around a change of the document: its preview, the changes that it undoes, its trace, and its automatic rollback.

pub mod auto_rollback;
pub mod drain_request;
pub mod outdated_file;
pub mod pool_switch;
pub mod preview;
pub mod shared_objects;
pub mod trace;
