//! The agent's side of the script runner.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use super::program::Ended;
use super::protocol::{self, Request, Response};

/// How long a runner may take to restart.
const RESTART: Duration = Duration::from_secs(3);

/// Why a script did not run.
#[derive(Debug, thiserror::Error)]
pub enum ScriptError {
    /// `lvs-scripts.service` is not running.
    #[error("cannot reach the script runner at {}: {error}; see `systemctl status lvs-scripts`", socket.display())]
    Unreachable { socket: PathBuf, error: io::Error },
    /// The runner's own message.
    #[error("{0}")]
    Refused(String),
    /// The runner reported neither a result nor an error.
    #[error(
        "the script runner returned neither a result nor an error; see `journalctl -u lvs-scripts`"
    )]
    NotStarted,
}

/// The way to this machine's script runner.
#[derive(Clone, Debug)]
pub struct Runner(PathBuf);

impl Runner {
    #[must_use]
    pub fn below(run_dir: &Path) -> Self {
        Self(protocol::socket(run_dir))
    }

    /// Has a script run. If the future is dropped, the script is killed, except a notify script without `ensure`.
    ///
    /// # Errors
    ///
    /// Why the script was not started.
    pub async fn run(&self, request: &Request) -> Result<Ended, ScriptError> {
        // A check must learn of a missing runner before its own timeout, which would count against the real server.
        let patience =
            if matches!(request, Request::Check { .. }) { Duration::ZERO } else { RESTART };
        self.ask(request, patience).await?.ok_or(ScriptError::NotStarted)
    }

    /// Runs a notify script. An exit status other than 0 is an error.
    ///
    /// Returns `None` if the result is unknown: the runner stopped after it had read the request, as it does in an
    /// upgrade. The script keeps running then.
    pub(crate) async fn notify(
        &self,
        name: &str,
        state: &str,
        priority: u8,
    ) -> Option<Result<(), String>> {
        let request = Request::Notify { name: name.to_owned(), state: state.to_owned(), priority };
        match self.run(&request).await {
            Ok(Ended { code: Some(0), .. }) => Some(Ok(())),
            Ok(Ended { report, .. }) => Some(Err(report)),
            Err(ScriptError::Unreachable { error, .. })
                if error.kind() == io::ErrorKind::UnexpectedEof =>
            {
                tracing::warn!(
                    script = name,
                    state,
                    "the script runner stopped; the result of a notify script is unknown"
                );
                None
            }
            Err(error) => Some(Err(error.to_string())),
        }
    }

    /// Runs a tracked script, without waiting for a runner that is restarting.
    pub(crate) async fn track(&self, name: &str) -> Result<Ended, ScriptError> {
        self.ask(&Request::Track { name: name.to_owned() }, Duration::ZERO)
            .await?
            .ok_or(ScriptError::NotStarted)
    }

    /// Sends [`Request::Reload`].
    pub(crate) async fn reload(&self) -> Result<(), String> {
        let response = timeout(RESTART * 2, self.ask(&Request::Reload, RESTART)).await;
        response
            .map_err(|_| "the script runner does not respond")?
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Sends [`Request::Started`]. A runner that starts later reads the file anyway.
    pub(crate) async fn agent_started(&self) {
        drop(timeout(RESTART, self.ask(&Request::Started, Duration::ZERO)).await);
    }

    /// Why some script could not be started.
    pub async fn fault(&self) -> Option<String> {
        self.ask(&Request::Verify, RESTART).await.err().map(|error| error.to_string())
    }

    async fn ask(
        &self,
        request: &Request,
        patience: Duration,
    ) -> Result<Option<Ended>, ScriptError> {
        let until = Instant::now() + patience;
        let exchange = async {
            let mut stream = loop {
                match UnixStream::connect(&self.0).await {
                    Err(_) if Instant::now() < until => sleep(Duration::from_millis(50)).await,
                    connected => break connected?,
                }
            };
            protocol::send(&mut stream, request).await?;
            protocol::receive::<Response>(&mut stream).await
        };
        exchange
            .await
            .map_err(|error| ScriptError::Unreachable { socket: self.0.clone(), error })?
            .map_err(ScriptError::Refused)
    }
}
