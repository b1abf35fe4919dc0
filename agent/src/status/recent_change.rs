//! Names the latest revision as a possible cause of an outage.

use lvsmesh_core::document::secrets::redact_change;
use lvsmesh_core::document::trials;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::{CauseKind, Severity};
use lvsmesh_proto::v1;

use super::causes::cause_of_kind;

/// Age in minutes from which a revision is no longer suspected.
const MAX_AGE_MINUTES: u64 = 15;

/// Returns a note about the latest revision, if it is recent and can be rolled back.
pub(super) fn note(state: &State, now_ms: u64) -> Option<v1::Cause> {
    let latest = state.history().summaries().next_back().filter(|it| it.revision > 1)?;
    // The end of a trial cannot be undone. The delta has each group that the revision changed, as it was before.
    let replaced = &state.history().earlier().next_back()?.document.new;
    if trials::rollback_fault(replaced, state.declared_document()).is_some() {
        return None;
    }
    // Whole minutes, so that a watched status does not change every second.
    let age = match now_ms.saturating_sub(latest.unix_ms) / 60_000 {
        0 => "less than a minute".to_owned(),
        MAX_AGE_MINUTES.. => return None,
        minutes => format!("{minutes} min"),
    };
    let (first, others) = latest.changes.split_first()?;
    let first = redact_change(first);
    let more =
        if others.is_empty() { String::new() } else { format!(" (and {} more)", others.len()) };
    Some(v1::Cause {
        weight: Severity::Note.name().to_owned(),
        what: format!(
            "revision {} by {}, {age} ago, changed {first}{more}",
            latest.revision, latest.author
        ),
        next_step: "if the trouble began with it, undo it with `lvsctl rollback`".to_owned(),
        ..cause_of_kind(CauseKind::RecentChange)
    })
}
