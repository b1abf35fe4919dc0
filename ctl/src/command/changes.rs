//! Commands for the whole document and its revisions.

pub(crate) mod apply;
pub(crate) mod confirm;
pub(crate) mod conflict_backoff;
pub(crate) mod diff;
pub(crate) mod edit;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod lint;
pub(crate) mod plan;
pub(crate) mod rollback;
pub(crate) mod simulate;
pub(crate) mod snapshot;
pub(crate) mod submit_revision;
