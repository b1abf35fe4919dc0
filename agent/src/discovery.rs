//! Service discovery: the leader, or else a holder, fetches the real servers of pools that have no static list. Each
//! source type has a module under `discovery/`.
//!
//! A source only fetches, and [`lvsmesh_core::discovery`] interprets the result. Changes are proposed as
//! [`Command::Discovered`].

mod bridges;
mod consul;
mod dns;
mod etcd;
mod file;
pub(crate) mod file_digests;
mod file_watcher;
mod http;
mod kubernetes;
mod local_results;
mod nacos;
pub(crate) mod push_queue;
mod push_source;
mod real_server_connections;
pub(crate) mod removals;
mod source;
#[cfg(test)]
mod tests;
mod vip_tests;
pub(crate) mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::{Command, Discovered, SourceStatus};
use lvsmesh_core::discovery::last_reported_unhealthy;
use lvsmesh_core::discovery::{
    RecentAnswers, Safeguards, Warnings, drain_for_maintenance, filter_usable_real_servers,
};
use lvsmesh_core::document::secrets::redact_urls;
use lvsmesh_core::kernel_target::{discovery_pause, servers_awaiting_setup, servers_still_needed};
use lvsmesh_core::model::text::shorten_message;
use lvsmesh_core::model::{Discovery, Guard, PoolSource, RealServer};
use lvsmesh_core::state::State;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::vip_probe::ProbeChannels;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::fleet::changes::leader_task::{self, Proposer};
use crate::discovery::push_queue::PushQueues;
use crate::discovery::warnings::SourceWarnings;
use crate::external_clients::secret_files::Secrets;
use crate::fleet::changes::served_state::{Observer, ServedState};
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::passing_servers::PassingServers;
use crate::health::on_demand::OnDemandChecks;
use crate::raft::Applied;
use bridges::Bridges;
use consul::{Consul, ConsulConnections};
use dns::Dns;
use etcd::Etcd;
use file::File;
use http::Http;
use kubernetes::Kubernetes;
use nacos::Nacos;
use push_source::Push;
use real_server_connections::{ConnectionTracker, IpvsTracker};
use source::Source;
use vip_tests::VipTester;

/// Delay after a failed proposal. The source is then queried again, because its result may have changed.
const PROPOSAL_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Changes within this interval are coalesced, because each proposal is a log entry with all of the pool's real
/// servers.
const MIN_PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);

/// Handles shared by all source tasks.
#[derive(Clone, Debug)]
struct SourceContext<U> {
    warnings: SourceWarnings,
    secrets: Secrets,
    consul_connections: ConsulConnections,
    push_queues: PushQueues,
    passing: PassingServers,
    checks: OnDemandChecks,
    connection_tracker: U,
    /// Sockets for the tests of new real servers at the VIP. `None` leaves those out.
    vip_sockets: Option<Arc<ProbeChannels>>,
}

/// Runs the pools' discovery sources while this node is the leader or a holder, until `shutdown` is cancelled. `checks`
/// probes the real servers that keep serving after they have left their source.
pub(crate) async fn run(
    fleet: FleetHandle,
    warnings: SourceWarnings,
    push_queues: PushQueues,
    secrets: Secrets,
    checks: OnDemandChecks,
    shutdown: CancellationToken,
) {
    let context = SourceContext {
        warnings,
        secrets,
        consul_connections: ConsulConnections::default(),
        push_queues,
        passing: fleet.serving.passing.clone(),
        checks,
        connection_tracker: IpvsTracker::new(fleet.clone()),
        vip_sockets: Some(Arc::default()),
    };
    let (fleet, context) = (&fleet, &context);
    let discover = |serving: ServedState, state: watch::Receiver<Applied>| async move {
        local_results::take_over(fleet).await;
        let mut rechecks = serving.rechecks.subscribe();
        loop {
            let observer = Observer::new(serving.clone(), rechecks.clone());
            tokio::select! {
                biased;
                Ok(()) = rechecks.changed() => serving.refresh(),
                () = supervise_sources(observer, state.clone(), context.clone()) => return,
            }
        }
    };
    tokio::select! {
        () = leader_task::run_while_leader_or_any_holder(fleet.serving.clone(), shutdown, discover) => {}
        () = local_results::follow_holder(fleet) => {}
    }
}

