//! `lvsctl apply`: replaces the desired state.

use std::sync::Arc;

use lvsmesh_core::change_preview::lost_standby_warnings;
use lvsmesh_core::command::{Amend, Apply, Command, Outcome, Rejection};
use lvsmesh_core::document;
use lvsmesh_core::document::feature_level::{Need, keep_hidden, newest_unsupported_key};
use lvsmesh_core::document::feature_level::{check_dropped_keys, fit_sysctl_profile};
use lvsmesh_core::document::trials;
use lvsmesh_core::document::{failover_set_faults, failover_set_warnings};
use lvsmesh_core::kernel_planner::implied_sysctls;
use lvsmesh_core::kernel_planner::{connection_expiry_warnings, missing_role_warnings};
use lvsmesh_core::model::{Document, DocumentDelta, Member, SysctlProfile};
use lvsmesh_core::released_text::rollback_target;
use lvsmesh_core::routed_vips::directors;
use lvsmesh_core::state::{PendingChange, State};
use lvsmesh_core::version::{Feature, LEVEL, OLDEST, UNDECLARED};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::pending_change::ChangeHandles;
use super::{document_jobs, pending_change, removed_set_check, vip_interface_check};
use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::cluster_version;

/// Maximum length of a revision's message, in bytes.
const MAX_MESSAGE_LEN: usize = 1000;

