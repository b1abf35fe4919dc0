//! `lvsctl plan` and `lvsctl diff --kernel`: asks every node what it would do.

use std::time::Duration;

use lvsmesh_core::auto_rollback::{healthy_targets, regressions};
use lvsmesh_core::change_preview::Ahead;
use lvsmesh_core::command::{Amend, Apply, Command};
use lvsmesh_core::model::{Document, DocumentDelta, Member};
use lvsmesh_core::service_health::{Facts, Holder, Holding};
use lvsmesh_proto::convert::{Refused, encode_entry};
use lvsmesh_proto::internal::v1::ForeseeRequest;
use lvsmesh_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::apply::{complete, need, rehearse, remarks};
use super::dry_run;
use super::vip_interface_check;
use crate::fleet::call_error::CallError;
use crate::fleet::cluster_version;
use crate::fleet::leader_forwarding::CallContext;
use crate::status::ipvs_table::KernelReader;
use crate::transport::channels::one_line;

/// A node that says nothing for so long is named in place of its answer. Reading a table of ten thousand real servers takes a tenth of this.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) async fn plan(
    kernel: &KernelReader,
    context: &CallContext,
    request: v1::PlanRequest,
) -> Result<v1::PlanResponse, CallError> {
    let v1::PlanRequest { document, expected_revision, node } = request;
    let state = kernel.fleet.applied();
    let members = state.members().filter(|member| node.is_empty() || member.name == node);
    let members: Vec<Member> = members.cloned().collect();
    if members.is_empty() {
        return Err(CallError::UnknownNode { name: node });
    }
    let revision = state.revision();
    let mut answer = v1::PlanResponse { revision, ..v1::PlanResponse::default() };
    let mut command = None;
    if let Some(document) = document {
        let mut document = Document::try_from(document)
            .map_err(|Refused(faults)| CallError::Document(v1::Faults::from(&*faults)))?;
        let mut warnings = complete(&mut document, &state, context)?;
        let need = need(&document, false);
        kernel.fleet.check_members(&need).await?;
        warnings.extend(remarks(&kernel.fleet, &document).await);
        warnings.extend(cluster_version::would_raise(&need, &state));
        let unclaimable = vip_interface_check::unclaimable(&kernel.fleet, &document).await;
        let (author, message) = (context.author.clone(), String::new());
        let amendment = DocumentDelta::between(state.document(), &document);
        let apply =
            Apply { document, expected_revision, author: author.clone(), message, unix_ms: 0 };
        let rehearsed = rehearse(&state, apply)?;
        (answer.unchanged, answer.changes) = (rehearsed.unchanged, rehearsed.changes);
        if answer.unchanged {
            return Ok(answer);
        }
        answer.warnings = warnings;
        let message = String::new();
        command =
            Some(Command::Amend(Amend { base: revision, amendment, author, message, unix_ms: 0 }));
        if let Ok(ahead) = Ahead::of(&state, command.clone()) {
            let holding = Holding::By(Holder { unclaimable, ..Holder::default() });
            let well = healthy_targets(&state, &Facts::held(true));
            answer.outages =
                regressions(&ahead.settled, &Facts { holding, ..Facts::default() }, &well);
        }
    }
    answer.nodes = ask(kernel, context, members, command, revision).await;
    if state.document().routed().next().is_some() {
        answer.connections_cut =
            Some(connections_cut(&answer.nodes, state.document().fleet.ipvs.sync.is_some()));
    }
    Ok(answer)
}

/// Held groups have their connections on the holder. Routed ones have them on all directors; with `sync`, each has a copy of all.
fn connections_cut(nodes: &[v1::PlannedNode], sync: bool) -> u64 {
    let held = nodes
        .iter()
        .filter(|it| it.holding)
        .map(|it| it.connections_cut.saturating_sub(it.routed_connections_cut));
    let routed = nodes.iter().map(|it| it.routed_connections_cut);
    held.sum::<u64>() + if sync { routed.max().unwrap_or(0) } else { routed.sum() }
}

/// Asks all at once; the answers come in the nodes' order.
async fn ask(
    kernel: &KernelReader,
    context: &CallContext,
    members: Vec<Member>,
    command: Option<Command>,
    revision: u64,
) -> Vec<v1::PlannedNode> {
    let until = context.deadline.min(Instant::now() + PATIENCE);
    let entry = command.as_ref().map(|command| encode_entry(command, "", 0, 0)).unwrap_or_default();
    let mut tasks = JoinSet::new();
    for (place, member) in members.into_iter().enumerate() {
        let (kernel, command) = (kernel.clone(), command.clone());
        let request = ForeseeRequest { entry: entry.clone(), revision };
        tasks.spawn(async move {
            let asked = async {
                if member.id == kernel.fleet.identity.id {
                    let own = dry_run::own(&kernel, command, revision).await;
                    return own.map_err(|error| error.to_string());
                }
                let answer = kernel.fleet.channels.peer_client(&member).foresee(request).await;
                let answer = answer.map(|answer| answer.into_inner().node.unwrap_or_default());
                answer.map_err(|status| fault(&status))
            };
            let answer = timeout_at(until, asked).await;
            let answer = answer.unwrap_or_else(|_| Err("request timed out".to_owned()));
            let answer = answer.unwrap_or_else(|fault| v1::PlannedNode {
                node: member.name.clone(),
                fault,
                ..v1::PlannedNode::default()
            });
            (place, answer)
        });
    }
    let mut answers = tasks.join_all().await;
    answers.sort_by_key(|(place, _)| *place);
    answers.into_iter().map(|(_, answer)| answer).collect()
}

fn fault(status: &Status) -> String {
    let old = status.code() == Code::Unimplemented;
    if old { "its version does not support `lvsctl plan`".to_owned() } else { one_line(status) }
}
