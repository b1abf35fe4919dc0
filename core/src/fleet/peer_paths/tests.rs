//! Two voters on two networks. The simulator combines these rules with the lease and Raft.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::*;
use crate::model::NodeId;
use crate::time::Mono;

const IDS: [NodeId; 2] = [NodeId(1), NodeId(2)];

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn ips<T: FromIterator<IpAddr>>(text: &str) -> T {
    text.split_whitespace().map(ip).collect()
}

/// Parses one text of addresses for each interface. The first interface has index 1.
fn machine(interfaces: &[&str]) -> Vec<(u32, IpNet)> {
    let indexed = (1..).zip(interfaces);
    indexed
        .flat_map(|(index, it)| it.split(' ').map(move |it| (index, it.parse().unwrap())))
        .collect()
}

/// Which traffic passes on one network.
#[derive(Clone, Copy)]
struct Network {
    /// For each sender.
    udp: [bool; 2],
    tcp: bool,
}

const UP: Network = Network { udp: [true; 2], tcp: true };
const DOWN: Network = Network { udp: [false; 2], tcp: false };

struct Pair {
    nodes: [PeerPaths; 2],
    now: Mono,
    registered: Network,
    spare: Network,
    /// The incarnation of a clone that answers calls to the second node's spare address.
    clone: Option<u64>,
    call_count: usize,
}

impl Pair {
    fn start() -> Self {
        let nodes = [0, 1].map(|node| Self::node(node, 1, BTreeMap::new()));
        Self { nodes, now: Mono(0), registered: UP, spare: UP, clone: None, call_count: 0 }
    }

    fn settled() -> Self {
        let mut pair = Self::start();
        pair.run(6000);
        pair
    }

    fn node(node: usize, run: u64, cached: BTreeMap<NodeId, KnownSpare>) -> PeerPaths {
        let mut paths = PeerPaths::new(IDS[node], cached);
        let peers = [(IDS[1 - node], ip(&format!("10.0.0.{}", 2 - node)))].into();
        paths.configure(Mono(0), &Config { peers, voters: IDS.into() });
        paths.set_networks(Self::networks(node, node + 1, "192.0.2.100"));
        paths.enable(IDS[node].0 * 100 + run);
        paths
    }

    fn networks(node: usize, host: usize, vips: &str) -> Networks {
        let registered = format!("10.0.0.{}", node + 1);
        let machine = machine(&[&format!("{registered}/24"), &format!("192.0.2.{host}/24")]);
        Networks::new(&machine, ip(&registered), ips(vips), Offering::Director(&[2].into()))
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..millis / 250 {
            self.now = self.now.after(PROBE_INTERVAL);
            [0, 1].into_iter().for_each(|node| self.tick(node));
        }
    }

    fn tick(&mut self, node: usize) {
        let [own, other] = self.nodes.get_disjoint_mut([node, 1 - node]).unwrap();
        for call in own.step(self.now) {
            self.call_count += 1;
            let mut offer = other.offer();
            match call {
                Call::Learn(id) => {
                    own.record_offer(self.now, id, self.registered.tcp.then_some(&offer));
                }
                Call::Test(id, address) => {
                    offer.incarnation = self.clone.filter(|_| node == 0).or(offer.incarnation);
                    let is_reached = self.spare.tcp && offer.addresses.contains(&address);
                    own.record_test(id, address, is_reached.then_some(&offer));
                }
            }
        }
        for (_, probe) in own.probes(self.now) {
            let network = if probe.path == Path::Spare { self.spare } else { self.registered };
            if network.udp[node] {
                other.receive_probe(self.now, &Probe::decode(&probe.encode()).unwrap());
            }
        }
    }

    fn copies(&self) -> [bool; 2] {
        self.nodes.each_ref().map(|it| !it.verified_spares().is_empty())
    }

    fn dials_spare(&self) -> [bool; 2] {
        self.nodes.each_ref().map(|it| !it.chosen_spares().is_empty())
    }

