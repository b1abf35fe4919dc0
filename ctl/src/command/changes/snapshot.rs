//! `lvsctl snapshot`.

mod interventions;

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use lvsmesh_core::model::Document;
use lvsmesh_proto::backup::{self, Backup};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::get::call_get_fresh;
use super::submit_revision::{self, ChangeOptions, ChangeRequest, RunMode};
use crate::client::Client;
use crate::command::consent::{self, shortened};
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output, print_stderr};
use crate::private_file::write_private;
use crate::render;
use interventions::Interventions;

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
    /// Apply the document in a snapshot, after showing the changes. An empty fleet also gets its drains and
    /// overrides. The membership is not changed.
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
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let format = options.format();
        match self {
            Self::Save { file, stale } => {
                save_snapshot(&options.client()?, format, &file, stale).await
            }
            Self::Inspect { file } => inspect_snapshot(format, &file),
            Self::Restore(arguments) => {
                let backup = read_snapshot(&arguments.file)?;
                restore_snapshot(&options.client()?, format, arguments, backup).await
            }
        }
    }
}

/// Downloads a snapshot, verifies it, and writes it to `file` atomically.
async fn save_snapshot(
    client: &Client,
    format: Format,
    file: &Path,
    stale: bool,
) -> Result<Outcome, Failure> {
    let request = v1::SaveSnapshotRequest { stale };
    let mut stream = client
        .open_stream(request, ControlClient::save_snapshot)
        .await
        .map_err(|failure| if failure.lacks_quorum { unconfirmed_snapshot() } else { failure })?;
    let mut bytes = Vec::new();
    while let Some(chunk) = client.next_message(&mut stream).await? {
        bytes.extend(chunk.piece);
    }
    let backup = decode_snapshot("the snapshot from the agent", &bytes)?;
    // The snapshot contains the document's secrets.
    write_private(file, &bytes)
        .map_err(|error| Failure::failed(format!("cannot write {}: {error}", file.display())))?;
    let name = file.display().to_string();
    let text = format_output(format, &render::snapshot::json(&name, &backup), || {
        format!("revision {} saved to {name} ({} bytes)\n", backup.state.revision(), bytes.len())
    })?;
    let mut outcome = Outcome::success(text);
    if stale {
        "warning: the snapshot was not confirmed by a quorum; a newer revision may exist\n"
            .clone_into(&mut outcome.stderr);
    }
    Ok(outcome)
}

/// Replaces the general advice for a lost quorum, because a backup is no reason to remove a node.
fn unconfirmed_snapshot() -> Failure {
    let message = "no quorum can confirm that this agent has the newest state; nothing was saved";
    Failure::new(Exit::NoQuorum, message)
        .with_hint("add --stale to save the state that this agent has")
}

/// Verifies a snapshot file and prints a summary, without contacting an agent.
fn inspect_snapshot(format: Format, file: &Path) -> Result<Outcome, Failure> {
    let backup = read_snapshot(file)?;
    let name = file.display().to_string();
    format_output(format, &render::snapshot::json(&name, &backup), || {
        render::snapshot::render_summary(&name, &backup) + &Interventions::of(&backup).summary()
    })
    .map(Outcome::success)
}

/// Reads and verifies a snapshot file.
fn read_snapshot(file: &Path) -> Result<Backup, Failure> {
    let name = file.display().to_string();
    let bytes = read_limited(file)
        .map_err(|error| Failure::failed(format!("cannot read {name}: {error}")))?;
    decode_snapshot(&name, &bytes)
}

fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    const MAX_LEN: u64 = 1 << 30;
    let file = fs::File::open(path)?;
    let mut bytes = Vec::new();
    // A pipe or a device has no length.
    if file.metadata()?.len() > MAX_LEN
        || file.take(MAX_LEN).read_to_end(&mut bytes)? as u64 == MAX_LEN
    {
        return Err(io::Error::other("a snapshot must be smaller than 1 GiB"));
    }
    Ok(bytes)
}

fn decode_snapshot(name: &str, bytes: &[u8]) -> Result<Backup, Failure> {
    backup::decode(bytes).map_err(|error| {
        Failure::failed(format!("{name}: {}", crate::error::format_error_chain(&error)))
            .with_hint(error.hint())
    })
}

