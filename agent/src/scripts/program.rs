//! Runs the programs that the administrator configured in `agent.toml`.

use std::io;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use lvsmesh_common::scripts::PATH;
use lvsmesh_core::script_output::describe_exit;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::timeout;

/// Maximum number of bytes kept from each of a program's output streams.
pub(crate) const MAX_OUTPUT_LEN: usize = 200;

/// Maximum time to wait for output after a program exits, because its children may keep the pipes open.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Builds a command with a clean environment and its own process group, so that its children can be killed with it.
pub(crate) fn build_command(program: &[String], arguments: &[String]) -> Command {
    let mut argv = program.iter().chain(arguments);
    // Configuration validation rejects an empty command. An empty name would fail to spawn.
    let mut command = Command::new(argv.next().map_or("", String::as_str));
    command.args(argv).env_clear().env("PATH", PATH).current_dir("/");
    command.stdin(Stdio::null()).process_group(0);
    command
}

/// A child process whose whole process group is killed on drop, unless the child has already exited.
#[derive(Debug)]
pub(crate) struct KillOnDrop(pub(crate) Child);

impl KillOnDrop {
    pub(crate) fn start(command: &mut Command) -> io::Result<Self> {
        command.spawn().map(Self)
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // `id` returns `None` once the child has been reaped.
        if let Some(id) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            let _gone = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}

/// A program's exit status and output summary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ended {
    /// The exit code, or `None` if a signal ended the program.
    pub code: Option<i32>,
    /// The exit status, with the first lines of standard output and standard error.
    pub report: String,
}

/// The output pipes of a program that are still open.
struct Pipes {
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    keep_draining_on_drop: bool,
}

impl Pipes {
    fn take_from(child: &mut Child, keep_draining_on_drop: bool) -> Self {
        Self { stdout: child.stdout.take(), stderr: child.stderr.take(), keep_draining_on_drop }
    }
}

impl Drop for Pipes {
    fn drop(&mut self) {
        if self.keep_draining_on_drop {
            discard_output(self.stdout.take());
            discard_output(self.stderr.take());
        }
    }
}

/// Runs a program to completion. Dropping the future kills the program.
pub(crate) async fn run_to_completion(mut command: Command) -> io::Result<Ended> {
    let mut running = KillOnDrop::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let pipes = Pipes::take_from(&mut running.0, false);
    wait_with_output(&mut running.0, pipes).await
}

/// Runs a program to completion. If the future is dropped, the program keeps running and can still write output.
pub(super) async fn run_detached(mut command: Command) -> io::Result<Ended> {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pipes = Pipes::take_from(&mut child, true);
    wait_with_output(&mut child, pipes).await
}

async fn wait_with_output(child: &mut Child, mut pipes: Pipes) -> io::Result<Ended> {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let status = {
        let Pipes { stdout, stderr, .. } = &mut pipes;
        let mut reading = pin!(async {
            tokio::join!(drain_pipe(stdout, &mut out), drain_pipe(stderr, &mut err))
        });
        tokio::select! {
            status = child.wait() => {
                let _read = timeout(OUTPUT_DRAIN_TIMEOUT, reading).await;
                status
            }
            _ = &mut reading => child.wait().await,
        }
    }?;
    pipes.keep_draining_on_drop = true;
    let report = describe_exit(&status.to_string(), &[&first_line(&out), &first_line(&err)]);
    Ok(Ended { code: status.code(), report })
}

/// Reads to EOF, so that the program does not block, and keeps the first bytes in `kept`. Sets `pipe` to `None` at EOF.
async fn drain_pipe(pipe: &mut Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(output) = pipe else { return };
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = output.read(&mut buffer).await {
        let free_len = MAX_OUTPUT_LEN.saturating_sub(kept.len()).min(count);
        kept.extend_from_slice(buffer.get(..free_len).unwrap_or_default());
    }
    *pipe = None;
}

/// Hands the pipe to a `cat` process that discards the output, so that a daemon started by a script does not die of
/// SIGPIPE. `cat` exits with the daemon, not with this process.
fn discard_output(pipe: Option<impl TryInto<Stdio>>) {
    let Some(pipe) = pipe.and_then(|pipe| pipe.try_into().ok()) else { return };
    if let Err(error) =
        build_command(&["cat".to_owned()], &[]).stdin(pipe).stdout(Stdio::null()).spawn()
    {
        tracing::warn!(%error, "cannot start `cat` to discard the output of a script's background process; that process may be killed by SIGPIPE");
    }
}

/// Returns the first line of `output`, without control characters.
pub(crate) fn first_line(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    text.trim_start()
        .lines()
        .next()
        .unwrap_or_default()
        .trim()
        .chars()
        .filter(|c| !c.is_control())
        .collect()
}
