//! Who is a member and who votes: joins, removals, clones, shutdowns, and the version that all members support.

pub(crate) mod clone_detection;
pub(crate) mod cluster_version;
mod demote_on_shutdown;
pub(crate) mod join_tracker;
pub(crate) mod removal_detection;
pub(crate) mod voter_shutdown_notices;
