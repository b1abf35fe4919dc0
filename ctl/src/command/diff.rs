//! `lvsctl diff`.

use std::path::PathBuf;

use lvsmesh_core::document::{self};
use lvsmesh_proto::v1;
use serde::Serialize;

use super::get::{Desired, revision};
use crate::client::Repeat;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Done, present};
use crate::render::colour::Paint;
use crate::render::plan;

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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        if self.kernel {
            return kernels(self.node.unwrap_or_default(), options).await;
        }
        if self.from.is_none() && self.file.is_none() {
            return Err(Failure::usage("nothing to compare the fleet with").hint(
                "specify a revision, a file with -f, or --kernel; see `lvsctl diff --help`",
            ));
        }
        let read = self.file.map(|path| Ok((path.display().to_string(), manifest::read(&path)?)));
        let read = read.transpose()?;
        let client = options.client()?;
        let before = revision(&client, self.from.unwrap_or(0)).await?;
        let (to, after, warning) = match read {
            Some((name, document)) => (name, document, ""),
            None => {
                let Desired { revision, document, warning } =
                    revision(&client, self.to.unwrap_or(0)).await?;
                (format!("revision {revision}"), document, warning)
            }
        };
        let from = format!("revision {}", before.revision);
        let changes = document::changes(&before.document, &after);
        let json = Json { from: &from, to: &to, changes: &changes };
        let text = present(options.format(), &json, || table(&from, &to, &changes))?;
        let exit = if changes.is_empty() { Exit::Done } else { Exit::Pending };
        let complaint = if before.warning.is_empty() { warning } else { before.warning };
        Ok(Done { complaint: complaint.to_owned(), exit, text })
    }
}

/// What is still to be done to kernels.
async fn kernels(node: String, options: &Options) -> Result<Done, Failure> {
    let request = v1::PlanRequest { node, ..v1::PlanRequest::default() };
    let answer = options
        .client()?
        .call(Repeat::Freely, request, async |control, request| control.plan(request).await)
        .await?;
    let nodes = &answer.nodes;
    let json = KernelJson { revision: answer.revision, nodes };
    let table = || {
        let idle = format!("in sync with revision {}", answer.revision);
        let others = nodes.iter().flat_map(|node| {
            node.foreign
                .iter()
                .map(|key| format!("{}: {key} is not managed by lvsmesh, and is kept\n", node.node))
        });
        plan::operations(nodes, &idle, Paint::of_stdout()) + &others.collect::<String>()
    };
    let text = present(options.format(), &json, table)?;
    let as_planned = |node: &v1::PlannedNode| {
        node.count == 0 && node.withheld.is_empty() && node.fault.is_empty()
    };
    let exit = if nodes.iter().all(as_planned) { Exit::Done } else { Exit::Pending };
    Ok(Done::printed(text).with_exit(exit))
}

fn table(from: &str, to: &str, changes: &[String]) -> String {
    let lines: String = changes.iter().map(|line| format!("  {line}\n")).collect();
    match changes.len() {
        0 => format!("{from} and {to} are identical\n"),
        1 => format!("{from} to {to}: 1 change\n{lines}"),
        count => format!("{from} to {to}: {count} changes\n{lines}"),
    }
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json<'a> {
    from: &'a str,
    to: &'a str,
    changes: &'a [String],
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct KernelJson<'a> {
    revision: u64,
    nodes: &'a [v1::PlannedNode],
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_names_both_sides() {
        let said = |changes: &[&str]| {
            let changes: Vec<_> = changes.iter().map(|&line| line.to_owned()).collect();
            table("revision 7", "lvs.yaml", &changes)
        };
        assert_eq!(said(&[]), "revision 7 and lvs.yaml are identical\n");
        assert_eq!(said(&["a: added"]), "revision 7 to lvs.yaml: 1 change\n  a: added\n");
        assert!(said(&["a: added", "b: removed"]).contains("2 changes"));
    }
}
