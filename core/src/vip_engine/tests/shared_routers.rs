//! Two groups on different links that are one virtual router.

use super::*;
use crate::model::Coexist;

const PUBLIC_ID: GroupId = GroupId(1);
const PUBLIC_VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(198, 51, 100, 1));
const BOTH: [IpAddr; 2] = [VIP, PUBLIC_VIP];

fn inside() -> Vip {
    let mut vip = web();
    vip.vrrp.interface = Some("eth0".into());
    vip
}

fn public() -> Vip {
    Vip { name: "public".into(), interface: "eth1".into(), addresses: vec![PUBLIC_VIP], ..inside() }
}

fn router_advert(priority: u8) -> Advert {
    Advert { addresses: BOTH.into(), ..advert(priority) }
}

impl Director {
    fn router_standby(policy: Policy) -> Self {
        let mut director = Self::without_groups(policy);
        director.set_router(|_| {});
        director
    }

    fn router_holder() -> Self {
        let mut director = Self::router_standby(Policy::Strict);
        director.elect();
        director.run(6000);
        assert_eq!(director.states(), [GroupState::HoldingWithLease; 2]);
        director.effects.clear();
        director
    }

    /// Installs both groups without a timer between them, as the lease thread does.
    fn set_router(&mut self, edit: impl Fn(&mut Vip)) {
        for (id, mut vip) in [(ID, inside()), (PUBLIC_ID, public())] {
            edit(&mut vip);
            let link = Link {
                ifindex: 2,
                advert_source: OWN_ADDRESS,
                is_numbered: true,
                has_arbiters: false,
            };
            self.step(Input::SetGroup { id, vip: Box::new(vip), link: Some(link) });
        }
        self.step(Input::Timer { polled_at: self.now });
    }

    fn receive_router_advert(&mut self, source: IpAddr, advert: Advert) {
        let packet = ReceivedAdvert {
            source,
            destination: GROUP.into(),
            ttl: TTL,
            marked: source == PEER_ADDRESS,
            decoded: Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false }),
        };
        self.step(Input::Packet(ID, Packet::Advert(packet.clone())));
        self.send(Input::Packet(PUBLIC_ID, Packet::Advert(packet)));
    }

    fn states(&self) -> [GroupState; 2] {
        [ID, PUBLIC_ID].map(|id| self.engine.group(id).unwrap().state())
    }

    fn take_adverts(&mut self) -> Vec<Advert> {
        let as_advert =
            |effect| if let GroupEffect::Advertise(it, _) = effect { Some(it) } else { None };
        self.take_effects().into_iter().filter_map(as_advert).collect()
    }
}

#[test]
fn holder_sends_one_advert_an_interval_with_all_addresses() {
    let mut director = Director::router_holder();
    director.run(3000);
    assert_eq!(director.take_adverts(), vec![router_advert(200); 3]);
}

#[test]
fn groups_without_the_key_advertise_separately() {
    let mut director = Director::router_holder();
    director.set_router(|vip| vip.vrrp.interface = None);
    director.run(6000);
    director.effects.clear();
    director.run(1000);
    let mut lists = Vec::from_iter(director.take_adverts().into_iter().map(|it| it.addresses));
    lists.sort();
    assert_eq!(lists, [[VIP], [PUBLIC_VIP]]);
}

#[test]
fn other_group_advertises_at_once_when_the_advertiser_is_released() {
    let mut director = Director::router_holder();
    director.send(Input::SetGroup { id: ID, vip: Box::new(inside()), link: None });
    let position = |id, effect| {
        let wanted = Effect::Group(id, effect);
        director.effects.iter().position(|it| *it == wanted).unwrap()
    };
    assert!(
        position(PUBLIC_ID, GroupEffect::UpdateAdvertiser) < position(ID, GroupEffect::Release)
    );
    assert_eq!(director.take_adverts(), [router_advert(200)]);
}

#[test]
fn removing_one_group_shortens_the_adverts_without_priority_zero() {
    let mut director = Director::router_holder();
    director.send(Input::RemoveGroup(PUBLIC_ID));
    assert!(director.effects.contains(&Effect::Group(ID, GroupEffect::UpdateAdvertiser)));
    director.run(10);
    assert_eq!(director.take_adverts(), [advert(200)]);
}

#[test]
fn router_that_resigns_sends_priority_zero_once_with_all_addresses() {
    let resignations: [fn(&mut Director); 3] = [
        |it| it.send(Input::Stop),
        |it| [ID, PUBLIC_ID].into_iter().for_each(|id| it.step(Input::RemoveGroup(id))),
        |it| {
            it.set_router(|vip| vip.vrrp.coexist = Coexist::Contest);
            it.effects.clear();
            it.set_router(|vip| vip.vrrp.priority = 1);
        },
    ];
    for resign in resignations {
        let mut director = Director::router_holder();
        resign(&mut director);
        assert!(!director.engine.groups().any(Group::is_claimed));
        assert_eq!(director.take_adverts(), [router_advert(0)]);
    }
}

#[test]
fn all_groups_yield_to_a_master_of_the_router() {
    for addresses in [&BOTH[..], &[VIP]] {
        let mut director = Director::router_holder();
        let advert = Advert { addresses: addresses.into(), ..advert(250) };
        director.receive_router_advert(FOREIGN_ADDRESS, advert);
        assert_eq!(director.states(), [GroupState::Yielding; 2]);
        let is_invalid =
            |it: &GroupEffect| matches!(it, GroupEffect::Report(Event::InvalidAdvert { .. }));
        assert_eq!(director.take_effects().iter().any(is_invalid), addresses != BOTH);
    }
}

#[test]
fn successor_probes_each_group_although_the_holder_has_advertised_it() {
    let mut director = Director::router_standby(Policy::Strict);
    director.receive_router_advert(PEER_ADDRESS, router_advert(200));
    director.run(2000);
    director.effects.clear();
    director.elect();
    director.run(1000);
    let effects = director.take_effects();
    let first_claim = effects.iter().position(|it| *it == GroupEffect::Claim).unwrap();
    assert!(BOTH.iter().all(|it| effects[..first_claim].contains(&GroupEffect::Probe(*it))));
}

#[test]
fn standby_without_adverts_leaves_a_group_whose_holder_answers_on_its_link() {
    let mut director = Director::router_standby(Policy::Vrrp);
    director.is_peer_up = false;
    director.receive_router_advert(PEER_ADDRESS, router_advert(200));
    let claim = AddressClaim { address: PUBLIC_VIP, mac: [2, 0, 0, 0, 0, 2], is_request: false };
    for _ in 0..1000 {
        director.run(10);
        if director.take_effects().contains(&GroupEffect::Probe(PUBLIC_VIP)) {
            director.send(Input::Packet(PUBLIC_ID, Packet::AddressClaim(claim)));
        }
        assert!(!director.engine.group(PUBLIC_ID).unwrap().is_claimed());
    }
    assert_eq!(director.state(), GroupState::HoldingWithoutLease);
}
