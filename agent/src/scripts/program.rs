//! Runs programs of this machine's administrator, who named them in `agent.toml`.

use std::io;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::time::timeout;

/// Of a program's output, a line is shown up to this length.
pub(crate) const LINE: usize = 200;

/// What a program has started may keep its output open; that is waited for no longer than this.
const REST: Duration = Duration::from_millis(100);

/// Where they find other programs. Of the agent's environment, which has systemd's sockets in it, they get nothing.
pub(super) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A program that is ready to be started, in a process group of its own: what it has started can be ended with it.
pub(crate) fn prepare(program: &[String], arguments: &[String]) -> Command {
    let mut words = program.iter().chain(arguments);
    // Nothing is found under an empty name, which the configuration refuses.
    let mut command = Command::new(words.next().map_or("", String::as_str));
    command.args(words).env_clear().env("PATH", PATH).current_dir("/");
    command.stdin(Stdio::null()).process_group(0);
    command
}

/// A started program that is killed, with all that it has started, unless it ends before this is dropped.
#[derive(Debug)]
pub(crate) struct Running(pub(crate) Child);

impl Running {
    pub(crate) fn start(command: &mut Command) -> io::Result<Self> {
        command.spawn().map(Self)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // There is no id any more once its end was seen.
        if let Some(id) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            let _gone = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}

/// How a program ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// `None`: by a signal.
    pub code: Option<i32>,
    /// The exit status, with the first lines of standard output and standard error.
    pub report: String,
}

/// The output of a program that is still open.
struct Pipes {
    stdout: Option<ChildStdout>,
    stderr: Option<ChildStderr>,
    discard_on_drop: bool,
}

impl Pipes {
    fn take_from(child: &mut Child, discard_on_drop: bool) -> Self {
        Self { stdout: child.stdout.take(), stderr: child.stderr.take(), discard_on_drop }
    }
}

impl Drop for Pipes {
    fn drop(&mut self) {
        if self.discard_on_drop {
            discard(self.stdout.take());
            discard(self.stderr.take());
        }
    }
}

/// Runs a program to its end. If the future is dropped before, the program is killed.
pub(crate) async fn finish(mut command: Command) -> io::Result<Ended> {
    let mut running = Running::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let pipes = Pipes::take_from(&mut running.0, false);
    wait_for(&mut running.0, pipes).await
}

/// Runs a program to its end. If the future is dropped before, the program keeps running and can still write.
pub(super) async fn finish_detached(mut command: Command) -> io::Result<Ended> {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pipes = Pipes::take_from(&mut child, true);
    wait_for(&mut child, pipes).await
}

async fn wait_for(child: &mut Child, mut pipes: Pipes) -> io::Result<Ended> {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let status = {
        let Pipes { stdout, stderr, .. } = &mut pipes;
        let mut reading =
            pin!(async { tokio::join!(read(stdout, &mut out), read(stderr, &mut err)) });
        tokio::select! {
            status = child.wait() => {
                let _read = timeout(REST, reading).await;
                status
            }
            _ = &mut reading => child.wait().await,
        }
    }?;
    pipes.discard_on_drop = true;
    let lines = [status.to_string(), first_line(&out), first_line(&err)];
    let lines: Vec<String> = lines.into_iter().filter(|line| !line.is_empty()).collect();
    Ok(Ended { code: status.code(), report: lines.join(": ") })
}

/// Reads to the end, so that the program is not held up, and keeps the beginning. A pipe that has ended is taken away.
async fn read(pipe: &mut Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(output) = pipe else { return };
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = output.read(&mut buffer).await {
        let room = LINE.saturating_sub(kept.len()).min(count);
        kept.extend_from_slice(buffer.get(..room).unwrap_or_default());
    }
    *pipe = None;
}

/// A daemon that a script has started would die of SIGPIPE if nobody read its output. This reader ends with the daemon, not with this process.
fn discard(pipe: Option<impl TryInto<Stdio>>) {
    let Some(pipe) = pipe.and_then(|pipe| pipe.try_into().ok()) else { return };
    if let Err(error) = prepare(&["cat".to_owned()], &[]).stdin(pipe).stdout(Stdio::null()).spawn()
    {
        tracing::warn!(%error, "cannot start `cat` to discard the output of a script's background process; that process may be killed by SIGPIPE");
    }
}

/// The first line, without what a terminal would obey.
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
