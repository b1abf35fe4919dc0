//! Collects diagnostic data from the fleet for the support bundle.

use futures_util::StreamExt as _;
use lvsmesh_proto::v1;
use tokio_stream::iter;

use super::super::doctor::diagnose_node;
use super::archive::BundleFile;
use super::redact_fields;
use crate::client::{Client, Retry};
use crate::error::Failure;
use crate::render;
use crate::render::colour::Painter;
use lvsmesh_interop::ipvsadm::listing::View;

/// Maximum number of nodes queried concurrently.
const MAX_CONCURRENT_NODES: usize = 8;

/// The files collected so far, and the items that could not be collected.
#[derive(Debug, Default)]
pub(super) struct Collected {
    pub(super) files: Vec<BundleFile>,
    /// One line for each item that could not be collected, in the form `ITEM: CAUSE`.
    pub(super) missing: Vec<String>,
}

impl Collected {
    /// Returns the response, or records the error in `missing`.
    fn ok_or_record<A>(&mut self, item: &str, result: Result<A, Failure>) -> Option<A> {
        result.map_err(|failure| self.missing.push(format!("{item}: {}", failure.message))).ok()
    }

    fn add_file(&mut self, name: impl Into<String>, text: impl Into<String>) {
        self.files.push(BundleFile::new(name, text));
    }
}

/// Adds the revision history to `collected`, and returns the current revision.
pub(super) async fn document_and_history(
    client: &Client,
    collected: &mut Collected,
) -> Option<v1::GetResponse> {
    let get =
        client.call(Retry::Idempotent, v1::GetRequest { revision: 0 }, async |control, request| {
            control.get(request).await
        });
    let get = collected.ok_or_record("the document", get.await);
    let history = client.call(
        Retry::Idempotent,
        v1::HistoryRequest { limit: 0 },
        async |control, request| control.history(request).await,
    );
    let mut history = collected.ok_or_record("the history", history.await).unwrap_or_default();
    redact_fields::redact_history(&mut history);
    collected.add_file("history.txt", render::history::table(&history.revisions, &history.acts, 0));
    get
}

/// Collects the events, certificates and pending kernel changes.
pub(super) async fn fleet_diagnostics(client: &Client, collected: &mut Collected) {
    let events = client.call(
        Retry::Idempotent,
        v1::ListEventsRequest { limit: 0 },
        async |control, request| control.list_events(request).await,
    );
    if let Some(mut response) = collected.ok_or_record("the events", events.await) {
        response.events.iter_mut().for_each(redact_fields::redact_event);
        collected.add_file("events.txt", render::events::table(&response.events, true));
    }
    let certificates =
        client.call(Retry::Idempotent, v1::ListCertificatesRequest {}, async |control, request| {
            control.list_certificates(request).await
        });
    if let Some(response) = collected.ok_or_record("the certificates", certificates.await) {
        collected.add_file("certificates.txt", render::certificates::status_report(&response));
    }
    let plan =
        client.call(Retry::Idempotent, v1::PlanRequest::default(), async |control, request| {
            control.plan(request).await
        });
    if let Some(response) = collected.ok_or_record("pending kernel changes", plan.await) {
        let in_sync_text = format!("in sync with revision {}", response.revision);
        collected.add_file(
            "kernels.txt",
            render::plan::node_operations(&response.nodes, &in_sync_text, Painter(false)),
        );
    }
}

/// Collects the diagnostics of every node.
pub(super) async fn node_diagnostics(
    client: &Client,
    status: &v1::StatusResponse,
    collected: &mut Collected,
) {
    let mut nodes: Vec<&v1::NodeStatus> = status.nodes.iter().collect();
    // Directors come first, so that the size limit drops other nodes' files.
    let is_director = |node: &v1::NodeStatus| node.is_director();
    nodes.sort_by_key(|node| (!is_director(node), node.name.clone()));
    let requests =
        iter(nodes).map(|node| collect_node(client, node, is_director(node), &status.answered_by));
    let mut responses = requests.buffered(MAX_CONCURRENT_NODES);
    while let Some(Collected { files, missing }) = responses.next().await {
        collected.files.extend(files);
        collected.missing.extend(missing);
    }
}

async fn collect_node(
    client: &Client,
    node: &v1::NodeStatus,
    is_director: bool,
    via_node: &str,
) -> Collected {
    let mut collected = Collected::default();
    let name = &node.name;
    let folder = format!("nodes/{name}");
    let doctor = diagnose_node(client, node, via_node).await;
    collected.add_file(format!("{folder}/doctor.txt"), render::doctor::table(&[doctor]));
    if !node.reachable {
        collected.missing.push(format!("{name}: its agent is unreachable from {via_node}"));
        return collected;
    }
    let request = v1::DescribeRequest { node: name.clone() };
    let described = client
        .call(Retry::Idempotent, request, async |control, request| control.describe(request).await);
    if let Some(response) =
        collected.ok_or_record(&format!("log and metrics of {name}"), described.await)
    {
        let uptime_s = response.running_ms / 1000;
        let about = format!("lvs-agent {}, running for {uptime_s} s\n", response.version);
        collected.add_file(format!("{folder}/agent.txt"), about);
        collected.add_file(format!("{folder}/log.txt"), response.log);
        collected.add_file(format!("{folder}/metrics.txt"), response.metrics);
    }
    if is_director {
        let request = v1::ListIpvsRequest { node: name.clone() };
        let table = client.call(Retry::Idempotent, request, async |control, request| {
            control.list_ipvs(request).await
        });
        if let Some(response) =
            collected.ok_or_record(&format!("the IPVS table of {name}"), table.await)
        {
            collected.add_file(
                format!("{folder}/ipvs.txt"),
                lvsmesh_interop::ipvsadm::listing::listing(&response, View::Wide),
            );
        }
    }
    collected
}