/// Clears the warnings when this node stops reading the sources.
struct ClearOnDrop(SourceWarnings);

impl Drop for ClearOnDrop {
    fn drop(&mut self) {
        self.0.retain(|_| false);
    }
}

/// Keeps one task running for each pool that uses discovery. Returns when the `state` channel closes.
async fn supervise_sources<P: Proposer, U: ConnectionTracker>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    context: SourceContext<U>,
) {
    let _clear = ClearOnDrop(context.warnings.clone());
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<String, (SourceConfig, AbortHandle)> = BTreeMap::new();
    state.mark_changed();
    while state.changed().await.is_ok() {
        let desired = source_configs(&state.borrow_and_update().state);
        running.retain(|pool, (config, task)| {
            let is_unchanged = desired.get(pool) == Some(config);
            if !is_unchanged {
                task.abort();
            }
            is_unchanged
        });
        context.warnings.retain(|pool| running.contains_key(pool));
        for (pool, config) in desired {
            if running.contains_key(&pool) {
                continue;
            }
            let safeguards = Safeguards::new(config.1);
            let (proposer, state, context) = (proposer.clone(), state.clone(), context.clone());
            let bridges = Bridges::new(&pool, &config.0, context.checks.clone());
            let syncer = PoolSyncer {
                pool: pool.clone(),
                source: config.0.clone(),
                safeguards,
                bridges,
                vip_tester: VipTester::new(context.vip_sockets.clone()),
                in_maintenance: BTreeSet::new(),
                proposer,
                state,
                context,
            };
            let task = tasks.spawn(run_source(syncer));
            running.insert(pool, (config, task));
        }
        // Reap aborted tasks.
        while tasks.try_join_next().is_some() {}
    }
}

/// A pool's discovery source and its safeguards.
type SourceConfig = (Discovery, Guard);

fn source_configs(state: &State) -> BTreeMap<String, SourceConfig> {
    let pools = state.document().pools.iter();
    let configs = pools.filter_map(|pool| match &pool.source {
        PoolSource::Discovery(source) => Some((pool.name.clone(), (source.clone(), pool.guard))),
        PoolSource::Listed(_) => None,
    });
    configs.collect()
}

/// Runs a pool's discovery source forever. Each source type implements [`Source`] and has a match arm here.
async fn run_source<P: Proposer, U: ConnectionTracker>(syncer: PoolSyncer<P, U>) {
    let secrets = syncer.context.secrets.clone();
    match &syncer.source.clone() {
        Discovery::File(source) => syncer.run(File::new(source)).await,
        Discovery::Dns(source) => {
            let recent =
                syncer.state.borrow().state.discovered(&syncer.pool).map(RecentAnswers::from_pool);
            syncer.run(Dns::new(source).with_recent_answers(recent.unwrap_or_default())).await;
        }
        Discovery::Http(source) => syncer.run(Http::new(source, &secrets)).await,
        Discovery::Consul(source) => {
            let source = Consul::new(source, &secrets, &syncer.context.consul_connections);
            syncer.run(source).await;
        }
        Discovery::Etcd(source) => syncer.run(Etcd::new(source, &secrets)).await,
        Discovery::Kubernetes(source) => syncer.run(Kubernetes::new(source, &secrets)).await,
        Discovery::Nacos(source) => syncer.run(Nacos::new(source, &secrets)).await,
        Discovery::Push => {
            let source = Push::new(&syncer.context.push_queues, &syncer.pool);
            syncer.run(source).await;
        }
    }
}

/// Syncs one pool from its discovery source into the Raft log.
struct PoolSyncer<P, U> {
    pool: String,
    source: Discovery,
    safeguards: Safeguards,
    bridges: Bridges,
    vip_tester: VipTester,
    /// The servers that were in maintenance mode when the source last responded.
    in_maintenance: BTreeSet<SocketAddr>,
    proposer: P,
    state: watch::Receiver<Applied>,
    context: SourceContext<U>,
}

