//! `lvsctl ipvs timeouts` and `daemon`: the global IPVS settings.

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use super::node_selection::{NodeSelection, query_all_directors};
use crate::error::Failure;
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Outcome, format_output};
use lvsmesh_interop::ipvsadm::listing::timeouts_and_sync_daemon::{
    daemons, daemons_json, timeouts, timeouts_json,
};

/// Print the connection timeouts as `ipvsadm -L --timeout` does. With --all, one line for each director.
#[derive(Debug, clap::Args)]
pub(crate) struct Timeouts {
    #[command(flatten)]
    node_selection: NodeSelection,
}

/// Print the sync daemons as `ipvsadm -L --daemon` does. With --all, each line starts with the director's name.
#[derive(Debug, clap::Args)]
pub(crate) struct Daemon {
    #[command(flatten)]
    node_selection: NodeSelection,
}

impl Timeouts {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        show_config(options, &self.node_selection, timeouts, timeouts_json).await
    }
}

impl Daemon {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        show_config(options, &self.node_selection, daemons, daemons_json).await
    }
}

async fn show_config<T: Serialize>(
    options: &Options,
    selection: &NodeSelection,
    text: fn(&v1::GetIpvsConfigResponse) -> String,
    to_json: fn(&v1::GetIpvsConfigResponse) -> T,
) -> Result<Outcome, Failure> {
    let (client, format) = (options.client()?, options.format());
    let fetch_config = async |node| {
        let request = v1::GetIpvsConfigRequest { node };
        client.call(request, ControlClient::get_ipvs_config).await
    };
    if !selection.all {
        let response = fetch_config(selection.node.clone()).await?;
        return format_output(format, &to_json(&response), || text(&response))
            .map(Outcome::success);
    }
    let (responses, unreachable) = query_all_directors(&client, fetch_config).await?;
    let nodes = responses.iter().map(to_json).collect::<PerNode<_>>();
    let lines = || {
        let lines = responses.iter().flat_map(|response| {
            text(response)
                .lines()
                .map(|line| format!("{}: {line}\n", response.node))
                .collect::<Vec<_>>()
        });
        lines.collect::<String>()
    };
    let text = format_output(format, &nodes, lines)?;
    Ok(unreachable.into_output(text, &[]))
}
