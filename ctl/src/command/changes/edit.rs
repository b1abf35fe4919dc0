//! `lvsctl edit`.

use std::fs;
use std::path::Path;
use std::process::Command;

use lvsmesh_common::consent;
use lvsmesh_common::tree::Tree;
use lvsmesh_core::document::{self, Draft};

use super::get::{DesiredState, fetch_revision_to_change};
use super::submit_revision::{ChangeOptions, ChangeRequest};
use crate::error::Failure;
use crate::manifest;
use crate::options::Options;
use crate::output::{Outcome, to_yaml};

const EXAMPLES: &str = "\
Examples:
  lvsctl edit
  EDITOR=nano lvsctl edit -m 'new address'

The editor is $VISUAL, else $EDITOR, else vi.";

/// Edit the document in an editor. Fails if it was changed concurrently.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Edit {
    #[command(flatten)]
    change_options: ChangeOptions,
}

impl Edit {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        self.change_options.validate()?;
        let client = options.client()?;
        let current = fetch_revision_to_change(&client).await?;
        let DesiredState { revision, ref document, stale_warning, .. } = current;
        if !stale_warning.is_empty() {
            return Err(Failure::no_quorum("no quorum: nothing can be changed")
                .with_hint("`lvsctl status` shows which nodes are reachable"));
        }
        let text = format!(
            "# revision {revision}\n# The document of fleet {}. To cancel, exit without making changes.\n{}",
            document.fleet.name,
            to_yaml(&Tree(&document::encode(document)))?
        );
        // The file is readable only by its owner, because it may contain a VRRP password.
        let file = tempfile::Builder::new().prefix("lvsctl-").suffix(".yaml").tempfile();
        let path = file.map_err(io_failure("create a temporary file"))?.into_temp_path();
        fs::write(&path, &text).map_err(io_failure("write the temporary file"))?;
        let Some(draft) = edit_until_valid(&path, &text)? else {
            return Ok(Outcome::success(format!("no edits; still at revision {revision}\n")));
        };
        let change = ChangeRequest {
            document: current.resolve(&draft),
            expected_revision: Some(revision),
            change_options: self.change_options,
        };
        change.submit(&client, options).await.map_err(|failure| keep_edited_file(path, failure))
    }
}

/// Reruns the editor until the file is a valid document or the user gives up. Returns `None` if the file is unchanged.
fn edit_until_valid(path: &Path, original: &str) -> Result<Option<Draft>, Failure> {
    loop {
        open_editor(path)?;
        if fs::read(path).is_ok_and(|contents| contents == original.as_bytes()) {
            return Ok(None);
        }
        let failure = match manifest::read(path) {
            Ok(draft) => return Ok(Some(draft)),
            Err(failure) => failure,
        };
        if consent::ask(&format!("{}\nEdit it again?", failure.render())).is_err() {
            let saved_path = path.with_extension("kept.yaml");
            let copied = fs::copy(path, &saved_path).is_ok();
            return Err(if copied { with_saved_path(failure, &saved_path) } else { failure });
        }
    }
}

/// Runs `$VISUAL` or `$EDITOR` as a shell command with the path as a separate argument, as git and crontab do.
fn open_editor(path: &Path) -> Result<(), Failure> {
    let editor_from_env =
        |name| std::env::var(name).ok().filter(|editor: &String| !editor.trim().is_empty());
    let editor = editor_from_env("VISUAL")
        .or_else(|| editor_from_env("EDITOR"))
        .unwrap_or_else(|| "vi".to_owned());
    let mut shell = Command::new("/bin/sh");
    let result = shell.arg("-c").arg(format!("{editor} \"$1\"")).arg(&editor).arg(path).status();
    match result {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            Err(Failure::failed(format!("`{editor}` exited with {status}; nothing was changed"))
                .with_hint("set the editor with EDITOR"))
        }
        Err(error) => Err(io_failure("run the editor")(error)),
    }
}

/// Keeps the temporary file, and adds its path to `failure`.
fn keep_edited_file(path: tempfile::TempPath, failure: Failure) -> Failure {
    match path.keep() {
        Ok(path) => with_saved_path(failure, &path),
        Err(_) => failure,
    }
}

fn with_saved_path(mut failure: Failure, path: &Path) -> Failure {
    failure.details.push(format!("your edits are saved in {}", path.display()));
    failure
}

fn io_failure(action: &'static str) -> impl FnOnce(std::io::Error) -> Failure {
    move |error| Failure::failed(format!("cannot {action}: {error}"))
}
