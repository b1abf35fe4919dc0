//! The agent's side of the script runner.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use super::program::Ended;
use super::protocol::{self, Request, Response};

/// Maximum time to wait for a script runner that is restarting.
const RESTART_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a script did not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScriptError {
    /// `lvs-scripts.service` is not running.
    #[error("cannot reach the script runner at {}: {error}; see `systemctl status lvs-scripts`", socket.display())]
    Unreachable { socket: PathBuf, error: io::Error },
    /// The runner accepts connections, but is stopped or blocked.
    #[error("the script runner does not respond; see `systemctl status lvs-scripts`")]
    Stalled,
    /// The runner rejected the request. Holds its error message.
    #[error("{0}")]
    Refused(String),
    /// The runner reported neither a result nor an error.
    #[error(
        "the script runner returned neither a result nor an error; see `journalctl -u lvs-scripts`"
    )]
    NotStarted,
}

/// A client for this machine's script runner. Holds the path of the runner's socket.
#[derive(Clone, Debug)]
pub(crate) struct Runner(PathBuf);

impl Runner {
    #[must_use]
    pub(crate) fn in_run_dir(run_dir: &Path) -> Self {
        Self(protocol::socket_path(run_dir))
    }

    /// Runs a script through the runner. Dropping the future kills the script, unless it is a notify script without
    /// `ensure`.
    ///
    /// # Errors
    ///
    /// Fails if the runner is unreachable or does not start the script.
    pub(crate) async fn run(&self, request: &Request) -> Result<Ended, ScriptError> {
        self.send_request(request, RESTART_TIMEOUT).await?.ok_or(ScriptError::NotStarted)
    }

    /// Like [`Self::run`], for a check whose caller applies `time_limit`. Does not wait for a runner that is
    /// restarting, and calls `on_stall` if the runner stops responding. A timeout is then not the real server's fault.
    /// No stall that goes unnoticed takes more than half of the time limit.
    pub(crate) async fn run_watched(
        &self,
        request: &Request,
        time_limit: Duration,
        on_stall: impl FnOnce(ScriptError),
    ) -> Result<Ended, ScriptError> {
        let mut running = pin!(self.send_request(request, Duration::ZERO));
        let response = tokio::select! {
            biased;
            response = &mut running => response,
            () = self.wait_for_stall(time_limit / 4) => {
                on_stall(ScriptError::Stalled);
                running.await
            }
        };
        response?.ok_or(ScriptError::NotStarted)
    }

    /// Pings the runner every `interval`, until it does not respond within that time. The runner has one thread, so
    /// whatever keeps it from starting a script or reporting its end also keeps it from responding.
    async fn wait_for_stall(&self, interval: Duration) {
        loop {
            sleep(interval).await;
            let response =
                timeout(interval, self.send_request(&Request::Ping, Duration::ZERO)).await;
            if !matches!(response, Ok(Ok(_) | Err(ScriptError::Refused(_)))) {
                return;
            }
        }
    }

    /// Runs a notify script. An exit status other than 0 is an error.
    ///
    /// Returns `None` if the result is unknown: the runner stopped after it had read the request, as it does in an
    /// upgrade. The script keeps running then.
    pub(crate) async fn run_notify_script(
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
    pub(crate) async fn run_track_script(&self, name: &str) -> Result<Ended, ScriptError> {
        self.send_request(&Request::Track { name: name.to_owned() }, Duration::ZERO)
            .await?
            .ok_or(ScriptError::NotStarted)
    }

    pub(crate) async fn request_config_reload(&self) -> Result<(), String> {
        let response =
            timeout(RESTART_TIMEOUT * 2, self.send_request(&Request::Reload, RESTART_TIMEOUT))
                .await;
        response
            .map_err(|_| "the script runner does not respond")?
            .map(drop)
            .map_err(|error| error.to_string())
    }

    /// Sends [`Request::Started`]. Errors are ignored, because a runner that starts later reads `agent.toml` anyway.
    pub(crate) async fn report_agent_started(&self) {
        drop(timeout(RESTART_TIMEOUT, self.send_request(&Request::Started, Duration::ZERO)).await);
    }

    /// Verifies all scripts, and returns an error message if the runner is unreachable or would refuse one.
    pub(crate) async fn fault(&self) -> Option<String> {
        self.send_request(&Request::Verify, RESTART_TIMEOUT)
            .await
            .err()
            .map(|error| error.to_string())
    }

    async fn send_request(
        &self,
        request: &Request,
        connect_timeout: Duration,
    ) -> Result<Option<Ended>, ScriptError> {
        let deadline = Instant::now() + connect_timeout;
        let exchange = async {
            let mut stream = loop {
                match UnixStream::connect(&self.0).await {
                    Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(50)).await,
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
