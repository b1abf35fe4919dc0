//! Builds a probe for each query that is due, and records the results in the scheduler.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::DynamicWeight;
use lvsmesh_core::model::{self, NodeId};
use lvsmesh_core::probes::Suspects;
use lvsmesh_core::probes::{Change, ProbeScheduler, Query};
use lvsmesh_core::state::State;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_kernel::vip_probe::ProbeChannels;
use tokio::time::Instant;

use super::command::AllowedPrograms;
use super::connect::ProbeResult;
use super::hints::Hints;
use super::last_checks::LastChecks;
use super::on_demand::OnDemandChecks;
use super::pending_results::Progress;
use super::probe::{Probe, ProbeKind};
use super::remote_probe::RemoteProbe;
use super::second_opinion::HedgedProbe;
use crate::transport::channels::Channels;

/// Probes may use `1 / FD_LIMIT_DIVISOR` of the file descriptor limit. The rest is for gRPC connections and sockets to
/// the kernel.
const FD_LIMIT_DIVISOR: u64 = 2;

/// Probes due within one window start together at its end. At a thousand probes per second, a wakeup for each would
/// cost more than the probe.
const BATCH_WINDOW: Duration = Duration::from_millis(10);

/// The local resources that health checks need.
#[derive(Clone, Debug)]
pub(crate) struct CheckResources {
    /// This node's ID, which determines the possible source addresses of probes.
    pub own: NodeId,
    /// The process's file descriptor limit.
    pub files: u64,
    /// The programs that command checks may run.
    pub programs: Arc<AllowedPrograms>,
    /// gRPC channels to the agents that probe their own machines.
    pub channels: Channels,
    pub(crate) last_checks: LastChecks,
    pub(crate) hints: Hints,
    pub(crate) on_demand: OnDemandChecks,
}

impl CheckResources {
    pub(super) fn max_in_flight(&self) -> usize {
        usize::try_from(self.files / FD_LIMIT_DIVISOR).unwrap_or(usize::MAX).max(1)
    }
}

/// The probe scheduler and the state needed to build its probes.
pub(super) struct Checks {
    pub(super) resources: CheckResources,
    /// This machine's addresses in the replicated state.
    local_addresses: Vec<IpAddr>,
    started_at: Instant,
    pub(super) scheduler: ProbeScheduler,
    /// Empty unless `is_authoritative`.
    pub(super) suspects: Suspects,
    /// Shared sockets for probes through a VIP.
    vip_sockets: Arc<ProbeChannels>,
    /// The prepared probe for each check's settings.
    pub(super) probe_kinds: BTreeMap<Arc<model::Check>, ProbeKind>,
    /// The reason why the last probe could not run, by prober: an agent's address, or `None` for this machine.
    pub(super) prober_errors: BTreeMap<Option<SocketAddr>, String>,
    pub(super) progress: Progress,
    /// Whether this node's results decide health for the whole fleet, not only for this director.
    pub(super) is_authoritative: bool,
    /// Dynamic weight changes that have not been proposed yet.
    pub(super) pending_weights: BTreeMap<(String, SocketAddr), DynamicWeight>,
}

impl Checks {
    pub(super) fn new(resources: CheckResources, scheduler: ProbeScheduler) -> Self {
        Self {
            resources,
            local_addresses: Vec::new(),
            started_at: Instant::now(),
            scheduler,
            suspects: Suspects::default(),
            vip_sockets: Arc::default(),
            probe_kinds: BTreeMap::new(),
            prober_errors: BTreeMap::new(),
            progress: Progress::default(),
            is_authoritative: false,
            pending_weights: BTreeMap::new(),
        }
    }

    pub(super) fn has_pending_changes(&self) -> bool {
        self.scheduler.has_pending_changes()
            || !self.pending_weights.is_empty()
            || self.suspects.has_changes()
    }

    pub(super) fn now(&self) -> Mono {
        Mono(nanos(self.started_at.elapsed()))
    }

    pub(super) fn next_batch_at(&self) -> Option<Instant> {
        self.scheduler.deadline().map(|due| self.batch_start(due))
    }

