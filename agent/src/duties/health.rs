//! Checks real servers, on the leader. How each kind of check probes is in `health/probe.rs`.
//!
//! *In*: the pools that ask for checks, and the results of probes. *Out*: [`Command::Health`] with the real servers that went up or down, and
//! [`Command::Ratings`] with weights that checks give.
//! [`lvsmesh_core::probing`] says whom to probe when, and what a result means.

pub mod agent;
mod command;
mod connect;
mod datagram;
mod echo;
mod errand;
mod file;
mod grpc;
mod leaving;
mod lookup;
mod mail;
pub mod opinion;
mod page;
mod probe;
#[cfg(test)]
mod tests;
pub mod track;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::{Command, Rating};
use lvsmesh_core::model::{self, NodeId};
use lvsmesh_core::probing::{Change, Query, Rounds};
use lvsmesh_core::state::State;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::through::Passages;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

pub use self::command::Allowed;
use self::connect::{Found, Target, Through};
use self::errand::Errand;
use self::leaving::Leaving;
use self::probe::{How, Probe, made};
use super::leading::{self, Proposer};
use crate::raft::{Applied, RaftHandle};
use crate::wire::channels::Channels;

/// Of the descriptors that this process may open, probes take one in so many: the rest is for other agents, clients and the kernel.
const SHARE: u64 = 2;

/// Changes are gathered for this long: real servers of one machine fail together.
const GATHER: Duration = Duration::from_millis(20);

/// Probes that become due within this time start together at its end: to wake up for each of a thousand a second costs more than to make it.
const TOGETHER: Duration = Duration::from_millis(5);

/// After a proposal that was not accepted.
const AGAIN: Duration = Duration::from_millis(500);

/// What probes need of this machine.
#[derive(Clone, Debug)]
pub struct Means {
    /// This node, whose addresses probes may come from.
    pub own: NodeId,
    /// Descriptors that this process may open.
    pub files: u64,
    /// What checks may run.
    pub programs: Arc<Allowed>,
    /// To the agents that probe their own machines.
    pub channels: Channels,
}

impl Means {
    /// How many probes may be under way.
    fn most(&self) -> usize {
        usize::try_from(self.files / SHARE).unwrap_or(usize::MAX).max(1)
    }
}

/// Probes the pools that ask for it while this node leads, and proposes what changed, until `shutdown` turns true.
pub async fn run(raft: RaftHandle, means: Means, shutdown: watch::Receiver<bool>) {
    leading::run(raft, shutdown, |proposer, state| {
        let rounds = Rounds::with_room(means.most());
        lead(proposer, state, Checks::new(means.clone(), rounds), means.most())
    })
    .await;
}

/// A new leader knows what is replicated and nothing else: until a probe decides, that stands. At most `most` probes are under way; others that are due wait.
/// Returns when the state will never change again.
async fn lead<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    mut checks: Checks,
    most: usize,
) {
    let mut probes = JoinSet::new();
    let mut proposals = JoinSet::new();
    let mut flush_at = Instant::now();
    state.mark_changed();
    loop {
        let due = checks.deadline().filter(|_| probes.len() < most);
        let flush = checks.has_news() && proposals.is_empty();
        tokio::select! {
            biased;
            changed = state.changed() => {
                if changed.is_err() {
                    return;
                }
                checks.update(&state.borrow_and_update().state);
                flush_at = flush_at.max(Instant::now());
            }
            Some(proposed) = proposals.join_next() => match proposed {
                Ok(Ok(())) => flush_at = Instant::now() + GATHER,
                Ok(Err((error, sent))) => {
                    tracing::debug!(%error, "health changes not committed, trying again");
                    checks.rounds.not_told(sent);
                    flush_at = Instant::now() + AGAIN;
                }
                Err(error) => tracing::error!(%error, "a proposal died"),
            },
            Some(probed) = probes.join_next() => match probed {
                Ok((query, found)) => {
                    if !checks.has_news() {
                        flush_at = flush_at.max(Instant::now() + GATHER);
                    }
                    for Change { pool, real_server, fault } in checks.record(&query, found) {
                        match fault {
                            None => tracing::info!(%pool, %real_server, "real server is up"),
                            Some(fault) => {
                                tracing::warn!(%pool, %real_server, %fault, "real server is down");
                            }
                        }
                    }
                }
                Err(error) => tracing::error!(%error, "a probe died"),
            },
            () = sleep_until(flush_at), if flush => {
                let changes = checks.rounds.take_news();
                let ratings: Vec<Rating> = std::mem::take(&mut checks.ratings).into_values().collect();
                let proposer = proposer.clone();
                proposals.spawn(async move {
                    // First, so that a real server comes back with its new weight. If this fails, the next probe says it again.
                    if !ratings.is_empty() && let Err(error) = proposer.propose(Command::Ratings(ratings)).await {
                        return Err((error, changes));
                    }
                    if changes.is_empty() {
                        return Ok(());
                    }
                    let sent = changes.clone();
                    proposer.propose(Command::Health(changes)).await.map_err(|error| (error, sent))
                });
            }
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                for (query, probe) in checks.start(most - probes.len()) {
                    probes.spawn(async move { (query, made(probe).await) });
                }
            }
        }
    }
}

