//! `lvsctl plan`.

use std::path::PathBuf;

use lvsmesh_proto::v1;

use super::get::call_history_fresh;
use crate::client::RequiredLevel;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::colour::Painter;
use crate::render::plan;

const EXAMPLES: &str = "\
Examples:
  lvsctl plan -f lvs.yaml";

/// Preview a document's effect on each kernel and on open connections. Exits with 3 if there are changes.
///
/// Each node computes its own operations. The last line is a command that applies exactly this plan, and fails if the fleet has changed since.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Plan {
    /// The document; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,

    /// Fail unless the fleet is at this revision (0: it has no document yet).
    #[arg(long, value_name = "N")]
    expected_revision: Option<u64>,
}

impl Plan {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { file, expected_revision } = self;
        let document = manifest::read(&file)?;
        let (required_level, document) =
            (RequiredLevel::for_document(&document), Some(v1::Document::from(&document)));
        let request = v1::PlanRequest { document, expected_revision, ..Default::default() };
        let client = options.client()?;
        // This finds an agent that reaches the leader. It also exposes the stale plan of an agent before 0.9.0.
        let history = call_history_fresh(&client, 1).await?;
        let mut response = client
            .call(request, async |control, request| {
                required_level.check_agent_support(control).await?;
                control.plan(request).await
            })
            .await?;
        let newest_revision = history.revisions.first().map_or(0, |it| it.revision);
        response.stale |= history.stale || response.revision < newest_revision;
        let apply = plan::format_apply_command(&file, response.revision);
        let table = || plan::render_plan(&response, &apply, Painter::for_stdout());
        let text = format_output(options.format(), &response, table)?;
        let exit = if response.unchanged { Exit::Success } else { Exit::ChangesPending };
        let warnings = Vec::from_iter(response.stale.then(|| {
            format!(
                "this plan may be out of date: the leader has not confirmed that revision {} is the newest",
                response.revision
            )
        }));
        Ok(Outcome::success(text).with_warnings(&warnings).with_exit_code(exit))
    }
}