/// Previews and then applies the document in a snapshot. Fails if the revision changes after the preview.
async fn restore_snapshot(
    client: &Client,
    format: Format,
    args: Restore,
    backup: Backup,
) -> Result<Outcome, Failure> {
    let name = args.file.display().to_string();
    let saved_revision = backup.state.revision();
    if saved_revision == 0 {
        let fleet = backup.state.fleet();
        let text = format!("{name} contains no document: none was ever applied to fleet `{fleet}`");
        return Err(Failure::failed(text));
    }
    let current = call_get_fresh(client).await?;
    if current.stale {
        return Err(Failure::no_quorum("no quorum: nothing can be restored")
            .with_hint("`lvsctl status` shows which nodes are reachable; docs/recovery.md explains how to recover from a lost quorum"));
    }
    let taken_at = render::time(backup.header.taken_unix_ms);
    let message = match args.message.as_str() {
        "" => format!("restored revision {saved_revision} from a snapshot of {taken_at}"),
        custom => custom.to_owned(),
    };
    let request = v1::ApplyRequest {
        document: Some(v1::Document::from(&**backup.state.declared_document())),
        expected_revision: Some(current.revision),
        message,
        unverified_author: submit_revision::local_author(),
        dry_run: true,
        request_id: submit_revision::new_request_id(),
        ..v1::ApplyRequest::default()
    };
    let mut preview = client.apply(request.clone()).await?;
    let interventions = Interventions::of(&backup);
    let is_empty_fleet = current.revision == 0;
    let notes = interventions.notes(is_empty_fleet);
    preview.warnings.extend(notes.iter().cloned());
    let format_result = |response: &v1::ApplyResponse, mode: RunMode| {
        let json = submit_revision::result_json(response, mode);
        format_output(format, &json, || submit_revision::render_result(response, mode))
    };
    let change = ChangeRequest {
        document: Document::clone(backup.state.declared_document()),
        expected_revision: Some(current.revision),
        change_options: ChangeOptions::default(),
    };
    let outages =
        if preview.unchanged { Vec::new() } else { change.describe_outages(client).await };
    if args.yes || args.dry_run {
        outages.iter().for_each(|line| print_stderr(line));
    }
    if preview.unchanged || args.dry_run {
        let pending = !preview.unchanged;
        let text = format_result(&preview, RunMode::DryRun)?;
        // The result of an unchanged document shows no warnings.
        let unshown = if pending { &[][..] } else { &notes };
        return Ok(Outcome::success(text)
            .with_warnings(unshown)
            .with_exit_code_if(pending, Exit::ChangesPending));
    }
    if !args.yes {
        let harm = format!(
            "this would replace revision {} of fleet `{}` with revision {saved_revision}, saved {taken_at}",
            current.revision,
            backup.state.fleet(),
        );
        let warnings = submit_revision::collect_warnings(&preview);
        let details = [shortened("", &preview.changes), shortened("warning: ", &warnings), outages];
        consent::require(&harm, &details.concat())?;
    }
    // They precede the document, so that a drained server never gets a connection.
    if is_empty_fleet {
        interventions.restore(client).await?;
    }
    let mut response = client.apply(v1::ApplyRequest { dry_run: false, ..request }).await?;
    response.warnings.extend(notes);
    format_result(&response, RunMode::Commit).map(Outcome::success)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_snapshot_is_rejected_with_file_name_and_hint() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.snapshot");
        fs::write(&file, "fleet: {name: web}\n").unwrap();
        let failure = inspect_snapshot(Format::Table, &file).unwrap_err();
        assert!(failure.message.contains("a.snapshot: not an lvsmesh snapshot"), "{failure:?}");
        assert!(failure.hint.unwrap().contains("snapshot save"));
        fs::write(&file, "lvsmesh snaps").unwrap();
        let failure = inspect_snapshot(Format::Table, &file).unwrap_err();
        assert!(failure.message.contains("it is truncated"), "{failure:?}");
        let failure = inspect_snapshot(Format::Table, &dir.path().join("none")).unwrap_err();
        assert!(failure.message.starts_with("cannot read "), "{failure:?}");
    }

    #[test]
    fn private_file_is_replaced_atomically_with_mode_0600() {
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
