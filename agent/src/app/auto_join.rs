//! With `[join]`, `lvs-agent run` first retries joining until this machine is in a fleet. It never creates a fleet.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use axum::http::StatusCode;
use axum::{Router, routing};
use lvsmesh_core::error_chain::chain;
use lvsmesh_kernel::clock::raw_now;
use sd_notify::NotifyState;
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::systemd::{feed_watchdog, notify_systemd};
use crate::config::{Config, Join};
use crate::node::identity::{Identity, IdentityError};
use crate::setup::bootstrap::{self, BootstrapError};
use crate::setup::machine_config::{Machine, MachineOptions, lock};
use crate::setup::{enrol, request_admission};
use crate::transport::plain_http;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay after a refused join. A fleet blocks an address after ten failures in a minute.
const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Joins a fleet if `[join]` is configured and this machine has no identity. Retries until that succeeds or is no
/// longer needed, and rereads the files for each attempt.
pub async fn join_if_configured(path: &Path, insecure: bool) {
    let Some(config) = config_if_join_pending(path) else { return };
    // A reload must not end the process.
    let _hangups = signal(SignalKind::hangup());
    notify_systemd(&[NotifyState::Ready]);
    tokio::select! {
        () = retry_until_joined(path, insecure) => {}
        () = feed_watchdog(|| raw_now().0, CancellationToken::new()) => {}
        _ = serve_health_endpoints(&config) => {}
    }
    notify_systemd(&[NotifyState::Status("")]);
}

/// Returns the configuration if it has `[join]` and the machine has no identity. An invalid file is left for `run` to
/// report.
fn config_if_join_pending(path: &Path) -> Option<Config> {
    let config = Config::load_with_placeholders(path).ok().filter(|it| it.join.is_some())?;
    matches!(Identity::load(&config.data_dir, &config.name), Err(IdentityError::Absent { .. }))
        .then_some(config)
}

async fn serve_health_endpoints(config: &Config) -> Infallible {
    let router = Router::new()
        .route("/healthz", routing::get("ok\n"))
        .route("/readyz", routing::get((StatusCode::SERVICE_UNAVAILABLE, "not in a fleet yet\n")));
    // `run` reports an address that is in use.
    if let Ok(listener) = TcpListener::bind(config.listen.metrics).await {
        plain_http::serve(listener, router).await;
    }
    std::future::pending().await
}

async fn retry_until_joined(path: &Path, insecure: bool) {
    let mut logged: BTreeMap<String, String> = BTreeMap::new();
    for attempt_index in 0_usize.. {
        let Some(join) = config_if_join_pending(path).and_then(|it| it.join) else { return };
        let peer = &join.peers[attempt_index % join.peers.len()];
        let Err(error) = try_join(path, &join, peer, insecure).await else { return };
        let text = chain(&error);
        if logged.insert(peer.clone(), text.clone()).as_ref() != Some(&text) {
            let hint = error.hint();
            tracing::warn!(peer, error = text, hint, "cannot join the fleet yet; retrying");
            let status = format!("waiting to join a fleet: {}", text.replace('\n', " "));
            notify_systemd(&[NotifyState::Status(&status)]);
        }
        let is_refused = matches!(error, BootstrapError::Refused { .. });
        sleep(if is_refused { REFUSED_RETRY_DELAY } else { RETRY_DELAY }).await;
    }
}

async fn try_join(
    path: &Path,
    join: &Join,
    peer: &str,
    insecure: bool,
) -> Result<(), BootstrapError> {
    let name = peer.to_owned();
    let resolved = tokio::task::spawn_blocking(move || bootstrap::resolve(&name)).await;
    let address = resolved.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    let mut machine = Machine::load(path, &MachineOptions::default(), Some(address))?;
    machine.joins_automatically = true;
    let token = join.token_file.as_deref().map(enrol::read_token).transpose()?;
    machine.check_ports_available()?;
    // Test the connection first, because a join request to a dead peer takes long to time out.
    let connected = async { timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await? }.await;
    drop(
        connected
            .map_err(|error| BootstrapError::Unreachable { address, reason: error.to_string() })?,
    );
    let _lock = lock(path);
    let identity = request_admission(&mut machine, address, token.as_ref(), insecure).await?;
    tracing::info!(fleet = identity.fleet, node = identity.name, id = %identity.id, "joined");
    Ok(())
}
