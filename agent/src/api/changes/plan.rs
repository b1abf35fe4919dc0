//! `lvsctl plan` and `lvsctl diff --kernel`: predicts what clients will notice, and collects each node's planned kernel
//! operations.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::change::outdated_file::undone_changes;
use lvsmesh_core::change::pool_switch::cutting_switches;
use lvsmesh_core::change::preview::{
    Findings, Impact, NeededDetails, ProjectedState, tried_client_effects,
};
use lvsmesh_core::command::{Apply, Command};
use lvsmesh_core::document::feature_level::highest_need;
use lvsmesh_core::failover::adaptive_quorum::weakened_policy;
use lvsmesh_core::model::{Document, Member};
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::state::State;
use lvsmesh_proto::convert::encode_entry;
use lvsmesh_proto::internal::v1::ForeseeRequest;
use lvsmesh_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;

use super::apply::{document_warnings, preview_apply, validate_change};
use super::live_directors::live_directors;
use super::pending_change::as_delta;
use super::simulate::simulate_on_live_fleet;
use super::try_change::{self, Attempt, LocalProber};
use super::{document_jobs, dry_run, preview_details};
use crate::api::reads::read_desired_state::read_history;
use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::cluster_version;
use crate::fleet::reports::node_status::NodeResponses;
use crate::status::ipvs_table::KernelReader;
use crate::transport::channels::{Channels, one_line};

/// Time to wait for a node's plan before reporting a timeout for it. Reading a table of 10,000 real servers takes a
/// tenth of this.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// Time to wait for this node to apply the leader's revision, before the leader is asked for the plan.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn plan_change(
    kernel: &KernelReader,
    prober: LocalProber<'_>,
    context: &CallContext,
    request: v1::PlanRequest,
) -> Result<v1::PlanResponse, CallError> {
    if request.try_change {
        try_change::authorize(&kernel.fleet, context, &request)?;
    }
    if request.clients_only && request.simulate.is_none() {
        return plan_for_clients(&kernel.fleet, prober, context, &request).await;
    }
    let mut is_stale = false;
    if request.document.is_some() && request.simulate.is_none() {
        match leaders_revision(&kernel.fleet, context).await? {
            None => is_stale = true,
            Some(revision) if has_caught_up(&kernel.fleet, revision).await => {}
            Some(_) => return plan_on_leader(kernel, context, request).await,
        }
    }
    Ok(v1::PlanResponse { stale: is_stale, ..plan_locally(kernel, context, request).await? })
}

/// Returns `None` if the leader does not confirm its newest revision in time.
async fn leaders_revision(
    fleet: &FleetHandle,
    context: &CallContext,
) -> Result<Option<u64>, CallError> {
    match read_history(fleet, context.clone(), 1).await {
        Ok(history) if !history.stale => {
            Ok(Some(history.revisions.first().map_or(0, |it| it.revision)))
        }
        // The agent that has forwarded the call looks for the new leader.
        Err(CallError::NotLeader) => Err(CallError::NotLeader),
        Ok(_) | Err(_) => Ok(None),
    }
}

async fn has_caught_up(fleet: &FleetHandle, revision: u64) -> bool {
    let mut applied = fleet.raft.state.clone();
    let reached = applied.wait_for(|applied| applied.state.revision() >= revision);
    timeout(CATCH_UP_TIMEOUT, reached).await.is_ok_and(|it| it.is_ok())
}

/// For a node that cannot keep up with the log, as with a full disk.
async fn plan_on_leader(
    kernel: &KernelReader,
    context: &CallContext,
    request: v1::PlanRequest,
) -> Result<v1::PlanResponse, CallError> {
    let document = request.document.clone().unwrap_or_default();
    let state = kernel.fleet.applied_state();
    let document = document_jobs::validate_for_plan(document, context.role, &state).await?;
    kernel.fleet.check_document_levels(&document).await?;
    drop(document);
    let on_leader = || plan_locally(kernel, context, request.clone());
    let forward = |channels, address| forward_plan(channels, address, context, &request);
    kernel.fleet.leader.call(context, on_leader, forward).await
}

async fn forward_plan(
    channels: Channels,
    leader: SocketAddr,
    context: &CallContext,
    request: &v1::PlanRequest,
) -> Result<v1::PlanResponse, Status> {
    let request = context.request(request.clone());
    channels.control_client(leader).plan(request).await.map(tonic::Response::into_inner)
}