impl<P: Proposer, U: ConnectionTracker> PoolSyncer<P, U> {
    async fn run(mut self, mut source: impl Source) {
        let started_at = Instant::now();
        loop {
            let (result, unhealthy, mut warnings) = match source.snapshot().await {
                Ok(_) if source.is_certainly_empty() => {
                    let (reason, gone) = self.interpret_empty_service();
                    (Err(reason.to_owned()), gone, Warnings::default())
                }
                Ok(found) => {
                    let warnings = found.warnings();
                    self.in_maintenance = found.in_maintenance;
                    (Ok(found.real_servers), found.unhealthy, warnings)
                }
                Err(error) => {
                    let reason = shorten_message(redact_urls(&error.to_string()));
                    (Err(reason), BTreeSet::new(), Warnings::default())
                }
            };
            let (result, unusable) =
                filter_usable_real_servers(result, self.state.borrow().state.document());
            warnings.extend(unusable);
            let mut due = pin!(source.wait_until_due());
            let mut next_snapshot_at = Instant::now();
            // Re-evaluate the same result, because the safeguards depend on elapsed time.
            loop {
                let now = Mono(nanos(started_at.elapsed()));
                match self.propose_if_changed(result.clone(), &unhealthy, &warnings, now).await {
                    Ok((changed, reevaluate_at)) => {
                        if changed {
                            next_snapshot_at = Instant::now() + MIN_PROPOSAL_INTERVAL;
                        }
                        let reevaluate_at = reevaluate_at.map(|reevaluate_at| {
                            started_at + Duration::from_nanos(reevaluate_at.0)
                        });
                        tokio::select! {
                            () = &mut due => break,
                            () = sleep_until(reevaluate_at.unwrap_or(started_at)), if reevaluate_at.is_some() => {}
                        }
                    }
                    Err(error) => {
                        let pool = &self.pool;
                        tracing::debug!(%pool, %error, "cannot commit a discovery result, retrying");
                        next_snapshot_at = Instant::now() + PROPOSAL_RETRY_DELAY;
                        break;
                    }
                }
            }
            sleep_until(next_snapshot_at).await;
        }
    }

    /// Removes the servers that wait for the log, so that they replace none that serves. Returns a warning about them.
    fn withhold_unprepared(&self, result: &mut Result<Vec<RealServer>, String>) -> Option<String> {
        let (state, found) = (self.state.borrow().state.clone(), result.as_mut().ok()?);
        let waiting = servers_awaiting_setup(&state, &self.pool, found);
        let more = if waiting.len() > 1 {
            format!(" and {} more", waiting.len() - 1)
        } else {
            String::new()
        };
        let warning =
            format!("no agent can set up {}{more} until there is a leader", waiting.first()?);
        found.retain(|it| !waiting.contains(&it.socket_addr()));
        if found.is_empty() {
            *result = Err(warning.clone());
        }
        Some(warning)
    }

