//! Command health checks: a program's exit status decides whether a real server is healthy.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::Secret;
use nix::unistd::{User, geteuid};
use tokio::sync::watch;

use super::connect::{ProbeResult, TimeLimit};
use crate::config::{Checks, Config};
use crate::external_clients::secret_files::Secrets;
use crate::scripts::program::{build_command, run_to_completion};
use crate::scripts::{Ended, Request, Runner};

/// The programs, scripts, secret files and source addresses that this machine's `agent.toml` allows checks to use.
#[derive(Clone, Debug, Default)]
pub(crate) struct AllowedPrograms {
    argv_by_name: BTreeMap<String, Arc<[String]>>,
    /// The UID and GID that programs run as. `None` if the agent is not root, so that they run as the agent's user.
    run_as: Option<Result<(u32, u32), String>>,
    secrets: Option<Secrets>,
    source_addresses: Vec<IpAddr>,
    /// The script runner for each name in `checks.script`.
    script_runners: BTreeMap<String, Runner>,
    /// The allowlist from the last configuration reload. If set, health checks use it instead of this one.
    reloaded_allowlist: watch::Sender<Option<Arc<Self>>>,
}

impl AllowedPrograms {
    #[must_use]
    pub(crate) fn new(checks: &Checks, secrets: &Path) -> Self {
        Self { secrets: Some(Secrets::below(secrets)), ..Self::from_section("checks", checks) }
    }

    /// Like [`Self::new`], but also allows the scripts that the script runner starts.
    #[must_use]
    pub(crate) fn with_scripts(config: &Config) -> Self {
        let runner = |name: &String| (name.clone(), Runner::in_run_dir(&config.run_dir));
        let scripts = config.checks.scripts.keys().map(runner);
        Self { script_runners: scripts.collect(), ..Self::new(&config.checks, &config.secrets) }
    }

    /// Builds the allowlist from one section of `agent.toml`. `section` names it in error messages.
    pub(super) fn from_section(section: &str, checks: &Checks) -> Self {
        let lookup_ids = || match User::from_name(&checks.user) {
            Ok(Some(user)) => Ok((user.uid.as_raw(), user.gid.as_raw())),
            Ok(None) => Err(format!("`{section}.user` in agent.toml: no user `{}`", checks.user)),
            Err(error) => Err(format!("`{section}.user` in agent.toml: {}", error.desc())),
        };
        let programs = checks.commands.iter();
        let programs = programs.map(|(name, argv)| (name.clone(), argv.as_slice().into()));
        Self {
            argv_by_name: programs.collect(),
            run_as: geteuid().is_root().then(lookup_ids),
            source_addresses: checks.source_addresses.clone(),
            ..Self::default()
        }
    }

    /// Switches health checks to the programs in `config`.
    pub(crate) fn reload(&self, config: &Config) {
        self.reloaded_allowlist.send_replace(Some(Arc::new(Self::with_scripts(config))));
    }

    /// Returns the addresses from which `check.source` selects: `checks.source_addresses`, then `node_addresses`.
    pub(super) fn source_candidates(&self, node_addresses: &[IpAddr]) -> Vec<IpAddr> {
        let reloaded = self.reloaded_allowlist.borrow().clone();
        [reloaded.as_deref().unwrap_or(self).source_addresses.as_slice(), node_addresses].concat()
    }

    /// Returns why the program `name` cannot start, as far as that can be determined without starting it.
    pub(crate) fn startup_error(&self, name: &str) -> Option<String> {
        if self.script_runners.contains_key(name) {
            // The script runner verifies its scripts itself.
            return None;
        }
        let Some(program) = self.argv_by_name.get(name).and_then(|argv| argv.first()) else {
            return Some(format!("`checks.commands` in agent.toml has no `{name}`"));
        };
        let metadata = match std::fs::metadata(program) {
            Ok(metadata) => metadata,
            Err(error) => return Some(format!("check command `{name}`: {program}: {error}")),
        };
        let execute_bits = match &self.run_as {
            Some(Err(reason)) => return Some(reason.clone()),
            None | Some(Ok((0, _))) => 0o111,
            Some(Ok((user, _))) if *user == metadata.uid() => 0o100,
            Some(Ok((_, group))) if *group == metadata.gid() => 0o010,
            Some(Ok(_)) => 0o001,
        };
        (metadata.mode() & execute_bits == 0).then(|| {
            format!(
                "check command `{name}`: the user it runs as has no permission to execute {program}"
            )
        })
    }

