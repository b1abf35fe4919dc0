//! `lvsctl edit`.

use std::fs;
use std::path::Path;
use std::process::Command;

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document;
use lvsmesh_core::model::Document;

use super::get::{Desired, desired};
use super::prompt;
use super::submit_revision::{Change, ChangeOptions};
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::{Done, yaml};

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
    consent: ChangeOptions,
}

impl Edit {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        self.consent.check()?;
        let client = options.client()?;
        let Desired { revision, document, warning } = desired(&client).await?;
        if !warning.is_empty() {
            return Err(Failure::new(Exit::NoQuorum, "no quorum: nothing can be changed")
                .hint("`lvsctl status` shows which nodes are reachable"));
        }
        let text = format!(
            "# Revision {revision} of fleet {}. To cancel, exit without making changes.\n{}",
            document.fleet.name,
            yaml(&Tree(&document::encode(&document)))?
        );
        // Readable by its owner alone: there may be a password of VRRP in it.
        let file = tempfile::Builder::new().prefix("lvsctl-").suffix(".yaml").tempfile();
        let path = file.map_err(failed("create a temporary file"))?.into_temp_path();
        fs::write(&path, &text).map_err(failed("write the temporary file"))?;
        let Some(document) = edited(&path, &text)? else {
            return Ok(Done::printed(format!("no edits; still at revision {revision}\n")));
        };
        let change = Change { document, expected: Some(revision), consent: self.consent };
        match change.submit(&client, options.format()).await {
            Ok(done) => Ok(done),
            Err(failure) => Err(kept(path, failure)),
        }
    }
}

/// Runs the editor until the file is a sound document, or whoever edits gives up; `None`: nothing was changed.
fn edited(path: &Path, before: &str) -> Result<Option<Document>, Failure> {
    loop {
        open_editor(path)?;
        if fs::read(path).is_ok_and(|now| now == before.as_bytes()) {
            return Ok(None);
        }
        let failure = match manifest::read(path) {
            Ok(document) => return Ok(Some(document)),
            Err(failure) => failure,
        };
        let again = prompt::can_ask()
            && prompt::ask(&format!("{}\nEdit it again? [y/N] ", failure.render()))?;
        if !again {
            let place = path.with_extension("kept.yaml");
            let copied = fs::copy(path, &place).is_ok();
            return Err(if copied { where_it_is(failure, &place) } else { failure });
        }
    }
}

/// As git and crontab do, the variable is a command of the shell with the file's name added as a word of its own.
fn open_editor(path: &Path) -> Result<(), Failure> {
    let named = |name| std::env::var(name).ok().filter(|editor: &String| !editor.trim().is_empty());
    let editor = named("VISUAL").or_else(|| named("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    let mut shell = Command::new("/bin/sh");
    let ended = shell.arg("-c").arg(format!("{editor} \"$1\"")).arg(&editor).arg(path).status();
    match ended {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::new(
            Exit::Failed,
            format!("`{editor}` exited with {status}; nothing was changed"),
        )
        .hint("set the editor with EDITOR")),
        Err(error) => Err(failed("run the editor")(error)),
    }
}

/// Leaves the file where it is, and says so.
fn kept(path: tempfile::TempPath, failure: Failure) -> Failure {
    match path.keep() {
        Ok(path) => where_it_is(failure, &path),
        Err(_) => failure,
    }
}

fn where_it_is(mut failure: Failure, path: &Path) -> Failure {
    failure.details.push(format!("your edits are saved in {}", path.display()));
    failure
}

fn failed(what: &'static str) -> impl FnOnce(std::io::Error) -> Failure {
    move |error| Failure::new(Exit::Failed, format!("cannot {what}: {error}"))
}
