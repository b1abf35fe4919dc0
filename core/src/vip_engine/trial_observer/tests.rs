use std::assert_matches;

use super::*;
use crate::model::{Checksum, VrrpVersion};
use crate::vip_engine::AddressClaim;
use crate::vrrp::packet::Received;
use crate::vrrp::{Advert, GROUP};

const MAC: Mac = [2, 0, 0, 0, 0, 9];

fn ip(last_octet: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last_octet])
}

fn web() -> Vip {
    Vip::new("web", "eth0", 51, vec![ip(100)])
}

struct Director {
    observer: TrialObserver,
    now: Mono,
}

impl Director {
    fn new(vips: impl IntoIterator<Item = Vip>) -> Self {
        let mut director = Self { observer: TrialObserver::default(), now: Mono(1_000_000_000) };
        let groups = vips.into_iter().map(|vip| (vip, InterfaceState::default())).collect();
        director.observer.set_groups(director.now, groups);
        director
    }

    /// Lets time pass, and returns the groups that were probed.
    fn run(&mut self, ms: u64) -> Vec<String> {
        let mut probed = Vec::new();
        for _ in 0..ms / 100 {
            probed
                .extend(self.observer.take_due_probes(self.now).into_iter().map(|(name, _)| name));
            self.now = self.now.after(Duration::from_millis(100));
        }
        probed
    }

    fn receive_advert(&mut self, source: u8, advert: Advert) {
        let packet = ReceivedAdvert {
            source: ip(source),
            destination: GROUP.into(),
            ttl: TTL,
            marked: false,
            decoded: Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false }),
        };
        self.observer.receive(self.now, "web", &Packet::Advert(packet));
    }

    fn receive_arp(&mut self, is_request: bool) {
        let claim = AddressClaim { address: ip(100), mac: MAC, is_request };
        self.observer.receive(self.now, "web", &Packet::AddressClaim(claim));
    }

    fn observation(&self) -> Observation {
        self.observer.observations(self.now).remove("web").unwrap()
    }
}

fn advert(priority: u8) -> Advert {
    Advert { priority, ..Advert::from_vip(&web()) }
}

#[test]
fn advertising_master_is_reported_and_not_probed() {
    let mut director = Director::new([web()]);
    director.receive_advert(1, advert(100));
    director.receive_advert(2, advert(99));
    assert_eq!(director.run(3000), [""; 0]);
    let observation = director.observation();
    assert_eq!(observation.server, Server::Router(ip(1)));
    assert_eq!((observation.external_priority, observation.advert_rejection), (Some(100), None));

    director.receive_advert(1, Advert { version: VrrpVersion::V3, ..advert(100) });
    assert!(director.observation().advert_rejection.unwrap().contains("cannot accept"));
}

#[test]
fn nobody_serves_after_the_master_has_resigned_or_fallen_silent() {
    for (resigns, ms) in [(true, 3000), (false, 7000)] {
        let mut director = Director::new([web()]);
        director.receive_advert(1, advert(100));
        if resigns {
            director.receive_advert(1, advert(0));
        }
        director.run(ms);
        assert_eq!(director.observation().server, Server::Pending);
        director.run(100);
        assert_eq!(director.observation().server, Server::Unserved);
        director.receive_advert(2, advert(99));
        assert_eq!(director.observation().server, Server::Router(ip(2)));
    }
}

#[test]
fn master_without_adverts_is_found_by_its_answers() {
    let mut director = Director::new([web()]);
    director.receive_advert(1, Advert { addresses: vec![ip(200)], ..advert(100) });
    director.receive_arp(true);
    assert_eq!(director.run(100), ["web"]);
    assert_eq!(director.observation().server, Server::Pending);
    director.receive_arp(false);
    director.run(3000);
    assert_eq!(director.observation().server, Server::Host(MAC));
    director.run(1000);
    assert_eq!(director.observation().server, Server::Unserved);
}

#[test]
fn state_of_the_interface_comes_before_packets() {
    let mut director = Director::new([web()]);
    let fault = Some("no carrier");
    for (fault, server) in
        [(None, Server::ThisMachine), (fault, Server::Unknown("no carrier".into()))]
    {
        let interface =
            InterfaceState { fault: fault.map(NodeFault::unclassified), has_address: true };
        director.observer.set_groups(director.now, vec![(web(), interface)]);
        assert_eq!(director.run(5000), [""; 0]);
        assert_eq!(director.observation().server, server);
    }
}

#[test]
fn group_that_cannot_be_probed_is_unknown_without_adverts() {
    let mut director = Director::new([Vip { probe: false, ..web() }]);
    assert_eq!(director.observation().server, Server::Pending);
    assert_eq!(director.run(4000), [""; 0]);
    assert_matches!(director.observation().server, Server::Unknown(_));
}

#[test]
fn many_groups_take_turns_at_five_probes_a_second() {
    let group = |vrid: u8| Vip::new(&format!("group-{vrid}"), "eth0", vrid, vec![ip(vrid)]);
    let mut probed = Director::new((1..=255).map(group)).run(51_000);
    assert_eq!(probed.len(), 255);
    probed.sort();
    probed.dedup();
    assert_eq!(probed.len(), 255);
}

#[test]
fn advert_for_another_group_of_the_virtual_router_shows_the_master() {
    let mut inside = web();
    inside.vrrp.interface = Some("eth0".into());
    let public = Vip {
        name: "public".into(),
        interface: "eth1".into(),
        addresses: vec![ip(200)],
        ..inside.clone()
    };
    let mut director = Director::new([inside, public.clone()]);
    director.receive_advert(1, Advert::from_vip(&public));
    assert_eq!(director.observation().server, Server::Router(ip(1)));
}
