//! `lvsctl ipvs list`, `stats` and `rate`: views of one node's IPVS table, or of all directors' tables merged.

use lvsmesh_proto::v1;
use serde::Serialize;

use super::merge_director_tables::merge_tables;
use super::node_selection::{NodeSelection, other_sets_warning, query_all_directors};
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use lvsmesh_interop::ipvsadm::listing::{self as render, View};

const MERGE_HELP: &str = "\
With --all, the tables of all directors are merged. Each service and real server is listed once, with \
the settings of the first director by name (differences are reported on stderr) and the sum of all \
connections, counters and rates. A standby's copies of connections do not count. JSON and YAML output also has \
each director's own table in `nodes`.";

/// Print the IPVS table as `ipvsadm -Ln` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGE_HELP)]
pub(crate) struct List {
    #[command(flatten)]
    node_selection: NodeSelection,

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
#[command(after_help = MERGE_HELP)]
pub(crate) struct Stats {
    #[command(flatten)]
    node_selection: NodeSelection,

    /// Print exact numbers instead of K, M and G.
    #[arg(long)]
    exact: bool,
}

/// Print the rates as `ipvsadm -Ln --rate` does.
#[derive(Debug, clap::Args)]
#[command(after_help = MERGE_HELP)]
pub(crate) struct Rate {
    #[command(flatten)]
    node_selection: NodeSelection,

    /// Print exact numbers instead of K, M and G.
    #[arg(long)]
    exact: bool,
}

impl List {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let view = match self.columns {
            Columns { thresholds: true, .. } => View::Thresholds,
            Columns { persistent_conn: true, .. } => View::PersistentConnections,
            Columns { tun_info: true, .. } => View::Tunnels,
            Columns { thresholds: false, persistent_conn: false, tun_info: false } => {
                if options.format().is_wide() { View::Wide } else { View::Table }
            }
        };
        show_table(options, &self.node_selection, view).await
    }
}

impl Stats {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        show_table(options, &self.node_selection, View::Statistics { exact: self.exact }).await
    }
}

impl Rate {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        show_table(options, &self.node_selection, View::Rates { exact: self.exact }).await
    }
}

async fn show_table(
    options: &Options,
    selection: &NodeSelection,
    view: View,
) -> Result<Outcome, Failure> {
    let (client, format) = (options.client()?, options.format());
    if !selection.all {
        let response = client.fetch_ipvs_table(selection.node.clone()).await?;
        let warning = other_sets_warning(&selection.node, &response.node, &response.other_sets);
        let table = || render::listing(&response, view);
        let text = format_output(format, &render::in_order(&response), table)?;
        return Ok(Outcome::success(text).with_warnings(&warning));
    }
    let (tables, unreachable) =
        query_all_directors(&client, async |node| client.fetch_ipvs_table(node).await).await?;
    let (merged, differences) = merge_tables(&tables);
    let json = Json {
        merged: render::in_order(&merged),
        nodes: tables.iter().map(render::in_order).collect(),
    };
    let text = format_output(format, &json, || render::listing(&merged, view))?;
    Ok(unreachable.into_output(text, &differences))
}

#[derive(Debug, Serialize)]
struct Json {
    merged: v1::ListIpvsResponse,
    nodes: Vec<v1::ListIpvsResponse>,
}
