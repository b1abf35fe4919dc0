//! Several directors' engines and controllers on one segment, without Raft.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::super::*;
use crate::command::{Apply, Candidate, Command};
use crate::failover::director_ranking::Programs;
use crate::failover::{Controller, FleetView, Local, NodeView, TICK};
use crate::failover::{SetConfig, SetReport};
use crate::model::{Document, Role, SetName};
use crate::node_fault::NodeFault;
use crate::state::State;

pub(super) fn node_id(node: usize) -> NodeId {
    NodeId(node as u64 + 1)
}

fn node_address(node: usize) -> IpAddr {
    ip(u8::try_from(node).unwrap() + 1)
}

pub(super) struct Node {
    pub(super) engine: Engine,
    inbox: VecDeque<Input>,
    controllers: BTreeMap<SetName, Controller>,
    pub(super) report: NodeView,
    reported_at: Mono,
    pub(super) is_running: bool,
    pub(super) programs_tables: bool,
    pub(super) failing_sets: BTreeSet<SetName>,
}

pub(super) struct Fleet {
    pub(super) state: State,
    pub(super) nodes: Vec<Node>,
    pub(super) now: Mono,
    next_tick_at: Mono,
    pub(super) has_datagrams: bool,
    /// If set, each heartbeat arrives a second time, after this delay.
    pub(super) copy_delay: Option<Duration>,
    /// Each copy with its arrival time and its recipient.
    delayed_copies: VecDeque<(Mono, usize, Heartbeat)>,
    /// The groups whose packets reach no other director.
    pub(super) split_groups: BTreeSet<usize>,
    /// Whether a host outside the fleet answers for the addresses of group 0.
    pub(super) has_foreign_user: bool,
    /// Every effect, with its node.
    pub(super) log: Vec<(usize, Effect)>,
}

