//! Publishes services to the registries in `fleet.publish`. Runs on the leader, or without a quorum on each holder,
//! for its own services. Each registry type has a module under `service_registration/`.
//!
//! [`lvsmesh_core::service_registration`] computes the desired entries, and this module reconciles each registry with
//! them. Each registry has its own task, so a slow registry blocks nothing else.

mod consul;
mod dns;
mod etcd;
mod registry_client;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::document::secrets::{self, redact_urls};
use lvsmesh_core::model::{self, Publication};
use lvsmesh_core::service_registration::{Ledger, desired_entries};
use lvsmesh_core::state::State;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::external_clients::delivery_failures::{ClearOnDrop, DeliveryFailures};
use crate::external_clients::secret_files::Secrets;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::Observer;
use crate::fleet::sets::set_authority::{Scope, SetAuthority};
use crate::lease::LeaseStatus;
use crate::raft::{Applied, RaftStatus};
use consul::Consul;
use dns::Dns;
use etcd::Etcd;
use registry_client::{ChangeOutcome, Registry};

/// Changes within this interval are published together.
const MIN_PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// Delay after the first failure. Doubles with each further failure, up to the renewal interval.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);

/// Maximum time spent deleting the fleet's entries from a registry that was removed from the document.
const DEREGISTER_TIMEOUT: Duration = Duration::from_mins(10);

/// Publishes services to registries until `shutdown` is cancelled. Entries are left in place for the next leader.
pub(crate) async fn run(
    fleet: FleetHandle,
    observer: Observer,
    failures: DeliveryFailures,
    secrets: Secrets,
    shutdown: CancellationToken,
) {
    let context =
        RegistryContext { observer, failures, secrets, authority: fleet.serving.authority() };
    let roles = Roles {
        raft_status: fleet.raft.status.clone(),
        lease_status: fleet.lease.status.clone(),
        authority: fleet.serving.authority(),
    };
    let state = fleet.serving.subscribe();
    shutdown
        .run_until_cancelled(run_while_leader_or_leaderless_holder(roles, || {
            supervise_publishers(state.clone(), context.clone())
        }))
        .await;
}

/// Handles shared by all registry tasks.
#[derive(Clone, Debug)]
struct RegistryContext {
    observer: Observer,
    failures: DeliveryFailures,
    secrets: Secrets,
    authority: watch::Receiver<SetAuthority>,
}

/// The channels that decide whether this node publishes.
struct Roles {
    raft_status: watch::Receiver<RaftStatus>,
    lease_status: watch::Receiver<LeaseStatus>,
    authority: watch::Receiver<SetAuthority>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Active,
    Inactive,
}

/// Runs `controller` whenever this node is the leader or holds a set without one, and drops it otherwise.
/// Returns when `controller` does, or when Raft or the lease thread has stopped.
async fn run_while_leader_or_leaderless_holder<F: Future<Output = ()>>(
    mut roles: Roles,
    controller: impl Fn() -> F,
) {
    while wait_for_activity(&mut roles, Activity::Active).await {
        let deactivated = wait_for_activity(&mut roles, Activity::Inactive);
        tokio::select! {
            biased;
            is_open = deactivated => if !is_open { return },
            () = controller() => return,
        }
    }
}

