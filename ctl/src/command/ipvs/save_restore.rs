//! `lvsctl ipvs save` and `restore`: a table as lines of `ipvsadm -S`.

use std::path::{Path, PathBuf};

use lvsmesh_proto::v1;
use serde::Serialize;

use super::list::table;
use crate::client::Repeat;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Done, present};
use lvsmesh_interop::ipvsadm;
use lvsmesh_interop::ipvsadm::listing as render;

const RESTORED: &str = "\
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
#[command(after_help = RESTORED)]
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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let answer = table(&options.client()?, self.node).await?;
        let render::Saved { text: lines, unsaid, refused } = render::save(&answer, self.foreign);
        let json = Json {
            node: &answer.node,
            lines: lines.lines().collect(),
            unsaid: &unsaid,
            refused_by_ipvsadm: &refused,
        };
        let remark = |why: &String| {
            format!("note: `ipvsadm -R` would fail at {why}; `lvsctl ipvs restore` accepts it\n")
        };
        let done = Done {
            complaint: refused.iter().map(remark).collect(),
            ..Done::printed(present(options.format(), &json, || lines.clone())?)
        };
        if unsaid.is_empty() {
            return Ok(done);
        }
        let failure = Failure {
            details: unsaid,
            ..Failure::new(
                Exit::Failed,
                "these real servers cannot be expressed as ipvsadm options, and were not saved",
            )
        };
        Ok(Done {
            complaint: done.complaint.clone() + &failure.render(),
            exit: failure.exit,
            ..done
        })
    }
}

impl Restore {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let services = read(&self.file)?;
        let dry_run = self.dry_run;
        let request = v1::RestoreIpvsRequest { node: self.node, services, dry_run };
        let answer = options
            .client()?
            .call(Repeat::IfUndone, request, async |control, request| {
                control.restore_ipvs(request).await
            })
            .await?;
        let text = present(options.format(), &answer, || {
            let lead = if dry_run { "would " } else { "" };
            let lines: String =
                answer.operations.iter().map(|operation| format!("{lead}{operation}\n")).collect();
            let count = answer.operations.len();
            let done = if dry_run { "would be added" } else { "added" };
            lines
                + &format!(
                    "node `{}`: {count} {done}, {} already present\n",
                    answer.node, answer.standing
                )
        })?;
        let pending = dry_run && !answer.operations.is_empty();
        let done = Done::printed(text).with_exit(if pending { Exit::Pending } else { Exit::Done });
        let details: Vec<String> = [answer.failed, answer.kept].concat();
        if details.is_empty() {
            return Ok(done);
        }
        let failure = Failure {
            details,
            ..Failure::new(Exit::Failed, "the kernel still differs from the file")
        };
        Ok(Done { complaint: failure.render(), exit: failure.exit, ..done })
    }
}

/// Reads a saved table: everything that can be found wrong without asking anybody.
fn read(file: &Path) -> Result<Vec<v1::IpvsService>, Failure> {
    let (name, text) = manifest::text(file)?;
    ipvsadm::read(text.as_str()).map_err(|faults| Failure {
        details: faults,
        ..Failure::new(Exit::Failed, format!("{name} cannot be restored; nothing was changed"))
    })
}

/// The result, for `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
struct Json<'a> {
    node: &'a str,
    lines: Vec<&'a str>,
    unsaid: &'a [String],
    refused_by_ipvsadm: &'a [String],
}