    /// Reads the first line of a secret file that the document refers to.
    pub(super) async fn read_secret(
        &self,
        file: &str,
        time_limit: Duration,
    ) -> Result<Secret, ProbeResult> {
        let Some(secrets) = &self.secrets else {
            let reason = format!("{file}: secret files are not available here");
            return Err(ProbeResult::NotRun(reason));
        };
        let loaded = secrets.load_within(file, time_limit).await;
        loaded.map_err(|error| ProbeResult::NotRun(error.into()))
    }

    /// Runs the program or script `name` for a real server. With `dynamic`, an exit status of 2 or more gives the
    /// weight `status - 2`, except 126 and 127.
    pub(super) async fn probe(
        &self,
        name: &str,
        target: SocketAddr,
        dynamic: bool,
        limit: &TimeLimit,
    ) -> ProbeResult {
        let reloaded = self.reloaded_allowlist.borrow().clone();
        let current = reloaded.as_deref().unwrap_or(self);
        if let Some(runner) = current.script_runners.get(name) {
            let request = Request::Check { name: name.to_owned(), real_server: target };
            let exit = runner.run_watched(&request, limit.duration, |error| {
                limit.result.get_or_init(|| ProbeResult::NotRun(error.to_string()));
            });
            return exit_to_result(name, exit.await.map_err(|error| error.to_string()), dynamic);
        }
        current.run(name, &[target.ip().to_string(), target.port().to_string()], dynamic).await
    }

    /// Runs the program `name` with `arguments` appended, and interprets its exit status.
    pub(super) async fn run(&self, name: &str, arguments: &[String], dynamic: bool) -> ProbeResult {
        let Some(program) = self.argv_by_name.get(name) else {
            return ProbeResult::NotRun(format!("`checks.commands` in agent.toml has no `{name}`"));
        };
        let mut command = build_command(program, arguments);
        match &self.run_as {
            Some(Ok((user, group))) => {
                command.uid(*user).gid(*group);
            }
            Some(Err(reason)) => return ProbeResult::NotRun(reason.clone()),
            None => {}
        }
        let exit = run_to_completion(command)
            .await
            .map_err(|error| format!("check command `{name}`: {}", chain(&error)));
        exit_to_result(name, exit, dynamic)
    }
}

