//! `lvsctl apply`: replaces the desired state.

use std::sync::Arc;

use lvsmesh_core::change::preview::lost_standby_warnings;
use lvsmesh_core::command::{Apply, Command, Outcome, Rejection};
use lvsmesh_core::document::feature_level::{dropped_key, highest_need, needs};
use lvsmesh_core::document::{self, Fault, trials};
use lvsmesh_core::document::{failover_set_faults, failover_set_warnings};
use lvsmesh_core::kernel_target::copy_roles::missing_copy_warning;
use lvsmesh_core::kernel_target::{connection_expiry_warnings, implied_sysctls};
use lvsmesh_core::kernel_target::{lost_persistence_warning, missing_role_warnings};
use lvsmesh_core::model::{Document, Member};
use lvsmesh_core::routed_vips::directors;
use lvsmesh_core::state::State;
use lvsmesh_core::version::{LEVEL, OLDEST_CLIENT};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::Request;

use super::pending_change::ChangeHandles;
use super::{document_jobs, pending_change, removal_drain, removed_set_check, vip_interface_check};
use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::cluster_version;

/// Maximum length of a revision's message, in bytes.
const MAX_MESSAGE_LEN: usize = 1000;

pub(crate) async fn apply(
    changes: &ChangeHandles,
    mut request: Request<v1::ApplyRequest>,
) -> Result<v1::ApplyResponse, CallError> {
    let unverified = request.get_ref().unverified_author.clone();
    let repeatable = prepare_retries(request.get_mut());
    let mut context = CallContext::from_call(&request, &unverified, repeatable);
    let message = request.into_inner();
    context.is_preview = message.dry_run;
    let document = validate_request(&message, &context).await?;
    changes.fleet.check_document_levels(&document).await?;
    let on_leader = || apply_on_leader(changes, &document, &message, &context, None);
    changes
        .fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.apply(request).await
        })
        .await
}

/// Returns whether the request may be retried, which needs an ID. One with an expected revision gets an ID if it has
/// none, or its retry could conflict with its own first attempt.
pub(crate) fn prepare_retries(request: &mut v1::ApplyRequest) -> bool {
    if request.request_id.is_empty() && request.expected_revision.is_some() {
        request.request_id = getrandom::u64().map_or_default(|it| format!("{it:016x}"));
    }
    request.dry_run || !request.request_id.is_empty()
}

pub(crate) fn validate_request_id(request_id: &str) -> Result<(), CallError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if request_id.len() <= 64 && request_id.chars().all(is_allowed) {
        return Ok(());
    }
    let reason = "it must have up to 64 letters, digits and dashes".to_owned();
    Err(CallError::Field { field: "request_id", reason })
}

/// Validates the request and returns its document.
pub(crate) async fn validate_request(
    request: &v1::ApplyRequest,
    context: &CallContext,
) -> Result<Arc<Document>, CallError> {
    if context.level.is_none_or(|level| level < OLDEST_CLIENT) {
        return Err(CallError::OlderClient {
            level: context.level,
            needed: OLDEST_CLIENT,
            key: None,
        });
    }
    validate_message_len(&request.message)?;
    validate_request_id(&request.request_id)?;
    document_jobs::validate(request.document.clone().unwrap_or_default()).await
}

pub(crate) fn validate_message_len(message: &str) -> Result<(), CallError> {
    match message.len() {
        0..=MAX_MESSAGE_LEN => Ok(()),
        length => Err(CallError::Field {
            field: "message",
            reason: format!("{length} bytes exceed the limit of {MAX_MESSAGE_LEN}"),
        }),
    }
}

/// Warns about each routed VIP that the document removes while an unreachable director may still announce it.
fn stale_announcement_warnings(state: &State, document: &Document) -> Vec<String> {
    let mut warnings = Vec::new();
    for vip in state.document().routed() {
        let Some(removed) = vip
            .addresses
            .iter()
            .find(|it| document.routed().all(|new| !new.addresses.contains(it)))
        else {
            continue;
        };
        let unreachable = directors(state, vip).filter(|it| it.route.is_none());
        warnings.extend(unreachable.map(|it| {
            format!(
                "{} is unreachable, and may go on announcing {removed} until its agent is back",
                it.member.name
            )
        }));
    }
    warnings
}