    pub(super) fn suspects_due_at(&self) -> Option<Instant> {
        self.suspects.deadline().map(|due| self.started_at + Duration::from_nanos(due.0))
    }

    /// Returns the start time of the batch that contains a probe due at `due`.
    pub(super) fn batch_start(&self, due: Mono) -> Instant {
        self.started_at + Duration::from_nanos(due.0.next_multiple_of(nanos(BATCH_WINDOW)))
    }

    pub(super) fn sync_with_state(&mut self, state: &Arc<State>) {
        let now = self.now();
        self.scheduler.update(state, now);
        if self.is_authoritative {
            self.suspects.update(&self.scheduler);
        }
        let member = state.member(self.resources.own);
        self.local_addresses = member.map_or_default(|member| member.addresses.clone());
        let mut previous = std::mem::take(&mut self.probe_kinds);
        for settings in self.scheduler.settings() {
            if !self.probe_kinds.contains_key(settings) {
                let kind = previous.remove(settings);
                let kind = kind
                    .unwrap_or_else(|| ProbeKind::from_check(settings, &self.resources.programs));
                self.probe_kinds.insert(Arc::clone(settings), kind);
            }
        }
        self.progress.set_revision(state.revision());
    }

    /// Returns the probe by other directors that must confirm a failure of `query`, if one is required.
    pub(super) fn second_opinion(&self, query: &Query) -> Option<HedgedProbe> {
        let request = self
            .is_authoritative
            .then(|| self.scheduler.second_opinion(query, self.resources.own))??;
        Some(HedgedProbe::new(request, query, &self.resources.channels))
    }

    /// Builds the probes that are due, at most `limit`.
    pub(super) fn take_due_probes(&mut self, limit: usize) -> Vec<(Query, Probe)> {
        let queries = self.scheduler.start(self.now(), limit).into_iter();
        let with_probe = |query: Query| {
            let probe = self.build_probe(&query);
            (query, probe)
        };
        queries.map(with_probe).collect()
    }

    pub(super) fn build_probe(&self, query: &Query) -> Probe {
        let CheckResources { channels, programs, .. } = &self.resources;
        let kind = match query.agent {
            Some(agent) => ProbeKind::Delegate(Arc::new(RemoteProbe::new(channels, agent, query))),
            None if let Some(prepared) = self.probe_kinds.get(&query.settings) => prepared.clone(),
            None => ProbeKind::from_check(&query.settings, programs),
        };
        let sources = programs.source_candidates(&self.local_addresses);
        Probe::from_query(query, kind, &self.vip_sockets, &sources)
    }

    /// Records a probe's outcome and returns the resulting health changes.
    pub(super) fn record_result(&mut self, query: &Query, outcome: ProbeResult) -> Vec<Change> {
        let now = self.now();
        let prober = query.agent.map(|agent| agent.at);
        self.suspects.record_regular(query, matches!(outcome, ProbeResult::Failed(_)));
        let result = match outcome {
            ProbeResult::Healthy => Ok(None),
            ProbeResult::Weighted(weight) => Ok(Some(weight)),
            ProbeResult::Failed(fault) => Err(fault),
            ProbeResult::NotRun(reason) => {
                self.progress.record_run_error(query, Some(&reason));
                if self.prober_errors.get(&prober) != Some(&reason) {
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
                    self.prober_errors.insert(prober, reason);
                }
                self.scheduler.postpone(query, now);
                return Vec::new();
            }
        };
        self.progress.record_run_error(query, None);
        if let Some(reason) = self.prober_errors.remove(&prober) {
            match prober {
                None => tracing::info!(reason, "health checks are running again"),
                Some(agent) => {
                    tracing::info!(%agent, reason, "health checks by the real server's own agent are running again");
                }
            }
        }
        if let Ok(weight) = result {
            for rating in self.scheduler.weight_changes(query, weight) {
                self.pending_weights.insert((rating.pool.clone(), rating.real_server), rating);
            }
        }
        self.scheduler.record(query, &result.map(drop), now)
    }
}
