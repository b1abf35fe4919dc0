//! What this machine keeps on its disk about itself: who it is, and what it has put into the kernel; and what of its disk the agent cannot see.

pub mod identity;
pub mod listening_sockets;
pub mod owned_kernel_objects;
pub mod private_file;
pub mod sandbox_paths;

// Paths of earlier releases.
#[doc(hidden)]
pub use {
    crate::health::track::results as tracked, crate::node::listening_sockets as listeners,
    crate::node::owned_kernel_objects as owned, crate::node::sandbox_paths as hidden,
    crate::pki::key_store as keys, crate::pki::lease_keyring as lease_ring,
};
