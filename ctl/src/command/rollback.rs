//! `lvsctl rollback`.

use super::get::fetch_revision;
use super::submit_revision::{ChangeOptions, ChangeRequest};
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::Outcome;

const EXAMPLES: &str = "\
Examples:
  lvsctl history                 list the revisions and their changes
  lvsctl rollback 7 --dry-run    show what would change
  lvsctl rollback 7";

/// Roll back to the document of an earlier revision, as a new revision.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Rollback {
    /// The revision to restore; the last 200 are kept.
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), add = Names::Revisions)]
    revision: u64,

    #[command(flatten)]
    change_options: ChangeOptions,
}

impl Rollback {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { revision: target_revision, mut change_options } = self;
        change_options.validate()?;
        let client = options.client()?;
        let document = fetch_revision(&client, target_revision).await?.document;
        if change_options.message.is_empty() {
            change_options.message = format!("rollback to revision {target_revision}");
        }
        ChangeRequest { document, expected_revision: None, change_options }
            .submit(&client, options.format())
            .await
    }
}
