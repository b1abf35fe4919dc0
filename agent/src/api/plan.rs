//! `lvsctl plan` and `lvsctl diff --kernel`: collects each node's planned kernel operations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::auto_rollback::{describe_regressions, healthy_services_and_groups};
use lvsmesh_core::change_preview::ProjectedState;
use lvsmesh_core::command::{Amend, Apply, Command};
use lvsmesh_core::model::{DocumentDelta, Member};
use lvsmesh_core::service_health::{Facts, Holder, Holding};
use lvsmesh_core::state::State;
use lvsmesh_proto::convert::encode_entry;
use lvsmesh_proto::internal::v1::ForeseeRequest;
use lvsmesh_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::apply::{complete_document, document_warnings, feature_needed_by_apply, preview_apply};
use super::simulate::simulate_on_live_fleet;
use super::vip_interface_check;
use super::{document_jobs, dry_run};
use crate::blocking::queue;
use crate::fleet::call_error::CallError;
use crate::fleet::cluster_version;
use crate::fleet::leader_forwarding::CallContext;
use crate::status::ipvs_table::KernelReader;
use crate::transport::channels::one_line;

/// Time to wait for a node's plan before reporting a timeout for it. Reading a table of 10,000 real servers takes a
/// tenth of this.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn plan_change(
    kernel: &KernelReader,
    context: &CallContext,
    request: v1::PlanRequest,
) -> Result<v1::PlanResponse, CallError> {
    let v1::PlanRequest { document, expected_revision, node, simulate } = request;
    if let Some(failures) = simulate {
        if document.is_some() || expected_revision.is_some() || !node.is_empty() {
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
        let sent = document_jobs::validate(document).await?;
        let (document, mut warnings) = complete_document(&state, &sent, context).await?;
        super::removed_set_check::check(&kernel.fleet, &document).await?;
        let need = feature_needed_by_apply(&document);
        kernel.fleet.check_member_feature_levels(&need).await?;
        warnings.extend(document_warnings(&kernel.fleet, &document).await);
        warnings.extend(cluster_version::dry_run_version_bump_warning(&need, &state));
        let unclaimable =
            vip_interface_check::groups_without_interface(&kernel.fleet, &document).await;
        let (author, message) = (context.author.clone(), String::new());
        let delta = DocumentDelta::between(state.declared_document(), &document);
        let input_len = document_jobs::change_len(&state, &document);
        let document = Arc::unwrap_or_clone(document);
        let apply =
            Apply { document, expected_revision, author: author.clone(), message, unix_ms: 0 };
        let preview = preview_apply(&state, apply).await?;
        (response.unchanged, response.changes) = (preview.unchanged, preview.changes);
        if response.unchanged {
            return Ok(response);
        }
        response.warnings = warnings;
        let message = String::new();
        command = Some(Command::Amend(Amend {
            base: revision,
            amendment: delta,
            author,
            message,
            unix_ms: 0,
        }));
        let state = Arc::clone(&state);
        let command = command.clone();
        response.outages =
            queue::API.run(input_len, move || predict_outages(&state, command, unclaimable)).await;
    }
    response.nodes = collect_node_plans(kernel, context, members, command, revision).await;
    if state.document().routed().next().is_some() || state.document().named_sets().next().is_some()
    {
        response.connections_cut = Some(total_dropped_connections(
            &response.nodes,
            state.document().fleet.ipvs.sync.is_some(),
        ));
    }
    Ok(response)
}

/// Describes the services and VIP groups that work now and would not after `command`.
fn predict_outages(
    state: &State,
    command: Option<Command>,
    unclaimable: BTreeMap<String, String>,
) -> Vec<String> {
    let Ok(ahead) = ProjectedState::new(state, command) else { return Vec::new() };
    let holding = Holding::By(Holder { unclaimable, ..Holder::default() });
    let healthy_before = healthy_services_and_groups(state, &Facts::held(true));
    describe_regressions(&ahead.settled, &Facts { holding, ..Facts::default() }, &healthy_before)
}

/// Returns the total number of connections that the change would drop. Only the holder counts for a VRRP group. Routed
/// groups spread connections over all directors, and with a sync daemon each director has a copy of all.
fn total_dropped_connections(nodes: &[v1::PlannedNode], has_sync_daemon: bool) -> u64 {
    let held = nodes.iter().filter_map(|it| {
        // An older agent holds all groups or none.
        let all = it.connections_cut.saturating_sub(it.routed_connections_cut);
        it.held_connections_cut.or(it.holding.then_some(all))
    });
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
    let entry = command.as_ref().map(|command| encode_entry(command, "", 0, 0)).unwrap_or_default();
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
                response.map_err(|status| describe_error(&status))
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

fn describe_error(status: &Status) -> String {
    let is_unsupported = status.code() == Code::Unimplemented;
    if is_unsupported {
        "its version does not support `lvsctl plan`".to_owned()
    } else {
        one_line(status)
    }
}
