//! A check by a program: its exit status says whether a real server is well.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use lvsmesh_core::model::Secret;
use lvsmesh_kernel::chain;
use nix::unistd::{User, geteuid};
use tokio::sync::watch;

use super::connect::ProbeResult;
use crate::config::{Checks, Config};
use crate::external_clients::secret_files::Secrets;
use crate::scripts::program::{finish, prepare};
use crate::scripts::{Ended, Request, Runner};

/// What this machine's `agent.toml` allows.
#[derive(Clone, Debug, Default)]
pub struct AllowedPrograms {
    programs: BTreeMap<String, Arc<[String]>>,
    /// Whom they run as; `None`: as the agent, which is not root.
    user: Option<Result<(u32, u32), String>>,
    secrets: Option<Secrets>,
    /// The names in `checks.script`, each with who starts it.
    scripts: BTreeMap<String, Runner>,
    /// What health checks run since the last reload.
    reloaded: watch::Sender<Option<Arc<Self>>>,
}

impl AllowedPrograms {
    #[must_use]
    pub fn new(checks: &Checks, secrets: &Path) -> Self {
        Self { secrets: Some(Secrets::below(secrets)), ..Self::of("checks", checks) }
    }

    /// The same, with the scripts that the script runner starts.
    #[must_use]
    pub fn with_scripts(config: &Config) -> Self {
        let scripts =
            config.checks.scripts.keys().map(|name| (name.clone(), Runner::below(&config.run_dir)));
        Self { scripts: scripts.collect(), ..Self::new(&config.checks, &config.secrets) }
    }

    /// The programs of that section of `agent.toml`.
    pub(super) fn of(section: &str, checks: &Checks) -> Self {
        let ids = || match User::from_name(&checks.user) {
            Ok(Some(user)) => Ok((user.uid.as_raw(), user.gid.as_raw())),
            Ok(None) => Err(format!("`{section}.user` in agent.toml: no user `{}`", checks.user)),
            Err(error) => Err(format!("`{section}.user` in agent.toml: {}", error.desc())),
        };
        let programs = checks.commands.iter();
        let programs = programs.map(|(name, words)| (name.clone(), words.as_slice().into()));
        Self {
            programs: programs.collect(),
            user: geteuid().is_root().then(ids),
            ..Self::default()
        }
    }

    /// Health checks use the programs of that configuration from now on.
    pub(crate) fn reload(&self, config: &Config) {
        self.reloaded.send_replace(Some(Arc::new(Self::with_scripts(config))));
    }

    /// Why the program of that name could not be started, as far as that shows without starting it.
    pub(crate) fn unrunnable(&self, name: &str) -> Option<String> {
        if self.scripts.contains_key(name) {
            // The runner verifies its own.
            return None;
        }
        let Some(program) = self.programs.get(name).and_then(|words| words.first()) else {
            return Some(format!("`checks.commands` in agent.toml has no `{name}`"));
        };
        let file = match std::fs::metadata(program) {
            Ok(file) => file,
            Err(error) => return Some(format!("check command `{name}`: {program}: {error}")),
        };
        let execute = match &self.user {
            Some(Err(reason)) => return Some(reason.clone()),
            None | Some(Ok((0, _))) => 0o111,
            Some(Ok((user, _))) if *user == file.uid() => 0o100,
            Some(Ok((_, group))) if *group == file.gid() => 0o010,
            Some(Ok(_)) => 0o001,
        };
        (file.mode() & execute == 0).then(|| {
            format!(
                "check command `{name}`: the user it runs as has no permission to execute {program}"
            )
        })
    }

    /// The first line of a file that a document names.
    pub(super) fn secret(&self, file: &str) -> Result<Secret, ProbeResult> {
        let secrets = self.secrets.as_ref();
        let read = secrets.map_or_else(
            || Err(format!("{file}: secret files are not available here")),
            |it| Ok(it.read(file)?),
        );
        read.map_err(ProbeResult::Unasked)
    }

    /// Runs the program of that name for a real server. `dynamic`: an exit status from 2 on is a weight of 2 less.
    pub(super) async fn ask(&self, name: &str, target: SocketAddr, dynamic: bool) -> ProbeResult {
        let reloaded = self.reloaded.borrow().clone();
        let current = reloaded.as_deref().unwrap_or(self);
        if let Some(runner) = current.scripts.get(name) {
            let request = Request::Check { name: name.to_owned(), real_server: target };
            return found(
                name,
                runner.run(&request).await.map_err(|error| error.to_string()),
                dynamic,
            );
        }
        current.run(name, &[target.ip().to_string(), target.port().to_string()], dynamic).await
    }

