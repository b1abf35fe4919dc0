//! Collects diagnostic data from the fleet for the support bundle.

use futures_util::StreamExt as _;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use tokio_stream::iter;

use super::super::doctor::diagnose_node;
use super::archive::BundleFile;
use super::redact_fields;
use crate::client::Client;
use crate::error::Failure;
use crate::render;
use crate::render::colour::Painter;
use lvsmesh_interop::ipvsadm::listing::{View, listing};

const MAX_CONCURRENT_NODE_QUERIES: usize = 8;

/// The files collected so far, and the items that could not be collected.
#[derive(Debug, Default)]
pub(super) struct BundleContents {
    pub(super) files: Vec<BundleFile>,
    /// One line for each item that could not be collected, in the form `ITEM: CAUSE`.
    pub(super) collection_errors: Vec<String>,
}

impl BundleContents {
    /// Returns the response on success. Otherwise adds the error to `collection_errors` and returns `None`.
    fn ok_or_record<A>(&mut self, item: &str, result: Result<A, Failure>) -> Option<A> {
        result
            .map_err(|failure| self.collection_errors.push(format!("{item}: {}", failure.message)))
            .ok()
    }

    pub(super) fn add_file(&mut self, name: impl Into<String>, text: impl Into<String>) {
        self.files.push(BundleFile::new(name, text));
    }
}

/// Adds the revision history to `collected`, and returns the current revision.
pub(super) async fn collect_document_and_history(
    client: &Client,
    collected: &mut BundleContents,
) -> Option<v1::GetResponse> {
    let get = client.call(v1::GetRequest { revision: 0 }, ControlClient::get);
    let get = collected.ok_or_record("the document", get.await);
    let history = client.call(v1::HistoryRequest { limit: 0 }, ControlClient::history);
    let mut history = collected.ok_or_record("the history", history.await).unwrap_or_default();
    redact_fields::redact_history(&mut history);
    let text = render::history::render_history(&history.revisions, &history.acts, 0);
    collected.add_file("history.txt", text);
    get
}

/// Collects the events, certificates and pending kernel changes.
pub(super) async fn collect_fleet_diagnostics(client: &Client, collected: &mut BundleContents) {
    let request = v1::ListEventsRequest { limit: 0, include_uncommitted: true };
    let events = client.call(request, ControlClient::list_events);
    if let Some(mut response) = collected.ok_or_record("the events", events.await) {
        response.events.iter_mut().for_each(redact_fields::redact_event);
        collected.add_file("events.txt", render::events::render_events(&response.events, true));
    }
    let certificates =
        client.call(v1::ListCertificatesRequest {}, ControlClient::list_certificates);
    if let Some(response) = collected.ok_or_record("the certificates", certificates.await) {
        collected.add_file("certificates.txt", render::certificates::status_report(&response));
    }
    let plan = client.call(v1::PlanRequest::default(), ControlClient::plan);
    if let Some(response) = collected.ok_or_record("pending kernel changes", plan.await) {
        let in_sync_text = format!("in sync with revision {}", response.revision);
        let text =
            render::plan::render_node_operations(&response.nodes, &in_sync_text, Painter(false));
        collected.add_file("kernels.txt", text);
    }
}

pub(super) async fn collect_all_nodes(
    client: &Client,
    status: &v1::StatusResponse,
    collected: &mut BundleContents,
) {
    let mut nodes: Vec<&v1::NodeStatus> = status.nodes.iter().collect();
    // Directors come first, so that the size limit drops other nodes' files.
    nodes.sort_by_key(|node| (!node.is_director(), node.name.clone()));
    let requests = iter(nodes).map(|node| collect_node(client, node, &status.answered_by));
    let mut responses = requests.buffered(MAX_CONCURRENT_NODE_QUERIES);
    while let Some(BundleContents { files, collection_errors }) = responses.next().await {
        collected.files.extend(files);
        collected.collection_errors.extend(collection_errors);
    }
}

async fn collect_node(client: &Client, node: &v1::NodeStatus, via_node: &str) -> BundleContents {
    let mut collected = BundleContents::default();
    let name = &node.name;
    let folder = format!("nodes/{name}");
    let doctor = diagnose_node(client, node, via_node).await;
    collected.add_file(format!("{folder}/doctor.txt"), render::doctor::render_findings(&[doctor]));
    if !node.reachable {
        let error = format!("{name}: its agent is unreachable from {via_node}");
        collected.collection_errors.push(error);
        return collected;
    }
    let request = v1::DescribeRequest { node: name.clone() };
    let described = client.call(request, ControlClient::describe).await;
    let item = format!("log and metrics of {name}");
    if let Some(response) = collected.ok_or_record(&item, described) {
        let uptime_s = response.running_ms / 1000;
        let about = format!("lvs-agent {}, running for {uptime_s} s\n", response.version);
        collected.add_file(format!("{folder}/agent.txt"), about);
        collected.add_file(format!("{folder}/log.txt"), response.log);
        collected.add_file(format!("{folder}/metrics.txt"), response.metrics);
    }
    if node.is_director() {
        let table = client.fetch_ipvs_table(name.clone()).await;
        if let Some(table) = collected.ok_or_record(&format!("the IPVS table of {name}"), table) {
            collected.add_file(format!("{folder}/ipvs.txt"), listing(&table, View::Wide));
        }
    }
    collected
}
