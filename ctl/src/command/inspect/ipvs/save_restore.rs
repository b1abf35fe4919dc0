//! `lvsctl ipvs save` and `restore`: IPVS tables in the format of `ipvsadm -S`.

use std::path::{Path, PathBuf};

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use super::node_selection::other_sets_warning;
use crate::client::Retry;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use lvsmesh_interop::ipvsadm;
use lvsmesh_interop::ipvsadm::listing as render;

const RESTORE_HELP: &str = "\
FILE has the format of `lvsctl ipvs save` or `ipvsadm -Sn`: one service (-A) or real server (-a) per \
line, optionally prefixed with `ipvsadm`. Blank lines and comments are ignored.

Entries missing from the node's kernel are added. Existing entries are not changed, and nothing is \
removed. Services managed by lvsmesh are skipped: change those with `lvsctl apply`. The added entries \
are not managed, and do not survive a reboot.

Exits with 1 if the kernel still differs from the file.";

/// Print the table for `ipvsadm -R` or `lvsctl ipvs restore`, including the thresholds that `ipvsadm -S` omits.
#[derive(Debug, clap::Args)]
pub(crate) struct Save {
    /// The node whose table is saved. Default: the holder.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true,
        add = Names::Nodes
    )]
    node: String,

    /// Save only services that lvsmesh does not manage.
    #[arg(long)]
    foreign: bool,
}

/// Add the missing entries of a saved table to a node's kernel.
#[derive(Debug, clap::Args)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct Restore {
    /// The node whose kernel is changed.
    #[arg(long, value_name = "NAME", add = Names::Nodes)]
    node: String,

    /// The saved table; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,

    /// Show what would be added without adding it. Exits with 3 if there is anything.
    #[arg(long)]
    dry_run: bool,
}

impl Save {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let response = options.client()?.fetch_ipvs_table(self.node.clone()).await?;
        let render::Saved { text: lines, unsaid: unsaved, refused } =
            render::save(&response, self.foreign);
        let json = Json {
            node: &response.node,
            lines: lines.lines().collect(),
            unsaid: &unsaved,
            refused_by_ipvsadm: &refused,
        };
        let format_note = |reason: &String| {
            format!("note: `ipvsadm -R` would fail at {reason}; `lvsctl ipvs restore` accepts it\n")
        };
        let stderr = refused.iter().map(format_note).collect();
        let text = format_output(options.format(), &json, || lines.clone())?;
        let warning = other_sets_warning(&self.node, &response.node, &response.other_sets);
        let outcome = Outcome { stderr, ..Outcome::success(text) }.with_warnings(&warning);
        if unsaved.is_empty() {
            return Ok(outcome);
        }
        let message =
            "these real servers cannot be expressed as ipvsadm options, and were not saved";
        Ok(outcome.with_failure(&Failure::failed(message).with_details(unsaved)))
    }
}

impl Restore {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let services = read_saved_table(&self.file)?;
        let dry_run = self.dry_run;
        let request = v1::RestoreIpvsRequest { node: self.node, services, dry_run };
        let retry = Retry::Never.unless_dry_run(dry_run);
        let response =
            options.client()?.call_mutating(retry, request, ControlClient::restore_ipvs).await?;
        let text = format_output(options.format(), &response, || {
            let prefix = if dry_run { "would " } else { "" };
            let v1::RestoreIpvsResponse { node, operations, standing, .. } = &response;
            let lines: String =
                operations.iter().map(|operation| format!("{prefix}{operation}\n")).collect();
            let count = operations.len();
            let outcome = if dry_run { "would be added" } else { "added" };
            format!("{lines}node `{node}`: {count} {outcome}, {standing} already present\n")
        })?;
        let pending = dry_run && !response.operations.is_empty();
        let outcome = Outcome::success(text).with_exit_code_if(pending, Exit::ChangesPending);
        let details: Vec<String> = [response.failed, response.kept].concat();
        if details.is_empty() {
            return Ok(outcome);
        }
        let failure =
            Failure::failed("the kernel still differs from the file").with_details(details);
        Ok(outcome.with_failure(&failure))
    }
}

/// Reads and validates a saved table without contacting an agent.
fn read_saved_table(file: &Path) -> Result<Vec<v1::IpvsService>, Failure> {
    let (name, text) = manifest::read_text(file)?;
    ipvsadm::read(text.as_str()).map_err(|faults| {
        Failure::failed(format!("{name} cannot be restored; nothing was changed"))
            .with_details(faults)
    })
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    node: &'a str,
    lines: Vec<&'a str>,
    /// Real servers that were not saved, because ipvsadm rules cannot express them.
    unsaid: &'a [String],
    refused_by_ipvsadm: &'a [String],
}
