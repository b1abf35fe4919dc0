//! What the agent and the script runner say to each other: a line of JSON each way, on a connection of its own.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use super::program::Ended;

/// No line is longer.
const LONGEST: u64 = 64 << 10;

/// What the agent may ask for. `name` is a script's in `agent.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Run one of `checks.script`.
    Check { name: String, real_server: SocketAddr },
    /// Run one of `track.script`.
    Track { name: String },
    /// Run one of `notify.script`. The state must be one that it is for.
    Notify { name: String, state: String, priority: u8 },
    /// Run nothing; refuse if any script would be refused.
    Verify,
    /// Read `agent.toml` again, unless it or any of its scripts would be refused.
    Reload,
    /// The agent has started: read `agent.toml` again, as soon as the file is acceptable.
    Started,
}

/// How the script ended, or why it was not started.
pub(super) type Response = Result<Option<Ended>, String>;

pub(super) fn socket(run_dir: &Path) -> PathBuf {
    run_dir.join("scripts.sock")
}

pub(crate) async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(format!("{}\n", serde_json::to_string(message)?).as_bytes()).await
}

pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = String::new();
    if BufReader::new(stream.take(LONGEST)).read_line(&mut line).await? == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"));
    }
    Ok(serde_json::from_str(&line)?)
}