/// Validates a document against the fleet's members and its current document.
pub(crate) async fn validate_change(
    state: &Arc<State>,
    document: &Arc<Document>,
) -> Result<(), CallError> {
    let faults = document_jobs::compare(state, document, change_faults).await;
    if faults.is_empty() { Ok(()) } else { Err(CallError::invalid_document(&faults)) }
}

fn change_faults(state: &State, document: &Document) -> Vec<Fault> {
    let declared = state.declared_document();
    let mut faults = document::added_violations(document, declared);
    faults.extend(document.added_member_addresses(declared, state.members()));
    faults.extend(document::routing_loops(document, state.members()));
    faults.extend(document::abandoned_groups(document, declared, state.members()));
    faults.extend(trials::change_faults(declared, document));
    let (all_directors, voting) = all_and_voting_directors(state);
    faults.extend(failover_set_faults(document, declared, &all_directors, &voting));
    faults
}

/// Rejects a change that would drop a key which the client is too old to know.
fn refuse_dropped_key(state: &State, document: &Document, level: u32) -> Result<(), CallError> {
    match dropped_key(&needs(state.declared_document()), &needs(document), level) {
        Some(need) => Err(CallError::OlderClient {
            level: Some(level),
            needed: need.level,
            key: Some(need.path.clone()),
        }),
        None => Ok(()),
    }
}

/// Applies a document on the leader. If `within_ms` is set, the change is rolled back unless it is confirmed in time.
pub(crate) async fn apply_on_leader(
    changes: &ChangeHandles,
    document: &Arc<Document>,
    request: &v1::ApplyRequest,
    context: &CallContext,
    within_ms: Option<u64>,
) -> Result<v1::ApplyResponse, CallError> {
    if request.expected_revision > Some(changes.fleet.applied_state().revision()) {
        // This node may have just become the leader and not have applied that revision yet.
        changes.fleet.leader.confirm().await?;
    }
    loop {
        let state = changes.fleet.applied_state();
        let client_level = context.level.unwrap_or(OLDEST_CLIENT);
        refuse_dropped_key(&state, document, client_level)?;
        validate_change(&state, document).await?;
        removed_set_check::check(&changes.fleet, document).await?;
        if within_ms.is_some() {
            refuse_rollback_into_trial(document, &state)?;
        }
        if request.refuse_pending {
            pending_change::refuse_other_authors_change(&state, context, &request.request_id)?;
        }
        let cleared = state.places_cleared_by(document, &request.message);
        let draining =
            removal_drain::predict(&state, document, request.drain_ms, &request.message).await?;
        // The checks for dropped keys and trials, and the drains that end or start, hold only for this revision.
        let depends_on_revision = client_level < LEVEL
            || request.refuse_pending
            || within_ms.is_some()
            || document.trial_groups().next().is_some()
            || !cleared.is_empty()
            || !draining.is_empty();
        let pinned = request.expected_revision.is_none() && depends_on_revision;
        let mut warnings = document_warnings(&changes.fleet, document).await;
        warnings.extend(cleared.iter().map(|place| {
            format!("{place} is added as a new real server, which ends its old drain or override")
        }));
        let apply = Apply {
            document: Document::clone(document),
            expected_revision: pinned.then(|| state.revision()).or(request.expected_revision),
            author: context.author.clone(),
            message: request.message.clone(),
            unix_ms: unix_ms(),
        };
        match commit_or_preview_apply(changes, apply, request, context, within_ms, warnings).await {
            // Another change was committed first, so retry. The request's deadline bounds this loop.
            Err(CallError::Rejected(Rejection::Stale { .. })) if pinned => {}
            Err(error) => return Err(error),
            Ok(preview) if request.dry_run => {
                return Ok(v1::ApplyResponse { draining, cut: request.cut.clone(), ..preview });
            }
            Ok(response) => {
                removal_drain::cut(&changes.fleet, context, &request.cut).await?;
                let draining =
                    removal_drain::of_revision(&changes.fleet.applied_state(), response.revision);
                return Ok(v1::ApplyResponse { draining, cut: request.cut.clone(), ..response });
            }
        }
    }
}

/// Rejects `--confirm-within` for a change whose rollback would put a served VIP group on trial (`vips[].trial`).
fn refuse_rollback_into_trial(document: &Document, state: &State) -> Result<(), CallError> {
    // The pending change may be confirmed before this one is committed, so either document can be the target.
    let pending_target = state.pending_change().map(|pending| &pending.before);
    let mut targets = [state.declared_document()].into_iter().chain(pending_target);
    match targets.find_map(|target| trials::rollback_fault(target, document)) {
        Some(fault) => Err(CallError::invalid_document(&[fault])),
        None => Ok(()),
    }
}

