//! `lvsctl apply`: replaces the desired state.

use lvsmesh_core::command::{Amend, Apply, Command, Outcome, Rejection};
use lvsmesh_core::document;
use lvsmesh_core::document::feature_level::{Need, beyond, keep_hidden};
use lvsmesh_core::kernel_planner::implied_sysctls;
use lvsmesh_core::model::{Document, DocumentDelta};
use lvsmesh_core::routed_vips::directors;
use lvsmesh_core::state::State;
use lvsmesh_core::version::{Feature, OLDEST, UNDECLARED};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::convert::Refused;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::pending_change::Changes;
use super::{pending_change, vip_interface_check};
use crate::fleet::call_error::CallError;
use crate::fleet::cluster_version;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;

/// Of a revision's message, in bytes.
const LONGEST_MESSAGE: usize = 1000;

pub(super) async fn apply(
    changes: &Changes,
    request: Request<v1::ApplyRequest>,
) -> Result<v1::ApplyResponse, CallError> {
    let unverified = request.get_ref().unverified_author.clone();
    let repeatable = is_repeatable(&changes.fleet, request.get_ref());
    let context = CallContext::from_call(&request, &unverified, repeatable);
    let message = request.into_inner();
    let document = checked(&message)?;
    // Here too, because an older leader would drop what it does not know.
    changes.fleet.check_members(&need(&document, false)).await?;
    changes
        .fleet
        .leader
        .call(
            &context,
            || apply_here(changes, document.clone(), &message, &context, None),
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

/// With an expected revision a repeated change does no harm: it is recognised or refused. With a name it is not made again. Without either it could undo a change
/// that came in between.
pub(super) fn is_repeatable(fleet: &FleetHandle, request: &v1::ApplyRequest) -> bool {
    request.expected_revision.is_some() || !request.request_id.is_empty() && fleet.remembers()
}

/// Refuses a name that is none.
pub(super) fn check_name(request_id: &str) -> Result<(), CallError> {
    let legal = |c: char| c.is_ascii_alphanumeric() || c == '-';
    if request_id.len() <= 64 && request_id.chars().all(legal) {
        return Ok(());
    }
    let reason = "it must have up to 64 letters, digits and dashes".to_owned();
    Err(CallError::Field { field: "request_id", reason })
}

/// The document that is to be applied, if that may be done.
pub(super) fn checked(request: &v1::ApplyRequest) -> Result<Document, CallError> {
    check_message(&request.message)?;
    check_name(&request.request_id)?;
    Document::try_from(request.document.clone().unwrap_or_default())
        .map_err(|Refused(faults)| CallError::Document(v1::Faults::from(&*faults)))
}

/// Refuses a reason that is too long for the history.
pub(super) fn check_message(message: &str) -> Result<(), CallError> {
    match message.len() {
        0..=LONGEST_MESSAGE => Ok(()),
        length => Err(CallError::Field {
            field: "message",
            reason: format!("{length} bytes exceed the limit of {LONGEST_MESSAGE}"),
        }),
    }
}

/// One line for each routed address that the document removes and an unreachable director announces.
fn still_announced(state: &State, document: &Document) -> Vec<String> {
    let mut lines = Vec::new();
    for vip in state.document().routed() {
        let Some(gone) = vip
            .addresses
            .iter()
            .find(|it| document.routed().all(|new| !new.addresses.contains(it)))
        else {
            continue;
        };
        let silent = directors(state, vip).filter(|it| it.route.is_none());
        lines.extend(silent.map(|it| {
            format!(
                "{} is unreachable, and may go on announcing {gone} until its agent is back",
                it.member.name
            )
        }));
    }
    lines
}

/// What of a change has the highest feature level.
pub(super) fn need(document: &Document, on_trial: bool) -> Need {
    let command = match on_trial {
        true => cluster_version::command("apply --confirm-within", Feature::Rollback),
        false => Need { path: "lvsctl".to_owned(), word: "apply".to_owned(), level: OLDEST },
    };
    beyond(document, command.level).unwrap_or(command)
}

/// Adds to a document what its sender's client cannot see of the current one. Returns a warning for each such key.
pub(super) fn complete(
    document: &mut Document,
    state: &State,
    context: &CallContext,
) -> Result<Vec<String>, CallError> {
    let kept = keep_hidden(document, state.document(), context.level);
    let mut faults = if kept.is_empty() { Vec::new() } else { document::faults(document) };
    faults.extend(document::routing_loops(document, state.members()));
    faults.extend(document::abandoned_groups(document, state.document(), state.members()));
    if !faults.is_empty() {
        return Err(CallError::Document(v1::Faults::from(&*faults)));
    }
    let warning = |path| {
        format!("{path} keeps its current value: this client is too old to show or change it")
    };
    Ok(kept.into_iter().map(warning).collect())
}

/// `within_ms`: the change is taken back unless somebody confirms it in that time.
pub(super) async fn apply_here(
    changes: &Changes,
    document: Document,
    request: &v1::ApplyRequest,
    context: &CallContext,
    within_ms: Option<u64>,
) -> Result<v1::ApplyResponse, CallError> {
    if request.expected_revision > Some(changes.fleet.applied().revision()) {
        // This node may have just become the leader, and not have applied that revision yet.
        changes.fleet.leader.confirm().await?;
    }
    loop {
        let (state, mut document) = (changes.fleet.applied(), document.clone());
        let kept = complete(&mut document, &state, context)?;
        refuse_partial_rollback(&document, &state, &request.message, context.level)?;
        // What an older client cannot see is taken from one revision, so its change is valid for that revision alone.
        let pinned = request.expected_revision.is_none() && context.level < state.cluster_version();
        let apply = Apply {
            document,
            expected_revision: pinned.then(|| state.revision()).or(request.expected_revision),
            author: context.author.clone(),
            message: request.message.clone(),
            unix_ms: unix_ms(),
        };
        match commit(changes, apply, request, context, within_ms, kept).await {
            // Another change came first. The call's deadline ends this loop.
            Err(CallError::Rejected(Rejection::Stale { .. })) if pinned => {}
            answer => return answer,
        }
    }
}

/// An older `lvsctl` rolls back by applying what it can read of a revision, and shows no warnings if that changes
/// nothing. Only its default message, which level 3 words differently, distinguishes a rollback from an edit.
fn refuse_partial_rollback(
    document: &Document,
    state: &State,
    message: &str,
    level: u32,
) -> Result<(), CallError> {
    let number = message.strip_prefix("roll").unwrap_or(message).strip_prefix("back to revision ");
    let Some(wanted) = number.and_then(|number| state.get_revision(number.parse().ok()?)) else {
        return Ok(());
    };
    let visible = |document: &Document| document::feature_level::for_client(document, level);
    if *wanted.document != *document && visible(&wanted.document) == visible(document) {
        let reason =
            "the revision has keys that this client is too old to roll back; upgrade lvsctl"
                .to_owned();
        return Err(CallError::Field { field: "document", reason });
    }
    Ok(())
}

async fn commit(
    changes: &Changes,
    apply: Apply,
    request: &v1::ApplyRequest,
    context: &CallContext,
    within_ms: Option<u64>,
    mut warnings: Vec<String>,
) -> Result<v1::ApplyResponse, CallError> {
    let author = context.author.as_str();
    let need = need(&apply.document, within_ms.is_some());
    warnings.extend(remarks(&changes.fleet, &apply.document).await);
    let state = changes.fleet.applied();
    let confirms =
        state.pending_change().filter(|_| within_ms.is_none()).map_or(0, |_| state.revision());
    if confirms > 0 && context.level <= UNDECLARED {
        // The `lvsctl` of level 3 matches the beginning of this sentence.
        warnings.push(format!(
            "revision {confirms} is awaiting confirmation: a change without --confirm-within also confirms it"
        ));
    }
    if request.dry_run || need.level > state.cluster_version() {
        // A change that is refused, or changes nothing, does not raise the cluster version.
        let rehearsed = rehearse(&state, apply.clone())?;
        if request.dry_run || rehearsed.unchanged {
            warnings.extend(
                cluster_version::would_raise(&need, &state).filter(|_| !rehearsed.unchanged),
            );
            return Ok(v1::ApplyResponse { warnings, confirms, ..rehearsed });
        }
        warnings.extend(changes.fleet.require(context, &need).await?);
    }
    let outcome = match within_ms {
        None => propose(&changes.fleet, context, &request.request_id, apply).await?,
        Some(within_ms) => {
            pending_change::propose(changes, context, &request.request_id, apply, within_ms).await?
        }
    };
    match outcome {
        Outcome::Applied { revision } => {
            let mut state = changes.fleet.raft.state.clone();
            let applied = state
                .wait_for(|applied| applied.state.revision() >= revision)
                .await
                .map_err(|_| CallError::Stopping)?
                .state
                .clone();
            let changes = applied.get_revision(revision).map(|made| made.summary.changes.clone());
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
        | Outcome::Rejected(_)) => Err(CallError::unexpected(&outcome)),
    }
}

/// Proposes what is new alone, if the cluster version allows that: the log then grows with the change and not with the document.
async fn propose(
    fleet: &FleetHandle,
    context: &CallContext,
    request: &str,
    apply: Apply,
) -> Result<Outcome, CallError> {
    // The history has what changed.
    let propose = |command| fleet.propose_once(context, request, String::new(), command);
    let state = fleet.applied();
    let base = state.revision();
    let current = apply.expected_revision.is_none_or(|expected| expected == base);
    if !current || !state.allows(Feature::Deltas) {
        return propose(Command::Apply(apply)).await;
    }
    let amend = Amend {
        base,
        amendment: DocumentDelta::between(state.document(), &apply.document),
        author: apply.author.clone(),
        message: apply.message.clone(),
        unix_ms: apply.unix_ms,
    };
    match propose(Command::Amend(amend)).await {
        // Another change came first, and this one was meant for whatever is there.
        Err(CallError::Rejected(Rejection::Stale { .. })) if apply.expected_revision.is_none() => {
            propose(Command::Apply(apply)).await
        }
        outcome => outcome,
    }
}

/// What a document will not do, though its author may expect it.
pub(super) async fn remarks(fleet: &FleetHandle, document: &Document) -> Vec<String> {
    let mut warnings = vip_interface_check::missing(fleet, document).await;
    warnings.extend(document::advice_on_change(fleet.applied().document(), document));
    warnings.extend(lvsmesh_core::auto_rollback::lockout_warnings(&fleet.applied(), document));
    warnings.extend(document::attach_changes(document, fleet.applied().document()));
    warnings.extend(still_announced(&fleet.applied(), document));
    let before = implied_sysctls(fleet.applied().document());
    for (name, why) in implied_sysctls(document).into_iter().filter(|it| !before.contains(it)) {
        warnings.push(format!("fleet.ipvs.sysctls: {name} is set to 1 {why}. This sysctl affects every IPVS service on the directors; set it to 0 under `values` to keep it disabled"));
    }
    // A node that has only just joined does not vote yet.
    let state = fleet.applied();
    let voters = lvsmesh_core::membership::voters(state.members());
    let directors = state.members().filter(|it| it.is_director() && voters.contains(&it.id));
    warnings.extend(document::advice_on_voters(document, voters.len(), directors.count()));
    warnings
}

/// What applying the document would change, found out on a copy of the state.
pub(super) fn rehearse(state: &State, apply: Apply) -> Result<v1::ApplyResponse, CallError> {
    let changes = document::changes(state.document(), &apply.document);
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
            Err(CallError::unexpected(&other))
        }
    }
}
