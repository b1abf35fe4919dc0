//! Changes of the document: their checks, previews and confirmation.

pub(crate) mod address_count_check;
pub(crate) mod apply;
pub(crate) mod change_trace;
pub(crate) mod confirm_change;
pub(crate) mod document_jobs;
pub(crate) mod dry_run;
pub(crate) mod live_directors;
pub(crate) mod pending_change;
pub(crate) mod plan;
pub(crate) mod preview_details;
mod removal_drain;
pub(crate) mod removed_set_check;
pub(crate) mod simulate;
pub(crate) mod try_change;
pub(crate) mod vip_interface_check;
