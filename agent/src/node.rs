//! What this machine keeps on its disk about itself: who it is, and what it has put into the kernel; and what of its disk the agent cannot see.

pub mod hidden;
pub mod identity;
pub mod keys;
pub mod lease_ring;
pub mod listeners;
pub mod owned;
pub mod peak;
pub mod tracked;
