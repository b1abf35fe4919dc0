//! Publishes services where `fleet.publish` says: on the leader, and on a director that holds the VIPs without a majority. Each kind of registry is a file below
//! `publishing/`.
//!
//! *In*: the state, and what a registry has of this fleet. *Out*: what it should have. [`lvsmesh_core::service_registration`] says what that is. Each registry has a task
//! of its own, and nobody waits for any of them.

mod consul;
mod dns;
mod etcd;
mod registry_client;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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
use crate::fleet::local_service_health::Observer;
use crate::lease::LeaseStatus;
use crate::raft::{Applied, RaftStatus};
use consul::Consul;
use dns::Dns;
use etcd::Etcd;
use registry_client::Registry;

/// Changes that follow one another sooner are published as one.
const PACE: Duration = Duration::from_secs(1);

/// After a failure; then twice as long each time, up to the other.
const REST: Duration = Duration::from_secs(1);
const MOST_REST: Duration = Duration::from_secs(60);

/// How long a registry that the document names no more is asked to forget the fleet.
const FAREWELL: Duration = Duration::from_secs(600);

/// Runs until `shutdown` is cancelled. What is published then stays: another leader goes on with it.
pub async fn run(
    fleet: FleetHandle,
    observer: Observer,
    troubles: DeliveryFailures,
    secrets: Secrets,
    shutdown: CancellationToken,
) {
    let means = RegistryContext { observer, troubles, secrets };
    let (status, outlook) = (fleet.raft.status.clone(), fleet.lease.outlook.clone());
    let state = fleet.serving.subscribe();
    shutdown
        .run_until_cancelled(while_speaking(status, outlook, || lead(state.clone(), means.clone())))
        .await;
}

/// Handles that every registry's task needs, besides the state.
#[derive(Clone, Debug)]
struct RegistryContext {
    observer: Observer,
    troubles: DeliveryFailures,
    secrets: Secrets,
}

/// Starts `duty` whenever this node has begun to speak for the fleet, and drops it when it no longer does. Returns when the duty does, or when Raft or
/// the lease thread has ended.
async fn while_speaking<F: Future<Output = ()>>(
    mut status: watch::Receiver<RaftStatus>,
    mut outlook: watch::Receiver<LeaseStatus>,
    duty: impl Fn() -> F,
) {
    while turns(&mut status, &mut outlook, true).await {
        tokio::select! {
            biased;
            goes_on = turns(&mut status, &mut outlook, false) => if !goes_on { return },
            () = duty() => return,
        }
    }
}

/// Waits until this node speaks for the fleet, or no longer does; false if that will never be.
async fn turns(
    status: &mut watch::Receiver<RaftStatus>,
    outlook: &mut watch::Receiver<LeaseStatus>,
    speaks: bool,
) -> bool {
    loop {
        let leads = status.borrow_and_update().settled;
        let holds_alone = outlook.borrow_and_update().unleased.is_some();
        if (leads || holds_alone) == speaks {
            return true;
        }
        let changed = tokio::select! {
            changed = status.changed() => changed,
            changed = outlook.changed() => changed,
        };
        if changed.is_err() {
            return false;
        }
    }
}

/// The task of one registry.
struct Running {
    publication: Publication,
    /// The document names it no more, and what is published there is taken out.
    leaving: bool,
    task: AbortHandle,
}

/// Keeps one task for each registry. Returns when the state will never change again.
async fn lead(mut state: watch::Receiver<Applied>, means: RegistryContext) {
    let troubles = ClearOnDrop(means.troubles.clone());
    troubles.0.forget(|_| false);
    let mut tasks = JoinSet::new();
    let mut running: Vec<Running> = Vec::new();
    state.mark_changed();
    while state.changed().await.is_ok() {
        let now = Arc::clone(&state.borrow_and_update().state);
        let wanted = &now.document().fleet.publish;
        let mut start = |publication: &Publication, leaving| {
            let publisher = Publisher {
                publication: publication.clone(),
                fleet: now.document().fleet.name.clone(),
                leaving,
                state: state.clone(),
                means: means.clone(),
            };
            let task = tasks.spawn(publisher.run());
            Running { publication: publication.clone(), leaving, task }
        };
        let mut kept = Vec::new();
        for one in running {
            // Whoever comes to the same place finds what was published there, and goes on with it.
            let follows =
                wanted.iter().any(|new| new.registry.may_be_same_as(&one.publication.registry));
            let stays = if one.leaving { !follows } else { wanted.contains(&one.publication) };
            if stays {
                kept.push(one);
                continue;
            }
            one.task.abort();
            if !one.leaving && !follows {
                kept.push(start(&one.publication, true));
            }
        }
        for publication in wanted {
            if !kept.iter().any(|one| one.publication == *publication) {
                kept.push(start(publication, false));
            }
        }
        running = kept;
        let places: Vec<String> =
            running.iter().map(|one| one.publication.registry.description()).collect();
        troubles.0.forget(|place| places.iter().any(|known| known == place));
        // Aborted tasks are only collected.
        while tasks.try_join_next().is_some() {}
    }
}

