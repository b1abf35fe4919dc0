//! One `lvs-agent` on one machine of a lab.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output};
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::lab::{Lab, Node};
use crate::netns::Namespace;
use crate::pki::CertificateFiles;
use crate::process::{Process, binary_path};
use crate::timing;

/// Settings for an agent's `agent.toml`, apart from its addresses and directories.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `director`, `realserver` or both.
    pub roles: Vec<&'static str>,
    /// Certificate files. With `None`, the agent runs with `--insecure`.
    pub tls: Option<CertificateFiles>,
    /// Lease timing: a profile name, the promise in ms, or promise/lease/heartbeat in ms, as in `60/47/5`. If empty,
    /// `agent.toml` has no timing key.
    pub timing_profile: String,
    /// Whether the lease thread and the guard run at real-time priority.
    pub realtime: bool,
    /// Whether the egress filter enforces lease expiry, if the kernel supports it.
    pub egress_filter: bool,
    pub otlp_endpoint: Option<String>,
}

/// Returns the directory with the binaries of the previous release, which `tests/upgrade/build` builds.
#[must_use]
pub fn previous_release() -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/previous");
    assert!(directory.join("lvs-agent").exists(), "run `tests/upgrade/build` first");
    directory
}

/// Returns the directory `tests/upgrade/stored/NAME`.
#[must_use]
pub fn stored_directory(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("upgrade/stored").join(name)
}

/// An `lvs-agent` process that a test can start, kill and restart. It is killed when its lab is dropped.
#[derive(Debug)]
pub struct Agent {
    pub name: String,
    namespace: Namespace,
    directory: PathBuf,
    run_directory: PathBuf,
    uses_tls: bool,
    lacks_timing: bool,
    release_directory: Option<PathBuf>,
    max_open_files: Option<u32>,
    trusted_ca: Option<PathBuf>,
    core_count: Option<u32>,
    environment: Vec<(String, String)>,
    imitates_rhel8: bool,
    process: Option<Process>,
}

impl Agent {
    /// Writes the configuration, but does not start the agent.
    #[must_use]
    pub fn new(lab: &Lab, node: &Node, settings: &Settings) -> Self {
        let directory = lab.directory(&node.name);
        let agent = Self {
            name: node.name.clone(),
            namespace: node.namespace.clone(),
            directory,
            run_directory: lab.run_directory(&node.name),
            uses_tls: settings.tls.is_some(),
            lacks_timing: settings.timing_profile.is_empty(),
            release_directory: None,
            max_open_files: None,
            trusted_ca: None,
            core_count: None,
            environment: Vec::new(),
            imitates_rhel8: std::env::var_os("LVSMESH_RHEL8").is_some(),
            process: None,
        };
        // A director lists only its management address, as `init` and `join` would write it.
        let mut addresses = vec![lab.agent_address(node).to_string()];
        addresses.extend(settings.roles.contains(&"realserver").then(|| node.address.to_string()));
        addresses.dedup();
        let text = agent.render_config(&addresses, settings);
        std::fs::write(agent.config_path(), text).expect("the lab's directory is writable");
        agent
    }