impl Fleet {
    pub(super) fn new(size: usize, vips: Vec<Vip>) -> Self {
        let candidate = |node: usize| Candidate {
            name: format!("lvs-{node}"),
            roles: [Role::Director].into(),
            addresses: vec![node_address(node)],
            grpc: (node_address(node), 7400).into(),
            lease: (node_address(node), 7401).into(),
        };
        let mut state = State::init("test", candidate(0));
        for node in 1..size {
            state.apply(state.applied() + 1, Command::Admit(candidate(node)));
        }
        let now = Mono(1_000_000_000_000);
        let mut fleet = Self {
            state,
            nodes: Vec::new(),
            now,
            next_tick_at: now,
            has_datagrams: true,
            copy_delay: None,
            delayed_copies: VecDeque::new(),
            split_groups: BTreeSet::new(),
            has_foreign_user: false,
            log: Vec::new(),
        };
        fleet.nodes = (0..size).map(|node| fleet.new_node(node)).collect();
        fleet.apply(vips);
        fleet
    }

    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        self.state.members().map(|member| member.id).collect()
    }

    fn new_node(&self, node: usize) -> Node {
        let addresses = self.state.members().flat_map(|member| member.addresses.clone());
        Node {
            engine: Engine::new(
                LeaseConfig::new(node_id(node), Profile::Default.timing(), 0),
                Mono(0),
            ),
            inbox: [
                Input::MemberAddresses(addresses.collect()),
                Input::Lease(lease::Input::Voters(self.voters())),
                Input::Lease(lease::Input::Standing(Standing {
                    eligible: true,
                    rank: 0,
                    witness: false,
                })),
            ]
            .into(),
            controllers: BTreeMap::new(),
            report: NodeView::default(),
            reported_at: self.now,
            is_running: true,
            programs_tables: true,
            failing_sets: BTreeSet::new(),
        }
    }

    pub(super) fn restart(&mut self, node: usize) {
        self.nodes[node] = self.new_node(node);
        self.configure(node);
    }

    pub(super) fn apply(&mut self, vips: Vec<Vip>) {
        self.commit(vips);
        (0..self.nodes.len()).for_each(|node| self.configure(node));
    }

    /// Changes the document without telling any engine.
    pub(super) fn commit(&mut self, vips: Vec<Vip>) {
        let fleet = crate::model::Fleet { name: "test".into(), ..Default::default() };
        let document = Document { fleet, vips: vips.clone(), ..Document::default() };
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        let outcome = self.state.apply(self.state.applied() + 1, Command::Apply(apply));
        assert_eq!(self.state.document().vips, vips, "{outcome:?}");
    }

    pub(super) fn configure(&mut self, node: usize) {
        self.send(
            node,
            Input::NamedSets(SetConfig::of_named_sets(&self.state, node_id(node), |_| true)),
        );
        let link = Link {
            ifindex: 2,
            advert_source: node_address(node),
            is_numbered: true,
            has_arbiters: false,
        };
        for (index, vip) in self.state.document().vips.clone().into_iter().enumerate() {
            let id = GroupId(index);
            if self.nodes[node].engine.group(id).is_none_or(|group| *group.vip() != vip) {
                self.send(node, Input::SetGroup { id, vip: Box::new(vip), link: Some(link) });
            }
        }
        self.send(node, Input::Revision(self.state.revision()));
        let report = &mut self.nodes[node].report;
        (report.revision, report.commit) = (self.state.revision(), self.state.applied());
    }

    pub(super) fn send(&mut self, node: usize, input: Input) {
        self.nodes[node].inbox.push_back(input);
    }

    /// Returns the running directors that answer for a group.
    pub(super) fn holders(&self, group: usize) -> Vec<usize> {
        let answers = |node: &Node| {
            node.is_running && node.engine.may_emit_until(GroupId(group), self.now).is_some()
        };
        (0..self.nodes.len()).filter(|node| answers(&self.nodes[*node])).collect()
    }

    /// Returns the claims and releases of a group since the log was cleared, as (node, is a claim).
    pub(super) fn transitions(&self, group: usize) -> Vec<(usize, bool)> {
        let transition = |(node, effect): &(usize, Effect)| {
            let is = |wanted| *effect == Effect::Group(GroupId(group), wanted);
            (is(GroupEffect::Claim) || is(GroupEffect::Release))
                .then_some((*node, is(GroupEffect::Claim)))
        };
        self.log.iter().filter_map(transition).collect()
    }

    /// Runs for `ms`. Returns for how many of them group 0 did not have exactly one holder.
    pub(super) fn run(&mut self, ms: u64) -> u64 {
        let mut gap = 0;
        for _ in 0..ms {
            self.now = self.now.after(Duration::from_millis(1));
            if self.now >= self.next_tick_at {
                self.next_tick_at = self.now.after(TICK);
                (0..self.nodes.len()).for_each(|node| self.step_controllers(node));
            }
            (0..self.nodes.len()).for_each(|node| self.run_iteration(node));
            gap += u64::from(self.holders(0).len() != 1);
        }
        gap
    }

    /// Returns the reports that `node` has.
    pub(super) fn reports(&self, node: usize) -> BTreeMap<NodeId, NodeView> {
        let heard = self.nodes.iter().enumerate().filter(|(other, it)| {
            *other == node || (self.now.since(it.reported_at) < 8 * TICK && self.has_datagrams)
        });
        heard.map(|(other, it)| (node_id(other), it.report.clone())).collect()
    }

    fn step_controllers(&mut self, node: usize) {
        let Node { engine, is_running, .. } = &self.nodes[node];
        let sets: Vec<_> = engine
            .named_sets()
            .filter(|_| *is_running)
            .map(|(set, status)| (set.clone(), status))
            .collect();
        for (set, SetStatus { is_holding, is_interim, is_partial, .. }) in sets {
            let own = &mut self.nodes[node];
            let report: &mut SetReport = own.report.sets.entry(set.clone()).or_default();
            (report.is_holding, report.is_interim, report.is_partial) =
                (is_holding, is_interim, is_partial);
            report.programs = if own.failing_sets.contains(&set) {
                Programs::Fail(NodeFault::unclassified("failed"))
            } else {
                Programs::Pass
            };
            let view = FleetView::of_set(&self.state, &self.voters(), &set, self.reports(node));
            let own = &mut self.nodes[node];
            let new = || Controller::new(node_id(node), Duration::from_secs(1), self.now);
            let decision = own.controllers.entry(set.clone()).or_insert_with(new).step(
                self.now,
                &view,
                Local::default(),
            );
            let report = own.report.sets.get_mut(&set).unwrap();
            (report.is_lowered, report.is_outdated) =
                (decision.posture.is_lowered(), decision.is_outdated);
            own.reported_at = self.now;
            own.inbox.push_back(Input::Posture(set.clone(), decision.posture));
            own.inbox.extend(decision.start.map(|planned| Input::MoveSet { set, to: planned.to }));
        }
    }

    fn run_iteration(&mut self, node: usize) {
        while let Some((_, to, copy)) = self.delayed_copies.pop_front_if(|it| it.0 <= self.now) {
            self.send(to, Input::Heartbeat(copy));
        }
        let Node { engine, inbox, is_running, .. } = &mut self.nodes[node];
        // The lease thread also wakes for each ARP request, before it decides whether to answer.
        let has_request = self.now.0.is_multiple_of(25_000_000);
        if !*is_running || (inbox.is_empty() && !has_request && engine.deadline() > self.now) {
            return;
        }
        let mut effects = Vec::new();
        for input in inbox.drain(..).chain([Input::Timer { polled_at: self.now }]) {
            engine.step(self.now, input, &mut effects);
        }
        for effect in effects {
            self.perform(node, &effect);
            self.log.push((node, effect));
        }
    }

    fn perform(&mut self, node: usize, effect: &Effect) {
        let index = |id: &NodeId| usize::try_from(id.0).unwrap() - 1;
        match effect {
            Effect::Heartbeat(to, heartbeat) if self.has_datagrams => {
                let arrival = self.copy_delay.map(|delay| self.now.after(delay));
                self.delayed_copies.extend(arrival.map(|at| (at, index(to), heartbeat.clone())));
                self.send(
                    index(to),
                    Input::Heartbeat(Heartbeat::decode(&heartbeat.encode()).unwrap()),
                );
            }
            Effect::Lease(lease::Effect::Send { to, message }) if self.has_datagrams => {
                self.send(
                    index(to),
                    Input::Lease(lease::Input::Datagram { from: node_id(node), message: *message }),
                );
            }
            Effect::Tenure(set, Tenure::Preparing { epoch })
                if set.is_default() || self.nodes[node].programs_tables =>
            {
                self.send(node, Input::TableReady { set: set.clone(), epoch: *epoch });
            }
            Effect::MoveEnded { set, .. } => {
                self.nodes[node]
                    .controllers
                    .get_mut(set)
                    .into_iter()
                    .for_each(Controller::move_ended);
            }
            Effect::Group(id, effect) if !self.split_groups.contains(&id.0) => {
                self.transmit(node, *id, effect);
            }
            Effect::Lease(_)
            | Effect::Group(..)
            | Effect::Holding(_)
            | Effect::Tenure(..)
            | Effect::Heartbeat(..)
            | Effect::StatusChanged => {}
        }
    }

    fn transmit(&mut self, node: usize, id: GroupId, effect: &GroupEffect) {
        let claim = |address: &IpAddr| {
            Packet::AddressClaim(AddressClaim { address: *address, mac: [2; 6], is_request: false })
        };
        if let GroupEffect::Probe(address) = effect {
            if self.holders(id.0).iter().any(|other| *other != node)
                || (self.has_foreign_user && id.0 == 0)
            {
                self.send(node, Input::Packet(id, claim(address)));
            }
        } else if let GroupEffect::Announce(address) = effect {
            self.broadcast(Some(node), id, &claim(address));
        } else if let GroupEffect::Advertise(advert, _) = effect {
            self.advertise(Some(node), id, advert.clone());
        }
    }

    /// Sends an advert from a director, or from a foreign master.
    pub(super) fn advertise(&mut self, sender: Option<usize>, id: GroupId, advert: Advert) {
        let packet = Packet::Advert(ReceivedAdvert {
            source: sender.map_or(FOREIGN_ADDRESS, node_address),
            destination: GROUP.into(),
            ttl: TTL,
            marked: sender.is_some(),
            decoded: Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false }),
        });
        self.broadcast(sender, id, &packet);
    }

    fn broadcast(&mut self, sender: Option<usize>, id: GroupId, packet: &Packet) {
        for node in (0..self.nodes.len()).filter(|node| Some(*node) != sender) {
            self.send(node, Input::Packet(id, packet.clone()));
        }
    }
}