/// Plans from this node's applied state.
async fn plan_locally(
    kernel: &KernelReader,
    context: &CallContext,
    request: v1::PlanRequest,
) -> Result<v1::PlanResponse, CallError> {
    let v1::PlanRequest {
        document, expected_revision, node, clients_only, simulate, drain_ms, ..
    } = request;
    if let Some(failures) = simulate {
        if document.is_some() || expected_revision.is_some() || !node.is_empty() || clients_only {
            let reason = "cannot be combined with other fields".to_owned();
            return Err(CallError::Field { field: "simulate", reason });
        }
        return simulate_on_live_fleet(&kernel.fleet, failures).await;
    }
    let state = kernel.fleet.applied_state();
    let members = state.members().filter(|member| node.is_empty() || member.name == node);
    let members: Vec<Member> = members.cloned().collect();
    if members.is_empty() {
        return Err(CallError::UnknownNode { name: node });
    }
    let revision = state.revision();
    let mut response = v1::PlanResponse { revision, ..v1::PlanResponse::default() };
    let mut command = None;
    if let Some(document) = document {
        let document = document_jobs::validate_for_plan(document, context.role, &state).await?;
        validate_change(&state, &document).await?;
        super::removed_set_check::check(&kernel.fleet, &document).await?;
        kernel.fleet.check_document_levels(&document).await?;
        let mut warnings = document_warnings(&kernel.fleet, &document).await;
        warnings.extend(cluster_version::dry_run_version_bump_warning(&document, &state));
        let reports = kernel.fleet.query_directors().await;
        let change = Change {
            state: &state,
            document,
            expected_revision,
            drain_ms,
            context,
            try_with: None,
        };
        (response, command) = change.predict(&kernel.fleet, &reports).await?;
        if response.unchanged {
            return Ok(response);
        }
        response.warnings.extend(warnings);
    }
    response.nodes = collect_node_plans(kernel, context, members, command, revision).await;
    if state.document().routed().next().is_some() || state.document().named_sets().next().is_some()
    {
        let has_sync_daemon = state.document().fleet.ipvs.sync.is_some();
        response.connections_cut =
            Some(total_dropped_connections(&response.nodes, has_sync_daemon));
    }
    Ok(response)
}

/// Has the leader predict the effects on clients. It has the newest revision, and knows which directors are running.
async fn plan_for_clients(
    fleet: &FleetHandle,
    prober: LocalProber<'_>,
    context: &CallContext,
    request: &v1::PlanRequest,
) -> Result<v1::PlanResponse, CallError> {
    let Some(document) = request.document.as_ref().filter(|_| request.node.is_empty()) else {
        let reason = "needs `document`, and cannot be combined with `node`".to_owned();
        return Err(CallError::Field { field: "clients_only", reason });
    };
    let on_leader = || async {
        if request.expected_revision.max(request.file_revision)
            > Some(fleet.applied_state().revision())
        {
            // This node may have just become the leader and not have applied that revision yet.
            fleet.leader.confirm().await?;
        }
        let state = fleet.applied_state();
        let document =
            document_jobs::validate_for_plan(document.clone(), context.role, &state).await?;
        validate_change(&state, &document).await?;
        let heard = fleet.local.status().reporting;
        let is_running = |it: &&Member| it.id == fleet.identity.id || heard.contains(&it.id.0);
        let running: Vec<Member> =
            state.members().filter(|it| it.is_director()).filter(is_running).cloned().collect();
        let reports = fleet.query_nodes(running).await;
        let (expected_revision, drain_ms) = (request.expected_revision, request.drain_ms);
        let try_with = request.try_change.then_some(prober);
        let mut undone = Some(Vec::new());
        // The comparison would let a lower role guess secrets.
        if let Some(base) = request.file_revision.filter(|_| context.role >= OperatorRole::Editor) {
            let (author, prefix) = (context.author.clone(), request.file_request_prefix.clone());
            let job = move |state: &State, file: &Document| {
                undone_changes(state, base, file, &author, &prefix)
            };
            undone = document_jobs::compare(&state, &document, job).await;
        }
        let change =
            Change { state: &state, document, expected_revision, drain_ms, context, try_with };
        Ok(v1::PlanResponse {
            file_revision_unknown: undone.is_none(),
            undone: undone.unwrap_or_default(),
            ..change.predict(fleet, &reports).await?.0
        })
    };
    let forward = |channels, address| forward_plan(channels, address, context, request);
    fleet.leader.call(context, on_leader, forward).await
}

/// A complete and valid document that is to replace that of `state`.
struct Change<'a> {
    state: &'a Arc<State>,
    document: Arc<Document>,
    expected_revision: Option<u64>,
    drain_ms: Option<u64>,
    context: &'a CallContext,
    /// Set if the change is also tried, which only the leader does.
    try_with: Option<LocalProber<'a>>,
}