/// Publishes in one registry.
struct Publisher {
    publication: Publication,
    /// Whose entries are its own.
    fleet: String,
    leaving: bool,
    state: watch::Receiver<Applied>,
    means: RegistryContext,
}

impl Publisher {
    async fn run(self) {
        let Publication { registry, ttl, .. } = self.publication.clone();
        let (secrets, fleet) = (self.means.secrets.clone(), self.fleet.clone());
        match &registry {
            model::Registry::Consul(agent) => self.publish(Consul::new(agent, ttl, &secrets)).await,
            model::Registry::Dns(zone) => self.publish(Dns::new(zone, ttl, fleet, &secrets)).await,
            model::Registry::Etcd(source) => self.publish(Etcd::new(source, ttl, &secrets)).await,
        }
    }

    /// Returns when nothing is left to do: the registry has forgotten the fleet, or will not, or the state will never change again.
    async fn publish(mut self, registry: impl Registry) {
        if self.leaving {
            drop(timeout(FAREWELL, self.keep_on(registry)).await);
            self.means.troubles.delivered(&self.publication.registry.description());
        } else {
            self.keep_on(registry).await;
        }
    }

    async fn keep_on(&mut self, mut registry: impl Registry) {
        let place = self.publication.registry.description();
        let mut rest = REST;
        while let Err(reason) = self.keep(&mut registry, &mut rest).await {
            if self.means.troubles.failed(&place, &reason) {
                tracing::warn!(%place, reason, "cannot publish services, retrying");
            }
            sleep(rest).await;
            rest = (rest * 2).min(MOST_REST);
        }
    }

    /// Keeps the registry as it should be, until it does not answer.
    async fn keep(
        &mut self,
        registry: &mut impl Registry,
        rest: &mut Duration,
    ) -> Result<(), String> {
        let mut ledger = Ledger::default();
        loop {
            let mut there = registry.entries().await?;
            there.retain(|entry| entry.fleet == self.fleet);
            if !self.leaving && !registry.renew(&there).await? {
                ledger = Ledger::default();
            }
            ledger.record_observed(there);
            let due = Instant::now() + self.publication.ttl / 3;
            while Instant::now() < due {
                let refused = self.change(registry, &mut ledger).await?;
                *rest = REST;
                if self.leaving && refused == 0 {
                    return Ok(());
                }
                let timeouts = sleep(PACE);
                tokio::select! {
                    changed = self.state.changed() => if changed.is_err() { return Ok(()) },
                    () = sleep_until(due) => {}
                }
                timeouts.await;
            }
        }
    }

    /// Changes what differs. Returns how many services the registry did not take.
    async fn change(
        &mut self,
        registry: &mut impl Registry,
        ledger: &mut Ledger,
    ) -> Result<usize, String> {
        let state: Arc<State> = Arc::clone(&self.state.borrow_and_update().state);
        let wanted = if self.leaving {
            BTreeMap::new()
        } else {
            desired_entries(&state, &self.means.observer.verdict_facts(&state), &self.publication)
        };
        let place = self.publication.registry.description();
        let mut refused = Vec::new();
        for (service, change) in ledger.changes(&wanted) {
            let (put, gone) = (change.put.len(), change.gone.len());
            match registry.change(&change).await? {
                Ok(()) => {
                    ledger.record_applied(change);
                    tracing::debug!(%place, service, put, gone, "published");
                }
                Err(reason) => refused.push(format!("service `{service}`: {reason}")),
            }
        }
        let Some(first) = refused.first() else {
            self.means.troubles.delivered(&place);
            return Ok(0);
        };
        let more = match refused.len() - 1 {
            0 => String::new(),
            more => format!("; and {more} more services"),
        };
        if self.means.troubles.failed(&place, &format!("{first}{more}")) {
            for reason in &refused {
                tracing::warn!(%place, reason, "cannot publish a service, retrying");
            }
        }
        Ok(refused.len())
    }
}
