//! `lvsctl rollback`.

mod pending;

use lvsmesh_core::model::Vip;
use lvsmesh_core::stored_text::is_rollback;
use lvsmesh_core::vip_engine::hand_back_requests::{
    rollback_needs_request, undoes_newest_takeover,
};

use super::get::{DesiredState, call_history_fresh, fetch_revision, fetch_revision_to_change};
use super::submit_revision::{ChangeOptions, ChangeRequest, MAX_MESSAGE_LEN};
use crate::client::Client;
use crate::command::consent;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, print_stderr};

const EXAMPLES: &str = "\
Examples:
  lvsctl rollback                undo the last change
  lvsctl history                 list the revisions and their changes
  lvsctl rollback 7 --dry-run    show what would change
  lvsctl rollback 7
  lvsctl rollback --pending 8    undo revision 8 only if it awaits confirmation";

/// Undo the last change, or restore the document of an earlier revision.
///
/// A rollback is a new revision. A second one without a number would bring the change back, and needs consent.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Rollback {
    /// The revision to restore; the last 200 are kept. Default: the one before the last change.
    #[arg(value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..), add = Names::Revisions)]
    revision: Option<u64>,

    /// Undo this revision if it awaits confirmation. Otherwise change nothing, and exit with 0.
    #[arg(
        long,
        value_name = "REVISION",
        value_parser = clap::value_parser!(u64).range(1..),
        conflicts_with_all = ["revision", "dry_run", "refuse_outage", "confirm_within", "max_delete", "drain"],
        add = Names::Revisions
    )]
    pending: Option<u64>,

    #[command(flatten)]
    change_options: ChangeOptions,
}

impl Rollback {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { revision, pending, mut change_options } = self;
        change_options.is_rollback = true;
        change_options.validate()?;
        let (client, format) = (options.client()?, options.format());
        if let Some(revision) = pending {
            return pending::roll_back(&client, format, revision, &change_options).await;
        }
        match revision {
            Some(target) => restore(&client, options, target, None, change_options).await,
            None => undo_last_change(&client, options, change_options).await,
        }
    }
}

async fn restore(
    client: &Client,
    options: &Options,
    target: u64,
    expected_revision: Option<u64>,
    mut change_options: ChangeOptions,
) -> Result<Outcome, Failure> {
    let current = fetch_revision_to_change(client).await?;
    let restored = fetch_revision(client, target).await?;
    let takeovers = find_undone_takeovers(client, &current, &restored).await?;
    change_options.message = recognizable_message(target, &change_options.message);
    let change = ChangeRequest { document: restored.document, expected_revision, change_options };
    let mut outcome = change.submit(client, options).await?;
    outcome.stderr.extend(takeovers.iter().map(|it| it.note(current.revision)));
    Ok(outcome)
}

/// Returns the message by which directors and lvsctl recognize a rollback, followed by as much of `own` as fits.
fn recognizable_message(target: u64, own: &str) -> String {
    let separator = if own.is_empty() { "" } else { ": " };
    let mut message = format!("rollback to revision {target}{separator}{own}");
    while message.len() > MAX_MESSAGE_LEN {
        message.pop();
    }
    message
}

/// A VIP group that stops contesting another VRRP master through the rollback.
struct UndoneTakeover {
    group: String,
    /// Whether the newest revision has started the takeover.
    is_newest: bool,
}

impl UndoneTakeover {
    fn note(&self, newest_revision: u64) -> String {
        let group = &self.group;
        match self.is_newest {
            true => format!(
                "note: if revision {newest_revision} took VIP group {group} from another VRRP master, this rollback hands \
                 it back; if that master has stopped, the group is unserved for about three advert intervals. Otherwise \
                 the fleet keeps it until you run `lvsctl vip yield {group}`\n"
            ),
            false => format!(
                "note: the fleet keeps VIP group {group}; to hand it back to another VRRP router, run \
                 `lvsctl vip yield {group}`\n"
            ),
        }
    }
}

async fn find_undone_takeovers(
    client: &Client,
    current: &DesiredState,
    restored: &DesiredState,
) -> Result<Vec<UndoneTakeover>, Failure> {
    let is_undone = |vip: &&Vip| {
        restored.document.vip(&vip.name).is_some_and(|it| rollback_needs_request(vip, it))
    };
    let undone: Vec<&Vip> = current.document.held().filter(is_undone).collect();
    if undone.is_empty() {
        return Ok(Vec::new());
    }
    let previous = fetch_revision(client, current.revision - 1).await?.document;
    let describe = |vip: &Vip| UndoneTakeover {
        group: vip.name.clone(),
        is_newest: previous
            .vip(&vip.name)
            .zip(restored.document.vip(&vip.name))
            .is_some_and(|(previous, target)| undoes_newest_takeover(previous, vip, target)),
    };
    Ok(undone.into_iter().map(describe).collect())
}

async fn undo_last_change(
    client: &Client,
    options: &Options,
    change_options: ChangeOptions,
) -> Result<Outcome, Failure> {
    let history = call_history_fresh(client, 2).await?;
    let [last, previous, ..] = history.revisions.as_slice() else {
        return Err(Failure::new(Exit::NotFound, "there is no earlier revision to roll back to")
            .with_hint("`lvsctl history` lists the available revisions"));
    };
    let (current, target, dry_run) = (last.revision, previous.revision, change_options.dry_run);
    if is_rollback(&last.message) && !dry_run && !change_options.yes {
        let details = [
            format!("revision {current} by {}: {}", last.author, last.message),
            "to go further back, name a revision from `lvsctl history`".to_owned(),
        ];
        let harm = format!("this would bring back revision {target}, which was just rolled back");
        consent::require(&harm, &details)?;
    }
    let verb = if dry_run { "would roll" } else { "rolling" };
    let separator = if last.message.is_empty() { "" } else { ": " };
    print_stderr(&format!(
        "{verb} back to revision {target}, undoing revision {current} by {}{separator}{}",
        last.author,
        last.message.replace('\n', " ")
    ));
    match restore(client, options, target, Some(current), change_options).await {
        Err(failure) if failure.exit_code == Exit::Conflict => Err(failure
            .with_hint(format!("to undo the newer revisions too, run `lvsctl rollback {target}`"))),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_message_is_shortened_to_make_room_for_the_prefix() {
        assert_eq!(recognizable_message(7, ""), "rollback to revision 7");
        let message = recognizable_message(17, &"é".repeat(500));
        assert!(message.starts_with("rollback to revision 17: éé"), "{message}");
        assert_eq!(message.len(), 999);
    }
}
