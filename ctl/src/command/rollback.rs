//! `lvsctl rollback`.

use lvsmesh_proto::v1;

use super::get::fetch_revision;
use super::submit_revision::{ChangeOptions, ChangeRequest, is_drain_revision};
use crate::client::{Client, RetryPolicy};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, print_stderr};

const EXAMPLES: &str = "\
Examples:
  lvsctl rollback                undo the last change
  lvsctl history                 list the revisions and their changes
  lvsctl rollback 7 --dry-run    show what would change
  lvsctl rollback 7";

/// Number of revisions that are searched for the one before the last change.
const SEARCHED_REVISIONS: u32 = 10;

/// Undo the last change, or restore the document of an earlier revision.
///
/// A rollback is a new revision, so a second rollback without a number undoes the first.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Rollback {
    /// The revision to restore; the last 200 are kept. Default: the one before the last change.
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), add = Names::Revisions)]
    revision: Option<u64>,

    #[command(flatten)]
    change_options: ChangeOptions,
}

impl Rollback {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { revision, change_options } = self;
        change_options.validate()?;
        let (client, format) = (options.client()?, options.format());
        match revision {
            Some(target) => restore(&client, format, target, None, change_options).await,
            None => undo_last_change(&client, format, change_options).await,
        }
    }
}

async fn restore(
    client: &Client,
    format: Format,
    target: u64,
    expected_revision: Option<u64>,
    mut change_options: ChangeOptions,
) -> Result<Outcome, Failure> {
    let document = fetch_revision(client, target).await?.document;
    change_options.is_rollback = true;
    if change_options.message.is_empty() {
        change_options.message = format!("rollback to revision {target}");
    }
    ChangeRequest { document, expected_revision, change_options }.submit(client, format).await
}

async fn undo_last_change(
    client: &Client,
    format: Format,
    change_options: ChangeOptions,
) -> Result<Outcome, Failure> {
    let request = v1::HistoryRequest { limit: SEARCHED_REVISIONS };
    let history = client
        .call(RetryPolicy::Idempotent, request, async |control, request| {
            control.history(request).await
        })
        .await?;
    let mut revisions = history.revisions.iter();
    let last = revisions.next();
    // The first revision of a change with --drain already contains most of that change.
    let previous = revisions.find(|it| !is_drain_revision(&it.message));
    let (Some(last), Some(previous)) = (last, previous) else {
        return Err(Failure::new(Exit::NotFound, "there is no earlier revision to roll back to")
            .with_hint("`lvsctl history` lists the available revisions"));
    };
    let (current, target, dry_run) = (last.revision, previous.revision, change_options.dry_run);
    let verb = if dry_run { "would roll" } else { "rolling" };
    let separator = if last.message.is_empty() { "" } else { ": " };
    print_stderr(&format!(
        "{verb} back to revision {target}, undoing revision {current} by {}{separator}{}",
        last.author,
        last.message.replace('\n', " ")
    ));
    match restore(client, format, target, Some(current), change_options).await {
        Ok(mut outcome) => {
            if !dry_run {
                outcome.stderr += &format!(
                    "note: another `lvsctl rollback` restores revision {current}; to go further back, name a revision\n"
                );
            }
            Ok(outcome)
        }
        Err(failure) if failure.exit_code == Exit::Conflict => Err(failure
            .with_hint(format!("to undo the newer revisions too, run `lvsctl rollback {target}`"))),
        Err(failure) => Err(failure),
    }
}
