//! Runs a process in a namespace, with its output in a log file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, SysconfVar, sysconf};

use crate::netns::Namespace;
use crate::timing::poll_until;

/// A running process, which is killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a process in a namespace, and appends its output to `log`. An error includes `name` and the log's path.
    pub fn start(
        namespace: &Namespace,
        name: &str,
        command: &mut Command,
        log: &Path,
    ) -> io::Result<Self> {
        let context = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("start {name} with its log in {}: {error}", log.display()),
            )
        };
        let output = File::options().create(true).append(true).open(log).map_err(context)?;
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let child = namespace.spawn_process(command).map_err(context)?;
        Ok(Self { name: name.to_owned(), child, log: log.to_owned() })
    }

    #[must_use]
    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.id()).expect("a process id fits"))
    }

    /// Sends a signal. Panics if the process has exited and was reaped.
    pub fn signal(&self, signal: Signal) {
        kill(self.pid(), signal)
            .unwrap_or_else(|error| panic!("send {signal} to {}: {error}", self.name));
    }

    /// Returns the exit status if the process has exited.
    pub fn try_wait(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Sends a signal and waits for the process to exit. Panics after 20 s (scaled).
    pub fn stop_with(&mut self, signal: Signal) -> ExitStatus {
        self.signal(signal);
        self.wait(Duration::from_secs(20))
    }

    /// Waits for the process to exit. Panics after `timeout` (scaled).
    pub fn wait(&mut self, timeout: Duration) -> ExitStatus {
        match poll_until(timeout, || self.try_wait()) {
            Some(status) => status,
            None => panic!("{} (pid {}) does not end", self.name, self.child.id()),
        }
    }

    /// Returns the user and system CPU time used so far.
    #[must_use]
    pub fn cpu_time(&self) -> Duration {
        let ticks = sysconf(SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100);
        let tick = Duration::from_secs(1) / u32::try_from(ticks).unwrap_or(100);
        let stat =
            std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap_or_default();
        // Skip the command name. utime and stime are fields 14 and 15 in proc_pid_stat(5).
        let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
        let tick_fields = fields.split_whitespace().skip(11).take(2);
        tick * tick_fields.filter_map(|field| field.parse::<u32>().ok()).sum::<u32>()
    }

    #[must_use]
    pub fn resident_kib(&self) -> u32 {
        memory_kib(self.pid(), "VmRSS")
    }

    /// Returns the contents of the process's log file.
    #[must_use]
    pub fn output(&self) -> String {
        std::fs::read(&self.log)
            .map_or_default(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.try_wait().is_none() {
            // SIGKILL also works on a suspended process.
            let _gone = self.child.kill();
            let _reaped = self.child.wait();
        }
    }
}

/// Returns the directory, such as `target/debug`, in which Cargo has built the running program and the workspace's.
pub(crate) fn profile_directory() -> PathBuf {
    let program = std::env::current_exe().expect("a running program has a file");
    let is_profile = |directory: &&Path| directory.join(".cargo-lock").exists();
    let directory = program.ancestors().find(is_profile).or_else(|| program.parent());
    directory.expect("a file is in a directory").to_owned()
}

/// Returns the path of a workspace binary. Panics if it was not built.
#[must_use]
pub fn binary_path(name: &str) -> PathBuf {
    let override_directory = std::env::var_os("LVSMESH_PROGRAMS").map(PathBuf::from);
    let directories = override_directory.into_iter().chain([profile_directory()]);
    directories.map(|directory| directory.join(name)).find(|file| file.is_file()).unwrap_or_else(
        || {
            panic!(
                "{name} is not in {}: run `cargo build --workspace` first",
                profile_directory().display()
            )
        },
    )
}

/// Returns the label and the directory of each `lvs-agent` that a benchmark compares: `lvsmesh` for this build, which
/// has no directory, and then `baseline` if `LVSMESH_BASELINE` names a directory.
#[must_use]
pub fn compared_releases() -> Vec<(&'static str, Option<PathBuf>)> {
    let baseline = std::env::var_os("LVSMESH_BASELINE").map(|directory| {
        let directory = PathBuf::from(directory);
        assert!(directory.join("lvs-agent").is_file(), "no lvs-agent in {}", directory.display());
        ("baseline", Some(directory))
    });
    [("lvsmesh", None)].into_iter().chain(baseline).collect()
}

/// CPU time of a process's threads, from the scheduler. The ticks in `stat` are too coarse for an idle agent.
#[must_use]
pub fn cpu_time(pid: Pid) -> Duration {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let times = threads.filter_map(|thread| {
        std::fs::read_to_string(thread.path().join("schedstat"))
            .ok()?
            .split(' ')
            .next()?
            .parse()
            .ok()
    });
    times.map(Duration::from_nanos).sum()
}

/// Returns a field of `/proc/PID/status` or `smaps_rollup`, such as `VmRSS` or `Pss`, in KiB.
#[must_use]
pub fn memory_kib(pid: Pid, name: &str) -> u32 {
    let read_field = |file: &str| {
        let text = std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        value.split_whitespace().next()?.parse().ok()
    };
    read_field("status").or_else(|| read_field("smaps_rollup")).unwrap_or(0)
}
