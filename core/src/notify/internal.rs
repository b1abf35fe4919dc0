//! Items that other lvsmesh crates need. They may change in any release.

pub use super::hooks::down_at_stop::{StopNotices, notices_at_stop, start_as_down};
