//! A second network between the voters, and the production [`PeerPaths`] that use it. Only the calls are modelled.
//!
//! In runs with lasting accidents, that network is the first client network. Every message between agents is sent here.

pub(crate) mod bounds;
pub(crate) mod scenarios;
mod schedule;
pub(crate) mod twins;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use lvsmesh_core::fleet::peer_paths::{
    Call, Config, KnownSpare, Networks, Offer, Offering, PROBE_INTERVAL, Path, PeerPaths, Probe,
    VerifiedSpare, copy_header, open_copy,
};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::nanos;

use super::{Event, MS, NODE_COUNT, Time, Violation, World, node_index};
use crate::faults::Fault;
use crate::fleet;
use crate::network::{Network, Plane};

const CALL_TIMEOUT: Time = 1_000 * MS;

/// What a datagram has after its header, if any.
#[derive(Clone, Copy, Debug)]
pub(super) enum DatagramKind {
    Lease,
    Heartbeat,
    PathProbe,
}

pub(super) struct SecondPath {
    network: Network,
    /// For each node, the machine that gets what is sent to its spare address.
    spare_owners: [usize; NODE_COUNT],
    machines: [MachinePaths; NODE_COUNT],
}

#[derive(Default)]
struct MachinePaths {
    /// Set while the agent runs.
    paths: Option<PeerPaths>,
    cache: BTreeMap<NodeId, KnownSpare>,
    dialled: BTreeMap<NodeId, VerifiedSpare>,
    lacks_registered_address: bool,
}

impl SecondPath {
    pub(super) fn new() -> Self {
        Self {
            network: Network::default(),
            spare_owners: std::array::from_fn(|node| node),
            machines: Default::default(),
        }
    }
}

fn spare_address(node: usize) -> IpAddr {
    Ipv4Addr::new(10, 1, 0, u8::try_from(node + 1).unwrap()).into()
}

impl World {
    fn second_path_mut(&mut self) -> &mut SecondPath {
        self.second_path.as_mut().expect("this run has two networks")
    }

    pub(super) fn peer_paths(&self, node: usize) -> Option<&PeerPaths> {
        self.machines[node].agent.as_ref()?;
        self.second_path.as_ref()?.machines[node].paths.as_ref()
    }

    fn own_incarnation(&self, node: usize) -> Option<u64> {
        self.peer_paths(node)?.own_incarnation()
    }

    pub(super) fn start_peer_paths(&mut self, node: usize) {
        let (id, incarnation) = (self.machines[node].id, self.machines[node].incarnation);
        let Some(machine) = self.second_path.as_mut().map(|it| &mut it.machines[node]) else {
            return;
        };
        let (registered, spare) =
            (fleet::node_address(node_index(id)), spare_address(node_index(id)));
        let addresses =
            [(1, registered), (2, spare)].map(|(it, own)| (it, IpNet::new(own, 24).unwrap()));
        let mut paths = PeerPaths::new(id, machine.cache.clone());
        let offering = Offering::Director(&[2].into());
        paths.set_networks(Networks::new(&addresses, registered, BTreeSet::new(), offering));
        if !machine.lacks_registered_address {
            paths.enable((node as u64) << 32 | incarnation);
        }
        (machine.paths, machine.dialled) = (Some(paths), BTreeMap::new());
        self.schedule(self.now, Event::PathTick { node, incarnation });
    }

    pub(super) fn tick_peer_paths(&mut self, node: usize) {
        let (now, machine) = (self.local_time(node), &self.machines[node]);
        let (agent, incarnation) = (machine.agent.as_ref().expect("it runs"), machine.incarnation);
        let config = Config::new(machine.id, &agent.state, &agent.raft.view().voters);
        self.peer_paths_mut(node).configure(now, &config);
        self.step_peer_paths(node);
        for (to, probe) in self.peer_paths_mut(node).probes(now) {
            let datagram = (DatagramKind::PathProbe, &probe.encode()[..]);
            self.send_on_path(probe.path, node, to, datagram);
        }
        self.schedule(self.now + nanos(PROBE_INTERVAL), Event::PathTick { node, incarnation });
    }

    fn peer_paths_mut(&mut self, node: usize) -> &mut PeerPaths {
        self.second_path_mut().machines[node].paths.as_mut().expect("it runs")
    }

    fn step_peer_paths(&mut self, node: usize) {
        let (now, incarnation) = (self.local_time(node), self.machines[node].incarnation);
        for call in self.peer_paths_mut(node).step(now) {
            let (delay, offer) = self.make_call(node, call).unwrap_or((CALL_TIMEOUT, None));
            self.schedule(
                self.now + delay,
                Event::PathCallEnded { node, incarnation, call, offer },
            );
        }
        let machine = &mut self.second_path_mut().machines[node];
        let paths = machine.paths.as_ref().expect("it runs");
        machine.cache = paths.known_spares();
        let dialled = paths.chosen_spares();
        let before = std::mem::replace(&mut machine.dialled, dialled.clone());
        for id in before.keys().chain(dialled.keys()).filter(|id| before.get(id) != dialled.get(id))
        {
            self.trace_event(node, || format!("dials node {id} at {:?}", dialled.get(id)));
            self.break_stream(node, node_index(*id));
        }
    }

    /// Returns the duration and the result of a call, or `None` if it times out.
    fn make_call(&mut self, node: usize, call: Call) -> Option<(Time, Option<Offer>)> {
        let (path, callee) = match call {
            Call::Learn(id) => (Path::Registered, node_index(id)),
            Call::Test(id, _) => (Path::Spare, self.second_path_mut().spare_owners[node_index(id)]),
        };
        let there = self.arrivals(path, Plane::Raft, node, callee).first()? - self.now;
        let back = self.arrivals(path, Plane::Raft, callee, node).first()? - self.now;
        let offer = self.peer_paths(callee).map(PeerPaths::offer);
        let is_in_time = there + back < CALL_TIMEOUT && !self.machines[callee].paused;
        is_in_time.then_some((there + back, offer))
    }