pub(super) async fn apply(
    changes: &ChangeHandles,
    mut request: Request<v1::ApplyRequest>,
) -> Result<v1::ApplyResponse, CallError> {
    let unverified = request.get_ref().unverified_author.clone();
    let repeatable = prepare_retries(&changes.fleet, request.get_mut());
    let context = CallContext::from_call(&request, &unverified, repeatable);
    let message = request.into_inner();
    let document = validate_request(&message).await?;
    // Check here as well as on the leader, because an older leader would silently drop unknown keys.
    changes.fleet.check_member_feature_levels(&feature_needed_by_apply(&document)).await?;
    changes
        .fleet
        .leader
        .call(
            &context,
            || apply_on_leader(changes, &document, &message, &context, None),
            async |channels, address| {
                channels
                    .control_client(address)
                    .apply(context.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await
}

/// Returns whether the request may be retried, which needs an ID. One with an expected revision gets an ID if it has
/// none, or its retry could conflict with its own first attempt.
pub(super) fn prepare_retries(fleet: &FleetHandle, request: &mut v1::ApplyRequest) -> bool {
    if request.request_id.is_empty() && request.expected_revision.is_some() {
        request.request_id = getrandom::u64().map(|it| format!("{it:016x}")).unwrap_or_default();
    }
    request.dry_run || (!request.request_id.is_empty() && fleet.has_audit_log())
}

pub(super) fn validate_request_id(request_id: &str) -> Result<(), CallError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if request_id.len() <= 64 && request_id.chars().all(is_allowed) {
        return Ok(());
    }
    let reason = "it must have up to 64 letters, digits and dashes".to_owned();
    Err(CallError::Field { field: "request_id", reason })
}

/// Validates the request and returns its document.
pub(super) async fn validate_request(
    request: &v1::ApplyRequest,
) -> Result<Arc<Document>, CallError> {
    validate_message_len(&request.message)?;
    validate_request_id(&request.request_id)?;
    document_jobs::validate(request.document.clone().unwrap_or_default()).await
}

pub(super) fn validate_message_len(message: &str) -> Result<(), CallError> {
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

/// Returns the highest feature level that applying the document needs, with the key or command that needs it.
pub(super) fn feature_needed_by_apply(document: &Document) -> Need {
    let command = Need { path: "lvsctl".to_owned(), word: "apply".to_owned(), level: OLDEST };
    newest_unsupported_key(document, command.level).unwrap_or(command)
}

pub(super) fn feature_needed_by_confirm_within(document: &Document) -> Need {
    let command =
        cluster_version::subcommand_level_requirement("apply --confirm-within", Feature::Rollback);
    newest_unsupported_key(document, command.level).unwrap_or(command)
}

/// Returns the cluster version that the fleet has once the document is applied.
fn cluster_version_after(state: &State, document: &Document) -> u32 {
    state.cluster_version().max(document::feature_level::level(document))
}

/// Converts the sysctl profile to the one that the cluster version can store. Returns a warning if that drops it.
fn store_sysctl_profile(document: &mut Document, state: &State) -> Option<String> {
    let version = cluster_version_after(state, document);
    let sysctls = &mut document.fleet.ipvs.sysctls;
    let given = sysctls.profile;
    fit_sysctl_profile(sysctls, version);
    (given == SysctlProfile::Kernel && sysctls.profile != given).then(|| {
        format!(
            "fleet.ipvs.sysctls.profile: cluster version {version} cannot store `kernel` without `values`; apply this \
             document again after `lvsctl upgrade finalize`, or set expire_nodest_conn to 0 under `values`"
        )
    })
}

/// Restores the current values of the document keys that the client is too old to support, then validates the result
/// against the fleet. Returns it with a warning for each key that is not stored as it was sent.
pub(super) async fn complete_document(
    state: &Arc<State>,
    sent: &Arc<Document>,
    context: &CallContext,
) -> Result<(Arc<Document>, Vec<String>), CallError> {
    let client_level = context.level;
    document_jobs::compare(state, sent, move |state, sent| {
        let mut document = sent.clone();
        let warnings = restore_hidden_keys_and_validate(&mut document, state, client_level)?;
        Ok((Arc::new(document), warnings))
    })
    .await
}

fn restore_hidden_keys_and_validate(
    document: &mut Document,
    state: &State,
    client_level: u32,
) -> Result<Vec<String>, CallError> {
    let kept = keep_hidden(document, state.declared_document(), client_level);
    let mut faults = if kept.is_empty() { Vec::new() } else { document::faults(document) };
    let dropped = check_dropped_keys(document, state.declared_document(), client_level);
    let dropped = dropped.map_err(|fault| faults.push(fault)).unwrap_or_default();
    faults.extend(document::added_violations(document, state.declared_document()));
    faults.extend(document.added_member_addresses(state.declared_document(), state.members()));
    faults.extend(document::routing_loops(document, state.members()));
    faults.extend(document::abandoned_groups(document, state.declared_document(), state.members()));
    faults.extend(trials::change_faults(state.declared_document(), document, client_level));
    let (all_directors, voting) = all_and_voting_directors(state);
    faults.extend(failover_set_faults(
        document,
        state.declared_document(),
        &all_directors,
        &voting,
    ));
    if !faults.is_empty() {
        return Err(CallError::Document(v1::Faults::from(&*faults)));
    }
    let warning = |path| {
        format!("{path} keeps its current value: this client is too old to show or change it")
    };
    Ok(kept
        .into_iter()
        .map(warning)
        .chain(dropped)
        .chain(store_sysctl_profile(document, state))
        .collect())
}

/// Applies a document on the leader. If `within_ms` is set, the change is rolled back unless it is confirmed in time.
pub(super) async fn apply_on_leader(
    changes: &ChangeHandles,
    sent: &Arc<Document>,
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
        let (document, mut warnings) = complete_document(&state, sent, context).await?;
        refuse_partial_rollback(&document, &state, &request.message, context.level)?;
        removed_set_check::check(&changes.fleet, &document).await?;
        if within_ms.is_some() {
            refuse_rollback_into_trial(&document, &state)?;
        }
        // Keys hidden from an older client are copied from this revision, and the rules about trials compare with it.
        // Such a change is valid only for this revision.
        let depends_on_revision = context.level < LEVEL
            || within_ms.is_some()
            || document.trial_groups().next().is_some();
        let pinned = request.expected_revision.is_none() && depends_on_revision;
        warnings.extend(document_warnings(&changes.fleet, &document).await);
        let apply = Apply {
            document: Arc::unwrap_or_clone(document),
            expected_revision: pinned.then(|| state.revision()).or(request.expected_revision),
            author: context.author.clone(),
            message: request.message.clone(),
            unix_ms: unix_ms(),
        };
        match commit_or_preview_apply(changes, apply, request, context, within_ms, warnings).await {
            // Another change was committed first, so retry. The request's deadline bounds this loop.
            Err(CallError::Rejected(Rejection::Stale { .. })) if pinned => {}
            result => return result,
        }
    }
}

/// Rejects `--confirm-within` for a change whose rollback would put a served VIP group on trial (`vips[].trial`).
fn refuse_rollback_into_trial(document: &Document, state: &State) -> Result<(), CallError> {
    // The pending change may be confirmed before this one is committed, so either document can be the target.
    let pending_target = state.pending_change().map(|pending| &pending.before);
    let mut targets = [state.declared_document()].into_iter().chain(pending_target);
    match targets.find_map(|target| trials::rollback_fault(target, document)) {
        Some(fault) => Err(CallError::Document(v1::Faults::from(&[fault][..]))),
        None => Ok(()),
    }
}

/// Rejects a rollback by an older `lvsctl` that would drop the target revision's newer keys. Such a client applies only
/// the keys that it supports, and shows no warnings if that changes nothing. A rollback is recognized by its default
/// message: `rollback to revision N`, or `back to revision N`.
fn refuse_partial_rollback(
    document: &Document,
    state: &State,
    message: &str,
    level: u32,
) -> Result<(), CallError> {
    let Some(target) = rollback_target(message).and_then(|number| state.get_revision(number))
    else {
        return Ok(());
    };
    let visible = |document: &Document| document::feature_level::for_client(document, level);
    if *target.document != *document && visible(&target.document) == visible(document) {
        let reason =
            "the revision has keys that this client is too old to roll back; upgrade lvsctl"
                .to_owned();
        return Err(CallError::Field { field: "document", reason });
    }
    Ok(())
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
    let need = match within_ms {
        Some(_) => feature_needed_by_confirm_within(&apply.document),
        None => feature_needed_by_apply(&apply.document),
    };
    let state = changes.fleet.applied_state();
    let is_rollback = |pending: &PendingChange| {
        *pending.before == apply.document && **state.declared_document() != apply.document
    };
    let confirmed = state.pending_change().filter(|it| within_ms.is_none() && !is_rollback(it));
    let confirms = confirmed.map_or(0, |_| state.revision());
    if confirms > 0 && context.level <= UNDECLARED {
        // The level 3 `lvsctl` matches on the beginning of this message.
        warnings.push(format!(
            "revision {confirms} is awaiting confirmation: a change without --confirm-within also confirms it"
        ));
    }
    if request.dry_run || need.level > state.cluster_version() {
        // A change that is rejected or changes nothing must not raise the cluster version.
        let preview = preview_apply(&state, apply.clone()).await?;
        if request.dry_run || preview.unchanged {
            warnings.extend(
                cluster_version::dry_run_version_bump_warning(&need, &state)
                    .filter(|_| !preview.unchanged),
            );
            return Ok(v1::ApplyResponse { warnings, confirms, ..preview });
        }
        warnings.extend(changes.fleet.require_feature_level(context, &need).await?);
    }
    let outcome = match within_ms {
        None => propose_document(&changes.fleet, context, &request.request_id, apply).await?,
        Some(within_ms) => {
            pending_change::propose_tentative_change(
                changes,
                context,
                &request.request_id,
                apply,
                within_ms,
            )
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
            })
        }
        Outcome::Unchanged { revision } => Ok(v1::ApplyResponse {
            revision,
            unchanged: true,
            changes: Vec::new(),
            warnings,
            confirms,
        }),
        outcome @ (Outcome::Admitted { .. }
        | Outcome::Removed { .. }
        | Outcome::Noted
        | Outcome::Rejected(_)) => Err(CallError::unexpected_outcome(&outcome)),
    }
}

