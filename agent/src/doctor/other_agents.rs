//! Finds other agents in this network namespace.
//!
//! The names of abstract Unix sockets belong to a network namespace, and end with their process. The first agent
//! listens on one name, and later ones connect to it. Both ends send an introduction, and keep the connection open.

use std::io;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::doctor::AgentIntroduction;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;

use super::Doctor;

const SOCKET_NAME: &str = "\0lvsmesh-agent";
const RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_CONNECTIONS: usize = 8;
const MAX_INTRODUCTION_LEN: u64 = 512;

impl Doctor {
    /// Keeps the list of conflicting agents in this node's status up to date. Never returns.
    pub(crate) async fn monitor_other_agents(&self) {
        loop {
            if let Err(error) = self.listen_or_connect().await {
                tracing::debug!(%error, "cannot look for other agents on this machine");
            }
            self.failover_readiness.send_modify(|it| it.other_agents.clear());
            sleep(RETRY_DELAY).await;
        }
    }

    async fn listen_or_connect(&self) -> io::Result<()> {
        let Ok(listener) = UnixListener::bind(SOCKET_NAME) else {
            return self.watch_agent(UnixStream::connect(SOCKET_NAME).await?).await;
        };
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                    connections.push(self.watch_agent(accepted?.0));
                }
                Some(_ended) = connections.next() => {}
            }
        }
    }

    /// Reports the agent at the other end, until it closes the connection.
    async fn watch_agent(&self, mut stream: UnixStream) -> io::Result<()> {
        // Any user can open an abstract socket.
        if ![0, nix::unistd::geteuid().as_raw()].contains(&stream.peer_cred()?.uid()) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let own = AgentIntroduction {
            fleet: self.fleet.identity.fleet.clone(),
            node: self.config.name.clone(),
            is_on_loopback: self.config.advertise.grpc.ip().is_loopback(),
        };
        stream.write_all(format!("{own}\n").as_bytes()).await?;
        let mut reader = BufReader::new(stream.take(MAX_INTRODUCTION_LEN));
        let mut line = String::new();
        reader.read_line(&mut line).await?;
        let conflict = AgentIntroduction::parse(&line).and_then(|other| own.conflict_with(&other));
        if let Some(finding) = &conflict {
            tracing::warn!("{finding}");
            self.failover_readiness.send_modify(|it| it.other_agents.push(finding.clone()));
        }
        let closed = reader.read_to_end(&mut Vec::new()).await;
        self.failover_readiness
            .send_modify(|it| it.other_agents.retain(|other| Some(other) != conflict.as_ref()));
        closed.map(drop)
    }
}