impl Change<'_> {
    /// Returns a plan with the changes and their effects on clients, and the command, unless nothing changes.
    async fn predict(
        self,
        fleet: &FleetHandle,
        reports: &NodeResponses,
    ) -> Result<(v1::PlanResponse, Option<Command>), CallError> {
        let Self { state, document, expected_revision, drain_ms, context, try_with } = self;
        let revision = state.revision();
        let draining = super::removal_drain::predict(state, &document, drain_ms, "").await?;
        let input_len = document_jobs::change_len(state, &document);
        let needed = |state: &State, document: &Document| {
            NeededDetails::of_change(state.document(), document)
        };
        let mut needed = document_jobs::compare(state, &document, needed).await;
        // Listing sockets and connections takes time, which a plain plan does not spend.
        needed.listeners &= try_with.is_some();
        needed.connections &= try_with.is_some();
        let confirms = state.revision_confirmed_by(&document).unwrap_or_default();
        let pool_switches = document_jobs::compare(state, &document, cutting_switches).await;
        let level = highest_need(&document).map(|need| need.level);
        let raised_cluster_version = level.filter(|it| *it > state.cluster_version());
        let voters = fleet.raft.status.borrow().voters.clone();
        let weakened = weakened_policy(state, &voters, &document);
        let uncompared =
            document_jobs::uncompared_secrets_warning(context.role, state, &document).await;
        let document = Arc::unwrap_or_clone(document);
        let apply = Apply {
            document,
            expected_revision,
            author: context.author.clone(),
            message: String::new(),
            unix_ms: 0,
        };
        let command = Command::Amend(as_delta(state, &apply, drain_ms));
        let preview = preview_apply(state, apply).await?;
        let mut response = v1::PlanResponse {
            revision,
            unchanged: preview.unchanged,
            changes: preview.changes,
            warnings: Vec::from_iter(uncompared),
            covers_all_keys: true,
            confirms,
            pool_switches,
            draining,
            weakened_policy: weakened.map_or_default(|it| it.name().to_owned()),
            raised_cluster_version: raised_cluster_version.unwrap_or_default(),
            tried: try_with.map(|_| v1::TryReport::default()),
            ..v1::PlanResponse::default()
        };
        if response.unchanged {
            return Ok((response, None));
        }

        let mut directors = live_directors(state, &voters, reports);
        preview_details::collect(fleet, state, &needed, &mut directors).await;
        let project = {
            let state = Arc::clone(state);
            let command = command.clone();
            move || ProjectedState::new(&state, Some(command))
        };
        let projected = Arc::new(queue::API.run(input_len, project).await?);

        let mut findings = Findings::default();
        if let Some(prober) = try_with {
            let attempt = Attempt {
                fleet,
                prober,
                context,
                state,
                projected: &projected,
                command: &command,
                input_len,
            };
            let warnings;
            (findings, warnings) = attempt.run(&directors).await?;
            response.tried = Some(v1::TryReport { results: findings.lines.clone(), warnings });
        }
        let job = {
            let state = Arc::clone(state);
            move || tried_client_effects(&state, &projected, &directors, &findings)
        };
        for effect in queue::API.run(input_len, job).await {
            match effect.impact {
                Impact::Outage => response.outages.push(effect.description),
                Impact::Unpredictable => response.unpredictable.push(effect.description),
                Impact::Gap => response.gaps.push(effect.description),
                Impact::Harmless => {}
            }
        }
        Ok((response, Some(command)))
    }
}

/// Returns the total number of connections that the change would drop. Only the holder counts for a VRRP group. Routed
/// groups spread connections over all directors, and with a sync daemon each director has a copy of all.
fn total_dropped_connections(nodes: &[v1::PlannedNode], has_sync_daemon: bool) -> u64 {
    let held = nodes.iter().filter_map(|it| it.held_connections_cut);
    let routed = nodes.iter().map(|it| it.routed_connections_cut);
    held.sum::<u64>() + if has_sync_daemon { routed.max().unwrap_or(0) } else { routed.sum() }
}

/// Queries all nodes concurrently and returns their plans in the order of `members`.
async fn collect_node_plans(
    kernel: &KernelReader,
    context: &CallContext,
    members: Vec<Member>,
    command: Option<Command>,
    revision: u64,
) -> Vec<v1::PlannedNode> {
    let deadline = context.deadline.min(Instant::now() + NODE_TIMEOUT);
    let entry = command.as_ref().map_or_default(|command| encode_entry(command, "", 0, 0));
    let mut tasks = JoinSet::new();
    for (index, member) in members.into_iter().enumerate() {
        let (kernel, command) = (kernel.clone(), command.clone());
        let request = ForeseeRequest { entry: entry.clone(), revision };
        tasks.spawn(async move {
            let query = async {
                if member.id == kernel.fleet.identity.id {
                    let local =
                        dry_run::preview_command(&kernel, command, request.entry.len(), revision)
                            .await;
                    return local.map_err(|error| error.to_string());
                }
                let response = kernel.fleet.channels.peer_client(&member).foresee(request).await;
                let response =
                    response.map(|response| response.into_inner().node.unwrap_or_default());
                response.map_err(|status| one_line(&status))
            };
            let response = timeout_at(deadline, query).await;
            let response = response.unwrap_or_else(|_| Err("request timed out".to_owned()));
            let response = response.unwrap_or_else(|fault| v1::PlannedNode {
                node: member.name.clone(),
                fault,
                ..v1::PlannedNode::default()
            });
            (index, response)
        });
    }
    let mut responses = tasks.join_all().await;
    responses.sort_by_key(|(index, _)| *index);
    responses.into_iter().map(|(_, response)| response).collect()
}