/// The checks of all real servers, and how to make their probes.
struct Checks {
    means: Means,
    /// This machine's addresses, as the fleet knows them.
    own: Vec<IpAddr>,
    origin: Instant,
    rounds: Rounds,
    /// For probes through VIPs.
    passages: Arc<Passages>,
    /// What each check's settings ask for.
    prepared: BTreeMap<Arc<model::Check>, How>,
    /// Who could not make the last probe, and why: an agent, or this machine.
    trouble: BTreeMap<Option<SocketAddr>, String>,
    /// Weights that the fleet is yet to be told.
    ratings: BTreeMap<(String, SocketAddr), Rating>,
}

impl Checks {
    fn new(means: Means, rounds: Rounds) -> Self {
        Self {
            means,
            own: Vec::new(),
            origin: Instant::now(),
            rounds,
            passages: Arc::default(),
            prepared: BTreeMap::new(),
            trouble: BTreeMap::new(),
            ratings: BTreeMap::new(),
        }
    }

    fn has_news(&self) -> bool {
        self.rounds.has_news() || !self.ratings.is_empty()
    }

    fn now(&self) -> Mono {
        Mono(nanos(self.origin.elapsed()))
    }

    /// When the next probes are to be started.
    fn deadline(&self) -> Option<Instant> {
        let together = |due: Mono| due.0.next_multiple_of(nanos(TOGETHER));
        self.rounds.deadline().map(|due| self.origin + Duration::from_nanos(together(due)))
    }

    fn update(&mut self, state: &Arc<State>) {
        let now = self.now();
        self.rounds.update(state, now);
        let own = state.member(self.means.own);
        self.own = own.map(|own| own.addresses.clone()).unwrap_or_default();
        let mut before = std::mem::take(&mut self.prepared);
        for settings in self.rounds.settings() {
            if !self.prepared.contains_key(settings) {
                let how = before.remove(settings);
                let how = how.unwrap_or_else(|| How::of(settings, &self.means.programs));
                self.prepared.insert(Arc::clone(settings), how);
            }
        }
    }

    /// Takes the probes that are due, but no more than `most`.
    fn start(&mut self, most: usize) -> Vec<(Query, Probe)> {
        let queries = self.rounds.start(self.now(), most).into_iter();
        let probe = |query: Query| {
            let how = match query.agent {
                Some(agent) => {
                    How::Delegate(Arc::new(Errand::new(&self.means.channels, agent, &query)))
                }
                None => self
                    .prepared
                    .get(&query.settings)
                    .cloned()
                    .unwrap_or_else(|| How::of(&query.settings, &self.means.programs)),
            };
            let through = query.way.map(|way| Through {
                passages: Arc::clone(&self.passages),
                way,
                real_server: query.target.ip(),
            });
            let named = query.way.map_or(query.target.ip(), |way| way.vip);
            let leaving = Leaving::of(&query.settings, query.target.ip(), &self.own);
            let (how, leaving) = match leaving {
                Ok(leaving) => (how, leaving),
                Err(why) => (How::Unable(Found::Unasked(why)), Leaving::default()),
            };
            let at = SocketAddr::new(named, query.target.port());
            let target = Target { at, through, leaving };
            let probe = Probe { how, target, patience: query.settings.timeout };
            (query, probe)
        };
        queries.map(probe).collect()
    }

    /// Takes what a probe found, and says of which real servers there is news.
    fn record(&mut self, query: &Query, found: Found) -> Vec<Change> {
        let now = self.now();
        let prober = query.agent.map(|agent| agent.at);
        let result = match found {
            Found::Well => Ok(None),
            Found::Weighs(weight) => Ok(Some(weight)),
            Found::Failed(fault) => Err(fault),
            Found::Unasked(reason) => {
                if self.trouble.get(&prober) != Some(&reason) {
                    match prober {
                        None => tracing::error!(
                            reason,
                            "this machine cannot probe real servers; what was known of them stands"
                        ),
                        Some(agent) => tracing::warn!(
                            %agent,
                            reason,
                            "an agent does not probe its real server; what was known of it stands"
                        ),
                    }
                    self.trouble.insert(prober, reason);
                }
                self.rounds.postpone(query, now);
                return Vec::new();
            }
        };
        if let Some(reason) = self.trouble.remove(&prober) {
            match prober {
                None => tracing::info!(reason, "real servers can be probed again"),
                Some(agent) => {
                    tracing::info!(%agent, reason, "the agent probes its real server again");
                }
            }
        }
        if let Ok(weight) = result {
            for rating in self.rounds.ratings(query, weight) {
                self.ratings.insert((rating.pool.clone(), rating.real_server), rating);
            }
        }
        self.rounds.record(query, &result.map(drop), now)
    }
}
