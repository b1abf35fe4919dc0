//! Finds the real servers of pools that list none, on the leader. Each kind of source is a file below `discovery/`.
//!
//! *In*: the pools that ask for discovery, and their sources' answers. *Out*: [`Command::Discovered`] when an answer changes something.
//! [`lvsmesh_core::discovery`] decides what an answer means; a source only fetches it.

mod consul;
mod dns;
mod etcd;
mod file;
mod http;
mod kubernetes;
mod nacos;
pub mod push_queue;
mod push_source;
mod real_server_connections;
mod source;
#[cfg(test)]
mod tests;
pub mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use lvsmesh_core::command::{Command, SourceStatus};
use lvsmesh_core::discovery::{Safeguards, Targets, filter_usable_real_servers, note_unhealthy};
use lvsmesh_core::model::{Discovery, Guard, PoolSource, RealServer};
use lvsmesh_core::state::State;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_core::version::Feature;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::fleet::leader_task::{self, Proposer};
use crate::discovery::push_queue::PushQueues;
use crate::discovery::warnings::SourceWarnings;
use crate::external_clients::secret_files::Secrets;
use crate::fleet::handle::FleetHandle;
use crate::raft::Applied;
use consul::Consul;
use dns::Dns;
use etcd::Etcd;
use file::File;
use http::Http;
use kubernetes::Kubernetes;
use nacos::Nacos;
use push_source::Push;
use real_server_connections::Usage;
use source::Source;

/// After a proposal that was not accepted. Then the source is asked again, because its answer may have changed.
const AGAIN: Duration = Duration::from_millis(500);

/// Changes that follow one another sooner are proposed as one: each is an entry with all real servers of the pool.
const PACE: Duration = Duration::from_secs(1);

/// A file may have the same fault half a million times.
const MOST_LOGGED: usize = 100;

/// Handles that every source's task needs, besides the Raft log.
#[derive(Clone, Debug)]
struct SourceContext<U> {
    remarks: SourceWarnings,
    secrets: Secrets,
    pushed: PushQueues,
    usage: U,
}

/// Runs the sources that pools ask for while this node leads, and proposes what changed, until `shutdown` is cancelled.
pub async fn run(
    fleet: FleetHandle,
    remarks: SourceWarnings,
    pushed: PushQueues,
    secrets: Secrets,
    shutdown: CancellationToken,
) {
    let means = SourceContext { remarks, secrets, pushed, usage: fleet.clone() };
    leader_task::run_while_leader(fleet.raft, shutdown, |proposer, state| {
        lead(proposer, state, means.clone())
    })
    .await;
}

/// Keeps one task for each pool that asks for discovery. Returns when the state will never change again.
async fn lead<P: Proposer, U: Usage>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    means: SourceContext<U>,
) {
    means.remarks.retain(|_| false);
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<String, (SourceConfig, AbortHandle)> = BTreeMap::new();
    state.mark_changed();
    while state.changed().await.is_ok() {
        let wanted = sources(&state.borrow_and_update().state);
        running.retain(|pool, (asked, task)| {
            let stays = wanted.get(pool) == Some(asked);
            if !stays {
                task.abort();
            }
            stays
        });
        means.remarks.retain(|pool| running.contains_key(pool));
        for (pool, asked) in wanted {
            if running.contains_key(&pool) {
                continue;
            }
            let intake = Safeguards::new(asked.1);
            let (proposer, state, means) = (proposer.clone(), state.clone(), means.clone());
            let follower = Follower { pool: pool.clone(), intake, proposer, state, means };
            let source = asked.0.clone();
            let task = tasks.spawn(async move { ask(&source, follower).await });
            running.insert(pool, (asked, task));
        }
        // Aborted tasks are only collected.
        while tasks.try_join_next().is_some() {}
    }
}

/// A pool's discovery source and its safeguards.
type SourceConfig = (Discovery, Guard);

fn sources(state: &State) -> BTreeMap<String, SourceConfig> {
    let pools = state.document().pools.iter();
    let asking = pools.filter_map(|pool| match &pool.source {
        PoolSource::Discovery(source) => Some((pool.name.clone(), (source.clone(), pool.guard))),
        PoolSource::Listed(_) => None,
    });
    asking.collect()
}

