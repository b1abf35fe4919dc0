//! `lvs-agent leave` and `lvs-agent withdraw`.
//!
//! Both stop traffic to this machine and remove all kernel state that lvsmesh owns. `leave` also deletes the identity
//! and the Raft log. `withdraw` keeps them, so that the agent can be started again as the same node.

use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::command::Readiness;
use lvsmesh_core::kernel_target::BlockedVips;
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::{Linux, dummy_devices};
use lvsmesh_proto::internal::v1::{GreetRequest, ReportRequest, Verdict};
use tokio::time::{sleep, timeout};
use tonic::Request;

use super::bootstrap::{self, BootstrapError, log_path, remove_if_exists};
use super::recover::{self, Findings, RecoverError};
use crate::config::Config;
use crate::fleet::membership::removal_detection::stored_removal;
use crate::lease;
use crate::node::identity::{Identity, IdentityError};
use crate::node::owned_kernel_objects::OwnerRecord;
use crate::pki::key_store::KeyStore;
use crate::raft::storage::{RedbStore, StoreError};
use crate::reconcile;
use crate::reconcile::exclusion_table::ExclusionTable;
use crate::transport::authenticator::Authenticator;
use crate::transport::channels::{Channels, one_line, reason};
use crate::transport::dial::Connector;
use crate::transport::trailers;

/// Timeout for one director to answer, or to forward the out-of-service report to the leader.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for directors, or the router, to stop sending traffic to this machine after it has withdrawn.
const PROPAGATION_DELAY: Duration = Duration::from_millis(500);

/// Says what [`leave`] would do to a node that is still a member. Returns `None` if the node is known to be none, or if
/// `leave` would fail anyway.
pub async fn harm_of_leaving(config: &Config, insecure: bool) -> Option<String> {
    let (findings, authenticator) = match recover::inspect_with_authenticator(config) {
        Ok(found) => found,
        Err(
            RecoverError::Identity(IdentityError::Absent { .. }) | RecoverError::Running { .. },
        ) => {
            return None;
        }
        Err(error) => return Some(format!("this node may still be a member ({error})")),
    };
    let Findings { node, fleet, id, members, .. } = &findings;
    if members.iter().all(|it| it.id != *id) || has_stored_removal(config) {
        return None;
    }
    if members.len() == 1 {
        return Some(format!(
            "{node} is the last member of fleet `{fleet}`, so this would delete the document, its history and the CA"
        ));
    }
    let channels = channels(config, insecure, authenticator);
    if let Ok(channels) = channels
        && is_removed_according_to_directors(&channels, &findings).await
    {
        return None;
    }
    Some(format!(
        "{node} is still a member of fleet `{fleet}`, which would wait for it until you run `lvsctl node remove {node}`"
    ))
}

fn has_stored_removal(config: &Config) -> bool {
    let identity = Identity::load(&config.data_dir, &config.name).ok();
    let stored = identity.zip(recover::last_state(config).ok());
    stored.is_some_and(|(identity, (_, state))| {
        stored_removal(&config.data_dir, &identity, &state).is_some()
    })
}

/// A node that was stopped before its removal, or before the fleet's recovery, has no record of that.
async fn is_removed_according_to_directors(channels: &Channels, findings: &Findings) -> bool {
    let Findings { fleet, id, epoch, members, .. } = findings;
    let request = &GreetRequest { fleet: fleet.clone(), id: id.0, incarnation: 0, epoch: *epoch };
    let directors = members.iter().filter(|it| it.id != *id && it.is_director());
    let verdicts = directors.map(|member| async move {
        let mut peer = channels.peer_client(member);
        let response = timeout(REPORT_TIMEOUT, peer.greet(request.clone())).await.ok()?.ok()?;
        Some(response.get_ref().verdict())
    });
    let verdicts = join_all(verdicts).await;
    verdicts.iter().flatten().any(|it| matches!(it, Verdict::Removed | Verdict::Superseded))
}

fn channels(
    config: &Config,
    insecure: bool,
    authenticator: Authenticator,
) -> Result<Channels, BootstrapError> {
    let insecure = insecure || (config.tls.is_none() && !KeyStore::exists_in(&config.data_dir));
    let connector = Connector::new(bootstrap::credentials(config, insecure)?);
    Ok(Channels::new(connector.with_authenticator(authenticator)))
}