    fn faults(&self) -> [Option<PathFault>; 2] {
        self.nodes.each_ref().map(|it| it.faults(self.now).into_values().next().map(|it| it.0))
    }
}

#[test]
fn grpc_uses_the_spare_only_while_the_registered_path_is_down() {
    for outage in [DOWN, Network { udp: [false, true], tcp: false }] {
        let mut pair = Pair::settled();
        assert_eq!((pair.copies(), pair.dials_spare()), ([true; 2], [false; 2]));
        assert_eq!(
            (pair.faults(), pair.nodes[0].reaches_voters(pair.now)),
            ([None; 2], Some(true))
        );
        pair.registered = outage;
        pair.run(500);
        assert_eq!(pair.dials_spare(), [false; 2]);
        // The node that still receives must first be told that it is not heard.
        pair.run(if outage.udp[1] { 750 } else { 500 });
        assert_eq!(pair.dials_spare(), [true; 2]);
        pair.run(60_000);
        assert_eq!(pair.faults(), [Some(PathFault::RegisteredIsDown); 2]);
        assert_eq!(pair.nodes[0].reaches_voters(pair.now), Some(false));
        pair.registered = UP;
        pair.run(2500);
        assert_eq!((pair.dials_spare(), pair.nodes[0].reaches_voters(pair.now)), ([true; 2], None));
        pair.run(1500);
        assert_eq!((pair.dials_spare(), pair.faults()), ([false; 2], [None; 2]));
    }
}

#[test]
fn registered_path_is_down_while_only_its_probes_pass() {
    let mut pair = Pair::settled();
    pair.registered = Network { tcp: false, ..UP };
    pair.run(13_000);
    for _ in 0..240 {
        pair.run(250);
        assert_eq!(pair.faults(), [Some(PathFault::RegisteredIsDown); 2]);
    }
    assert_eq!(pair.nodes[0].reaches_voters(pair.now), Some(false));
    pair.registered = UP;
    pair.run(14_000);
    assert_eq!((pair.dials_spare(), pair.faults()), ([false; 2], [None; 2]));
}

#[test]
fn stall_between_the_two_probes_of_a_round_does_not_move_grpc() {
    let mut pair = Pair::settled();
    let probe =
        Probe { sender: IDS[1], incarnation: Some(201), path: Path::Spare, hears_recipient: true };
    pair.nodes[0].receive_probe(pair.now.after(PROBE_INTERVAL), &probe);
    pair.nodes[0].step(pair.now.after(PROBE_INTERVAL * 3));
    assert_eq!(pair.dials_spare(), [false; 2]);
}

#[test]
fn grpc_returns_at_once_if_the_spare_fails_after_a_repair() {
    let mut pair = Pair::settled();
    pair.registered = DOWN;
    pair.run(2000);
    (pair.registered, pair.spare) = (UP, DOWN);
    pair.run(1000);
    assert_eq!(pair.dials_spare(), [false; 2]);
}

#[test]
fn peer_that_is_silent_on_both_paths_changes_no_choice_and_is_no_fault_of_a_path() {
    let mut pair = Pair::settled();
    for network in [DOWN, UP] {
        (pair.registered, pair.spare) = (network, network);
        for _ in 0..120 {
            pair.run(250);
            assert_eq!((pair.dials_spare(), pair.faults()), ([false; 2], [None; 2]));
        }
    }
    assert_eq!(pair.copies(), [true; 2]);
}

#[test]
fn spare_that_passes_only_one_protocol_is_never_dialled_and_is_tested_rarely() {
    for (spare, copies) in
        [(Network { tcp: false, ..UP }, false), (Network { tcp: true, ..DOWN }, true)]
    {
        let mut pair = Pair { spare, ..Pair::start() };
        pair.run(30_000);
        assert_eq!(pair.faults(), [Some(PathFault::SpareHasNeverWorked); 2]);
        pair.call_count = 0;
        pair.run(60_000);
        assert_eq!(pair.call_count, 24, "two calls every 10 s from each node");
        pair.registered = DOWN;
        pair.run(5000);
        assert_eq!((pair.copies(), pair.dials_spare()), ([copies; 2], [false; 2]));
    }
}

