//! `lvsctl snapshot`.

use std::fs;
use std::path::{Path, PathBuf};

use lvsmesh_proto::backup::{self, Backup};
use lvsmesh_proto::v1;

use super::{prompt, submit_revision};
use crate::client::{Client, Keys, Repeat};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present};
use crate::private_file::write_private;
use crate::render;

/// Save, inspect or restore a backup of the fleet's state.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Snapshot {
    /// Save the document, its history and the membership to a file readable only by you.
    Save {
        /// The file to write; an existing one is replaced.
        file: PathBuf,

        /// Save this agent's state without confirming with a quorum that it is the newest.
        #[arg(long)]
        stale: bool,
    },
    /// Verify a snapshot and show its contents. Needs no agent.
    Inspect {
        /// The file.
        file: PathBuf,
    },
    /// Apply the document in a snapshot, after showing the changes. The membership is not changed.
    Restore(Restore),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Restore {
    /// The file.
    file: PathBuf,

    /// Message for the history; at most 1000 bytes. Default: names the restored revision.
    #[arg(short, long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    message: String,

    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,

    /// Show the changes without applying them. Exits with 3 if there are any.
    #[arg(long)]
    dry_run: bool,
}

impl Snapshot {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let format = options.format();
        match self {
            Self::Save { file, stale } => save(&options.client()?, format, &file, stale).await,
            Self::Inspect { file } => inspect(format, &file),
            Self::Restore(arguments) => {
                let backup = read(&arguments.file)?;
                restore(&options.client()?, format, arguments, backup).await
            }
        }
    }
}

/// Streams a snapshot into a file: whole or not at all, and read back before it has its name.
async fn save(client: &Client, format: Format, file: &Path, stale: bool) -> Result<Done, Failure> {
    let request = v1::SaveSnapshotRequest { stale };
    let mut pieces = client
        .stream(request, async |control, request| control.save_snapshot(request).await)
        .await?;
    let mut bytes = Vec::new();
    while let Some(piece) = client.next(&mut pieces).await? {
        bytes.extend(piece.piece);
    }
    let backup = decoded("the snapshot from the agent", &bytes)?;
    // The state has whatever secrets the document has.
    write_private(file, &bytes).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot write {}: {error}", file.display()))
    })?;
    let name = file.display().to_string();
    let text = present(format, &render::snapshot::json(&name, &backup), || {
        format!("revision {} saved to {name} ({} bytes)\n", backup.state.revision(), bytes.len())
    })?;
    let mut done = Done::printed(text);
    if stale {
        "warning: the snapshot was not confirmed by a quorum; a newer revision may exist\n"
            .clone_into(&mut done.complaint);
    }
    Ok(done)
}

/// Checks a file and says what is in it, without asking anybody.
fn inspect(format: Format, file: &Path) -> Result<Done, Failure> {
    let backup = read(file)?;
    let name = file.display().to_string();
    present(format, &render::snapshot::json(&name, &backup), || {
        render::snapshot::table(&name, &backup)
    })
    .map(Done::printed)
}

/// Everything that can be found wrong with a file here.
fn read(file: &Path) -> Result<Backup, Failure> {
    let name = file.display().to_string();
    let bytes = fs::read(file)
        .map_err(|error| Failure::new(Exit::Failed, format!("cannot read {name}: {error}")))?;
    decoded(&name, &bytes)
}

fn decoded(name: &str, bytes: &[u8]) -> Result<Backup, Failure> {
    backup::decode(bytes).map_err(|error| {
        Failure::new(Exit::Failed, format!("{name}: {}", crate::error::chain(&error)))
            .hint(error.hint())
    })
}

/// Applies the desired state of a snapshot, against the revision that the changes were shown for.
async fn restore(
    client: &Client,
    format: Format,
    restore: Restore,
    backup: Backup,
) -> Result<Done, Failure> {
    let name = restore.file.display().to_string();
    let saved = backup.state.revision();
    if saved == 0 {
        let text = format!(
            "{name} contains no document: none was ever applied to fleet `{}`",
            backup.state.fleet()
        );
        return Err(Failure::new(Exit::Failed, text));
    }
    let current = client
        .call(Repeat::Freely, v1::GetRequest { revision: 0 }, async |control, request| {
            control.get(request).await
        })
        .await?;
    if current.stale {
        return Err(Failure::new(Exit::NoQuorum, "no quorum: nothing can be restored")
            .hint("`lvsctl status` shows which nodes are reachable; docs/recovery.md explains how to recover from a lost quorum"));
    }
    let taken = render::time(backup.header.taken_unix_ms);
    let message = match restore.message.as_str() {
        "" => format!("restored revision {saved} from a snapshot of {taken}"),
        given => given.to_owned(),
    };
    let request = v1::ApplyRequest {
        document: Some(v1::Document::from(&**backup.state.document())),
        expected_revision: Some(current.revision),
        message,
        unverified_author: submit_revision::author(),
        dry_run: true,
        // It expects a revision, so that it is recognised without a name.
        request_id: String::new(),
    };
    let keys = Keys::of(backup.state.document());
    let rehearsal = ask(client, &keys, request.clone()).await?;
    if rehearsal.unchanged || restore.dry_run {
        let pending = !rehearsal.unchanged;
        let text = present(format, &submit_revision::json(&rehearsal, true), || {
            submit_revision::table(&rehearsal, true, &[])
        })?;
        return Ok(Done::printed(text).with_exit(if pending { Exit::Pending } else { Exit::Done }));
    }
    let question = format!(
        "Revision {saved} of fleet `{}`, saved {taken}, compared with the fleet's revision {}:\n{}Restore it? [y/N] ",
        backup.state.fleet(),
        current.revision,
        rehearsal.changes.iter().map(|change| format!("  {change}\n")).collect::<String>(),
    );
    let unasked = format!("restoring revision {saved} replaces the fleet's document");
    if !restore.yes && !prompt::confirmed(&unasked, &question)? {
        return Err(Failure::new(Exit::Failed, "nothing was restored"));
    }
    let answer = ask(client, &keys, v1::ApplyRequest { dry_run: false, ..request }).await?;
    let text = present(format, &submit_revision::json(&answer, false), || {
        submit_revision::table(&answer, false, &[])
    })?;
    Ok(Done::printed(text))
}

async fn ask(
    client: &Client,
    keys: &Keys,
    request: v1::ApplyRequest,
) -> Result<v1::ApplyResponse, Failure> {
    client
        .call(Repeat::IfUndone, request, async |control, request| {
            keys.check(control).await?;
            control.apply(request).await
        })
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_no_snapshot_is_refused_with_its_name_and_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.snapshot");
        fs::write(&file, "fleet: {name: web}\n").unwrap();
        let failure = inspect(Format::Table, &file).unwrap_err();
        assert!(failure.message.contains("a.snapshot: not an lvsmesh snapshot"), "{failure:?}");
        assert!(failure.hint.unwrap().contains("snapshot save"));
        fs::write(&file, "lvsmesh snaps").unwrap();
        let failure = inspect(Format::Table, &file).unwrap_err();
        assert!(failure.message.contains("it is truncated"), "{failure:?}");
        let failure = inspect(Format::Table, &dir.path().join("none")).unwrap_err();
        assert!(failure.message.starts_with("cannot read "), "{failure:?}");
    }

    #[test]
    fn a_file_is_replaced_whole_and_only_its_owner_may_read_it() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.snapshot");
        write_private(&file, b"one").unwrap();
        write_private(&file, b"two").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"two");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1, "a leftover stays behind");
        write_private(&dir.path().join("no/such/place"), b"x").unwrap_err();
    }
}