/// Proposes the change as a delta if the cluster version allows it, so that the entry's size does not depend on the
/// document's.
async fn propose_document(
    fleet: &FleetHandle,
    context: &CallContext,
    request_id: &str,
    apply: Apply,
) -> Result<Outcome, CallError> {
    // The audit description is empty, because the history records the changes.
    let propose = |command| fleet.propose_idempotent(context, request_id, String::new(), command);
    let state = fleet.applied_state();
    let base = state.revision();
    let is_current = apply.expected_revision.is_none_or(|expected| expected == base);
    if !is_current || !state.allows(Feature::Deltas) {
        return propose(Command::Apply(apply)).await;
    }
    let amend = Amend {
        base,
        amendment: DocumentDelta::between(state.declared_document(), &apply.document),
        author: apply.author.clone(),
        message: apply.message.clone(),
        unix_ms: apply.unix_ms,
    };
    match propose(Command::Amend(amend)).await {
        // Another change was committed first, and this one is unconditional.
        Err(CallError::Rejected(Rejection::Stale { .. })) if apply.expected_revision.is_none() => {
            propose(Command::Apply(apply)).await
        }
        outcome => outcome,
    }
}

/// Returns warnings about effects of the document that its author may not expect.
pub(super) async fn document_warnings(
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
    let mut warnings = document::advice_on_change(state.declared_document(), document);
    warnings.extend(lvsmesh_core::auto_rollback::lockout_warnings(state, document));
    warnings.extend(trials::change_warnings(state.declared_document(), document));
    let without_trials = document.without_trials();
    let active = without_trials.as_ref().unwrap_or(document);
    warnings.extend(document::attach_changes(active, state.document()));
    warnings.extend(stale_announcement_warnings(state, active));
    let before = implied_sysctls(state.document());
    for (name, reason) in implied_sysctls(active).into_iter().filter(|it| !before.contains(it)) {
        warnings.push(format!("fleet.ipvs.sysctls: {name} is set to 1 {reason}. This sysctl affects every IPVS service on the directors; set it to 0 under `values` to keep it disabled"));
    }
    let version = cluster_version_after(state, document);
    warnings.extend(connection_expiry_warnings(state, active, version));
    warnings.extend(missing_role_warnings(state, document));
    warnings.extend(lost_standby_warnings(state, document));
    let (all_directors, voting) = all_and_voting_directors(state);
    warnings.extend(failover_set_warnings(
        document,
        state.declared_document(),
        &all_directors,
        &voting,
    ));
    let voters = lvsmesh_core::membership::voters(state.members());
    warnings.extend(document::advice_on_voters(document, voters.len(), voting.len()));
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
pub(super) async fn preview_apply(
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
