//! `lvsctl ipvs conns`.

use clap::builder::NonEmptyStringValueParser;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::node_selection::{NodeSelection, other_sets_warning, query_all_directors};
use crate::client::Client;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Outcome, format_output};
use lvsmesh_interop::ipvsadm::listing as render;

/// Print the connections as `ipvsadm -Lnc` does. With --all, for each director in turn.
#[derive(Debug, clap::Args)]
pub(crate) struct Conns {
    #[command(flatten)]
    node_selection: NodeSelection,

    /// Only this client: ADDRESS, ADDRESS:PORT, or a network such as 192.0.2.0/24.
    #[arg(long, value_name = "CLIENT", value_parser = NonEmptyStringValueParser::new())]
    client: Option<String>,

    /// Only this real server: a node's name, ADDRESS or ADDRESS:PORT.
    #[arg(long, value_name = "REAL SERVER", value_parser = NonEmptyStringValueParser::new(), add = Names::RealServers)]
    real_server: Option<String>,

    /// Only this service.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new(), add = Names::Services)]
    service: Option<String>,

    /// Show persistence engine data, like `ipvsadm -Lnc --persistent-conn`.
    #[arg(long)]
    persistent_conn: bool,
}

impl Conns {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (client, format) = (options.client()?, options.format());
        let filter = v1::ConnectionFilter {
            client: self.client.unwrap_or_default(),
            real_server: self.real_server.unwrap_or_default(),
            service: self.service.unwrap_or_default(),
        };
        let filter = (filter != v1::ConnectionFilter::default()).then_some(filter);
        let fetch = async |node| fetch_connections(&client, node, filter.clone()).await;
        if !self.node_selection.all {
            let response = fetch(self.node_selection.node.clone()).await?;
            let warning =
                other_sets_warning(&self.node_selection.node, &response.node, &response.other_sets);
            let table = || render::connections(&response.connections, self.persistent_conn);
            let outcome = Outcome::success(format_output(format, &response, table)?);
            return Ok(report_incomplete(outcome.with_warnings(&warning), [&response]));
        }
        let (responses, unreachable) = query_all_directors(&client, fetch).await?;
        let nodes = PerNode::from_iter(&responses);
        let connections = responses.iter().flat_map(|response| &response.connections);
        let table = || render::connections(connections, self.persistent_conn);
        let text = format_output(format, &nodes, table)?;
        Ok(report_incomplete(unreachable.into_output(text, &[]), &responses))
    }
}

/// Reads the connection table of `node`, or of the holder if that is empty.
pub(crate) async fn fetch_connections(
    client: &Client,
    node: String,
    filter: Option<v1::ConnectionFilter>,
) -> Result<v1::ListIpvsConnectionsResponse, Failure> {
    let request = v1::ListIpvsConnectionsRequest { node, filter };
    let mut stream = client.open_stream(request, ControlClient::list_ipvs_connections).await?;
    let mut combined = v1::ListIpvsConnectionsResponse::default();
    while let Some(chunk) = client.next_message(&mut stream).await? {
        combined.incomplete |= chunk.incomplete;
        (combined.node, combined.other_sets) = (chunk.node, chunk.other_sets);
        combined.connections.extend(chunk.connections);
    }
    Ok(combined)
}

/// Adds an error for each listing that ended before the end of its table.
fn report_incomplete<'a>(
    mut outcome: Outcome,
    responses: impl IntoIterator<Item = &'a v1::ListIpvsConnectionsResponse>,
) -> Outcome {
    for response in responses.into_iter().filter(|it| it.incomplete) {
        let message = format!(
            "the output is incomplete: {} could not read its whole connection table within the time limit",
            response.node
        );
        outcome = outcome.with_failure(&Failure::failed(message));
    }
    outcome
}
