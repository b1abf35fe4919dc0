use super::AddressUse::{AnsweringNetwork, Free, Gateway, Host, VrrpRouter};
use super::*;
use crate::model::{Checksum, Peers};
use crate::vrrp::Advert;
use crate::vrrp::packet::Received;

const TICK: Duration = Duration::from_millis(10);
const TIME_LIMIT: Duration = Duration::from_secs(5);
const DATABASE: Mac = [2, 0, 0, 0, 0, 10];
const ROUTER: Mac = [2, 0, 0, 0, 0, 4];
const PROXY: Mac = [2, 0, 0, 0, 0, 1];

fn ip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

fn link() -> LocalLink {
    LocalLink {
        addresses: vec!["192.0.2.51/24".parse().unwrap()],
        gateways: [ip(1)].into(),
        ..LocalLink::default()
    }
}

fn group(hosts: &[u8]) -> NewAddresses {
    let addresses: Vec<IpAddr> = hosts.iter().copied().map(ip).collect();
    NewAddresses { group: Vip::new("web", "eth0", 51, addresses.clone()), addresses }
}

fn advert(vrid: u8, hosts: &[u8]) -> ReceivedAdvert {
    let advert = Advert { vrid, ..Advert::from_vip(&group(hosts).group) };
    let decoded = Ok(Received { advert, checksum: Checksum::Plain, hmac: false });
    ReceivedAdvert { source: ip(4), destination: ip(51), ttl: 255, marked: false, decoded }
}

/// Returns a network in which these hosts answer for their addresses.
fn hosts(all: &[(u8, Mac)]) -> impl Fn(IpAddr) -> Vec<Mac> {
    move |address| all.iter().filter(|(host, _)| ip(*host) == address).map(|it| it.1).collect()
}

struct Outcome {
    results: Vec<AddressUse>,
    probes: Vec<IpAddr>,
    duration: Duration,
}

/// Runs a prober to its end. The advert arrives after three seconds.
fn run(
    link: LocalLink,
    groups: Vec<NewAddresses>,
    network: impl Fn(IpAddr) -> Vec<Mac>,
    advert: Option<&ReceivedAdvert>,
) -> Outcome {
    let vips = groups.iter().flat_map(|it| it.group.addresses.clone()).collect();
    let mut prober = AddressProber::new(link, groups, &vips);
    let watched: BTreeSet<IpAddr> = prober.watched().collect();
    let mut probes = Vec::new();
    let mut now = Duration::ZERO;
    while now < TIME_LIMIT && !prober.is_finished(now) {
        for address in prober.take_due_probes(now) {
            assert!(watched.contains(&address), "{address}");
            probes.push(address);
            for mac in network(address) {
                prober.receive_claim(AddressClaim { address, mac, is_request: false });
            }
        }
        if let Some(advert) = advert.filter(|_| now == Duration::from_secs(3)) {
            prober.receive_advert(advert, |_| true);
        }
        now += TICK;
    }
    Outcome { results: prober.results().map(|it| it.1).collect(), probes, duration: now }
}

#[test]
fn free_address_is_probed_twice_and_nothing_else_is() {
    let outcome = run(link(), vec![group(&[100])], hosts(&[(10, DATABASE)]), None);
    assert_eq!(outcome.results, [Free]);
    assert_eq!(outcome.probes, [ip(100); 2]);
    assert_eq!(outcome.duration, 2 * REPLY_TIMEOUT);
}

#[test]
fn host_that_answers_and_silent_gateway_are_conflicts() {
    // The host also has one of the control addresses.
    let network = hosts(&[(10, DATABASE), (102, DATABASE)]);
    let outcome = run(link(), vec![group(&[100, 10, 1, 51])], network, None);
    assert_eq!(outcome.results, [Free, Host(DATABASE), Gateway, Host(link().mac)]);
}

#[test]
fn request_from_an_address_is_no_answer() {
    let mut prober = AddressProber::new(link(), vec![group(&[100])], &BTreeSet::new());
    prober.take_due_probes(Duration::ZERO);
    prober.receive_claim(AddressClaim { address: ip(100), mac: DATABASE, is_request: true });
    assert_eq!(Vec::from_iter(prober.results()), [(ip(100), Free)]);
}

#[test]
fn probe_that_cannot_be_sent_gives_no_result() {
    let mut prober = AddressProber::new(link(), vec![group(&[100])], &BTreeSet::new());
    prober.take_due_probes(Duration::ZERO);
    prober.record_send_failure(ip(100));
    assert_eq!(prober.results().count(), 0);
}