    /// The same with any last arguments.
    pub(super) async fn run(&self, name: &str, arguments: &[String], dynamic: bool) -> ProbeResult {
        let Some(program) = self.programs.get(name) else {
            return ProbeResult::Unasked(format!(
                "`checks.commands` in agent.toml has no `{name}`"
            ));
        };
        let mut command = prepare(program, arguments);
        match &self.user {
            Some(Ok((user, group))) => {
                command.uid(*user).gid(*group);
            }
            Some(Err(reason)) => return ProbeResult::Unasked(reason.clone()),
            None => {}
        }
        let ended = finish(command)
            .await
            .map_err(|error| format!("check command `{name}`: {}", chain(&error)));
        found(name, ended, dynamic)
    }
}

/// What the end of a program says of a real server.
pub(super) fn found(name: &str, ended: Result<Ended, String>, dynamic: bool) -> ProbeResult {
    match ended {
        Ok(Ended { code: Some(0), .. }) => ProbeResult::Well,
        Ok(Ended { code: Some(code @ 2..), .. }) if dynamic => {
            ProbeResult::Weighs(code.unsigned_abs() - 2)
        }
        Ok(Ended { report, .. }) => ProbeResult::Failed(format!("`{name}`: {report}")),
        Err(why) => ProbeResult::Unasked(why),
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Check, CheckKind};

    use std::time::Duration;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};
    use crate::scripts::program::LINE;

    /// What a probe by a shell's script finds.
    async fn asked(script: &str, patience: Duration) -> ProbeResult {
        let words = ["/bin/sh", "-c", script, "check"].map(ToOwned::to_owned).to_vec();
        let commands = BTreeMap::from([("own".to_owned(), words)]);
        let allowed = Arc::new(AllowedPrograms::new(
            &Checks { commands, ..Checks::default() },
            Path::new("/none"),
        ));
        let check = Check { command: Some("own".to_owned()), ..Check::new(CheckKind::Command) };
        let target = SocketAddr::from(([192, 0, 2, 3], 3306));
        Probe { how: ProbeKind::of(&check, &allowed), target: target.into(), patience }.run().await
    }

    #[tokio::test]
    async fn the_exit_status_decides_and_the_first_line_says_why() {
        let failed = |why: &str| ProbeResult::Failed(format!("`own`: exit status: 2{why}"));
        #[rustfmt::skip]
        let cases = [
            ("exit 0",                                              ProbeResult::Well),
            ("test \"$*\" = '192.0.2.3 3306'",                      ProbeResult::Well),
            ("test -z \"$HOME$NOTIFY_SOCKET\" && test ! -t 0",      ProbeResult::Well),
            ("exit 2",                                              failed("")),
            ("echo no slave; echo more; exit 2",                    failed(": no slave")),
            ("printf 'a\\033[1m\\377b'; exit 2",                    failed(": a[1m\u{fffd}b")),
            // More than a pipe holds, and a line that never ends.
            ("head -c 300000 /dev/zero | tr '\\0' x; exit 2",       failed(&format!(": {}", "x".repeat(LINE)))),
            // What it has started keeps its output.
            ("sleep 1 & echo left; exit 2",                         failed(": left")),
        ];
        for (script, expected) in cases {
            assert_eq!(asked(script, Duration::from_secs(20)).await, expected, "{script}");
        }
    }

    #[tokio::test]
    async fn what_runs_too_long_is_killed_with_all_that_it_started() {
        let directory = tempfile::tempdir().unwrap();
        let lock = directory.path().join("lives");
        std::fs::write(&lock, "").unwrap();
        // Whoever runs the script may open the file.
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(directory.path(), open).unwrap();
        let script = format!("flock -s {} sleep 60 & wait", lock.display());
        let found = asked(&script, Duration::from_millis(300)).await;
        assert_eq!(found, ProbeResult::Failed("`own`: no response within 300ms".into()));
        let free = std::process::Command::new("flock")
            .args(["-w", "10", "-x"])
            .args([lock.as_os_str(), "true".as_ref()])
            .status();
        assert!(free.unwrap().success(), "something still runs");
    }

    #[tokio::test]
    async fn what_this_machine_does_not_allow_is_no_fault_of_the_real_server() {
        let target = SocketAddr::from(([192, 0, 2, 3], 80));
        let found = AllowedPrograms::default().ask("own", target, false).await;
        assert_eq!(
            found,
            ProbeResult::Unasked("`checks.commands` in agent.toml has no `own`".into())
        );
        let commands = BTreeMap::from([("own".to_owned(), vec!["/no/such/program".to_owned()])]);
        let allowed =
            AllowedPrograms::new(&Checks { commands, ..Checks::default() }, Path::new("/none"));
        assert!(matches!(allowed.ask("own", target, false).await, ProbeResult::Unasked(_)));
    }
}
