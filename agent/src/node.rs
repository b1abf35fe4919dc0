//! This machine's local state: its identity file, the record of its kernel objects, its listening sockets, and the
//! paths that systemd hides from the agent.

pub mod identity;
pub mod listening_sockets;
pub mod owned_kernel_objects;
pub mod private_file;
pub mod sandbox_paths;

// Module paths of earlier releases, kept for compatibility.
#[doc(hidden)]
pub use {
    crate::health::track::results as tracked, crate::node::listening_sockets as listeners,
    crate::node::owned_kernel_objects as owned, crate::node::sandbox_paths as hidden,
    crate::pki::key_store as keys, crate::pki::lease_keyring as lease_ring,
};
