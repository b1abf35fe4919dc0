//! `lvsctl plan`.

use std::path::PathBuf;

use lvsmesh_proto::v1;

use crate::client::{Keys, Repeat};
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Done, present};
use crate::render::colour::Paint;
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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let Self { file, expected_revision } = self;
        let document = manifest::read(&file)?;
        let (keys, document) = (Keys::of(&document), Some(v1::Document::from(&document)));
        let request = v1::PlanRequest { document, expected_revision, node: String::new() };
        let answer = options
            .client()?
            .call(Repeat::Freely, request, async |control, request| {
                keys.check(control).await?;
                control.plan(request).await
            })
            .await?;
        let apply = plan::command(&file, answer.revision);
        let table = || plan::table(&answer, &apply, Paint::of_stdout());
        let text = present(options.format(), &answer, table)?;
        let exit = if answer.unchanged { Exit::Done } else { Exit::Pending };
        Ok(Done::printed(text).with_exit(exit))
    }
}
