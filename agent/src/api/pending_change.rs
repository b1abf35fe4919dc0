//! A change on trial: how it is proposed, and how it stands.

use lvsmesh_core::auto_rollback::healthy_targets;
use lvsmesh_core::command::{Amend, Apply, Command, Outcome, Rejection, TentativeChange};
use lvsmesh_core::model::DocumentDelta;

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::local_service_health::Observer;

/// Other changes may come first so often.
const ATTEMPTS: u32 = 5;

/// What commits a document, and judges it while it awaits confirmation.
#[derive(Clone, Debug)]
pub(crate) struct Changes {
    pub(crate) fleet: FleetHandle,
    pub(crate) observer: Observer,
}

/// Proposes a change as what it makes of the document in force.
pub(super) async fn propose(
    changes: &Changes,
    context: &CallContext,
    request: &str,
    apply: Apply,
    within_ms: u64,
) -> Result<Outcome, CallError> {
    let mut attempt = 1;
    loop {
        // What was committed before the call counts.
        changes.fleet.leader.confirm().await?;
        let state = changes.fleet.applied();
        if let Some(outcome) = state.idempotency_cache().get(&context.author, request) {
            return Ok(outcome);
        }
        let (base, document) = (state.revision(), state.document());
        let expected = apply.expected_revision.filter(|expected| *expected != base);
        if let Some(expected) = expected.filter(|_| apply.document != **document) {
            let since = state.history().summaries().filter(|made| made.revision > expected);
            let since = since.cloned().collect();
            return Err(Rejection::Stale { expected, actual: base, since }.into());
        }
        let amend = Amend {
            base,
            amendment: DocumentDelta::between(document, &apply.document),
            author: apply.author.clone(),
            message: apply.message.clone(),
            unix_ms: apply.unix_ms,
        };
        let tried = TentativeChange {
            amend,
            within_ms,
            well: healthy_targets(&state, &changes.observer.facts(&state)),
        };
        match changes.fleet.propose_once(context, request, String::new(), Command::Try(tried)).await
        {
            Err(CallError::Rejected(Rejection::Stale { .. }))
                if apply.expected_revision.is_none() && attempt < ATTEMPTS =>
            {
                attempt += 1;
            }
            outcome => return outcome,
        }
    }
}
