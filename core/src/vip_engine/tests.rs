//! Tests of one director's engine. The simulator tests several together.

mod addresses;
mod conflicts;
mod first_claim;
mod many_addresses;
mod named_sets;
mod other_routers;
mod overview;
mod pauses;
mod routes;
mod shared_routers;
mod states;
mod strangers;
mod unauthenticated;

use std::net::IpAddr;
use std::time::Duration;

use super::*;
use crate::lease::{self, LeaseConfig, Message, Profile, RaftView, Standing};
use crate::model::{Attach, Checksum, NodeId, SetName, Vip};
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::Policy;
use crate::vrrp::packet::Received;
use crate::vrrp::{Advert, GROUP, TTL};

const ID: GroupId = GroupId(0);
const PEER: NodeId = NodeId(2);
const VIP: IpAddr = ip(100);
const OWN_ADDRESS: IpAddr = ip(101);
const PEER_ADDRESS: IpAddr = ip(102);
const FOREIGN_ADDRESS: IpAddr = ip(9);

const fn ip(last: u8) -> IpAddr {
    IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, last))
}

fn web() -> Vip {
    Vip { attach: Attach::Address, ..Vip::new("web", "eth0", 51, vec![VIP]) }
}

/// One director of a pair, with default timing. The tests play the other director, Raft and the network.
struct Director {
    engine: Engine,
    now: Mono,
    has_arbiters: bool,
    /// Whether the other director acknowledges heartbeats.
    is_peer_up: bool,
    /// Whether the arbiter answers probes.
    is_arbiter_up: bool,
    /// Whether groups may rest. Otherwise each of them gets every tick.
    lets_groups_rest: bool,
    effects: Vec<Effect>,
}

impl Director {
    fn standby(policy: Policy, vip: Vip) -> Self {
        let mut director = Self::without_groups(policy);
        director.set_group(ID, vip);
        director
    }

    fn without_groups(policy: Policy) -> Self {
        let engine =
            Engine::new(LeaseConfig::new(NodeId(1), Profile::Default.timing(), 0), Mono(0));
        let now = Mono(1_000_000_000_000);
        let mut director = Self {
            engine,
            now,
            has_arbiters: false,
            is_peer_up: true,
            is_arbiter_up: true,
            lets_groups_rest: true,
            effects: Vec::new(),
        };
        director.send(Input::MemberAddresses([OWN_ADDRESS, PEER_ADDRESS].into()));
        director.send(Input::NoQuorumPolicy { policy, rank: 0, other_directors: [PEER].into() });
        director.send(Input::Lease(lease::Input::Voters([NodeId(1), PEER].into())));
        director.send(Input::Lease(lease::Input::Standing(Standing {
            eligible: true,
            rank: 0,
            witness: false,
        })));
        director
    }

    /// Returns a holder with a lease whose first announcements are over.
    fn holder(policy: Policy, vip: Vip) -> Self {
        let mut director = Self::standby(policy, vip);
        director.elect();
        director.run(6000);
        assert_eq!(director.state(), GroupState::HoldingWithLease);
        director.take_effects();
        director
    }

    fn set_group(&mut self, id: GroupId, vip: Vip) {
        let link = Link {
            ifindex: 2,
            advert_source: OWN_ADDRESS,
            is_numbered: true,
            has_arbiters: self.has_arbiters,
        };
        self.send(Input::SetGroup { id, vip: Box::new(vip), link: Some(link) });
    }

    fn elect(&mut self) {
        self.send(Input::Lease(lease::Input::Raft(RaftView {
            term: 1,
            leader: Some(NodeId(1)),
            settled: true,
        })));
    }

    /// Passes one input to the engine, and then the replies that it causes.
    fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        if !self.lets_groups_rest {
            self.engine.groups.iter_mut().for_each(drop);
        }
        self.engine.step(self.now, input, &mut effects);
        overview::assert_overview_matches_the_groups(&self.engine, self.now);
        self.effects.extend(effects.iter().cloned());
        for effect in effects {
            if let Effect::Lease(lease::Effect::Send {
                message: Message::Hold { group, epoch, term, seq, stamp, .. },
                ..
            }) = effect
                && self.is_peer_up
            {
                let message = Message::Ack {
                    group,
                    epoch,
                    term,
                    seq,
                    echo: stamp,
                    applied: 0,
                    eligible: true,
                };
                self.step(Input::Lease(lease::Input::Datagram { from: PEER, message }));
            } else if let Effect::Tenure(set, Tenure::Preparing { epoch }) = effect {
                self.step(Input::TableReady { set, epoch });
            } else if effect == Effect::Group(ID, GroupEffect::ProbeArbiters)
                && self.has_arbiters
                && self.is_arbiter_up
            {
                self.step(Input::Packet(ID, Packet::FromArbiter));
            }
        }
    }

    /// Runs one iteration of the lease thread with this input.
    fn send(&mut self, input: Input) {
        self.step(input);
        self.step(Input::Timer { polled_at: self.now });
    }

    /// Lets time pass, and runs the timers when they are due.
    fn run(&mut self, ms: u64) {
        let end = self.now.after(Duration::from_millis(ms));
        while self.engine.deadline() <= end {
            self.now = self.engine.deadline().max(self.now.after(Duration::from_micros(100)));
            self.step(Input::Timer { polled_at: self.now });
        }
        self.now = self.now.max(end);
    }

    /// Lets time pass without running the engine.
    fn pause(&mut self, ms: u64) {
        self.now = self.now.after(Duration::from_millis(ms));
    }

    fn receive_advert(&mut self, source: IpAddr, advert: Advert) {
        let decoded = Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false });
        self.receive_decoded(source, decoded);
    }

    fn receive_decoded(
        &mut self,
        source: IpAddr,
        decoded: Result<Received, crate::vrrp::DecodeError>,
    ) {
        let packet = ReceivedAdvert {
            source,
            destination: GROUP.into(),
            ttl: TTL,
            marked: source == PEER_ADDRESS,
            decoded,
        };
        self.send(Input::Packet(ID, Packet::Advert(packet)));
    }

    fn receive_claim(&mut self, address: IpAddr) {
        self.send(Input::Packet(
            ID,
            Packet::AddressClaim(AddressClaim {
                address,
                mac: [2, 0, 0, 0, 0, 9],
                is_request: false,
            }),
        ));
    }

    fn group(&self) -> &Group {
        self.engine.group(ID).unwrap()
    }

    fn state(&self) -> GroupState {
        self.group().state()
    }

    /// Returns the groups' effects since the last call.
    fn take_effects(&mut self) -> Vec<GroupEffect> {
        let effects = std::mem::take(&mut self.effects).into_iter();
        effects
            .filter_map(
                |effect| if let Effect::Group(_, effect) = effect { Some(effect) } else { None },
            )
            .collect()
    }
}

fn advert(priority: u8) -> Advert {
    Advert { priority, ..Advert::from_vip(&web()) }
}