#[test]
fn advert_with_the_vrid_explains_only_the_addresses_of_its_router() {
    let results = |advert: ReceivedAdvert| {
        let network = hosts(&[(1, ROUTER), (100, ROUTER), (10, DATABASE)]);
        run(link(), vec![group(&[1, 100, 10])], network, Some(&advert)).results
    };
    assert_eq!(results(advert(51, &[1])), [VrrpRouter, VrrpRouter, Host(DATABASE)]);
    assert_eq!(results(advert(52, &[1])), [Gateway, Host(ROUTER), Host(DATABASE)]);
    assert_eq!(results(advert(51, &[7])), [Gateway, Host(ROUTER), Host(DATABASE)]);
}

#[test]
fn master_of_the_groups_old_address_explains_a_new_one_unless_it_is_the_fleet() {
    let results = |marked| {
        let new = NewAddresses { addresses: vec![ip(101)], ..group(&[100, 101]) };
        let advert = ReceivedAdvert { marked, ..advert(51, &[100]) };
        run(link(), vec![new], hosts(&[(100, ROUTER), (101, ROUTER)]), Some(&advert)).results
    };
    assert_eq!(results(false), [VrrpRouter]);
    assert_eq!(results(true), [Host(ROUTER)]);
}

#[test]
fn virtual_mac_unicast_peer_and_local_daemon_need_no_advert() {
    let mut new = group(&[100, 101, 102, 103]);
    new.group.vrrp.peers = Peers::Unicast(vec![ip(4)]);
    let link = LocalLink { daemon_addresses: [ip(102)].into(), ..link() };
    let other_router = [0, 0, 0x5e, 0, 1, 52];
    let all = [(100, [0, 0, 0x5e, 0, 1, 51]), (101, ROUTER), (4, ROUTER), (103, other_router)];
    let outcome = run(link, vec![new], hosts(&all), None);
    assert_eq!(outcome.results, [VrrpRouter, VrrpRouter, VrrpRouter, Host(other_router)]);
}

#[test]
fn network_that_answers_every_request_hides_neither_a_host_nor_the_gateway() {
    let proxy = |address| [vec![PROXY], hosts(&[(10, DATABASE)])(address)].concat();
    let mut new = group(&[100, 10, 1]);
    new.group.vrrp.peers = Peers::Unicast(vec![ip(4)]);
    let outcome = run(link(), vec![new], proxy, None);
    assert_eq!(outcome.results, [AnsweringNetwork, Host(DATABASE), Gateway]);

    let made_up = |address| match address {
        IpAddr::V4(address) => vec![[2, 0, 0, 0, 1, address.octets()[3]]],
        IpAddr::V6(_) => vec![PROXY],
    };
    let mut new = group(&[100]);
    new.addresses.push("2001:db8::100".parse().unwrap());
    let outcome = run(link(), vec![new], made_up, None);
    assert_eq!(outcome.results, [AnsweringNetwork; 2]);
    assert!(outcome.duration < Duration::from_secs(1));
}

#[test]
fn controls_stay_within_a_small_subnet() {
    let subnet: IpNet = "192.0.2.97/28".parse().unwrap();
    let link = LocalLink { addresses: vec![subnet], ..link() };
    let outcome = run(link, vec![group(&[100])], |_| vec![PROXY], None);
    assert_eq!(outcome.results, [AnsweringNetwork]);
    assert!(outcome.probes.iter().all(|it| subnet.contains(it) && *it != subnet.addr()));
}

#[test]
fn group_without_probes_is_only_compared_with_the_gateways() {
    let mut new = group(&[1, 10]);
    new.group.probe = false;
    let outcome = run(link(), vec![new.clone()], |_| vec![PROXY], None);
    assert_eq!((outcome.results, outcome.probes), (vec![Gateway], Vec::new()));
    let outcome = run(link(), vec![new], |_| vec![PROXY], Some(&advert(51, &[1])));
    assert_eq!(outcome.results, [VrrpRouter]);
}

#[test]
fn four_thousand_addresses_take_less_than_two_seconds() {
    let block = |third: u8| {
        let addresses = (1..=250).map(|last| IpAddr::from([10, 0, third, last])).collect();
        NewAddresses { addresses, ..group(&[]) }
    };
    let outcome = run(link(), (0..16).map(block).collect(), |_| Vec::new(), None);
    assert_eq!(outcome.results, [Free; 4000]);
    assert!(outcome.duration < Duration::from_secs(2), "{:?}", outcome.duration);
}

#[test]
fn probes_keep_the_gap_between_frames_and_an_unsent_one_has_no_result() {
    let link = LocalLink { frame_interval: Duration::from_secs(1), ..link() };
    let outcome = run(link, vec![group(&Vec::from_iter(100..110))], |_| Vec::new(), None);
    assert_eq!(outcome.probes.len(), 5);
    assert_eq!(outcome.results, [Free; 5]);
}