async fn commit_or_preview_apply(
    changes: &ChangeHandles,
    apply: Apply,
    request: &v1::ApplyRequest,
    context: &CallContext,
    within_ms: Option<u64>,
    mut warnings: Vec<String>,
) -> Result<v1::ApplyResponse, CallError> {
    let author = context.author.as_str();
    let state = changes.fleet.applied_state();
    let confirmed = state.revision_confirmed_by(&apply.document).filter(|_| within_ms.is_none());
    let confirms = confirmed.unwrap_or_default();
    let need = highest_need(&apply.document).filter(|need| need.level > state.cluster_version());
    if request.dry_run || need.is_some() {
        // A change that is rejected or changes nothing must not raise the cluster version.
        let preview = preview_apply(&state, apply.clone()).await?;
        if request.dry_run || preview.unchanged {
            warnings.extend(cluster_version::dry_run_version_bump_warning(&apply.document, &state));
            return Ok(v1::ApplyResponse { warnings, confirms, ..preview });
        }
    }
    if let Some(need) = need {
        warnings.extend(changes.fleet.require_feature_level(context, &need).await?);
    }
    let outcome = match within_ms {
        None => propose_document(&changes.fleet, context, request, apply).await?,
        Some(within_ms) => {
            pending_change::propose_tentative_change(changes, context, request, apply, within_ms)
                .await?
        }
    };
    match outcome {
        Outcome::Applied { revision } => {
            let mut state = changes.fleet.raft.state.clone();
            // The change is committed, even if the agent stops before it has published the state.
            drop(state.wait_for(|applied| applied.state.revision() >= revision).await);
            let applied = changes.fleet.applied_state();
            let changes =
                applied.get_revision(revision).map(|stored| stored.summary.changes.clone());
            tracing::info!(revision, author, "document applied");
            Ok(v1::ApplyResponse {
                revision,
                unchanged: false,
                changes: changes.unwrap_or_default(),
                warnings,
                confirms,
                ..v1::ApplyResponse::default()
            })
        }
        Outcome::Unchanged { revision } => Ok(v1::ApplyResponse {
            revision,
            unchanged: true,
            warnings,
            confirms,
            ..v1::ApplyResponse::default()
        }),
        outcome @ (Outcome::Admitted { .. }
        | Outcome::Removed { .. }
        | Outcome::Noted
        | Outcome::Rejected(_)) => Err(CallError::unexpected_outcome(&outcome)),
    }
}

/// Proposes the change as a delta, so that the entry's size does not depend on the document's.
async fn propose_document(
    fleet: &FleetHandle,
    context: &CallContext,
    request: &v1::ApplyRequest,
    apply: Apply,
) -> Result<Outcome, CallError> {
    let request_id = request.request_id.as_str();
    // The audit description is empty, because the history records the changes.
    let propose = |command| fleet.propose_idempotent(context, request_id, String::new(), command);
    if let Some(outcome) = outcome_without_change(fleet, context, request_id, &apply).await? {
        return Ok(outcome);
    }
    let state = fleet.applied_state();
    let base = state.revision();
    let is_current = apply.expected_revision.is_none_or(|expected| expected == base);
    if !is_current {
        return propose(Command::Apply(apply)).await;
    }
    let amend = pending_change::as_delta(&state, &apply, request.drain_ms);
    match propose(Command::Amend(amend)).await {
        // Another change was committed first, and this one is unconditional.
        Err(CallError::Rejected(Rejection::Stale { .. })) if apply.expected_revision.is_none() => {
            propose(Command::Apply(apply)).await
        }
        outcome => outcome,
    }
}

/// Returns the outcome if the document is the current one. It is then not proposed, because its entry would confirm a
/// pending change.
async fn outcome_without_change(
    fleet: &FleetHandle,
    context: &CallContext,
    request_id: &str,
    apply: &Apply,
) -> Result<Option<Outcome>, CallError> {
    let is_current =
        |state: &State| state.revision() > 0 && apply.document == **state.declared_document();
    if !is_current(&fleet.applied_state()) {
        return Ok(None);
    }
    fleet.leader.confirm().await?;
    let state = fleet.applied_state();
    let unchanged = is_current(&state).then(|| Outcome::Unchanged { revision: state.revision() });
    Ok(state.idempotency_cache().get(&context.author, request_id).or(unchanged))
}