    /// Returns the `/proc` directory of the agent's thread called `name`. Panics if there is none.
    #[must_use]
    pub fn thread_proc_path(&self, name: &str) -> PathBuf {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.process().pid()));
        let mut threads = threads.expect("the agent runs").flatten().map(|thread| thread.path());
        let has_name = |thread: &PathBuf| {
            std::fs::read_to_string(thread.join("comm")).is_ok_and(|it| it.trim_end() == name)
        };
        threads.find(has_name).unwrap_or_else(|| panic!("the agent has no thread {name}"))
    }

    fn render_config(&self, addresses: &[String], settings: &Settings) -> String {
        let mut text = format!(
            "name = {:?}\nroles = {:?}\naddresses = {addresses:?}\ndata_dir = {:?}\nrun_dir = {:?}\n",
            self.name,
            settings.roles,
            self.data_directory(),
            self.run_directory,
        );
        if let Some(files) = &settings.tls {
            let CertificateFiles { ca, cert, key } = files;
            let _infallible =
                write!(text, "\n[tls]\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n");
        }
        let (profile, realtime) = (&settings.timing_profile, settings.realtime);
        let durations_ms: Vec<_> =
            profile.split('/').map_while(|part| part.parse::<u64>().ok()).collect();
        let timing = match durations_ms[..] {
            [promise] => format!("promise_ms = {promise}"),
            [promise, lease, heartbeat] => {
                format!("promise_ms = {promise}\nlease_ms = {lease}\nbeat_ms = {heartbeat}")
            }
            _ if profile.is_empty() => String::new(),
            _ => format!("profile = {profile:?}"),
        };
        let _infallible = write!(text, "\n[beat]\n{timing}\nrealtime = {realtime}\n");
        if !settings.egress_filter {
            text.push_str("gate = false\n");
        }
        let log = std::env::var("LVSMESH_LOG").unwrap_or_else(|_| "info".to_owned());
        let _infallible = write!(text, "\n[telemetry]\nlog = {log:?}\n");
        if let Some(endpoint) = &settings.otlp_endpoint {
            let _infallible = writeln!(text, "otlp_endpoint = {endpoint:?}");
        }
        text
    }

    /// Sets the directory for the secret files that documents refer to.
    pub fn set_secrets_directory(&self, directory: &Path) {
        let config =
            std::fs::read_to_string(self.config_path()).expect("the configuration is there");
        let config = format!("secrets = {directory:?}\n{config}");
        std::fs::write(self.config_path(), config).expect("the lab's directory is writable");
    }

    /// Gives the agent's runtime the default number of workers of a machine with this many cores.
    pub fn imitate_cores(&mut self, count: u32) {
        self.core_count = Some(count);
    }

    /// Refuses the agent what RHEL 8 lacks, from the next start on. `LVSMESH_RHEL8` does that for every agent.
    pub fn imitate_rhel8(&mut self) {
        self.imitates_rhel8 = true;
    }

    /// Runs without `--insecure` although no certificates are configured, for a fleet with its own CA.
    #[must_use]
    pub fn with_own_ca(self) -> Self {
        Self { uses_tls: true, ..self }
    }

    /// Returns the endpoint of the agent's local control socket.
    #[must_use]
    pub fn socket_endpoint(&self) -> String {
        format!("unix:{}", self.run_directory.join("control.sock").display())
    }

    /// Uses the binaries in `release` from the next start on. `None` selects this build.
    pub fn set_release(&mut self, release: Option<&Path>) {
        self.release_directory = release.map(Path::to_owned);
    }

    /// Sets the soft and hard limits on open files, from the next start on.
    pub fn limit_open_files(&mut self, max: u32) {
        self.max_open_files = Some(max);
    }

    /// Replaces the agent's system trust store with this CA certificate, from the next start on.
    pub fn trust_ca(&mut self, ca_file: &Path) {
        self.trusted_ca = Some(ca_file.to_owned());
    }

    /// Appends TOML tables to `agent.toml`.
    pub fn append_config(&self, tables: &str) {
        let config =
            std::fs::read_to_string(self.config_path()).expect("the configuration is there");
        std::fs::write(self.config_path(), format!("{config}\n{tables}"))
            .expect("the lab's directory is writable");
    }

    #[must_use]
    pub fn config_path(&self) -> PathBuf {
        self.directory.join("agent.toml")
    }

    #[must_use]
    pub fn data_directory(&self) -> PathBuf {
        self.directory.join("data")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.join("agent.log")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let name = "lvs-agent";
        let file = self
            .release_directory
            .as_ref()
            .map_or_else(|| binary_path(name), |release| release.join(name));
        let mut words: Vec<OsString> = Vec::new();
        if self.imitates_rhel8 {
            words.push(concat!(env!("CARGO_MANIFEST_DIR"), "/support/rhel8").into());
        }
        if let Some(max) = self.max_open_files {
            words.extend(["prlimit".into(), format!("--nofile={max}:{max}").into()]);
        }
        words.push(file.into());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        if let Some(ca_file) = &self.trusted_ca {
            command.env("SSL_CERT_FILE", ca_file);
        }
        if let Some(count) = self.core_count {
            command.env("TOKIO_WORKER_THREADS", count.to_string());
        }
        command.envs(self.environment.clone());
        command.args(arguments).arg("--config").arg(self.config_path());
        if !self.uses_tls {
            command.arg("--insecure");
        }
        command
    }

    /// Sets the environment variables of the next start, from `NAME=VALUE` pairs separated by white space.
    pub fn set_environment(&mut self, variables: &str) {
        let pairs = variables.split_whitespace().filter_map(|pair| pair.split_once('='));
        self.environment = pairs.map(|(name, value)| (name.into(), value.into())).collect();
    }

    /// Runs `lvs-agent ARGUMENTS --config …` and waits for it to exit.
    #[must_use]
    pub fn run_subcommand(&self, arguments: &[&str]) -> Output {
        self.namespace
            .run_inside(|| self.command(arguments).output())
            .expect("the agent's program can be started")
    }

    /// Like [`Self::run_subcommand`], but panics with the error output if the command fails.
    pub fn run_subcommand_ok(&self, arguments: &[&str]) {
        let output = self.run_subcommand(arguments);
        assert!(
            output.status.success(),
            "lvs-agent {arguments:?} on {}: {}\n{}",
            self.name,
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Creates a fleet with this node as its first member. Its timing is that of its settings on any host.
    pub fn init(&self, fleet: &str) {
        self.run_subcommand_ok(&["init", "--fleet", fleet]);
        if self.lacks_timing {
            // On a virtual machine, `init` has stored a slower timing there.
            let _absent = std::fs::remove_file(self.data_directory().join("node.toml"));
        }
    }

    /// Fills the data directory from `tests/upgrade/stored/SOURCE`.
    pub fn copy_stored_data(&self, source: &str) {
        let (source, target) = (stored_directory(source), self.data_directory());
        // A checkout does not preserve the agent's file modes.
        let script = r#"cp -rT "$0" "$1" && chmod -R go= "$1""#;
        let copied = Command::new("sh").args(["-c", script]).args([source, target]).status();
        assert!(copied.is_ok_and(|status| status.success()), "cannot copy the stored data");
    }

    /// Adds this node to the fleet of the agent at `address`.
    pub fn join(&self, address: &str) {
        self.run_subcommand_ok(&["join", address]);
    }

    /// Starts `lvs-agent run` and waits for its systemd readiness notification. Panics if the agent exits or is not
    /// ready within 30 s (scaled).
    pub fn start(&mut self) {
        let notify = self.directory.join("notify");
        // Remove the socket of an earlier start.
        let _absent = std::fs::remove_file(&notify);
        let socket = UnixDatagram::bind(&notify).expect("the lab's directory is writable");
        socket.set_read_timeout(Some(Duration::from_millis(100))).expect("the timeout is not zero");
        let mut command = self.command(&["run"]);
        command.env("NOTIFY_SOCKET", &notify);
        let process = Process::start(
            &self.namespace,
            &format!("lvs-agent of {}", self.name),
            &mut command,
            &self.log_path(),
        );
        let mut process = process.unwrap_or_else(|error| panic!("{error}"));
        let mut buffer = [0_u8; 1024];
        let ready = timing::poll_until(Duration::from_secs(30), || {
            if let Some(status) = process.try_wait() {
                return Some(Err(status));
            }
            let length = socket.recv(&mut buffer).ok()?;
            let notification = String::from_utf8_lossy(&buffer[..length]);
            notification.lines().any(|line| line == "READY=1").then_some(Ok(()))
        });
        match ready {
            Some(Ok(())) => self.process = Some(process),
            Some(Err(status)) => {
                panic!("lvs-agent run on {} ended: {status}\n{}", self.name, process.output())
            }
            None => {
                panic!("lvs-agent run on {} is not ready in time\n{}", self.name, process.output())
            }
        }
    }

    /// Returns the agent's process. Panics if the agent was not started, or was stopped by [`Self::stop_with`].
    #[must_use]
    pub fn process(&self) -> &Process {
        self.process.as_ref().unwrap_or_else(|| panic!("the agent of {} does not run", self.name))
    }

    /// Returns the number of bytes that the running agent has written to disk.
    #[must_use]
    pub fn bytes_written(&self) -> u64 {
        let io = std::fs::read_to_string(format!("/proc/{}/io", self.process().pid()))
            .unwrap_or_default();
        let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or_default()
    }

    /// Whether the test has started the agent and not stopped it.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Sends a signal and waits for the agent to exit.
    pub fn stop_with(&mut self, signal: Signal) -> ExitStatus {
        let mut process = self
            .process
            .take()
            .unwrap_or_else(|| panic!("the agent of {} does not run", self.name));
        process.stop_with(signal)
    }

    /// Enables the web UI on port 7403 and restarts the agent.
    pub fn enable_web_ui(&mut self) {
        let file = self.config_path();
        let config = std::fs::read_to_string(&file).expect("the configuration is there");
        std::fs::write(&file, format!("{config}\n[listen]\npage = \"0.0.0.0:7403\"\n"))
            .expect("the lab's directory is writable");
        self.restart();
    }

    /// Stops the agent with SIGTERM and starts it again.
    pub fn restart(&mut self) {
        self.stop_with(Signal::SIGTERM);
        self.start();
    }

    /// Restarts the agent if it has exited by itself or was killed by its guard. Returns whether it had exited.
    pub fn restart_if_exited(&mut self) -> bool {
        let has_exited = self.process.as_mut().is_some_and(|process| process.try_wait().is_some());
        if has_exited {
            self.process = None;
            self.start();
        }
        has_exited
    }

    /// Deletes the agent's identity, log and records. Panics if the agent is running.
    pub fn wipe_disk(&self) {
        assert!(!self.is_running(), "an agent must be down before its disk is taken away");
        for directory in [self.data_directory(), self.run_directory.clone()] {
            if directory.exists() {
                std::fs::remove_dir_all(&directory).expect("the lab's directory is writable");
            }
        }
    }

    /// Delays the given system calls of one thread until the returned process is dropped. Needs strace.
    #[must_use]
    pub fn delay_system_calls(&self, thread: &str, calls: &str, delay: Duration) -> Process {
        self.inject_into_system_calls(thread, calls, &format!("delay_enter={}", delay.as_micros()))
    }

    /// Applies one of strace's injections, such as `error=EIO`, until the returned process is dropped.
    pub(crate) fn inject_into_system_calls(
        &self,
        thread: &str,
        calls: &str,
        injection: &str,
    ) -> Process {
        let thread = self.thread_proc_path(thread);
        let inject = format!("inject={calls}:{injection}");
        let mut command = Command::new("strace");
        command.args(["-o", "/dev/null", "-e", &format!("trace={calls}"), "-e", &inject, "-p"]);
        command.args(thread.file_name());
        let log = self.directory.join("strace.out");
        let strace = Process::start(&self.namespace, "strace", &mut command, &log)
            .expect("strace is installed");
        timing::eventually("strace has attached", Duration::from_secs(10), || {
            let status = std::fs::read_to_string(thread.join("status")).ok()?;
            (!status.contains("TracerPid:\t0\n")).then_some(())
        });
        strace
    }

    /// Waits until the agent's log has `text`, and returns the log. A line is written some time after what it reports.
    #[track_caller]
    pub fn wait_for_log(&self, text: &str) -> String {
        let log = timing::poll_until(Duration::from_secs(40), || {
            Some(self.read_log()).filter(|it| it.contains(text))
        });
        log.unwrap_or_else(|| panic!("no `{text}` in:\n{}", self.read_log()))
    }

    /// Returns the agent's complete log. To expect a line in it, use [`Self::wait_for_log`].
    #[must_use]
    pub fn read_log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }
}
