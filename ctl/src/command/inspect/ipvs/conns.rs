//! `lvsctl ipvs conns`.

use lvsmesh_proto::v1;

use super::node_selection::{NodeSelection, other_sets_warning, query_all_directors};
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

    /// Show persistence engine data, like `ipvsadm -Lnc --persistent-conn`.
    #[arg(long)]
    persistent_conn: bool,
}

impl Conns {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (client, format) = (options.client()?, options.format());
        let fetch_connections = async |node| {
            let request = v1::ListIpvsConnectionsRequest { node };
            let mut stream = client
                .open_stream(request, async |control, request| {
                    control.list_ipvs_connections(request).await
                })
                .await?;
            let mut combined = v1::ListIpvsConnectionsResponse::default();
            while let Some(chunk) = client.next_message(&mut stream).await? {
                (combined.node, combined.other_sets) = (chunk.node, chunk.other_sets);
                combined.connections.extend(chunk.connections);
            }
            Ok::<_, Failure>(combined)
        };
        if !self.node_selection.all {
            let response = fetch_connections(self.node_selection.node.clone()).await?;
            let warning =
                other_sets_warning(&self.node_selection.node, &response.node, &response.other_sets);
            return format_output(format, &response, || {
                render::connections(&response.connections, self.persistent_conn)
            })
            .map(|text| Outcome::success(text).with_warnings(&warning));
        }
        let (responses, unreachable) = query_all_directors(&client, fetch_connections).await?;
        let nodes = PerNode::from_iter(&responses);
        let text = format_output(format, &nodes, || {
            render::connections(
                responses.iter().flat_map(|response| &response.connections),
                self.persistent_conn,
            )
        })?;
        Ok(unreachable.into_output(text, &[]))
    }
}
