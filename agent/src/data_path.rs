//! Collects evidence for [`lvsmesh_core::data_path`] on each director that forwards.
//!
//! *In*: its connection table, probes that another director sends for it, and the real servers' agents. *Out*: faults
//! for the verdict, and the answer to `lvsctl probe`.

mod on_demand;
mod probes;
mod sample;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use lvsmesh_core::command::Announcement;
use lvsmesh_core::data_path::{Fault, Listener, Monitor, Server, TICK, listeners};
use lvsmesh_core::kernel_planner::{Interfaces, ListenAddress};
use lvsmesh_core::model::{Listen, NodeName};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::Mutex;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::fleet::handle::FleetHandle;
use crate::fleet::local_service_health::Observer;
use crate::fleet::node_status::{format_listen_address, successful_responses};

/// The real servers' agents are consulted every so many ticks.
const AGENTS_EVERY: u64 = 3;

/// Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct DataPath {
    pub(crate) fleet: FleetHandle,
    pub(crate) observer: Observer,
    pub(crate) interfaces: Interfaces,
    pub(crate) memory: Arc<Mutex<Memory>>,
}

#[derive(Debug, Default)]
pub(crate) struct Memory {
    monitor: Monitor,
    /// The state and the VIP groups that the monitor was configured for, each with whether it is probed.
    configured: Option<(Arc<State>, BTreeMap<String, bool>)>,
    /// Where probes have come from.
    sources: BTreeSet<IpAddr>,
    /// By real server: where nothing listens.
    unheard: BTreeMap<NodeName, BTreeSet<String>>,
    /// Advances when a director sends no probe.
    prober: usize,
}

impl Memory {
    fn has_no_listener(&self, listener: &Listener, server: &Server) -> bool {
        let Listen::Port { protocol, port } = listener.service.listen else { return false };
        let unheard = server.node.as_ref().and_then(|node| self.unheard.get(node));
        unheard.is_some_and(|it| {
            it.contains(&format_listen_address(&ListenAddress {
                protocol,
                at: listener.arrival(server, port),
            }))
        })
    }

    fn faults(&self, director: &str) -> BTreeMap<String, Fault> {
        let (now, all) = (raw_now(), self.monitor.listeners().iter().enumerate());
        let fault = |(index, it): (usize, &Listener)| {
            let fault =
                self.monitor.fault(now, index, |server| self.has_no_listener(it, server))?;
            Some((
                it.service.name.clone(),
                Fault { message: format!("via {director}, {}", fault.message), ..fault },
            ))
        };
        Fault::by_service(all.filter_map(fault))
    }
}

impl DataPath {
    pub(crate) async fn run(self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(self.watch()).await;
    }

    async fn watch(&self) {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for tick in 0_u64.. {
            ticks.tick().await;
            let mut memory = self.memory.lock().await;
            self.configure(&mut memory);
            if memory
                .monitor
                .listeners()
                .iter()
                .any(|it| it.service.probe || it.service.passive_check)
            {
                if tick.is_multiple_of(AGENTS_EVERY) {
                    self.consult_agents(&mut memory).await;
                }
                self.round(&mut memory).await;
            }
            self.observer.own_path_faults.send_replace(memory.faults(&self.fleet.identity.name));
        }
    }

    /// The routed groups of a drained director get no probes, which would keep it from becoming idle.
    fn configure(&self, memory: &mut Memory) {
        let state = self.fleet.serving.state();
        let drained = state.routes().drains.contains_key(&self.fleet.identity.name);
        let mut groups: BTreeMap<String, bool> = self
            .fleet
            .lease
            .outlook
            .borrow()
            .claimed_groups()
            .map(|group| (group.clone(), true))
            .collect();
        for (name, group) in &self.observer.routes.borrow().groups {
            if group.report.route.best() != Announcement::Withdrawn {
                groups.insert(name.clone(), !drained);
            }
        }
        if memory
            .configured
            .as_ref()
            .is_none_or(|(known, its)| !Arc::ptr_eq(known, &state) || *its != groups)
        {
            let mut all = if groups.is_empty() { Vec::new() } else { listeners(&state) };
            all.retain(|it| groups.contains_key(&it.service.vip));
            for listener in &mut all {
                listener.service.probe &= groups[&listener.service.vip];
            }
            memory.monitor.configure(raw_now(), all);
            memory.configured = Some((state, groups));
        }
    }

    /// Only the leader has their reports at hand.
    async fn consult_agents(&self, memory: &mut Memory) {
        memory.unheard.clear();
        let managed = memory
            .monitor
            .listeners()
            .iter()
            .flat_map(|it| &it.servers)
            .any(|it| it.node.is_some());
        if managed && self.fleet.serving.is_leader_or_holder() {
            let (answers, state) =
                (self.fleet.collect_statuses().await, self.fleet.applied_state());
            for (id, answer) in
                successful_responses(&answers).filter(|(_, it)| !it.unheard.is_empty())
            {
                memory.unheard.extend(
                    state
                        .member(id)
                        .map(|it| (it.name.clone(), answer.unheard.iter().cloned().collect())),
                );
            }
        }
    }

    async fn round(&self, memory: &mut Memory) {
        let due = memory.monitor.due(raw_now());
        let Some((mut sample, probes)) = self.probe_and_sample(memory, &due).await else { return };
        let now = raw_now();
        sample.entries.retain(|(client, _), _| !memory.sources.contains(&client.ip()));
        memory.monitor.observe(now, sample);
        for ((index, _), probe) in due.into_iter().zip(probes) {
            memory.monitor.record_probe(now, index, probe);
        }
    }
}