#[test]
fn spare_that_stops_working_is_reported_also_after_a_restart_and_recovers() {
    let mut pair = Pair::settled();
    pair.spare = DOWN;
    pair.run(4000);
    assert_eq!(pair.faults(), [None; 2]);
    pair.nodes[0] = Pair::node(0, 2, pair.nodes[0].known_spares());
    pair.run(12_000);
    assert_eq!(pair.faults(), [Some(PathFault::SpareHasStopped); 2]);
    pair.spare = UP;
    pair.run(11_000);
    assert_eq!((pair.copies(), pair.faults()), ([true; 2], [None; 2]));
}

#[test]
fn one_failed_test_does_not_stop_the_copies() {
    let mut pair = Pair::settled();
    pair.nodes[0].record_test(IDS[1], ip("192.0.2.2"), None);
    assert_eq!(pair.copies(), [true; 2]);
    pair.nodes[0].record_test(IDS[1], ip("192.0.2.2"), None);
    assert_eq!(pair.copies(), [false, true]);
}

#[test]
fn restart_during_an_outage_uses_the_cached_spare() {
    let mut pair = Pair::settled();
    pair.registered = DOWN;
    pair.run(3000);
    pair.nodes[1] = Pair::node(1, 2, pair.nodes[1].known_spares());
    pair.run(1500);
    assert_eq!(pair.dials_spare(), [true; 2]);
    assert_eq!(pair.nodes[0].chosen_spares()[&IDS[1]].incarnation, 202);
}

#[test]
fn clone_that_was_found_beside_its_original_is_not_used_in_a_later_outage() {
    let mut pair = Pair::settled();
    pair.clone = Some(999);
    pair.run(11_000);
    assert_eq!(pair.copies(), [false, true]);
    pair.registered = DOWN;
    pair.run(30_000);
    assert_eq!(pair.copies(), [false, true]);
    pair.clone = None;
    pair.run(11_000);
    assert_eq!(pair.dials_spare(), [true; 2]);
}

#[test]
fn probe_of_a_clone_does_not_verify_it() {
    let mut pair = Pair::settled();
    let clone = Offer { incarnation: Some(999), addresses: Vec::new() };
    pair.nodes[0].record_test(IDS[1], ip("192.0.2.2"), Some(&clone));
    let probe = Probe {
        sender: IDS[1],
        incarnation: Some(999),
        path: Path::Registered,
        hears_recipient: false,
    };
    pair.nodes[0].receive_probe(pair.now, &probe);
    assert_eq!(pair.copies(), [false, true]);
}

#[test]
fn machine_without_its_registered_address_neither_uses_nor_offers_a_spare() {
    let mut pair = Pair::settled();
    let mut clone = PeerPaths::new(IDS[1], pair.nodes[1].known_spares());
    let peers = [(IDS[0], ip("10.0.0.1"))].into();
    clone.configure(pair.now, &Config { peers, voters: IDS.into() });
    clone.set_networks(Pair::networks(1, 2, ""));
    assert_eq!(clone.step(pair.now), []);
    assert_eq!(clone.offer(), Offer { incarnation: None, addresses: Vec::new() });
    for (_, probe) in clone.probes(pair.now) {
        assert_eq!(probe.path, Path::Registered);
        pair.nodes[0].receive_probe(pair.now, &probe);
    }
    pair.nodes[0].step(pair.now);
    assert_eq!((pair.copies(), pair.dials_spare()), ([true; 2], [false; 2]));
}

