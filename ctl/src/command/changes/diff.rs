//! `lvsctl diff`.

use std::path::PathBuf;

use lvsmesh_core::document::{self, secrets};
use lvsmesh_core::model::Document;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use serde::Serialize;

use super::get::{DesiredState, fetch_revision};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::colour::Painter;
use crate::render::{counted, plan};

const EXAMPLES: &str = "\
Examples:
  lvsctl diff 7                what has changed since revision 7
  lvsctl diff 7 8              what revision 8 changed
  lvsctl diff -f lvs.yaml      compare the fleet with a file
  lvsctl diff --kernel         compare each kernel with its desired state";

/// Compare two revisions, the fleet and a file, or the kernels and their desired state. Exits with 3 if they differ.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Diff {
    /// The old revision. Default: the current one.
    #[arg(value_name = "REVISION", add = Names::Revisions)]
    from: Option<u64>,

    /// The new revision. Default: the current one.
    #[arg(value_name = "REVISION", conflicts_with = "file", add = Names::Revisions)]
    to: Option<u64>,

    /// Compare with this file; `-` reads standard input.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Compare each node's kernel with its desired state.
    #[arg(long, conflicts_with_all = ["from", "to", "file"])]
    kernel: bool,

    /// With --kernel: only this node.
    #[arg(long, value_name = "NODE", requires = "kernel", add = Names::Nodes)]
    node: Option<String>,
}

impl Diff {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        if self.kernel {
            return diff_kernels(self.node.unwrap_or_default(), options).await;
        }
        if self.from.is_none() && self.file.is_none() {
            return Err(Failure::usage("nothing to compare the fleet with").with_hint(
                "specify a revision, a file with -f, or --kernel; see `lvsctl diff --help`",
            ));
        }
        let from_file =
            self.file.map(|path| Ok((path.display().to_string(), manifest::read(&path)?)));
        let from_file = from_file.transpose()?;
        let client = options.client()?;
        let before = fetch_revision(&client, self.from.unwrap_or(0)).await?;
        let (to, after, warning) = match from_file {
            Some((name, draft)) => (name, before.resolve(&draft), ""),
            None => {
                let DesiredState { revision, document, stale_warning, .. } =
                    fetch_revision(&client, self.to.unwrap_or(0)).await?;
                (format!("revision {revision}"), document, stale_warning)
            }
        };
        let from = format!("revision {}", before.revision);
        let (changes, secrets_compared) = compare(&before.document, &after);
        let json = Json { from: &from, to: &to, changes: &changes, secrets_compared };
        let stdout =
            format_output(options.format(), &json, || render_changes(&from, &to, &changes))?;
        let exit_code = if changes.is_empty() { Exit::Success } else { Exit::ChangesPending };
        let stderr = if before.stale_warning.is_empty() { warning } else { before.stale_warning };
        let mut stderr = stderr.to_owned();
        stderr.extend((!secrets_compared).then(|| format!("warning: {}\n", secrets::NOT_COMPARED)));
        Ok(Outcome { stderr, exit_code, stdout })
    }
}

/// Returns the changes, and whether they cover secrets. They do not if either document has placeholders.
fn compare(old: &Document, new: &Document) -> (Vec<String>, bool) {
    if [old, new].into_iter().all(|it| secrets::placeholder_faults(it).is_empty()) {
        return (document::changes(old, new), true);
    }
    let [old, new] = [old, new].map(secrets::redact_document);
    (document::changes(&old, &new), false)
}

/// Shows the pending kernel changes of `node`, or of all nodes if `node` is empty.
async fn diff_kernels(node: String, options: &Options) -> Result<Outcome, Failure> {
    let request = v1::PlanRequest { node, ..v1::PlanRequest::default() };
    let response = options.client()?.call(request, ControlClient::plan).await?;
    let nodes = &response.nodes;
    let json = KernelJson { revision: response.revision, nodes };
    let table = || {
        let in_sync_text = format!("in sync with revision {}", response.revision);
        let unmanaged = nodes.iter().flat_map(|node| {
            node.foreign
                .iter()
                .map(|key| format!("{}: {key} is not managed by lvsmesh, and is kept\n", node.node))
        });
        plan::render_node_operations(nodes, &in_sync_text, Painter::for_stdout())
            + &unmanaged.collect::<String>()
    };
    let text = format_output(options.format(), &json, table)?;
    let is_in_sync = |node: &v1::PlannedNode| {
        node.count == 0 && node.withheld.is_empty() && node.fault.is_empty()
    };
    Ok(Outcome::success(text)
        .with_exit_code_if(!nodes.iter().all(is_in_sync), Exit::ChangesPending))
}

fn render_changes(from: &str, to: &str, changes: &[String]) -> String {
    let lines: String = changes.iter().map(|line| format!("  {line}\n")).collect();
    match changes.len() {
        0 => format!("{from} and {to} are identical\n"),
        count => format!("{from} to {to}: {}\n{lines}", counted(count, "change")),
    }
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    from: &'a str,
    to: &'a str,
    changes: &'a [String],
    secrets_compared: bool,
}

#[derive(Debug, Serialize)]
struct KernelJson<'a> {
    revision: u64,
    nodes: &'a [v1::PlannedNode],
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_output_names_both_sides() {
        let render = |changes: &[&str]| {
            let changes: Vec<_> = changes.iter().map(|&line| line.to_owned()).collect();
            render_changes("revision 7", "lvs.yaml", &changes)
        };
        assert_eq!(render(&[]), "revision 7 and lvs.yaml are identical\n");
        assert_eq!(render(&["a: added"]), "revision 7 to lvs.yaml: 1 change\n  a: added\n");
        assert!(render(&["a: added", "b: removed"]).contains("2 changes"));
    }
}