    pub(super) fn end_path_call(&mut self, node: usize, call: Call, offer: Option<&Offer>) {
        let now = self.local_time(node);
        match call {
            Call::Learn(id) => self.peer_paths_mut(node).record_offer(now, id, offer),
            Call::Test(id, address) => self.peer_paths_mut(node).record_test(id, address, offer),
        }
        self.step_peer_paths(node);
    }

    fn is_spare_link_up(&self, plane: Plane, from: usize, to: usize) -> bool {
        let has_no_accident = self.liveness_state.as_ref().is_none_or(|state| {
            let site = &state.site;
            (from >= site.directors || site.can_send(from, 0))
                && (to >= site.directors || site.can_receive(to, 0))
                && site.is_same_side(from, to, 0)
        });
        has_no_accident
            && self.second_path.as_ref().is_some_and(|it| it.network.is_link_up(plane, from, to))
    }

    /// Returns the arrival times of a message between two machines.
    fn arrivals(&mut self, path: Path, plane: Plane, from: usize, to: usize) -> Vec<Time> {
        let network = match (path, &self.second_path) {
            (Path::Registered, _) => &self.network,
            (Path::Spare, Some(second)) if self.is_spare_link_up(plane, from, to) => {
                &second.network
            }
            (Path::Spare, _) => return Vec::new(),
        };
        network.send(self.now, plane, from, to, &mut self.rng).collect()
    }

    pub(super) fn send_datagram(
        &mut self,
        from: usize,
        to: NodeId,
        datagram: (DatagramKind, &[u8]),
    ) {
        for path in [Path::Registered, Path::Spare] {
            self.send_on_path(path, from, to, datagram);
        }
    }

    fn send_on_path(
        &mut self,
        path: Path,
        from: usize,
        to: NodeId,
        (kind, bytes): (DatagramKind, &[u8]),
    ) {
        let (to, datagram) = match path {
            Path::Registered => (node_index(to), bytes.to_vec()),
            Path::Spare => {
                let spares = self.peer_paths(from).map(PeerPaths::verified_spares);
                let Some(spare) = spares.and_then(|it| it.get(&to).copied()) else { return };
                let owner = self.second_path_mut().spare_owners[node_index(to)];
                (owner, [&copy_header(spare.incarnation), bytes].concat())
            }
        };
        for at in self.arrivals(path, Plane::Lease, from, to) {
            self.schedule(at, Event::Datagram { to, kind, datagram: datagram.clone() });
        }
    }

    pub(super) fn receive_datagram(&mut self, to: usize, kind: DatagramKind, datagram: &[u8]) {
        let Some(datagram) = open_copy(datagram, self.own_incarnation(to)) else { return };
        match kind {
            DatagramKind::Lease => self.receive_lease_message(to, datagram),
            DatagramKind::Heartbeat => self.receive_heartbeat(to, datagram),
            DatagramKind::PathProbe => {
                let (now, probe) = (self.local_time(to), Probe::decode(datagram).unwrap());
                self.peer_paths_mut(to).receive_probe(now, &probe);
            }
        }
    }

    /// Returns the path of gRPC to a node, and the machine that accepts the calls, if any.
    fn grpc_route(&self, from: usize, to: usize) -> Option<(Path, usize)> {
        let Some(second) = &self.second_path else { return Some((Path::Registered, to)) };
        let Some(spare) = second.machines[from].dialled.get(&self.machines[to].id) else {
            return Some((Path::Registered, to));
        };
        let owner = second.spare_owners[to];
        (self.own_incarnation(owner) == Some(spare.incarnation)).then_some((Path::Spare, owner))
    }

    /// Returns when and on which machine a Raft message arrives, if it does.
    pub(super) fn route_raft_message(&mut self, from: usize, to: usize) -> Option<(Time, usize)> {
        let (path, machine) = self.grpc_route(from, to)?;
        Some((*self.arrivals(path, Plane::Raft, from, machine).first()?, machine))
    }

    /// Whether the paths that `from` uses carry that kind of traffic to `to`.
    pub(super) fn is_connected(&self, plane: Plane, from: usize, to: usize) -> bool {
        let is_up = |path| match path {
            Path::Registered => self.network.is_link_up(plane, from, to),
            Path::Spare => self.is_spare_link_up(plane, from, to),
        };
        let is_verified = || {
            let spares = self.peer_paths(from).map_or_default(PeerPaths::verified_spares);
            let spare = spares.get(&self.machines[to].id);
            spare.is_some_and(|it| Some(it.incarnation) == self.own_incarnation(to))
        };
        match plane {
            Plane::Lease => is_up(Path::Registered) || (is_up(Path::Spare) && is_verified()),
            Plane::Raft => self.grpc_route(from, to).is_some_and(|(path, _)| is_up(path)),
        }
    }

    /// Begins or ends a fault of the second network.
    pub(super) fn set_spare_fault(
        &mut self,
        fault: Fault,
        is_active: bool,
    ) -> Result<(), Violation> {
        self.trace_event(0, || format!("the next fault is on the second network: {is_active}"));
        self.swap_networks();
        let result = if is_active { self.begin_fault(fault) } else { self.end_fault(fault) };
        self.swap_networks();
        result
    }

    fn swap_networks(&mut self) {
        let second = self.second_path.as_mut().expect("this run has two networks");
        std::mem::swap(&mut self.network, &mut second.network);
    }
}
