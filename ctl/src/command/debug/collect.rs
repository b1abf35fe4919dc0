//! Asks the fleet for everything that tells of a fault.

use futures_util::StreamExt as _;
use lvsmesh_proto::v1;
use tokio_stream::iter;

use super::super::doctor::examined;
use super::archive::Part;
use super::redact_fields;
use crate::client::{Client, Repeat};
use crate::error::Failure;
use crate::render;
use crate::render::colour::Paint;
use lvsmesh_interop::ipvsadm::listing::View;

/// Nodes that are asked at the same time.
const AT_ONCE: usize = 8;

/// What was found, and who was silent.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) parts: Vec<Part>,
    /// `log of rs-1: its version does not know the question`.
    pub(super) silent: Vec<String>,
}

impl Findings {
    /// Takes what was answered, or notes why nothing was.
    fn take<A>(&mut self, what: &str, answer: Result<A, Failure>) -> Option<A> {
        answer.map_err(|failure| self.silent.push(format!("{what}: {}", failure.message))).ok()
    }

    fn add(&mut self, name: impl Into<String>, text: impl Into<String>) {
        self.parts.push(Part::new(name, text));
    }
}

/// The revision in force, and the history.
pub(super) async fn desired(client: &Client, found: &mut Findings) -> Option<v1::GetResponse> {
    let get =
        client.call(Repeat::Freely, v1::GetRequest { revision: 0 }, async |control, request| {
            control.get(request).await
        });
    let get = found.take("the document", get.await);
    let history =
        client.call(Repeat::Freely, v1::HistoryRequest { limit: 0 }, async |control, request| {
            control.history(request).await
        });
    let mut history = found.take("the history", history.await).unwrap_or_default();
    redact_fields::history(&mut history);
    found.add("history.txt", render::history::table(&history.revisions, &history.acts, 0));
    get
}

/// What the fleet as a whole says.
pub(super) async fn fleet(client: &Client, found: &mut Findings) {
    let events = client.call(
        Repeat::Freely,
        v1::ListEventsRequest { limit: 0 },
        async |control, request| control.list_events(request).await,
    );
    if let Some(mut answer) = found.take("the events", events.await) {
        answer.events.iter_mut().for_each(redact_fields::event);
        found.add("events.txt", render::events::table(&answer.events, true));
    }
    let certificates =
        client.call(Repeat::Freely, v1::ListCertificatesRequest {}, async |control, request| {
            control.list_certificates(request).await
        });
    if let Some(answer) = found.take("the certificates", certificates.await) {
        found.add("certificates.txt", render::certificates::page(&answer));
    }
    let plan = client.call(Repeat::Freely, v1::PlanRequest::default(), async |control, request| {
        control.plan(request).await
    });
    if let Some(answer) = found.take("pending kernel changes", plan.await) {
        let idle = format!("in sync with revision {}", answer.revision);
        found.add("kernels.txt", render::plan::operations(&answer.nodes, &idle, Paint(false)));
    }
}

/// What each node says.
pub(super) async fn nodes(client: &Client, status: &v1::StatusResponse, found: &mut Findings) {
    let mut nodes: Vec<&v1::NodeStatus> = status.nodes.iter().collect();
    // Directors first: what there is no room for is of the others.
    let is_director = |node: &v1::NodeStatus| node.roles.iter().any(|role| role == "director");
    nodes.sort_by_key(|node| (!is_director(node), node.name.clone()));
    let asked = iter(nodes).map(|node| one(client, node, is_director(node), &status.answered_by));
    let mut answers = asked.buffered(AT_ONCE);
    while let Some(Findings { parts, silent }) = answers.next().await {
        found.parts.extend(parts);
        found.silent.extend(silent);
    }
}

async fn one(client: &Client, node: &v1::NodeStatus, director: bool, asked: &str) -> Findings {
    let mut found = Findings::default();
    let name = &node.name;
    let folder = format!("nodes/{name}");
    let doctor = examined(client, node, asked).await;
    found.add(format!("{folder}/doctor.txt"), render::doctor::table(&[doctor]));
    if !node.reachable {
        found.silent.push(format!("{name}: its agent is unreachable from {asked}"));
        return found;
    }
    let request = v1::DescribeRequest { node: name.clone() };
    let described = client
        .call(Repeat::Freely, request, async |control, request| control.describe(request).await);
    if let Some(answer) = found.take(&format!("log and metrics of {name}"), described.await) {
        let running = answer.running_ms / 1000;
        let about = format!("lvs-agent {}, running for {running} s\n", answer.version);
        found.add(format!("{folder}/agent.txt"), about);
        found.add(format!("{folder}/log.txt"), answer.log);
        found.add(format!("{folder}/metrics.txt"), answer.metrics);
    }
    if director {
        let request = v1::ListIpvsRequest { node: name.clone() };
        let table = client.call(Repeat::Freely, request, async |control, request| {
            control.list_ipvs(request).await
        });
        if let Some(answer) = found.take(&format!("the IPVS table of {name}"), table.await) {
            found.add(
                format!("{folder}/ipvs.txt"),
                lvsmesh_interop::ipvsadm::listing::listing(&answer, View::Wide),
            );
        }
    }
    found
}