#[test]
fn changed_spare_is_learnt_and_one_that_becomes_a_vip_is_dropped() {
    let mut pair = Pair::settled();
    pair.nodes[1].set_networks(Pair::networks(1, 22, "192.0.2.100"));
    pair.run(11_000);
    assert_eq!(pair.nodes[0].verified_spares()[&IDS[1]].address, ip("192.0.2.22"));
    pair.nodes[0].set_networks(Pair::networks(0, 1, "192.0.2.22"));
    assert_eq!(pair.nodes[0].known_spares(), [].into());
    pair.run(11_000);
    assert_eq!(pair.nodes[0].known_spares(), [].into());
}

#[test]
fn offer_has_addresses_of_the_registered_family_on_other_service_networks() {
    let machine = machine(&[
        "127.0.0.1/8 192.0.2.100/32",
        "10.0.0.1/24 10.0.9.1/24 fd00::1/64",
        "192.0.2.1/24 192.0.2.101/24 fe80::1/64 2001:db8::1/64",
        "172.17.0.1/16",
        "198.51.100.1/24",
    ]);
    let offer = |registered: &str, offering: Offering<'_>| -> Vec<IpAddr> {
        let vips = ips("192.0.2.100 192.0.2.101");
        Networks::new(&machine, ip(registered), vips, offering).offered_addresses().collect()
    };
    let (interfaces, listed) = (BTreeSet::from([1, 2, 3]), ips::<Vec<_>>("10.0.0.1 198.51.100.1"));
    assert_eq!(offer("10.0.0.1", Offering::Director(&interfaces)), [ip("192.0.2.1")]);
    assert_eq!(offer("fd00::1", Offering::Director(&interfaces)), [ip("2001:db8::1")]);
    assert_eq!(offer("192.0.2.1", Offering::Director(&[3].into())), Vec::<IpAddr>::new());
    assert_eq!(
        offer("10.0.0.1", Offering::Witness(&listed)),
        ips::<Vec<_>>("192.0.2.1 198.51.100.1")
    );
}

#[test]
fn spare_is_in_a_common_subnet_and_is_neither_a_vip_nor_an_own_address() {
    let machine = machine(&["10.0.0.1/24", "192.0.2.1/24", "198.51.100.1/24"]);
    let networks = Networks::new(
        &machine,
        ip("10.0.0.1"),
        ips("192.0.2.100"),
        Offering::Director(&[2, 3].into()),
    );
    #[rustfmt::skip]
    let cases = [
        // registered   offered                                 current             selected
        ("10.0.0.2",    "198.51.100.2 192.0.2.2",               "",                 "192.0.2.2"),
        ("10.0.0.2",    "198.51.100.2 192.0.2.2",               "198.51.100.2",     "198.51.100.2"),
        ("10.0.0.2",    "192.0.2.100 192.0.2.1 203.0.113.2",    "192.0.2.100",      ""),
        ("192.0.2.2",   "192.0.2.22 10.0.0.2",                  "",                 ""),
    ];
    for (registered, offered, current, expected) in cases {
        let selected =
            networks.select_spare(ip(registered), &ips::<Vec<_>>(offered), current.parse().ok());
        assert_eq!(selected, expected.parse().ok(), "{offered}");
    }
}

#[test]
fn copy_is_opened_only_by_the_incarnation_that_it_names() {
    let copy = [&copy_header(7)[..], b"LPdata"].concat();
    assert_eq!(open_copy(&copy, Some(7)), Some(&b"LPdata"[..]));
    assert_eq!([Some(8), None].map(|own| open_copy(&copy, own)), [None; 2]);
    assert_eq!(open_copy(&copy[..9], Some(7)), None);
    assert_eq!(open_copy(b"LPdata", None), Some(&b"LPdata"[..]));
}

#[test]
fn probe_has_the_documented_layout_and_a_truncated_one_is_rejected() {
    let probe =
        Probe { sender: NodeId(1), incarnation: Some(2), path: Path::Spare, hears_recipient: true };
    let bytes = probe.encode();
    assert_eq!(bytes, [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 1, 1]);
    assert_eq!(Probe::decode(&[&bytes[..], b"later"].concat()), Some(probe));
    assert!((0..bytes.len()).all(|length| Probe::decode(&bytes[..length]).is_none()));
}
