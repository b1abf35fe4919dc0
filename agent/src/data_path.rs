//! Collects evidence for [`lvsmesh_core::verdict::data_path`] on each director that forwards.
//!
//! The inputs are the director's connection table, probes that another director sends through it, and reports from the
//! real servers' agents. The outputs are faults for the verdict and the results of `lvsctl probe`.

mod connection_limits;
mod on_demand;
mod probes;
mod sample;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::command::Announcement;
use lvsmesh_core::kernel_target::{Interfaces, ListenAddress};
use lvsmesh_core::model::{Listen, NodeName, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::data_path::{Fault, Listener, Monitor, Server, TICK, listeners};
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

pub(crate) use self::on_demand::send_direct_syn;
use self::probes::ProbeOutcome;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::{Observer, ProbeTemplates};
use crate::fleet::reports::node_status::{format_listen_address, successful_responses};

/// Number of ticks between queries of the real servers' agents.
const AGENT_POLL_TICKS: u64 = 3;

/// The data path monitor of this director. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct DataPath {
    pub(crate) fleet: FleetHandle,
    pub(crate) observer: Observer,
    pub(crate) path_faults: watch::Sender<BTreeMap<String, Fault>>,
    pub(crate) full_services: watch::Sender<BTreeSet<String>>,
    pub(crate) probe_templates: watch::Sender<ProbeTemplates>,
    pub(crate) interfaces: Interfaces,
    pub(crate) monitor_state: Arc<Mutex<MonitorState>>,
}

#[derive(Debug, Default)]
pub(crate) struct MonitorState {
    monitor: Monitor,
    /// The monitor's last inputs: the replicated state, and whether each served VIP group is probed.
    last_inputs: Option<(Arc<State>, BTreeMap<String, bool>)>,
    /// Source addresses of probes.
    probe_sources: BTreeSet<IpAddr>,
    /// By real server node: the service addresses that have no listening socket.
    missing_listeners: BTreeMap<NodeName, BTreeSet<String>>,
    /// By failover set: selects which other director sends the probes. Incremented when it fails to send them.
    prober_indexes: BTreeMap<SetName, usize>,
}

impl MonitorState {
    fn lacks_listening_socket(&self, listener: &Listener, server: &Server) -> bool {
        let Listen::Port { protocol, port } = listener.service.listen else { return false };
        let missing = server.node.as_ref().and_then(|node| self.missing_listeners.get(node));
        missing.is_some_and(|it| {
            let address = ListenAddress { protocol, at: listener.arrival(server, port) };
            it.contains(&format_listen_address(&address))
        })
    }

    fn faults_by_service(&self, director: &str) -> BTreeMap<String, Fault> {
        let (now, listeners) = (raw_now(), self.monitor.listeners().iter().enumerate());
        let fault = |(index, it): (usize, &Listener)| {
            let fault =
                self.monitor.fault(now, index, |server| self.lacks_listening_socket(it, server))?;
            let message = format!("via {director}, {}", fault.message);
            Some((it.service.name.clone(), Fault { message, ..fault }))
        };
        Fault::by_service(listeners.filter_map(fault))
    }
}

impl DataPath {
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        let work = async { tokio::join!(self.monitor_loop(), self.watch_connection_limits()) };
        shutdown.run_until_cancelled(work).await;
    }

    async fn monitor_loop(&self) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_round_at: Option<Instant> = None;
        for tick in 0..=u64::MAX {
            let tick_at = ticks.tick().await;
            let mut monitor_state = self.monitor_state.lock().await;
            self.update_listeners(&mut monitor_state);
            let is_checked = |it: &Listener| it.service.probe || it.service.passive_check;
            if monitor_state.monitor.listeners().iter().any(is_checked) {
                if tick.is_multiple_of(AGENT_POLL_TICKS) {
                    self.poll_missing_listeners(&mut monitor_state).await;
                }
                if next_round_at.is_none_or(|due_at| due_at <= tick_at) {
                    let pause = self.run_probe_round(&mut monitor_state).await;
                    next_round_at = Some(tick_at + pause);
                }
            }
            self.path_faults
                .send_replace(monitor_state.faults_by_service(&self.fleet.identity.name));
        }
    }

    /// Returns the VIP groups that this director forwards, and whether each is probed. The routed groups of a drained
    /// director are not, because probes would keep it from becoming idle.
    fn forwarded_groups(&self, state: &State) -> BTreeMap<String, bool> {
        let drained = state.routes().drains.contains_key(&self.fleet.identity.name);
        let lease_status = &self.fleet.lease.status;
        let mut groups: BTreeMap<String, bool> =
            lease_status.borrow().claimed_groups().map(|group| (group.clone(), true)).collect();
        for (name, group) in &self.observer.routes.borrow().routes_by_group {
            if group.report.route.best() != Announcement::Withdrawn {
                groups.insert(name.clone(), !drained);
            }
        }
        groups
    }

    fn update_listeners(&self, monitor_state: &mut MonitorState) {
        let state = self.fleet.serving.state();
        let groups = self.forwarded_groups(&state);
        if monitor_state.last_inputs.as_ref().is_none_or(|(old_state, old_groups)| {
            !Arc::ptr_eq(old_state, &state) || *old_groups != groups
        }) {
            let mut forwarded = if groups.is_empty() { Vec::new() } else { listeners(&state) };
            forwarded.retain(|it| groups.contains_key(&it.service.vip));
            for listener in &mut forwarded {
                listener.service.probe &= groups[&listener.service.vip];
            }
            monitor_state.monitor.configure(raw_now(), forwarded);
            monitor_state.last_inputs = Some((state, groups));
        }
    }

    /// Collects missing listening sockets from the real servers' agents, on the leader and on each set's holder.
    async fn poll_missing_listeners(&self, monitor_state: &mut MonitorState) {
        monitor_state.missing_listeners.clear();
        let has_agent = |it: &Listener| it.servers.iter().any(|server| server.node.is_some());
        let has_agents = monitor_state.monitor.listeners().iter().any(has_agent);
        let holds_any_set = !self.fleet.held_sets().is_empty();
        if has_agents && (holds_any_set || self.fleet.serving.is_leader_or_holder()) {
            let (statuses, state) =
                (self.fleet.collect_statuses().await, self.fleet.applied_state());
            for (id, status) in
                successful_responses(&statuses).filter(|(_, it)| !it.missing_listeners.is_empty())
            {
                let Some(member) = state.member(id) else { continue };
                let addresses = status.missing_listeners.iter().cloned().collect();
                monitor_state.missing_listeners.insert(member.name.clone(), addresses);
            }
        }
    }

    /// Sends the probes that are due and takes a sample. Returns the time until the next round.
    async fn run_probe_round(&self, monitor_state: &mut MonitorState) -> Duration {
        let due = monitor_state.monitor.due(raw_now());
        let Some((mut sample, probes)) = self.probe_and_sample(monitor_state, &due).await else {
            return TICK;
        };
        let (now, pause) = (raw_now(), sample.interval());
        sample.entries.retain(|(client, _), _| !monitor_state.probe_sources.contains(&client.ip()));
        monitor_state.monitor.observe(now, sample);
        let monitor = &mut monitor_state.monitor;
        for ((index, _), outcome) in due.into_iter().zip(probes) {
            match outcome {
                ProbeOutcome::NotSent => monitor.record_probe(now, index, None),
                ProbeOutcome::Inconclusive => monitor.record_inconclusive_probe(now, index),
                ProbeOutcome::Conclusive(probe) => monitor.record_probe(now, index, Some(probe)),
            }
        }
        pause
    }
}
