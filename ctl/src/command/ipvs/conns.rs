//! `lvsctl ipvs conns`.

use lvsmesh_proto::v1;

use super::node_selection::{NodeSelection, each};
use crate::error::Failure;
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Done, present};
use lvsmesh_interop::ipvsadm::listing as render;

/// Print the connections as `ipvsadm -Lnc` does. With --all, for each director in turn.
#[derive(Debug, clap::Args)]
pub(crate) struct Conns {
    #[command(flatten)]
    whose: NodeSelection,

    /// Show persistence engine data, like `ipvsadm -Lnc --persistent-conn`.
    #[arg(long)]
    persistent_conn: bool,
}

impl Conns {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let (client, format) = (options.client()?, options.format());
        let read = async |node| {
            let request = v1::ListIpvsConnectionsRequest { node };
            let mut pieces = client
                .stream(request, async |control, request| {
                    control.list_ipvs_connections(request).await
                })
                .await?;
            let mut whole = v1::ListIpvsConnectionsResponse::default();
            while let Some(piece) = client.next(&mut pieces).await? {
                whole.node = piece.node;
                whole.connections.extend(piece.connections);
            }
            Ok::<_, Failure>(whole)
        };
        if !self.whose.all {
            let answer = read(self.whose.node.clone()).await?;
            return present(format, &answer, || {
                render::connections(&answer.connections, self.persistent_conn)
            })
            .map(Done::printed);
        }
        let (answers, unheard) = each(&client, read).await?;
        let nodes = PerNode::from_iter(&answers);
        let text = present(format, &nodes, || {
            render::connections(
                answers.iter().flat_map(|answer| &answer.connections),
                self.persistent_conn,
            )
        })?;
        Ok(unheard.beside(text, &[]))
    }
}