/// Asks a pool's source for ever. Each kind of source is a [`Source`] in a file of its own, and has its line here.
async fn ask<P: Proposer, U: Usage>(source: &Discovery, follower: Follower<P, U>) {
    let secrets = follower.means.secrets.clone();
    match source {
        Discovery::File(source) => follower.follow(File::new(source)).await,
        Discovery::Dns(source) => follower.follow(Dns::new(source)).await,
        Discovery::Http(source) => follower.follow(Http::new(source, &secrets)).await,
        Discovery::Consul(source) => follower.follow(Consul::new(source, &secrets)).await,
        Discovery::Etcd(source) => follower.follow(Etcd::new(source, &secrets)).await,
        Discovery::Kubernetes(source) => follower.follow(Kubernetes::new(source, &secrets)).await,
        Discovery::Nacos(source) => follower.follow(Nacos::new(source, &secrets)).await,
        Discovery::Push => {
            let source = Push::new(&follower.means.pushed, &follower.pool);
            follower.follow(source).await;
        }
    }
}

/// Takes what one pool's source says to the log.
struct Follower<P, U> {
    pool: String,
    intake: Safeguards,
    proposer: P,
    state: watch::Receiver<Applied>,
    means: SourceContext<U>,
}

impl<P: Proposer, U: Usage> Follower<P, U> {
    async fn follow(mut self, mut source: impl Source) {
        let origin = Instant::now();
        loop {
            let (answer, unhealthy, ignored) = match source.snapshot().await {
                Ok(Targets { real_servers, unhealthy, ignored }) => {
                    (Ok(real_servers), unhealthy, ignored)
                }
                Err(reason) => (Err(reason), BTreeSet::new(), Vec::new()),
            };
            let (answer, left_out) =
                filter_usable_real_servers(answer, self.state.borrow().state.document());
            let unused = [ignored, left_out].concat();
            let mut due = pin!(source.due());
            let mut rest = Instant::now();
            // The same answer comes to something else when time has passed.
            loop {
                let now = Mono(nanos(origin.elapsed()));
                match self.take(answer.clone(), &unhealthy, &unused, now).await {
                    Ok((changed, again)) => {
                        if changed {
                            rest = Instant::now() + PACE;
                        }
                        let again = again.map(|again| origin + Duration::from_nanos(again.0));
                        tokio::select! {
                            () = &mut due => break,
                            () = sleep_until(again.unwrap_or(origin)), if again.is_some() => {}
                        }
                    }
                    Err(error) => {
                        let pool = &self.pool;
                        tracing::debug!(%pool, %error, "cannot commit a discovery result, retrying");
                        rest = Instant::now() + AGAIN;
                        break;
                    }
                }
            }
            sleep_until(rest).await;
        }
    }

    /// Proposes what an answer comes to. Returns whether that was news, and when it may come to something else.
    async fn take(
        &mut self,
        answer: Result<Vec<RealServer>, String>,
        unhealthy: &BTreeSet<SocketAddr>,
        unused: &[String],
        now: Mono,
    ) -> Result<(bool, Option<Mono>), String> {
        let in_use = if self.intake.is_draining() { self.means.usage.in_use().await } else { None };
        let last = self.state.borrow().state.discovered(&self.pool).cloned();
        let mut taken = self.intake.apply(&self.pool, answer, last.as_ref(), in_use.as_ref(), now);
        let recordable = self.state.borrow().state.allows(Feature::UnhealthyInstances);
        note_unhealthy(&mut taken.discovered, unhealthy, last.as_ref(), recordable);
        let restless = taken
            .restless
            .iter()
            .map(|at| format!("{at} is flapping, and gets new connections once it is stable"));
        self.remark(&unused.iter().cloned().chain(restless).collect::<Vec<_>>());
        if last.as_ref() == Some(&taken.discovered) {
            return Ok((false, taken.again));
        }
        let (pool, count) = (&self.pool, taken.discovered.real_servers.len());
        match &taken.discovered.status {
            SourceStatus::Synced => {
                tracing::info!(%pool, count, "real servers discovered");
            }
            SourceStatus::Stale(why) => {
                tracing::warn!(%pool, count, "discovery failed; keeping the last known real servers: {why}");
            }
            SourceStatus::Lost(why) => {
                tracing::warn!(%pool, "discovery failed, and no real servers are known: {why}");
            }
        }
        self.proposer.propose(Command::Discovered(taken.discovered)).await?;
        Ok((true, taken.again))
    }

    /// Says what is not used of an answer, once.
    fn remark(&self, unused: &[String]) {
        let pool = &self.pool;
        if self.means.remarks.say(pool, unused) {
            for why in unused.iter().take(MOST_LOGGED) {
                tracing::warn!(%pool, "ignored in the discovery result: {why}");
            }
            if unused.len() > MOST_LOGGED {
                let more = unused.len() - MOST_LOGGED;
                tracing::warn!(%pool, "and {more} more");
            }
        }
    }
}
