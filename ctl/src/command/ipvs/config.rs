//! `lvsctl ipvs timeouts` and `daemon`: what IPVS as a whole is set to.

use lvsmesh_proto::v1;
use serde::Serialize;

use super::node_selection::{NodeSelection, each};
use crate::client::Repeat;
use crate::error::Failure;
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Done, present};
use lvsmesh_interop::ipvsadm::listing::timeouts_and_sync_daemon;

/// Print the connection timeouts as `ipvsadm -L --timeout` does. With --all, one line for each director.
#[derive(Debug, clap::Args)]
pub(crate) struct Timeouts {
    #[command(flatten)]
    whose: NodeSelection,
}

/// Print the sync daemons as `ipvsadm -L --daemon` does. With --all, each line starts with the director's name.
#[derive(Debug, clap::Args)]
pub(crate) struct Daemon {
    #[command(flatten)]
    whose: NodeSelection,
}

impl Timeouts {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        show(
            options,
            &self.whose,
            timeouts_and_sync_daemon::timeouts,
            timeouts_and_sync_daemon::timeouts_json,
        )
        .await
    }
}

impl Daemon {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        show(
            options,
            &self.whose,
            timeouts_and_sync_daemon::daemons,
            timeouts_and_sync_daemon::daemons_json,
        )
        .await
    }
}

async fn show<T: Serialize>(
    options: &Options,
    whose: &NodeSelection,
    text: fn(&v1::GetIpvsConfigResponse) -> String,
    tree: fn(&v1::GetIpvsConfigResponse) -> T,
) -> Result<Done, Failure> {
    let (client, format) = (options.client()?, options.format());
    let read = async |node| {
        let request = v1::GetIpvsConfigRequest { node };
        client
            .call(Repeat::Freely, request, async |control, request| {
                control.get_ipvs_config(request).await
            })
            .await
    };
    if !whose.all {
        let answer = read(whose.node.clone()).await?;
        return present(format, &tree(&answer), || text(&answer)).map(Done::printed);
    }
    let (answers, unheard) = each(&client, read).await?;
    let nodes = answers.iter().map(tree).collect::<PerNode<_>>();
    let lines = || {
        let lines = answers.iter().flat_map(|answer| {
            text(answer)
                .lines()
                .map(|line| format!("{}: {line}\n", answer.node))
                .collect::<Vec<_>>()
        });
        lines.collect::<String>()
    };
    let text = present(format, &nodes, lines)?;
    Ok(unheard.beside(text, &[]))
}
