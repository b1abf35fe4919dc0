//! A change on trial: how it is proposed, and how it stands.

use lvsmesh_core::command::{Amend, Apply, Command, Outcome, Rejection, Try};
use lvsmesh_core::model::Amendment;
use lvsmesh_core::state::State;
use lvsmesh_core::trial::well;
use lvsmesh_proto::v1;

use crate::fleet::call_error::CallError;
use crate::fleet::context::Context;
use crate::fleet::leader::Errand;

/// Other changes may come first so often.
const ATTEMPTS: u32 = 5;

/// Proposes a change as what it makes of the document in force.
pub(super) async fn propose(
    context: &Context,
    errand: &Errand,
    request: &str,
    apply: Apply,
    within_ms: u64,
) -> Result<Outcome, CallError> {
    let mut attempt = 1;
    loop {
        // What was committed before the call counts.
        context.leader.confirm().await?;
        let state = context.applied();
        if let Some(outcome) = state.answered().of(&errand.author, request) {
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
            amendment: Amendment::between(document, &apply.document),
            author: apply.author.clone(),
            message: apply.message.clone(),
            unix_ms: apply.unix_ms,
        };
        let tried = Try { amend, within_ms, well: well(&state, &context.observer.facts(&state)) };
        match context.propose_once(errand, request, String::new(), Command::Try(tried)).await {
            Err(CallError::Rejected(Rejection::Stale { .. }))
                if apply.expected_revision.is_none() && attempt < ATTEMPTS =>
            {
                attempt += 1;
            }
            outcome => return outcome,
        }
    }
}

/// What is on trial, at that moment by the wall clock.
pub(super) fn standing(state: &State, now_ms: u64) -> Option<v1::Trial> {
    let trial = state.trial()?;
    Some(v1::Trial {
        revision: state.revision(),
        back_to: trial.back_to,
        author: trial.author.clone(),
        // The clocks of two machines may differ.
        left_ms: trial.end_ms().saturating_sub(now_ms).min(trial.left_ms),
        end_unix_ms: trial.end_ms(),
    })
}
