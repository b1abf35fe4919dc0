//! Maintains the second path to each other voter (ADR 0018). [`PeerPaths`] makes the decisions. This task makes its
//! calls, and passes the results to the lease thread, the gRPC channels and the status.

mod findings;
mod machine;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use lvsmesh_core::fleet::peer_paths::{
    Call, Config as PathConfig, KnownSpare, Offer, PROBE_INTERVAL, PeerPaths, VerifiedSpare,
};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::PingRequest;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::config::Config;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::failover_readiness::{FailoverReadiness, PathStatus};
use crate::lease::LeaseCommand;
use crate::node::spare_records;
use machine::MachineWatcher;

/// Delay before another attempt to write the cache.
const STORE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Runs until it is dropped. Needs TLS, without which nothing shows who answers at a spare.
pub(crate) async fn run(
    fleet: FleetHandle,
    config: Arc<Config>,
    readiness: watch::Sender<FailoverReadiness>,
) {
    let cached = spare_records::load_spares(&config.data_dir);
    let mut task = Task {
        paths: PeerPaths::new(fleet.identity.id, cached.clone()),
        machine: MachineWatcher::new(Arc::clone(&config)),
        cache: Cache { stored: cached, writer: None, retry_at: Instant::now() },
        fleet,
        config,
        readiness,
        copied: Default::default(),
        dialled: BTreeMap::new(),
    };
    let (mut ticks, mut calls) = (interval(PROBE_INTERVAL), JoinSet::new());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut members = (0, Default::default(), PathConfig::default());
    loop {
        let is_tick = tokio::select! {
            biased;
            _ = ticks.tick() => true,
            Some(Ok((call, offer))) = calls.join_next() => {
                task.record_call(call, Option::as_ref(&offer));
                false
            }
            found = task.machine.changed() => {
                task.paths.set_networks(found.networks);
                if found.may_use_spares {
                    task.paths.enable(task.fleet.incarnation);
                }
                false
            }
        };
        let (state, now) = (task.fleet.applied_state(), raw_now());
        let voters = task.fleet.raft.status.borrow().voters.clone();
        if (members.0, &members.1) != (state.applied(), &voters) {
            let config = PathConfig::new(task.fleet.identity.id, &state, &voters);
            members = (state.applied(), voters, config);
            task.paths.configure(now, &members.2);
        }
        if task.fleet.membership.non_member().is_some() {
            // It has no peers any more, and must not answer on a spare.
            task.paths = PeerPaths::new(task.fleet.identity.id, BTreeMap::new());
            task.publish(&state);
            return std::future::pending().await;
        }
        if members.2.has_peers() {
            task.machine.read_if_due(&state, task.fleet.identity.id);
        }
        for (at, probe) in task.fleet.lease.counters.path_probes.take() {
            task.paths.receive_probe(at, &probe);
        }
        for call in task.paths.step(now) {
            let fleet = task.fleet.clone();
            calls.spawn(async move { (call, make_call(&fleet, call).await) });
        }
        task.publish(&state);
        if is_tick && members.2.has_peers() {
            task.fleet.lease.inputs.send_command(LeaseCommand::PathProbes(task.paths.probes(now)));
            task.cache.store(&task.config, task.paths.known_spares());
        }
    }
}

struct Task {
    fleet: FleetHandle,
    config: Arc<Config>,
    readiness: watch::Sender<FailoverReadiness>,
    paths: PeerPaths,
    machine: MachineWatcher,
    cache: Cache,
    /// What the lease thread last got.
    copied: (Option<u64>, BTreeMap<NodeId, VerifiedSpare>),
    /// What the gRPC channels last got.
    dialled: BTreeMap<SocketAddr, VerifiedSpare>,
}

impl Task {
    fn record_call(&mut self, call: Call, offer: Option<&Offer>) {
        match call {
            Call::Learn(id) => self.paths.record_offer(raw_now(), id, offer),
            Call::Test(id, address) => self.paths.record_test(id, address, offer),
        }
    }

    fn publish(&mut self, state: &State) {
        let copied = (self.paths.own_incarnation(), self.paths.verified_spares());
        if self.copied != copied {
            let (own_incarnation, spares) = copied.clone();
            self.fleet.lease.inputs.send_command(LeaseCommand::Spares { own_incarnation, spares });
            self.copied = copied;
        }
        let chosen = self.paths.chosen_spares().into_iter();
        let dialled = chosen.filter_map(|(id, it)| Some((state.member(id)?.grpc, it))).collect();
        if self.dialled != dialled {
            self.fleet.channels.routes().set_spares(&dialled);
            let spares: Vec<IpAddr> = dialled.values().map(|it| it.address).collect();
            tracing::info!(?spares, "changing the spare paths that gRPC uses");
            self.dialled = dialled;
        }
        let now = raw_now();
        let faults = self.paths.faults(now).into_iter();
        let status = PathStatus {
            offer: self.machine.has_read().then(|| self.paths.offer()),
            findings: faults
                .filter_map(|(id, (fault, spare))| {
                    Some(findings::describe(state.member(id)?, fault, spare.address))
                })
                .collect(),
            reaches_voters: self.paths.reaches_voters(now),
            spare_addresses: self.paths.known_spares().values().map(|it| it.address).collect(),
            spare_count: self.copied.1.len(),
        };
        self.readiness.send_if_modified(|it| std::mem::replace(&mut it.paths, status) != it.paths);
    }
}

async fn make_call(fleet: &FleetHandle, call: Call) -> Option<Offer> {
    let state = fleet.applied_state();
    let mut peer = match call {
        Call::Learn(id) => fleet.channels.registered_client(state.member(id)?),
        Call::Test(id, address) => fleet.channels.spare_test_client(state.member(id)?, address),
    };
    let response = timeout(fleet.timeouts.answer, peer.ping(PingRequest::default())).await;
    let offer = response.ok()?.ok()?.into_inner().offer?;
    Some(Offer {
        incarnation: Some(offer.incarnation).filter(|it| *it != 0),
        addresses: offer.addresses.iter().filter_map(|it| it.parse().ok()).collect(),
    })
}

/// Writes the spares on a thread of its own, because the disk may be frozen.
struct Cache {
    stored: BTreeMap<NodeId, KnownSpare>,
    /// Returns what it has stored.
    writer: Option<JoinHandle<Option<BTreeMap<NodeId, KnownSpare>>>>,
    retry_at: Instant,
}

impl Cache {
    fn store(&mut self, config: &Config, spares: BTreeMap<NodeId, KnownSpare>) {
        match self.writer.take_if(|it| it.is_finished()).map(|it| it.join().ok().flatten()) {
            Some(Some(stored)) => self.stored = stored,
            Some(None) => self.retry_at = Instant::now() + STORE_RETRY_DELAY,
            None => {}
        }
        if self.writer.is_none() && self.stored != spares && Instant::now() >= self.retry_at {
            let data_dir = config.data_dir.clone();
            let write = move || spare_records::store_spares(&data_dir, &spares).then_some(spares);
            self.writer = std::thread::Builder::new().name("spares".to_owned()).spawn(write).ok();
        }
    }
}
