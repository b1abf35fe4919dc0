//! How the systemd units ask the running agent for something, and learn the result, which a signal cannot tell.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::scripts::protocol::{receive, send};
use crate::transport::unix_socket::LocalSocket;

const FILE: &str = "unit.sock";
const TIMEOUT: Duration = Duration::from_secs(15);

/// What the agent is asked to do.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum UnitRequest {
    /// Apply `agent.toml`.
    Reload,
    /// Hand the VIPs over for good, because the machine is shutting down.
    HandOver,
}

impl UnitRequest {
    /// Sends it to the agent with that `run_dir`, and waits for the result.
    ///
    /// # Errors
    ///
    /// If the agent is unreachable or has failed.
    pub async fn send(self, run_dir: &Path) -> Result<(), String> {
        let path = run_dir.join(FILE);
        let exchange = async {
            let mut stream = UnixStream::connect(&path).await?;
            send(&mut stream, &self).await?;
            receive::<Result<(), String>>(&mut stream).await
        };
        let response = timeout(TIMEOUT, exchange).await.unwrap_or_else(|late| Err(late.into()));
        response
            .map_err(|error| format!("cannot reach the agent at {}: {error}", path.display()))?
    }
}

/// Binds at once. The future handles one request after the other, and never returns.
pub(super) fn serve<H, F>(run_dir: &Path, handle: H) -> impl Future<Output = ()> + use<H, F>
where
    H: Fn(UnitRequest) -> F,
    F: Future<Output = Result<(), String>>,
{
    let socket = LocalSocket::bind_as(run_dir, FILE).inspect_err(
        |error| tracing::warn!(%error, "cannot listen on {FILE}; only SIGHUP reloads agent.toml"),
    );
    async move {
        let Ok(socket) = socket else { return std::future::pending().await };
        let mut connections = pin!(socket.connections());
        while let Some(Ok(mut stream)) = connections.next().await {
            if let Ok(Ok(request)) = timeout(TIMEOUT, receive(&mut stream)).await {
                // The caller may have stopped waiting.
                drop(send(&mut stream, &handle(request).await).await);
            }
        }
    }
}
