//! The conditions under which the script runner starts a script. The import applies them too, to predict a refusal.

mod executed_files;
mod permissions;
mod writers;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::unistd::{Group, User};

pub use permissions::{PATH, Refusal, check_protected};

/// Programs that interpret the argument after `-c` as a shell command.
const SHELLS: [&str; 8] = ["sh", "bash", "dash", "ash", "ksh", "zsh", "su", "runuser"];

/// A script as `agent.toml` configures it.
#[derive(Clone, Copy, Debug)]
pub struct ConfiguredScript<'a> {
    /// The program and its arguments, which may contain placeholders.
    pub command: &'a [String],
    /// The script runs as the first of these users that exists.
    pub users: &'a [String],
    pub group: Option<&'a str>,
}

/// A script that may be started.
#[derive(Debug)]
pub struct PermittedScript {
    /// The program's path and its final arguments.
    pub argv: Vec<String>,
    pub uid: u32,
    pub gid: u32,
}

impl ConfiguredScript<'_> {
    /// Resolves the script on this machine, with its placeholders replaced by `values`.
    ///
    /// # Errors
    ///
    /// Fails if it cannot run, or if anyone except root, its user and `runner_uid` can modify what it executes.
    pub fn check(
        &self,
        values: &[(&str, String)],
        runner_uid: u32,
    ) -> Result<PermittedScript, Refusal> {
        let (uid, gid) = self.resolve_account().map_err(Refusal::Missing)?;
        let trusted = [0, uid, runner_uid];
        let Some((name, arguments)) = self.command.split_first() else {
            return Err(Refusal::Missing("no program".to_owned()));
        };
        let path = permissions::locate_program(name).map_err(Refusal::Missing)?;
        for file in interpreted_file(self.command).into_iter().chain([path.as_path()]) {
            check_protected(file, &trusted)?;
        }
        if fs::metadata(&path).is_ok_and(|file| file.mode() & 0o111 == 0) {
            return Err(Refusal::Permissions(format!("{} is not executable", path.display())));
        }
        let fill = |word: &String| {
            values
                .iter()
                .fold(word.clone(), |word, (placeholder, value)| word.replace(placeholder, value))
        };
        let mut argv = vec![path.display().to_string()];
        argv.extend(arguments.iter().map(fill));
        for file in executed_files::find_executed_files(&argv) {
            writers::check_only_trusted_writers(&file, &trusted).map_err(Refusal::Permissions)?;
        }
        Ok(PermittedScript { argv, uid, gid })
    }

    /// Returns the UID and GID that the script runs as.
    fn resolve_account(&self) -> Result<(u32, u32), String> {
        let user = self.users.iter().find_map(|name| User::from_name(name).ok().flatten());
        let user = user.ok_or_else(|| format!("no user `{}`", self.users.join("` or `")))?;
        let Some(name) = self.group else { return Ok((user.uid.as_raw(), user.gid.as_raw())) };
        let group =
            Group::from_name(name).ok().flatten().ok_or_else(|| format!("no group `{name}`"))?;
        Ok((user.uid.as_raw(), group.gid.as_raw()))
    }
}

/// Returns the script file if `command` runs one through a shell, as in `bash /etc/check.sh`.
#[must_use]
pub fn interpreted_file(command: &[String]) -> Option<&Path> {
    let [program, file, ..] = command else { return None };
    Some(Path::new(file)).filter(|file| is_shell(program) && file.is_absolute())
}

#[must_use]
pub fn is_shell(word: &str) -> bool {
    SHELLS.contains(&word.rsplit('/').next().unwrap_or_default())
}
