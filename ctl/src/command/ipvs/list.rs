//! `lvsctl ipvs list`, `stats` and `rate`: one table, of one node or of all directors, with other columns.

use lvsmesh_proto::v1;
use serde::Serialize;

use super::merge_director_tables::merge;
use super::node_selection::{NodeSelection, each};
use crate::client::{Client, Repeat};
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Done, present};
use lvsmesh_interop::ipvsadm::listing::{self as render, View};

const MERGED: &str = "\
With --all, the tables of all directors are merged. Each service and real server is listed once, with \
the settings of the first director by name (differences are reported on stderr) and the sum of all \
connections, counters and rates. JSON and YAML output also has each director's own table in `nodes`.";

/// Print the IPVS table as `ipvsadm -Ln` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGED)]
pub(crate) struct List {
    #[command(flatten)]
    whose: NodeSelection,

    #[command(flatten)]
    columns: Columns,
}

/// Columns of a listing.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct Columns {
    /// Show connection thresholds, like `ipvsadm -Ln --thresholds`.
    #[arg(long)]
    thresholds: bool,

    /// Show persistence templates, like `ipvsadm -Ln --persistent-conn`.
    #[arg(long, conflicts_with = "thresholds")]
    persistent_conn: bool,

    /// Show tunnel types, like `ipvsadm -Ln --tun-info`.
    #[arg(long, conflicts_with_all = ["thresholds", "persistent_conn"])]
    tun_info: bool,
}

/// Print the counters as `ipvsadm -Ln --stats` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGED)]
pub(crate) struct Stats {
    #[command(flatten)]
    whose: NodeSelection,

    /// Print exact numbers instead of K, M and G.
    #[arg(long)]
    exact: bool,
}

/// Print the rates as `ipvsadm -Ln --rate` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGED)]
pub(crate) struct Rate {
    #[command(flatten)]
    whose: NodeSelection,

    /// Print exact numbers instead of K, M and G.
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

async fn show(options: &Options, whose: &NodeSelection, view: View) -> Result<Done, Failure> {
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
