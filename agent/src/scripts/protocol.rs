//! The protocol between the agent and the script runner: one connection per request, and one line of JSON in each
//! direction.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use super::program::Ended;

/// Maximum length of a message in bytes.
const MAX_MESSAGE_LEN: u64 = 64 << 10;

/// A request from the agent to the script runner. `name` is a script's name in `agent.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Runs a script from `checks.script`.
    Check { name: String, real_server: SocketAddr },
    /// Runs a script from `track.script`.
    Track { name: String },
    /// Runs a script from `notify.script`. The script must be configured for `state`.
    Notify { name: String, state: String, priority: u8 },
    /// Runs nothing, and fails if any script would be rejected.
    Verify,
    /// Runs nothing. Any response shows that the runner is not blocked.
    Ping,
    /// Reloads `agent.toml`, unless the file or any of its scripts would be rejected.
    Reload,
    /// Reports that the agent has started. The runner reloads `agent.toml` as soon as the file is acceptable.
    Started,
}

/// The script's exit status, or the reason why it was not started. `Ok(None)` if the request runs no script.
pub(super) type Response = Result<Option<Ended>, String>;

pub(super) fn socket_path(run_dir: &Path) -> PathBuf {
    run_dir.join("scripts.sock")
}

pub(crate) async fn send(stream: &mut UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.write_all(format!("{}\n", serde_json::to_string(message)?).as_bytes()).await
}

pub(crate) async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let mut line = String::new();
    if BufReader::new(stream.take(MAX_MESSAGE_LEN)).read_line(&mut line).await? == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"));
    }
    Ok(serde_json::from_str(&line)?)
}
