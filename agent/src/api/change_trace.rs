//! `lvsctl trace`: asks every node what it remembers of a change, and puts the answers together.

use lvsmesh_core::change_trace::{Offset, Step, story};
use lvsmesh_core::model::Member;
use lvsmesh_proto::internal::v1::{RecallRequest, RecallResponse, RememberedStep};
use lvsmesh_proto::v1;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::telemetry::trace_buffer::TraceBuffer;
use crate::telemetry::trace_buffer::now_us;
use crate::transport::channels::one_line;

/// Collects the traces of changes from all nodes.
#[derive(Clone, Debug)]
pub(crate) struct Traces {
    pub(crate) fleet: FleetHandle,
    pub(crate) memory: TraceBuffer,
}

/// One node's response.
struct NodeSpans {
    member: Member,
    answer: Result<(RecallResponse, Offset), String>,
}

/// What this node remembers.
pub(super) fn recall(traces: &Traces, request: &RecallRequest) -> RecallResponse {
    let (trace_id, steps) = traces.memory.recall(request.revision).unwrap_or_default();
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
    RecallResponse { trace_id, steps: steps.collect(), unix_us: now_us() }
}

pub(super) async fn trace(
    traces: &Traces,
    context: &CallContext,
    request: v1::TraceRequest,
) -> Result<v1::TraceResponse, CallError> {
    let state = traces.fleet.applied();
    let current = state.revision();
    let revision = if request.revision == 0 { current } else { request.revision };
    if revision == 0 || revision > current {
        let oldest = state.history().summaries().next().map_or(0, |oldest| oldest.revision);
        return Err(CallError::UnknownRevision { revision, current, oldest });
    }
    let heard = ask(traces, context, state.members().cloned().collect(), revision).await;

    let mut trace_id = String::new();
    let (mut steps, mut nodes) = (Vec::new(), Vec::new());
    for NodeSpans { member, answer } in heard {
        let node = member.name;
        let (answer, offset) = match answer {
            Ok(answer) => answer,
            Err(fault) => {
                nodes.push(v1::TracedNode { node, fault, ..v1::TracedNode::default() });
                continue;
            }
        };
        let silent = answer.steps.is_empty();
        let fault = if silent {
            "no trace: its agent was restarted after the change, or was offline at the time"
        } else {
            ""
        };
        steps.extend(answer.steps.into_iter().map(|step| corrected(&node, step, offset)));
        if trace_id.is_empty() {
            trace_id = answer.trace_id;
        }
        nodes.push(v1::TracedNode {
            node,
            fault: fault.to_owned(),
            clock_ahead_us: offset.ahead_us,
            clock_error_us: offset.error_us,
        });
    }
    let story = story(steps, revision);
    let Some(begun) = story.iter().map(|(_, step)| step.begun_us).min() else {
        return Err(CallError::NotThere {
            what: format!("no reachable node has a trace of revision {revision}"),
            hint: "agents keep traces of the last 200 changes since they started; `lvsctl history` shows the author".to_owned(),
        });
    };
    let steps = story.into_iter().map(|(depth, step)| v1::TraceStep {
        depth,
        node: step.node,
        name: step.name,
        what: step.what,
        error: step.error,
        begun_us: step.begun_us - begun,
        took_us: step.took_us,
    });
    Ok(v1::TraceResponse {
        revision,
        trace_id,
        begun_unix_us: begun,
        steps: steps.collect(),
        nodes,
    })
}

/// A step by the clock of this node.
fn corrected(node: &str, step: RememberedStep, offset: Offset) -> Step {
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

/// Asks all at once; the answers come in the nodes' order.
async fn ask(
    traces: &Traces,
    context: &CallContext,
    members: Vec<Member>,
    revision: u64,
) -> Vec<NodeSpans> {
    let until = context.deadline.min(Instant::now() + traces.fleet.timeouts.answer);
    let mut tasks = JoinSet::new();
    for member in members {
        let traces = traces.clone();
        tasks.spawn(async move {
            let request = RecallRequest { revision };
            if member.id == traces.fleet.identity.id {
                let answer = Ok((recall(&traces, &request), Offset::default()));
                return NodeSpans { member, answer };
            }
            let mut peer = traces.fleet.channels.peer_client(&member);
            let asked = now_us();
            let answer = match timeout_at(until, peer.recall(request)).await {
                Ok(Ok(answer)) => {
                    let answer = answer.into_inner();
                    let offset = Offset::measured(asked, answer.unix_us, now_us());
                    Ok((answer, offset))
                }
                Ok(Err(status)) => Err(fault(&status)),
                Err(_) => Err("request timed out".to_owned()),
            };
            NodeSpans { member, answer }
        });
    }
    let mut heard = tasks.join_all().await;
    heard.sort_by_key(|heard| heard.member.id);
    heard
}

fn fault(status: &Status) -> String {
    let old = status.code() == Code::Unimplemented;
    if old { "its version keeps no traces".to_owned() } else { one_line(status) }
}
