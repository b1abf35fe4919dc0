//! The paths of one node to all its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::networks::Networks;
use super::peer::{KnownSpare, Offer, PathFault, Peer, RETURN_DELAY, VerifiedSpare};
use super::wire::{Path, Probe};
use crate::membership;
use crate::model::NodeId;
use crate::state::State;
use crate::time::Mono;

/// The interval at which the caller sends [`PeerPaths::probes`].
pub const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// The nodes that have two paths to each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The registered address of each other node.
    pub(super) peers: BTreeMap<NodeId, IpAddr>,
    pub(super) voters: BTreeSet<NodeId>,
}

impl Config {
    /// Selects the `voters`, and the members that should vote: one of a pair gives up its vote when it stops, and may
    /// return during an outage.
    #[must_use]
    pub fn new(own_id: NodeId, state: &State, voters: &BTreeSet<NodeId>) -> Self {
        let nodes = &membership::voters(state.members()) | voters;
        if !nodes.contains(&own_id) {
            return Self::default();
        }
        let peers = nodes.iter().filter(|id| **id != own_id).filter_map(|id| state.member(*id));
        Self { peers: peers.map(|it| (it.id, it.grpc.ip())).collect(), voters: voters.clone() }
    }

    #[must_use]
    pub fn has_peers(&self) -> bool {
        !self.peers.is_empty()
    }
}

/// An authenticated call to make. Its result must be recorded, even if it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Ask the member at its registered address, and then call [`PeerPaths::record_offer`].
    Learn(NodeId),
    /// Open a new connection to the member at this address, and then call [`PeerPaths::record_test`].
    Test(NodeId, IpAddr),
}

#[derive(Clone, Debug)]
pub struct PeerPaths {
    own_id: NodeId,
    /// This run of the agent, once it may use spares and answer on them.
    own_incarnation: Option<u64>,
    networks: Networks,
    voters: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, Peer>,
    /// The spares of the previous run that have no peer yet.
    cached: BTreeMap<NodeId, KnownSpare>,
}

impl PeerPaths {
    /// `cached` are the [`Self::known_spares`] of the previous run.
    #[must_use]
    pub fn new(own_id: NodeId, cached: BTreeMap<NodeId, KnownSpare>) -> Self {
        Self {
            own_id,
            own_incarnation: None,
            networks: Networks::default(),
            voters: BTreeSet::new(),
            peers: BTreeMap::new(),
            cached,
        }
    }

    /// Allows spares. Call it only if this machine has had its registered address since it booted. Until then it only
    /// probes the registered paths, which its peers need for their ranking.
    pub fn enable(&mut self, own_incarnation: u64) {
        self.own_incarnation = Some(own_incarnation);
    }

    #[must_use]
    pub const fn own_incarnation(&self) -> Option<u64> {
        self.own_incarnation
    }

    pub fn configure(&mut self, now: Mono, config: &Config) {
        self.voters.clone_from(&config.voters);
        self.peers.retain(|id, peer| config.peers.get(id) == Some(&peer.registered));
        for (id, registered) in &config.peers {
            self.peers.entry(*id).or_insert_with(|| {
                let cached = self.cached.remove(id).filter(|it| !self.networks.forbids(it.address));
                Peer::new(now, *registered, cached)
            });
        }
    }

    pub fn set_networks(&mut self, networks: Networks) {
        if self.networks != networks {
            self.peers.values_mut().for_each(|peer| peer.apply_networks(&networks));
            self.networks = networks;
        }
    }

    /// Returns this node's response to a [`Call`].
    #[must_use]
    pub fn offer(&self) -> Offer {
        let addresses =
            self.networks.offered_addresses().filter(|_| self.own_incarnation.is_some());
        Offer { incarnation: self.own_incarnation, addresses: addresses.collect() }
    }

    pub fn receive_probe(&mut self, now: Mono, probe: &Probe) {
        if let Some(peer) = self.peers.get_mut(&probe.sender) {
            peer.receive_probe(now, probe);
        }
    }

    pub fn record_offer(&mut self, now: Mono, id: NodeId, offer: Option<&Offer>) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.record_offer(now, offer, &self.networks);
        }
    }

    pub fn record_test(&mut self, id: NodeId, address: IpAddr, offer: Option<&Offer>) {
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.record_test(address, offer.and_then(|it| it.incarnation));
        }
    }

    /// Chooses the paths after a batch of inputs, and returns the calls that are due.
    pub fn step(&mut self, now: Mono) -> Vec<Call> {
        let mut calls = Vec::new();
        for (id, peer) in self.peers.iter_mut().filter(|_| self.own_incarnation.is_some()) {
            peer.update(now);
            let spare = peer.known_spare();
            let may_have_spare =
                spare.is_some() || self.networks.offered_addresses().next().is_some();
            if may_have_spare && peer.registered_link.call.start_if_due(now) {
                calls.push(Call::Learn(*id));
            }
            let due = spare.filter(|_| peer.spare_link.call.start_if_due(now));
            calls.extend(due.map(|it| Call::Test(*id, it.address)));
        }
        calls
    }

    /// Returns the probes to send, each only on the path that it names.
    #[must_use]
    pub fn probes(&self, now: Mono) -> Vec<(NodeId, Probe)> {
        let (sender, incarnation) = (self.own_id, self.own_incarnation);
        let probes_to = |(id, peer): (&NodeId, &Peer)| {
            let spare = peer.verified_spare().map(|_| (Path::Spare, peer.spare_link));
            let (id, links) =
                (*id, [(Path::Registered, peer.registered_link)].into_iter().chain(spare));
            links.map(move |(path, link)| {
                (id, Probe { sender, incarnation, path, hears_recipient: link.is_heard(now) })
            })
        };
        self.peers.iter().flat_map(probes_to).collect()
    }

    /// Returns the spares that get a copy of each datagram.
    #[must_use]
    pub fn verified_spares(&self) -> BTreeMap<NodeId, VerifiedSpare> {
        self.by_peer(Peer::verified_spare)
    }

    /// Returns the spares that gRPC uses.
    #[must_use]
    pub fn chosen_spares(&self) -> BTreeMap<NodeId, VerifiedSpare> {
        self.by_peer(Peer::chosen_spare)
    }

    #[must_use]
    pub fn known_spares(&self) -> BTreeMap<NodeId, KnownSpare> {
        self.by_peer(Peer::known_spare)
    }

    #[must_use]
    pub fn faults(&self, now: Mono) -> BTreeMap<NodeId, (PathFault, KnownSpare)> {
        self.by_peer(|peer| {
            peer.fault(now).zip(peer.known_spare()).filter(|_| self.own_incarnation.is_some())
        })
    }

    /// Returns [`Fitness::reaches_voters`](crate::failover::director_ranking::Fitness::reaches_voters). It is unknown
    /// for a while after a repair, because a switch's ports do not all return at once.
    #[must_use]
    pub fn reaches_voters(&self, now: Mono) -> Option<bool> {
        let has_majority = |uptime: Duration| {
            let is_reached = |id: &&NodeId| {
                let link = self.peers.get(id).map(|it| &it.registered_link);
                **id == self.own_id || link.is_some_and(|it| it.has_worked_for(now, uptime))
            };
            self.voters.iter().filter(is_reached).count() > self.voters.len() / 2
        };
        if has_majority(RETURN_DELAY) {
            return Some(true);
        }
        (!has_majority(Duration::ZERO) && !self.chosen_spares().is_empty()).then_some(false)
    }

    fn by_peer<T>(&self, value: impl Fn(&Peer) -> Option<T>) -> BTreeMap<NodeId, T> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, value(peer)?))).collect()
    }
}
