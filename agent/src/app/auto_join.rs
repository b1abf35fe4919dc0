//! With `[join]`, `lvs-agent run` first waits until this machine is in a fleet. It never creates one.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use axum::http::StatusCode;
use axum::{Router, routing};
use lvsmesh_kernel::chain;
use lvsmesh_kernel::clock::raw_now;
use sd_notify::NotifyState;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::systemd::{notify, watchdog};
use crate::config::{Config, Join};
use crate::node::identity::{Identity, IdentityError};
use crate::setup::bootstrap::{self, BootstrapError};
use crate::setup::enrol;
use crate::setup::machine_config::{Machine, MachineOptions, lock};

const RETRY: Duration = Duration::from_secs(1);
/// A fleet blocks an address after ten failures in a minute.
const RETRY_REFUSED: Duration = Duration::from_secs(10);
const CONNECT: Duration = Duration::from_secs(3);

/// Returns once there is nothing to wait for. The files are read again for each attempt.
pub async fn join_if_configured(path: &Path, insecure: bool) {
    let Some(config) = pending(path) else { return };
    // A reload must not end the process.
    let _hangups = signal(SignalKind::hangup());
    notify(&[NotifyState::Ready]);
    tokio::select! {
        () = retry(path, insecure) => {}
        () = watchdog(|| raw_now().0, CancellationToken::new()) => {}
        _ = answer_probes(&config) => {}
    }
    notify(&[NotifyState::Status("")]);
}

/// The configuration, if it has `[join]` and the machine has no identity. `run` reports an invalid file.
fn pending(path: &Path) -> Option<Config> {
    let config = Config::outline(path).ok().filter(|it| it.join.is_some())?;
    matches!(Identity::load(&config.data_dir, &config.name), Err(IdentityError::Absent { .. }))
        .then_some(config)
}

async fn answer_probes(config: &Config) -> Infallible {
    let router = Router::new()
        .route("/healthz", routing::get("ok\n"))
        .route("/readyz", routing::get((StatusCode::SERVICE_UNAVAILABLE, "not in a fleet yet\n")));
    // `run` reports an address that is in use.
    let _failed =
        async { axum::serve(TcpListener::bind(config.listen.metrics).await?, router).await }.await;
    std::future::pending().await
}

async fn retry(path: &Path, insecure: bool) {
    let mut logged: BTreeMap<String, String> = BTreeMap::new();
    for turn in 0_usize.. {
        let Some(join) = pending(path).and_then(|it| it.join) else { return };
        let peer = &join.peers[turn % join.peers.len()];
        let Err(error) = attempt(path, &join, peer, insecure).await else { return };
        let text = chain(&error);
        if logged.insert(peer.clone(), text.clone()).as_ref() != Some(&text) {
            tracing::warn!(
                peer,
                error = text,
                hint = error.hint(),
                "cannot join the fleet yet; retrying"
            );
            notify(&[NotifyState::Status(&format!(
                "waiting to join a fleet: {}",
                text.replace('\n', " ")
            ))]);
        }
        sleep(if matches!(error, BootstrapError::Refused { .. }) { RETRY_REFUSED } else { RETRY })
            .await;
    }
}

async fn attempt(
    path: &Path,
    join: &Join,
    peer: &str,
    insecure: bool,
) -> Result<(), BootstrapError> {
    let address = bootstrap::resolve(peer)?;
    let mut machine = Machine::look(path, &MachineOptions::default(), Some(address))?;
    let token = join.token_file.as_deref().map(enrol::read_token).transpose()?;
    machine.check_ports()?;
    // A join waits long for a peer that is down.
    let reached = async { timeout(CONNECT, TcpStream::connect(address)).await? }.await;
    drop(
        reached
            .map_err(|error| BootstrapError::Unreachable { address, reason: error.to_string() })?,
    );
    let _lock = lock(path);
    let identity = match token {
        Some(token) => enrol::join(&mut machine, address, &token, insecure).await?,
        None => bootstrap::join(&machine, address, insecure).await?,
    };
    tracing::info!(fleet = identity.fleet, node = identity.name, id = %identity.id, "joined");
    Ok(())
}
