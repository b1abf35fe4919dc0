//! Items that other lvsmesh crates need. They may change in any release.

pub use super::exclusion::{BlockedVips, Exclusion, blocked_vips};
