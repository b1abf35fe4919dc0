//! The checks of all real servers on this machine: makes a probe of each query that is due, and takes what it found.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::DynamicWeight;
use lvsmesh_core::health_probes::{Change, ProbeScheduler, Query};
use lvsmesh_core::model::{self, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::vip_probe::Passages;
use tokio::time::Instant;

use super::command::AllowedPrograms;
use super::connect::ProbeResult;
use super::pending_results::Progress;
use super::probe::{Probe, ProbeKind};
use super::remote_probe::RemoteProbe;
use super::second_opinion::HedgedProbe;
use crate::transport::channels::Channels;

/// Of the descriptors that this process may open, probes take one in so many: the rest is for other agents, clients and the kernel.
const SHARE: u64 = 2;

/// Probes that become due within this time start together at its end: to wake up for each of a thousand a second costs more than to make it.
const TOGETHER: Duration = Duration::from_millis(10);

/// What probes need of this machine.
#[derive(Clone, Debug)]
pub struct CheckResources {
    /// This node, whose addresses probes may come from.
    pub own: NodeId,
    /// Descriptors that this process may open.
    pub files: u64,
    /// What checks may run.
    pub programs: Arc<AllowedPrograms>,
    /// To the agents that probe their own machines.
    pub channels: Channels,
}

impl CheckResources {
    /// How many probes may be under way.
    pub(super) fn most(&self) -> usize {
        usize::try_from(self.files / SHARE).unwrap_or(usize::MAX).max(1)
    }
}

/// The checks of all real servers, and how to make their probes.
pub(super) struct Checks {
    pub(super) means: CheckResources,
    /// This machine's addresses, as the fleet knows them.
    own: Vec<IpAddr>,
    origin: Instant,
    pub(super) rounds: ProbeScheduler,
    /// For probes through VIPs.
    passages: Arc<Passages>,
    /// What each check's settings ask for.
    pub(super) prepared: BTreeMap<Arc<model::Check>, ProbeKind>,
    /// Who could not make the last probe, and why: an agent, or this machine.
    pub(super) trouble: BTreeMap<Option<SocketAddr>, String>,
    pub(super) progress: Progress,
    /// These checks decide for other directors too.
    pub(super) decides: bool,
    /// Weights that the fleet is yet to be told.
    pub(super) ratings: BTreeMap<(String, SocketAddr), DynamicWeight>,
}

impl Checks {
    pub(super) fn new(means: CheckResources, rounds: ProbeScheduler) -> Self {
        Self {
            means,
            own: Vec::new(),
            origin: Instant::now(),
            rounds,
            passages: Arc::default(),
            prepared: BTreeMap::new(),
            trouble: BTreeMap::new(),
            progress: Progress::default(),
            decides: false,
            ratings: BTreeMap::new(),
        }
    }

    pub(super) fn has_news(&self) -> bool {
        self.rounds.has_pending_changes() || !self.ratings.is_empty()
    }

    pub(super) fn now(&self) -> Mono {
        Mono(nanos(self.origin.elapsed()))
    }

    /// When the next probes are to be started.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.rounds.deadline().map(|due| self.batch(due))
    }

    /// When the batch starts to which a probe belongs that is due then.
    pub(super) fn batch(&self, due: Mono) -> Instant {
        self.origin + Duration::from_nanos(due.0.next_multiple_of(nanos(TOGETHER)))
    }

    pub(super) fn update(&mut self, state: &Arc<State>) {
        let now = self.now();
        self.rounds.update(state, now);
        let own = state.member(self.means.own);
        self.own = own.map(|own| own.addresses.clone()).unwrap_or_default();
        let mut before = std::mem::take(&mut self.prepared);
        for settings in self.rounds.settings() {
            if !self.prepared.contains_key(settings) {
                let how = before.remove(settings);
                let how = how.unwrap_or_else(|| ProbeKind::of(settings, &self.means.programs));
                self.prepared.insert(Arc::clone(settings), how);
            }
        }
        self.progress.follow(state.revision());
    }

    /// Whom to ask before a failure of that probe counts.
    pub(super) fn second_opinion(&self, query: &Query) -> Option<HedgedProbe> {
        let second = self.decides.then(|| self.rounds.second_opinion(query, self.means.own))??;
        Some(HedgedProbe::new(second, query, &self.means.channels))
    }

    /// Takes the probes that are due, but no more than `most`.
    pub(super) fn start(&mut self, most: usize) -> Vec<(Query, Probe)> {
        let queries = self.rounds.start(self.now(), most).into_iter();
        let probe = |query: Query| {
            let how = match query.agent {
                Some(agent) => ProbeKind::Delegate(Arc::new(RemoteProbe::new(
                    &self.means.channels,
                    agent,
                    &query,
                ))),
                None => self
                    .prepared
                    .get(&query.settings)
                    .cloned()
                    .unwrap_or_else(|| ProbeKind::of(&query.settings, &self.means.programs)),
            };
            let probe = Probe::of(&query, how, &self.passages, &self.own);
            (query, probe)
        };
        queries.map(probe).collect()
    }

    /// Takes what a probe found, and says of which real servers there is news.
    pub(super) fn record(&mut self, query: &Query, found: ProbeResult) -> Vec<Change> {
        let now = self.now();
        let prober = query.agent.map(|agent| agent.at);
        let result = match found {
            ProbeResult::Well => Ok(None),
            ProbeResult::Weighs(weight) => Ok(Some(weight)),
            ProbeResult::Failed(fault) => Err(fault),
            ProbeResult::Unasked(reason) => {
                self.progress.record(query, Some(&reason));
                if self.trouble.get(&prober) != Some(&reason) {
                    match prober {
                        None => tracing::error!(
                            reason,
                            "cannot run health checks on this machine; keeping the last results"
                        ),
                        Some(agent) => tracing::warn!(
                            %agent,
                            reason,
                            "an agent cannot run the health check of its real server; keeping the last result"
                        ),
                    }
                    self.trouble.insert(prober, reason);
                }
                self.rounds.postpone(query, now);
                return Vec::new();
            }
        };
        self.progress.record(query, None);
        if let Some(reason) = self.trouble.remove(&prober) {
            match prober {
                None => tracing::info!(reason, "health checks are running again"),
                Some(agent) => {
                    tracing::info!(%agent, reason, "health checks by the real server's own agent are running again");
                }
            }
        }
        if let Ok(weight) = result {
            for rating in self.rounds.weight_changes(query, weight) {
                self.ratings.insert((rating.pool.clone(), rating.real_server), rating);
            }
        }
        self.rounds.record(query, &result.map(drop), now)
    }
}
