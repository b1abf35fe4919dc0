//! `lvsctl plan`.

use std::path::PathBuf;

use lvsmesh_proto::v1;

use crate::client::{RequiredLevel, RetryPolicy};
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
        let response = options
            .client()?
            .call(RetryPolicy::Idempotent, request, async |control, request| {
                required_level.check_agent_support(control).await?;
                control.plan(request).await
            })
            .await?;
        let apply = plan::format_apply_command(&file, response.revision);
        let table = || plan::render_plan(&response, &apply, Painter::for_stdout());
        let text = format_output(options.format(), &response, table)?;
        let exit = if response.unchanged { Exit::Success } else { Exit::ChangesPending };
        Ok(Outcome::success(text).with_exit_code(exit))
    }
}
