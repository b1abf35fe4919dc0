//! `lvs-agent leave` and `lvs-agent withdraw`.
//!
//! *In*: `agent.toml` and the data directory. *Out*: no more traffic to this machine, and nothing of ours in its kernel. After `leave` there is no identity
//! and no log on its disk either; after `withdraw` the machine is the node that it was, whose agent can be started again.

use std::time::Duration;

use lvsmesh_core::command::Readiness;
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::{Linux, dummy_devices};
use lvsmesh_proto::internal::v1::ReportRequest;
use tokio::time::sleep;
use tonic::Request;

use super::bootstrap::{self, BootstrapError, log_path, remove};
use super::recover::{self, Findings};
use crate::config::Config;
use crate::lease;
use crate::node::identity::Identity;
use crate::node::owned_kernel_objects::OwnerRecord;
use crate::pki::key_store::KeyStore;
use crate::raft::storage::{RedbStore, StoreError};
use crate::reconcile;
use crate::transport::authenticator::Authenticator;
use crate::transport::channels::{Channels, one_line, reason};
use crate::transport::dial::Connector;
use crate::transport::trailers;

/// One agent has this long to pass the news on to the leader.
const PATIENCE: Duration = Duration::from_secs(3);
/// After the leader knows, directors have this long to take this machine out of their tables.
const SETTLE: Duration = Duration::from_millis(500);

/// Takes everything of ours out of this machine's kernel, then its identity and log off its disk. To be run once the node was removed; if it
/// was not, the fleet is told first that this machine serves no more.
///
/// # Errors
///
/// If an agent still runs here, or the kernel keeps something; then the identity stays, and so does the record of what is left.
pub async fn leave(config: &Config, insecure: bool) -> Result<(), BootstrapError> {
    let log = clear(config, insecure, "its agent has left the fleet").await?;
    Identity::remove(&config.data_dir)?;
    KeyStore::forget(&config.data_dir)?;
    remove(crate::config::derived_keys(&config.data_dir))?;
    drop(log);
    remove(log_path(&config.data_dir))
}

/// Takes everything of ours out of this machine's kernel, after the fleet was told that it serves no more.
///
/// # Errors
///
/// If an agent still runs here, or the kernel keeps something; then the record of what is left stays.
pub async fn withdraw(config: &Config, insecure: bool) -> Result<(), BootstrapError> {
    clear(config, insecure, "it was taken out of service with `lvs-agent withdraw`").await.map(drop)
}

/// The log, which keeps an agent from starting for as long as it is held. A damaged one is no reason to stay.
async fn clear(
    config: &Config,
    insecure: bool,
    fault: &str,
) -> Result<Option<RedbStore>, BootstrapError> {
    // An agent that runs here is found below, and a log that cannot be read does not say whom to tell.
    if let Ok((findings, peers)) = recover::inspect_for_calls(config) {
        tell(config, insecure, &findings, peers, fault).await;
    }
    let log = match RedbStore::open(&log_path(&config.data_dir)) {
        Ok(log) => Some(log),
        Err(StoreError::InUse { .. }) => {
            return Err(BootstrapError::Running { dir: config.data_dir.clone() });
        }
        Err(_) => None,
    };
    // The router has to stop sending packets before the table goes.
    let addresses = Addresses::open()?;
    let [local, spare, _] = dummy_devices::read(&addresses).await?;
    if !spare.is_empty() {
        dummy_devices::assign(&addresses, &[local, [].into(), [].into()]).await?;
        sleep(SETTLE).await;
    }
    dummy_devices::remove(&addresses).await?;
    let mut kernel = Linux::open()?;
    let mut left = reconcile::teardown(
        &mut kernel,
        &OwnerRecord::in_data_dir(&config.data_dir).with_fallback_dir(&config.run_dir),
    )
    .await?;
    left.extend(lvsmesh_kernel::routing::withdraw().await);
    if !left.is_empty() {
        return Err(BootstrapError::Left(left));
    }
    // An agent that died together with its guard may have left a gate. It would silence any program that has the addresses from now on.
    lease::remove_egress_filters().map_err(BootstrapError::Gate)?;
    Ok(log)
}

/// Tells the first director that answers that this machine is no real server any more. Directors send it nothing from
/// then on.
async fn tell(
    config: &Config,
    insecure: bool,
    findings: &Findings,
    peers: Authenticator,
    fault: &str,
) {
    let serves =
        |member: &&lvsmesh_core::model::Member| member.id == findings.id && member.is_real_server();
    if !findings.members.iter().any(|member| serves(&member)) {
        return;
    }
    let connector = match bootstrap::credentials(
        config,
        insecure || (config.tls.is_none() && !KeyStore::are_there(&config.data_dir)),
    ) {
        Ok(credentials) => Connector::new(credentials).with_authenticator(peers),
        Err(error) => {
            tracing::warn!(%error, "cannot notify the fleet that this real server is out of service");
            return;
        }
    };
    let channels = Channels::new(connector);
    let fault = Some(fault.to_owned());
    let readiness = Readiness { node: findings.id, digest: 0, fault, items: None };
    let mut failures = Vec::new();
    for member in
        findings.members.iter().filter(|member| member.id != findings.id && member.is_director())
    {
        let message =
            ReportRequest { readiness: Some((&readiness).into()), traceparent: String::new() };
        let mut request = Request::new(message);
        request.set_timeout(PATIENCE);
        match channels.peer_client(member).report(request).await {
            Ok(_) => {
                sleep(SETTLE).await;
                return;
            }
            // It was removed before, as it should be.
            Err(status) if reason(&status) == Some(trailers::NO_MEMBER) => return,
            Err(status) => failures.push(format!("{}: {}", member.name, one_line(&status))),
        }
    }
    if !failures.is_empty() {
        let failures = failures.join("; ");
        tracing::warn!(
            failures,
            "no agent could be notified that this real server is out of service; run `lvsctl node remove` for it"
        );
    }
}