/// Waits until this node is `Active` or `Inactive`, as `expected`. Active means that it is the leader, holds the
/// default set without a lease, or holds a named set without a leader. Returns `false` if a channel closes first.
async fn wait_for_activity(roles: &mut Roles, expected: Activity) -> bool {
    let Roles { raft_status, lease_status, authority } = roles;
    loop {
        let is_leader = raft_status.borrow_and_update().settled;
        let holds_without_lease = lease_status.borrow_and_update().unleased.is_some();
        let is_detached = authority.borrow_and_update().is_detached_holder;
        let activity = if is_leader || holds_without_lease || is_detached {
            Activity::Active
        } else {
            Activity::Inactive
        };
        if activity == expected {
            return true;
        }
        let changed = tokio::select! {
            changed = raft_status.changed() => changed,
            changed = lease_status.changed() => changed,
            changed = authority.changed() => changed,
        };
        if changed.is_err() {
            return false;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Publish,
    /// The registry was removed from the document, so the task deletes the fleet's entries.
    Deregister,
}

struct RegistryTask {
    publication: Publication,
    mode: Mode,
    task: AbortHandle,
}

/// Keeps one task running for each registry. Returns when the `state` channel closes.
async fn supervise_publishers(mut state: watch::Receiver<Applied>, context: RegistryContext) {
    let failures = ClearOnDrop(context.failures.clone());
    failures.0.retain(|_| false);
    let mut tasks = JoinSet::new();
    let mut running: Vec<RegistryTask> = Vec::new();
    state.mark_changed();
    while state.changed().await.is_ok() {
        let current = Arc::clone(&state.borrow_and_update().state);
        let desired = &current.document().fleet.publish;
        let mut start = |publication: &Publication, mode| {
            let publisher = Publisher {
                publication: publication.clone(),
                fleet_name: current.document().fleet.name.clone(),
                mode,
                state: state.clone(),
                context: context.clone(),
            };
            let task = tasks.spawn(publisher.run());
            RegistryTask { publication: publication.clone(), mode, task }
        };
        let mut kept = Vec::new();
        for existing in running {
            // A new task for the same registry adopts the entries that are already there.
            let has_successor = desired
                .iter()
                .any(|new| new.registry.may_be_same_as(&existing.publication.registry));
            let keep = match existing.mode {
                Mode::Publish => desired.contains(&existing.publication),
                Mode::Deregister => !has_successor,
            };
            if keep {
                kept.push(existing);
                continue;
            }
            existing.task.abort();
            if existing.mode == Mode::Publish && !has_successor {
                kept.push(start(&existing.publication, Mode::Deregister));
            }
        }
        for publication in desired {
            if !kept.iter().any(|existing| existing.publication == *publication) {
                kept.push(start(publication, Mode::Publish));
            }
        }
        running = kept;
        let registry_names: Vec<String> = running
            .iter()
            .map(|existing| secrets::registry_name(&existing.publication.registry))
            .collect();
        failures.0.retain(|registry_name| registry_names.iter().any(|name| name == registry_name));
        // Reap aborted tasks.
        while tasks.try_join_next().is_some() {}
    }
}

/// Publishes the fleet's services to one registry.
struct Publisher {
    publication: Publication,
    /// Identifies the fleet's own entries in the registry.
    fleet_name: String,
    mode: Mode,
    state: watch::Receiver<Applied>,
    context: RegistryContext,
}

impl Publisher {
    async fn run(self) {
        let Publication { registry, ttl, .. } = self.publication.clone();
        let (secrets, fleet) = (self.context.secrets.clone(), self.fleet_name.clone());
        match &registry {
            model::Registry::Consul(agent) => self.publish(Consul::new(agent, ttl, &secrets)).await,
            model::Registry::Dns(zone) => self.publish(Dns::new(zone, ttl, fleet, &secrets)).await,
            model::Registry::Etcd(source) => self.publish(Etcd::new(source, ttl, &secrets)).await,
        }
    }

    /// Publishes until the `state` channel closes. When deregistering, returns once the entries are deleted or the
    /// timeout expires.
    async fn publish(mut self, registry: impl Registry) {
        if self.mode == Mode::Deregister {
            drop(timeout(DEREGISTER_TIMEOUT, self.sync_with_retry(registry)).await);
            let registry_name = secrets::registry_name(&self.publication.registry);
            self.context.failures.record_success(&registry_name);
        } else {
            self.sync_with_retry(registry).await;
        }
    }

    async fn sync_with_retry(&mut self, mut registry: impl Registry) {
        let registry_name = secrets::registry_name(&self.publication.registry);
        let mut backoff = INITIAL_BACKOFF;
        while let Err(error) = self.sync_until_error(&mut registry, &mut backoff).await {
            let reason = redact_urls(&error.to_string());
            if self.context.failures.record_failure(&registry_name, &reason) {
                tracing::warn!(place = %registry_name, reason, "cannot publish services, retrying");
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(self.publication.ttl / 3);
        }
    }

    /// Keeps the registry in sync with the desired entries, until a request fails.
    async fn sync_until_error<R: Registry>(
        &mut self,
        registry: &mut R,
        backoff: &mut Duration,
    ) -> Result<(), R::Error> {
        let mut ledger = Ledger::default();
        loop {
            let authority = self.context.authority.borrow_and_update().clone();
            let mut observed = registry.list_entries().await?;
            let scope = authority.scope(self.state.borrow().state.document());
            observed.retain(|entry| {
                entry.fleet == self.fleet_name && scope.has_service(&entry.service)
            });
            if self.mode == Mode::Publish && !registry.renew(&observed).await? {
                ledger = Ledger::default();
            }
            ledger.record_observed(observed);
            let renew_at = Instant::now() + self.publication.ttl / 3;
            while Instant::now() < renew_at {
                let rejected_count = self.apply_changes(registry, &mut ledger, &scope).await?;
                *backoff = INITIAL_BACKOFF;
                if self.mode == Mode::Deregister && rejected_count == 0 {
                    return Ok(());
                }
                let min_interval = sleep(MIN_PUBLISH_INTERVAL);
                tokio::select! {
                    changed = self.state.changed() => if changed.is_err() { return Ok(()) },
                    // Another holder may have changed the entries, so publish them all again.
                    Ok(()) = self.context.authority.changed() => {
                        ledger = Ledger::default();
                        break;
                    }
                    () = sleep_until(renew_at) => {}
                }
                min_interval.await;
            }
        }
    }

    /// Applies the differences between desired and published entries. Returns the number of services that the registry
    /// rejected.
    async fn apply_changes<R: Registry>(
        &mut self,
        registry: &mut R,
        ledger: &mut Ledger,
        scope: &Scope,
    ) -> Result<usize, R::Error> {
        let state: Arc<State> = Arc::clone(&self.state.borrow_and_update().state);
        let mut desired = if self.mode == Mode::Deregister {
            BTreeMap::new()
        } else {
            desired_entries(&state, &self.context.observer.verdict_facts(&state), &self.publication)
        };
        desired.retain(|entry, _| scope.has_service(&entry.service));
        let registry_name = secrets::registry_name(&self.publication.registry);
        let mut rejections = Vec::new();
        for (service, change) in ledger.changes(&desired) {
            let (put, gone) = (change.put.len(), change.gone.len());
            match registry.apply_change(&change).await? {
                ChangeOutcome::Applied => {
                    ledger.record_applied(change);
                    tracing::debug!(place = %registry_name, service, put, gone, "published");
                }
                ChangeOutcome::Rejected(reason) => {
                    rejections
                        .push(format!("service `{service}`: {}", redact_urls(&reason.to_string())));
                }
            }
        }
        let Some(first) = rejections.first() else {
            self.context.failures.record_success(&registry_name);
            return Ok(0);
        };
        let more = match rejections.len() - 1 {
            0 => String::new(),
            more => format!("; and {more} more services"),
        };
        if self.context.failures.record_failure(&registry_name, &format!("{first}{more}")) {
            for reason in &rejections {
                tracing::warn!(place = %registry_name, reason, "cannot publish a service, retrying");
            }
        }
        Ok(rejections.len())
    }
}