/// Converts a program's exit status to a probe result.
pub(super) fn exit_to_result(
    name: &str,
    exit: Result<Ended, String>,
    dynamic: bool,
) -> ProbeResult {
    match exit {
        Ok(Ended { code: Some(0), .. }) => ProbeResult::Healthy,
        // A shell exits with these if it cannot run a command.
        Ok(Ended { code: Some(126 | 127), report, .. }) if dynamic => {
            ProbeResult::NotRun(format!("`{name}` could not run a command: {report}"))
        }
        Ok(Ended { code: Some(code @ 2..), .. }) if dynamic => {
            ProbeResult::Weighted(code.unsigned_abs() - 2)
        }
        Ok(Ended { report, .. }) => ProbeResult::Failed(format!("`{name}`: {report}")),
        Err(reason) => ProbeResult::NotRun(reason),
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use lvsmesh_core::model::{Check, CheckKind};

    use std::time::Duration;

    use tokio::net::UnixListener;

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};
    use crate::scripts::program::MAX_OUTPUT_LEN;
    use crate::scripts::protocol;

    /// Runs a command check with the shell script `script`.
    async fn probe_script(script: &str, timeout: Duration) -> ProbeResult {
        let argv = ["/bin/sh", "-c", script, "check"].map(ToOwned::to_owned).to_vec();
        let commands = BTreeMap::from([("own".to_owned(), argv)]);
        let allowed = Arc::new(AllowedPrograms::new(
            &Checks { commands, ..Checks::default() },
            Path::new("/none"),
        ));
        let check = Check { command: Some("own".to_owned()), ..Check::new(CheckKind::Command) };
        let target = SocketAddr::from(([192, 0, 2, 3], 3306));
        Probe { kind: ProbeKind::from_check(&check, &allowed), target: target.into(), timeout }
            .run()
            .await
    }

    #[tokio::test]
    async fn exit_status_decides_result_and_first_line_is_reason() {
        let failed = |suffix: &str| ProbeResult::Failed(format!("`own`: exit status: 2{suffix}"));
        #[rustfmt::skip]
        let cases = [
            ("exit 0",                                              ProbeResult::Healthy),
            ("test \"$*\" = '192.0.2.3 3306'",                      ProbeResult::Healthy),
            ("test -z \"$HOME$NOTIFY_SOCKET\" && test ! -t 0",      ProbeResult::Healthy),
            ("exit 2",                                              failed("")),
            ("echo no slave; echo more; exit 2",                    failed(": no slave")),
            ("printf 'a\\033[1m\\377b'; exit 2",                    failed(": a[1m\u{fffd}b")),
            // One line that exceeds the pipe buffer.
            ("head -c 300000 /dev/zero | tr '\\0' x; exit 2",       failed(&format!(": {}", "x".repeat(MAX_OUTPUT_LEN)))),
            // A background child keeps stdout open.
            ("sleep 1 & echo left; exit 2",                         failed(": left")),
        ];
        for (script, expected) in cases {
            assert_eq!(probe_script(script, Duration::from_secs(20)).await, expected, "{script}");
        }
    }

    #[tokio::test]
    async fn shell_that_cannot_run_a_command_gives_no_weight() {
        let argv = ["/bin/sh", "-c", "exit $0"].map(ToOwned::to_owned).to_vec();
        let commands = BTreeMap::from([("load".to_owned(), argv)]);
        let allowed =
            AllowedPrograms::new(&Checks { commands, ..Checks::default() }, Path::new("/none"));
        let run = async |code: u8, dynamic| allowed.run("load", &[code.to_string()], dynamic).await;
        assert_eq!(run(125, true).await, ProbeResult::Weighted(123));
        assert_eq!(run(128, true).await, ProbeResult::Weighted(126));
        for code in [126, 127] {
            assert_matches!(run(code, true).await, ProbeResult::NotRun(_), "{code}");
            assert_matches!(run(code, false).await, ProbeResult::Failed(_), "{code}");
        }
    }

    #[tokio::test]
    async fn timed_out_command_is_killed_with_its_children() {
        let directory = tempfile::tempdir().unwrap();
        let lock = directory.path().join("lives");
        std::fs::write(&lock, "").unwrap();
        // The script's user must be able to open the file.
        let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(directory.path(), permissions).unwrap();
        let script = format!("flock -s {} sleep 60 & wait", lock.display());
        let result = probe_script(&script, Duration::from_millis(300)).await;
        assert_eq!(result, ProbeResult::Failed("`own`: no response within 300ms".into()));
        let flock_status = std::process::Command::new("flock")
            .args(["-w", "10", "-x"])
            .args([lock.as_os_str(), "true".as_ref()])
            .status();
        assert!(flock_status.unwrap().success(), "something still runs");
    }

    #[tokio::test]
    async fn unknown_or_missing_command_does_not_fail_real_server() {
        let target = SocketAddr::from(([192, 0, 2, 3], 80));
        let limit = TimeLimit::new(Duration::from_secs(20));
        let result = AllowedPrograms::default().probe("own", target, false, &limit).await;
        assert_eq!(
            result,
            ProbeResult::NotRun("`checks.commands` in agent.toml has no `own`".into())
        );
        let commands = BTreeMap::from([("own".to_owned(), vec!["/no/such/program".to_owned()])]);
        let allowed =
            AllowedPrograms::new(&Checks { commands, ..Checks::default() }, Path::new("/none"));
        assert_matches!(allowed.probe("own", target, false, &limit).await, ProbeResult::NotRun(_));
    }

    /// Runs a script that never ends, through a runner that sends these responses to its pings and then hangs.
    async fn probe_through_runner(responses: Vec<Result<Option<Ended>, String>>) -> ProbeResult {
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join("scripts.sock")).unwrap();
        let runner = tokio::spawn(async move {
            let _script = listener.accept().await.unwrap();
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert_eq!(protocol::receive::<Request>(&mut stream).await.unwrap(), Request::Ping);
                protocol::send(&mut stream, &response).await.unwrap();
            }
            std::future::pending::<()>().await;
        });
        let script_runners = [("own".to_owned(), Runner::in_run_dir(directory.path()))].into();
        let allowed = Arc::new(AllowedPrograms { script_runners, ..AllowedPrograms::default() });
        let check = Check { command: Some("own".to_owned()), ..Check::new(CheckKind::Command) };
        let target = SocketAddr::from(([192, 0, 2, 3], 3306)).into();
        let kind = ProbeKind::from_check(&check, &allowed);
        let result = Probe { kind, target, timeout: Duration::from_secs(4) }.run().await;
        runner.abort();
        result
    }

    #[tokio::test]
    async fn timeout_of_a_script_counts_only_while_its_runner_responds() {
        let (hung, hung_later, working, older) = tokio::join!(
            probe_through_runner(Vec::new()),
            probe_through_runner(vec![Ok(None)]),
            probe_through_runner(vec![Ok(None); 4]),
            probe_through_runner(vec![Err("invalid request".to_owned()); 4]),
        );
        for result in [hung, hung_later] {
            assert_matches!(&result, ProbeResult::NotRun(it) if it.contains("runner"));
        }
        for result in [working, older] {
            assert_eq!(result, ProbeResult::Failed("`own`: no response within 4s".into()));
        }
    }
}
