//! `lvsctl trace`: collects a change's spans from every node and merges them.

use lvsmesh_core::change::trace::{Offset, Step, steps_for_revision};
use lvsmesh_core::model::Member;
use lvsmesh_proto::internal::v1::{RecallRequest, RecallResponse, RememberedStep};
use lvsmesh_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::telemetry::trace_buffer::{TraceBuffer, now_us};
use crate::transport::channels::one_line;

/// Collects the traces of changes from all nodes.
#[derive(Clone, Debug)]
pub(crate) struct Traces {
    pub(crate) fleet: FleetHandle,
    pub(crate) trace_buffer: TraceBuffer,
}

/// One node's spans and clock offset.
struct NodeSpans {
    member: Member,
    response: Result<(RecallResponse, Offset), String>,
}

/// Returns this node's recorded spans for a revision.
pub(crate) fn local_spans(traces: &Traces, request: &RecallRequest) -> RecallResponse {
    let (trace_id, steps) = traces.trace_buffer.recall(request.revision).unwrap_or_default();
    let steps = steps.into_iter().map(|step| RememberedStep {
        id: step.id,
        parent: step.parent,
        name: step.name,
        what: step.what,
        error: step.error,
        revision: step.revision.unwrap_or(0),
        begun_unix_us: step.begun_us,
        took_us: step.took_us,
    });
    let takeovers = (request.revision == 0).then(|| traces.fleet.failover_traces.takeovers());
    let takeovers = takeovers.into_iter().flatten().collect();
    RecallResponse { trace_id, steps: steps.collect(), unix_us: now_us(), takeovers }
}

pub(crate) async fn trace_change(
    traces: &Traces,
    context: &CallContext,
    request: v1::TraceRequest,
) -> Result<v1::TraceResponse, CallError> {
    let state = traces.fleet.applied_state();
    let current = state.revision();
    let revision = if request.revision == 0 { current } else { request.revision };
    if revision == 0 || revision > current {
        let oldest = state.history().summaries().next().map_or(0, |oldest| oldest.revision);
        return Err(CallError::UnknownRevision { revision, current, oldest });
    }
    let responses =
        collect_spans(traces, context, state.members().cloned().collect(), revision).await;

    let mut trace_id = String::new();
    let (mut steps, mut nodes) = (Vec::new(), Vec::new());
    for NodeSpans { member, response } in responses {
        let node = member.name;
        let (response, offset) = match response {
            Ok(response) => response,
            Err(fault) => {
                nodes.push(v1::TracedNode { node, fault, ..v1::TracedNode::default() });
                continue;
            }
        };
        let has_no_spans = response.steps.is_empty();
        let fault = if has_no_spans {
            "no trace: its agent was restarted after the change, or was offline at the time"
        } else {
            ""
        };
        steps.extend(response.steps.into_iter().map(|step| to_local_step(&node, step, offset)));
        if trace_id.is_empty() {
            trace_id = response.trace_id;
        }
        nodes.push(v1::TracedNode {
            node,
            fault: fault.to_owned(),
            clock_ahead_us: offset.ahead_us,
            clock_error_us: offset.error_us,
        });
    }
    let step_tree = steps_for_revision(steps, revision);
    let Some(start_us) = step_tree.iter().map(|(_, step)| step.begun_us).min() else {
        return Err(CallError::NotThere {
            what: format!("no reachable node has a trace of revision {revision}"),
            hint: "agents keep traces of the last 200 changes since they started; `lvsctl history` shows the author".to_owned(),
        });
    };
    let steps = step_tree.into_iter().map(|(depth, step)| v1::TraceStep {
        depth,
        node: step.node,
        name: step.name,
        what: step.what,
        error: step.error,
        begun_us: step.begun_us - start_us,
        took_us: step.took_us,
    });
    Ok(v1::TraceResponse {
        revision,
        trace_id,
        begun_unix_us: start_us,
        steps: steps.collect(),
        nodes,
    })
}

/// Converts a span from another node to a trace step, with its start time corrected to this node's clock.
fn to_local_step(node: &str, step: RememberedStep, offset: Offset) -> Step {
    Step {
        id: step.id,
        parent: step.parent,
        node: node.to_owned(),
        name: step.name,
        what: step.what,
        error: step.error,
        revision: (step.revision != 0).then_some(step.revision),
        begun_us: offset.correct(step.begun_unix_us),
        took_us: step.took_us,
    }
}

/// Queries all nodes concurrently and returns the responses in order of node ID.
async fn collect_spans(
    traces: &Traces,
    context: &CallContext,
    members: Vec<Member>,
    revision: u64,
) -> Vec<NodeSpans> {
    let deadline = context.deadline.min(Instant::now() + traces.fleet.timeouts.answer);
    let mut tasks = JoinSet::new();
    for member in members {
        let traces = traces.clone();
        tasks.spawn(async move {
            let request = RecallRequest { revision };
            if member.id == traces.fleet.identity.id {
                let response = Ok((local_spans(&traces, &request), Offset::default()));
                return NodeSpans { member, response };
            }
            let mut peer = traces.fleet.channels.peer_client(&member);
            let sent_at_us = now_us();
            let response = match timeout_at(deadline, peer.recall(request)).await {
                Ok(Ok(response)) => {
                    let response = response.into_inner();
                    let offset = Offset::measured(sent_at_us, response.unix_us, now_us());
                    Ok((response, offset))
                }
                Ok(Err(status)) => Err(one_line(&status)),
                Err(_) => Err("request timed out".to_owned()),
            };
            NodeSpans { member, response }
        });
    }
    let mut spans = tasks.join_all().await;
    spans.sort_by_key(|spans| spans.member.id);
    spans
}
