//! Unix socket through which the systemd units send requests to the running agent. Unlike a signal, a request returns a
//! result.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::scripts::protocol::{receive, send};
use crate::transport::unix_socket::LocalSocket;

const SOCKET_FILE: &str = "unit.sock";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A request from a systemd unit to the running agent.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum UnitRequest {
    /// Apply `agent.toml`.
    Reload,
    /// Hand the VIPs over permanently, because the machine is shutting down.
    HandOver,
    /// Succeed if this node takes part in the fleet. Sent by `--start`.
    CheckCaughtUp,
}

impl UnitRequest {
    /// Sends the request to the agent that uses `run_dir`, and waits for the result.
    ///
    /// # Errors
    ///
    /// If the agent is unreachable or the request fails.
    pub async fn send(self, run_dir: &Path) -> Result<(), String> {
        let path = run_dir.join(SOCKET_FILE);
        let exchange = async {
            let mut stream = UnixStream::connect(&path).await?;
            send(&mut stream, &self).await?;
            receive::<Result<(), String>>(&mut stream).await
        };
        let response =
            timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        response
            .map_err(|error| format!("cannot reach the agent at {}: {error}", path.display()))?
    }
}

/// Binds the socket immediately. The returned future handles requests sequentially, and never completes.
pub(super) fn serve<H, F>(run_dir: &Path, handle: H) -> impl Future<Output = ()> + use<H, F>
where
    H: Fn(UnitRequest) -> F,
    F: Future<Output = Result<(), String>>,
{
    let socket = LocalSocket::bind_as(run_dir, SOCKET_FILE).inspect_err(
        |error| tracing::warn!(%error, "cannot listen on {SOCKET_FILE}; only SIGHUP reloads agent.toml"),
    );
    async move {
        let Ok(socket) = socket else { return std::future::pending().await };
        let mut connections = pin!(socket.connections());
        while let Some(Ok(mut stream)) = connections.next().await {
            if let Ok(Ok(request)) = timeout(REQUEST_TIMEOUT, receive(&mut stream)).await {
                // The caller may have stopped waiting.
                drop(send(&mut stream, &handle(request).await).await);
            }
        }
    }
}
