//! `lvsctl rollback`.

use super::get::revision;
use super::submit_revision::{Change, ChangeOptions};
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::Done;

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
    consent: ChangeOptions,
}

impl Rollback {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let Self { revision: wanted, mut consent } = self;
        consent.check()?;
        let client = options.client()?;
        let document = revision(&client, wanted).await?.document;
        if consent.message.is_empty() {
            consent.message = format!("rollback to revision {wanted}");
        }
        Change { document, expected: None, consent }.submit(&client, options.format()).await
    }
}
