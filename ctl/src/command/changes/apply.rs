//! `lvsctl apply`.

use std::path::PathBuf;

use super::get::fetch_revision_to_change;
use super::submit_revision::{ChangeOptions, ChangeRequest};
use crate::error::Failure;
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, print_stderr};

const EXAMPLES: &str = "\
Examples:
  lvsctl apply -f lvs.yaml --dry-run             show what would change
  lvsctl apply -f lvs.yaml -m 'one more server'
  lvsctl apply -f lvs.yaml --confirm-within 5m   roll back unless you run `lvsctl confirm`
  lvsctl apply -f lvs.yaml --drain 10m           wait while removed real servers drain";

/// Replace the desired state of the fleet with a document.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Apply {
    /// The document; `-` reads it from standard input.
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,

    #[command(flatten)]
    change_options: ChangeOptions,

    /// Fail unless the fleet is at this revision (0: it has no document yet).
    #[arg(long, value_name = "N")]
    expected_revision: Option<u64>,
}

impl Apply {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { file, mut change_options, expected_revision } = self;
        change_options.validate()?;
        let (draft, origin) = manifest::read_with_origin(&file)?;
        change_options.file = Some(origin);
        let client = options.client()?;
        let mut base = fetch_revision_to_change(&client).await?;
        let document = base.resolve(&draft);
        let mut change = ChangeRequest { document, expected_revision, change_options };
        if !base.stale_warning.is_empty() {
            base = change.wait_for_leaders_revision(&client, base).await?;
            change.document = base.resolve(&draft);
        }
        if change.change_options.dry_run {
            for line in draft.kept_mode_warnings(&base.document) {
                print_stderr(&format!("warning: {line}"));
            }
        }
        change.submit_after_reading(Some(&base), &client, options).await
    }
}