/// Returns warnings about effects of the document that its author may not expect.
pub(crate) async fn document_warnings(
    fleet: &FleetHandle,
    document: &Arc<Document>,
) -> Vec<String> {
    let state = fleet.applied_state();
    let mut warnings = vip_interface_check::interface_warnings(fleet, &state, document).await;
    warnings.extend(document_jobs::compare(&state, document, change_warnings).await);
    warnings
}

/// Returns the warnings that need no answer from other nodes.
fn change_warnings(state: &State, document: &Document) -> Vec<String> {
    let declared = state.declared_document();
    let mut warnings = document::advice_on_change(declared, document);
    warnings.extend(lvsmesh_core::change::auto_rollback::lockout_warnings(state, document));
    warnings.extend(trials::change_warnings(declared, document));
    let without_trials = document.without_trials();
    let active = without_trials.as_ref().unwrap_or(document);
    warnings.extend(document::attach_changes(active, state.document()));
    warnings.extend(stale_announcement_warnings(state, active));
    let before = implied_sysctls(state.document());
    for (name, reason) in implied_sysctls(active).into_iter().filter(|it| !before.contains(it)) {
        warnings.push(format!("fleet.ipvs.sysctls: {name} is set to 1 {reason}. This sysctl affects every IPVS service on the directors; set it to 0 under `values` to keep it disabled"));
    }
    warnings.extend(connection_expiry_warnings(state.document(), active));
    warnings.extend(lvsmesh_core::doctor::full_forwarding_warning(state, active));
    warnings.extend(missing_role_warnings(state, document));
    warnings.extend(lost_persistence_warning(state, document));
    let is_new = |warning: &String| missing_copy_warning(state, declared).as_ref() != Some(warning);
    warnings.extend(missing_copy_warning(state, document).filter(is_new));
    warnings.extend(lost_standby_warnings(state, document));
    let (all_directors, voting) = all_and_voting_directors(state);
    warnings.extend(failover_set_warnings(document, declared, &all_directors, &voting));
    let voters = lvsmesh_core::membership::voters(state.members());
    let no_quorum = state.no_quorum_with(document);
    warnings.extend(document::advice_on_voters(document, no_quorum, voters.len(), voting.len()));
    warnings
}

/// Returns all directors, and those that vote. Uses the planned voters, because a node that has just joined does not
/// vote yet.
fn all_and_voting_directors(state: &State) -> (Vec<&Member>, Vec<&Member>) {
    let voters = lvsmesh_core::membership::voters(state.members());
    let all: Vec<&Member> = state.members().filter(|it| it.is_director()).collect();
    let voting = all.iter().copied().filter(|it| voters.contains(&it.id)).collect();
    (all, voting)
}

/// Applies the document to a copy of the state and returns what would change.
pub(crate) async fn preview_apply(
    state: &Arc<State>,
    apply: Apply,
) -> Result<v1::ApplyResponse, CallError> {
    let input_len = document_jobs::change_len(state, &apply.document);
    let state = Arc::clone(state);
    queue::API.run(input_len, move || apply_to_copy(&state, apply)).await
}

fn apply_to_copy(state: &State, apply: Apply) -> Result<v1::ApplyResponse, CallError> {
    let changes = document::changes(state.declared_document(), &apply.document);
    let mut copy = state.clone();
    match copy.apply(state.applied() + 1, Command::Apply(apply)) {
        Outcome::Applied { .. } => {
            Ok(v1::ApplyResponse { revision: state.revision(), changes, ..Default::default() })
        }
        Outcome::Unchanged { revision } => {
            Ok(v1::ApplyResponse { revision, unchanged: true, ..Default::default() })
        }
        Outcome::Rejected(rejection) => Err(CallError::Rejected(rejection)),
        other @ (Outcome::Admitted { .. } | Outcome::Removed { .. } | Outcome::Noted) => {
            Err(CallError::unexpected_outcome(&other))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_of_1000_bytes_is_the_longest_that_is_accepted() {
        let message = "é".repeat(500);
        assert!(validate_message_len(&message).is_ok());
        assert!(validate_message_len(&(message + "x")).is_err());
    }
}