    /// Applies the safeguards to a discovery result and proposes any change. Returns whether the pool changed, and when
    /// to re-evaluate the result.
    async fn propose_if_changed(
        &mut self,
        mut result: Result<Vec<RealServer>, String>,
        unhealthy: &BTreeSet<SocketAddr>,
        source_warnings: &Warnings,
        now: Mono,
    ) -> Result<(bool, Option<Mono>), String> {
        let is_local = !self.proposer.is_replicating();
        if is_local && discovery_pause(&self.state.borrow().state, &self.pool, true).is_some() {
            return Ok((false, Some(now.after(MIN_PROPOSAL_INTERVAL))));
        }
        let withheld = if is_local { self.withhold_unprepared(&mut result) } else { None };
        let in_use = if self.safeguards.is_draining() {
            self.context.connection_tracker.real_servers_in_use(&self.pool).await
        } else {
            None
        };
        let state = self.state.borrow().state.clone();
        let configured = state.document().pool(&self.pool).map(|it| &it.source);
        if !matches!(configured, Some(PoolSource::Discovery(it)) if *it == self.source) {
            // The result would pass for one of the new source. Retry, in case that change is undone at once.
            return Err("the pool's source has changed".to_owned());
        }
        let (pool, previous) = (&self.pool, state.discovered(&self.pool));
        let mut unhealthy =
            last_reported_unhealthy(result.as_deref().unwrap_or_default(), unhealthy, previous);
        let current = previous.map_or(&[][..], |it| &it.real_servers);
        self.bridges.record_listed(result.as_deref().unwrap_or_default(), current);
        let mut bridging = BTreeSet::new();
        let still_needed = |listed: &[RealServer], retiring: &[RealServer]| {
            let has_passed = |address| self.context.passing.contains(pool, address);
            let unusable = &unhealthy | &self.in_maintenance;
            let mut needed =
                servers_still_needed(&state, pool, listed, retiring, &unusable, has_passed);
            let listed: BTreeSet<SocketAddr> = listed.iter().map(RealServer::socket_addr).collect();
            needed.retain(|it| listed.contains(it) || self.bridges.allows(*it));
            bridging = &needed - &listed;
            needed
        };
        let mut outcome =
            self.safeguards.evaluate(pool, result, previous, in_use.as_ref(), still_needed, now);
        drain_for_maintenance(
            &mut outcome.discovered,
            &mut unhealthy,
            &self.in_maintenance,
            state.document(),
        );
        // A removed server is draining, not down.
        let listed = outcome.discovered.real_servers.iter().map(RealServer::socket_addr);
        let listed = listed.filter(|it| !outcome.discovered.unlisted.contains(it));
        outcome.discovered.unhealthy.extend(listed.filter(|it| unhealthy.contains(it)));
        outcome.discovered.awaiting_vip = self.vip_tester.test(&state, &outcome.discovered).await;
        let flapping = outcome.restless.iter().map(|address| {
            format!("{address} is flapping, and gets new connections once it is stable")
        });
        let is_waiting = withheld.is_some() || !outcome.discovered.awaiting_vip.is_empty();
        let again = is_waiting.then(|| now.after(MIN_PROPOSAL_INTERVAL)).or(outcome.again);
        let mut warnings: Warnings =
            withheld.into_iter().chain(self.safeguards.replacement_warning()).collect();
        warnings.append(source_warnings.clone());
        warnings.extend(flapping);
        let has_changed = previous != Some(&outcome.discovered);
        if has_changed {
            self.propose(outcome.discovered).await?;
        }
        self.bridges.probe(&bridging);
        self.context.warnings.set_bridging(&self.pool, bridging);
        self.report_warnings(&warnings);
        Ok((has_changed, again))
    }

    /// Returns the reason to report for a service without endpoints, and the servers that it proves to be gone: those
    /// that it has listed itself.
    fn interpret_empty_service(&self) -> (&'static str, BTreeSet<SocketAddr>) {
        let applied = self.state.borrow();
        let last = applied.state.discovered(&self.pool);
        let servers = last.into_iter().flat_map(|it| &it.real_servers).map(RealServer::socket_addr);
        match last.map(|it| &it.inherited).filter(|it| !it.is_empty()) {
            Some(inherited) => (
                "the service has no endpoints; the real servers from before the switch to it stay",
                servers.filter(|it| !inherited.contains(it)).collect(),
            ),
            None => {
                ("the service has no endpoints, so no real server is usable", servers.collect())
            }
        }
    }

    async fn propose(&self, discovered: Discovered) -> Result<(), String> {
        let (pool, count) = (&self.pool, discovered.real_servers.len());
        match &discovered.status {
            SourceStatus::Synced => {
                tracing::info!(%pool, count, "real servers discovered");
            }
            SourceStatus::Stale(reason) => {
                tracing::warn!(%pool, count, "discovery failed; keeping the last known real servers: {reason}");
            }
            SourceStatus::Lost(reason) => {
                tracing::warn!(%pool, "discovery failed, and no real servers are known: {reason}");
            }
        }
        self.proposer.propose(Command::Discovered(discovered)).await
    }

    /// Publishes and logs warnings about ignored parts of a result, unless they are unchanged.
    fn report_warnings(&self, warnings: &Warnings) {
        let pool = &self.pool;
        if self.context.warnings.set(pool, warnings) {
            for reason in &warnings.kept {
                tracing::warn!(%pool, "ignored in the discovery result: {reason}");
            }
            if warnings.omitted > 0 {
                tracing::warn!(%pool, "and {} more", warnings.omitted);
            }
        }
    }
}