/// Removes all kernel state that lvsmesh owns, then deletes the identity and the Raft log. Meant to run after the node
/// was removed from the fleet. A node that is still a member is first reported as out of service.
///
/// # Errors
///
/// If an agent is still running, or some kernel state cannot be removed. The identity and the record of the remaining
/// kernel state are then kept.
pub async fn leave(config: &Config, insecure: bool) -> Result<(), BootstrapError> {
    let log = take_out_of_service(config, insecure, "its agent has left the fleet").await?;
    Identity::remove(&config.data_dir)?;
    KeyStore::remove_all(&config.data_dir)?;
    super::rejoin_token::store(&config.data_dir, None)?;
    remove_if_exists(crate::node::spare_records::spares_path(&config.data_dir))?;
    remove_if_exists(crate::config::derived_keys_path(&config.data_dir))?;
    drop(log);
    remove_if_exists(log_path(&config.data_dir))
}

/// Reports this machine as out of service, then removes all kernel state that lvsmesh owns.
///
/// # Errors
///
/// If an agent is still running, or some kernel state cannot be removed. The record of the remaining state is then
/// kept.
pub async fn withdraw(config: &Config, insecure: bool) -> Result<(), BootstrapError> {
    take_out_of_service(config, insecure, "it was taken out of service with `lvs-agent withdraw`")
        .await
        .map(drop)
}

/// Reports this machine as out of service and removes its kernel state. Returns the open Raft log, whose lock prevents
/// an agent from starting. A corrupt log is not an error.
async fn take_out_of_service(
    config: &Config,
    insecure: bool,
    fault: &str,
) -> Result<Option<RedbStore>, BootstrapError> {
    // Errors are ignored here: a running agent is detected below, and an unreadable log has no members to notify.
    if let Ok((findings, authenticator)) = recover::inspect_with_authenticator(config) {
        report_out_of_service(config, insecure, &findings, authenticator, fault).await;
    }
    let log = match RedbStore::open(&log_path(&config.data_dir)) {
        Ok(log) => Some(log),
        Err(StoreError::InUse { .. }) => {
            return Err(BootstrapError::Running { dir: config.data_dir.clone() });
        }
        Err(_) => None,
    };
    // The router must stop sending packets before the IPVS table is removed.
    let addresses = Addresses::open()?;
    let [local, spare, _] = dummy_devices::read(&addresses).await?;
    if !spare.is_empty() {
        dummy_devices::assign(&addresses, &[local, [].into(), [].into()]).await?;
        sleep(PROPAGATION_DELAY).await;
    }
    dummy_devices::remove(&addresses).await?;
    let mut kernel = Linux::open()?;
    let record = OwnerRecord::in_data_dir(&config.data_dir).with_fallback_dir(&config.run_dir);
    let mut leftovers = reconcile::teardown(&mut kernel, &record).await?;
    leftovers.extend(lvsmesh_kernel::routing::withdraw().await);
    leftovers.extend(ExclusionTable::default().block_vips(&BlockedVips::new()).await);
    if !leftovers.is_empty() {
        return Err(BootstrapError::Left(leftovers));
    }
    // An agent that died together with its guard may have left an egress filter behind. The filter would block
    // announcements by any program that uses the VIPs later.
    lease::remove_egress_filters().map_err(BootstrapError::Gate)?;
    Ok(log)
}

/// Reports this real server as out of service to the first director that responds. The directors then stop sending it
/// traffic.
async fn report_out_of_service(
    config: &Config,
    insecure: bool,
    findings: &Findings,
    authenticator: Authenticator,
    fault: &str,
) {
    if !findings.members.iter().any(|it| it.id == findings.id && it.is_real_server()) {
        return;
    }
    let channels = match channels(config, insecure, authenticator) {
        Ok(channels) => channels,
        Err(error) => {
            tracing::warn!(%error, "cannot notify the fleet that this real server is out of service");
            return;
        }
    };
    let fault = Some(fault.to_owned());
    let readiness = Readiness { node: findings.id, digest: 0, fault, items: None };
    let mut failures = Vec::new();
    for member in findings.members.iter().filter(|it| it.id != findings.id && it.is_director()) {
        let message =
            ReportRequest { readiness: Some((&readiness).into()), ..ReportRequest::default() };
        let mut request = Request::new(message);
        request.set_timeout(REPORT_TIMEOUT);
        match channels.peer_client(member).report(request).await {
            Ok(_) => {
                sleep(PROPAGATION_DELAY).await;
                return;
            }
            // The node was already removed, which is the intended order.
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
