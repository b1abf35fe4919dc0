//! `lvsctl ipvs list`, `stats` and `rate`: one table, of one node or of all directors, with other columns.

use lvsmesh_proto::v1;
use serde::Serialize;

use super::merge::merge;
use super::node_selection::{Whose, each};
use crate::client::{Client, Repeat};
use crate::failure::Failure;
use crate::options::Options;
use crate::output::{Done, present};
use lvsmesh_interop::ipvsadm::listing::{self as render, View};

const MERGED: &str = "\
With --all, one table stands for all directors: a service or real server that any of them has is
listed once, with the settings of the first director by name that has it (a difference is told on
stderr), with the sum of their connections, counters and rates, and of the sizes of their connection
tables. JSON and YAML have each director's own table in `nodes` beside the merged one.";

/// Print the IPVS table as `ipvsadm -Ln` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGED)]
pub(crate) struct List {
    #[command(flatten)]
    whose: Whose,

    #[command(flatten)]
    columns: Columns,
}

/// Columns of a listing.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Columns {
    /// Show connection thresholds, as `ipvsadm -Ln --thresholds`.
    #[arg(long)]
    thresholds: bool,

    /// Show persistence templates, as `ipvsadm -Ln --persistent-conn`.
    #[arg(long, conflicts_with = "thresholds")]
    persistent_conn: bool,

    /// Show kinds of tunnels, as `ipvsadm -Ln --tun-info`.
    #[arg(long, conflicts_with_all = ["thresholds", "persistent_conn"])]
    tun_info: bool,
}

/// Print what was counted as `ipvsadm -Ln --stats` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGED)]
pub(crate) struct Stats {
    #[command(flatten)]
    whose: Whose,

    /// Print every digit, instead of thousands (K), millions (M) and so on.
    #[arg(long)]
    exact: bool,
}

/// Print what is counted in a second as `ipvsadm -Ln --rate` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGED)]
pub(crate) struct Rate {
    #[command(flatten)]
    whose: Whose,

    /// Print every digit, instead of thousands (K), millions (M) and so on.
    #[arg(long)]
    exact: bool,
}

impl List {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let view = match self.columns {
            Columns { thresholds: true, .. } => View::Thresholds,
            Columns { persistent_conn: true, .. } => View::PersistentConnections,
            Columns { tun_info: true, .. } => View::Tunnels,
            Columns { thresholds: false, persistent_conn: false, tun_info: false } => {
                if options.format().is_wide() { View::Wide } else { View::Table }
            }
        };
        show(options, &self.whose, view).await
    }
}

impl Stats {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        show(options, &self.whose, View::Statistics { exact: self.exact }).await
    }
}

impl Rate {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        show(options, &self.whose, View::Rates { exact: self.exact }).await
    }
}

async fn show(options: &Options, whose: &Whose, view: View) -> Result<Done, Failure> {
    let (client, format) = (options.client()?, options.format());
    if !whose.all {
        let answer = table(&client, whose.node.clone()).await?;
        return present(format, &render::in_order(&answer), || render::listing(&answer, view))
            .map(Done::printed);
    }
    let (tables, unheard) = each(&client, async |node| table(&client, node).await).await?;
    let (merged, differences) = merge(&tables);
    let json = Json {
        merged: render::in_order(&merged),
        nodes: tables.iter().map(render::in_order).collect(),
    };
    let text = present(format, &json, || render::listing(&merged, view))?;
    Ok(unheard.beside(text, &differences))
}

/// A node's table; the holder's if `node` is empty.
pub(super) async fn table(client: &Client, node: String) -> Result<v1::ListIpvsResponse, Failure> {
    let request = v1::ListIpvsRequest { node };
    client
        .call(Repeat::Freely, request, async |control, request| control.list_ipvs(request).await)
        .await
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json {
    merged: v1::ListIpvsResponse,
    nodes: Vec<v1::ListIpvsResponse>,
}
