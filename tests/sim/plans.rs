//! Changes each key that reaches the VIP engine, and compares the plan with what a client receives, in both directions.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::change::preview::{Impact, key_impact};
use lvsmesh_core::document::objects;
use lvsmesh_core::model::{
    Attach, Auth, Checksum, Coexist, Document, NoQuorum, Peers, SetName, Vip, VrrpVersion,
};

use crate::default_config;
use crate::operator::site_for;
use crate::world::plans::{Comparison, compare};

/// The keys of a VIP group that the engine does not act on, or that select another engine group altogether.
const OTHER_KEYS: [&str; 8] =
    ["name", "garp", "vrrp", "routes", "rules", "routed", "trial", "keep_prefix"];

/// The keys whose gap arises in the kernel or in the clients' caches. The simulator has no such gap.
const GAPS_OUTSIDE_THE_ENGINE: [&str; 4] = ["attach", "interface", "labels", "virtual_mac"];

/// A group of the default set, and the first of the set `wide`.
const GROUPS: [usize; 2] = [0, 2];

type Edit = fn(&mut Vip);

/// Returns another address on the group's network.
fn address_like(vip: &Vip, offset: u8) -> IpAddr {
    let IpAddr::V4(first) = vip.addresses[0] else { panic!("the first address is IPv4") };
    let [a, b, c, host] = first.octets();
    [a, b, c, host + offset].into()
}

fn add_address(vip: &mut Vip) {
    vip.addresses.push(address_like(vip, 100));
}

fn reverse_preference(vip: &mut Vip) {
    vip.preference.reverse();
}

/// Each case has the map and the key, the preparation of the group, and the change.
#[rustfmt::skip]
const GROUP_CASES: &[(&str, &str, Edit, Edit)] = &[
    ("Vip",  "addresses",       |_| {},      add_address),
    ("Vip",  "addresses",       add_address, |it| it.addresses.truncate(1)),
    ("Vip",  "addresses",       |_| {},      |it| it.addresses = vec![address_like(it, 100)]),
    ("Vip",  "addresses",       add_address, |it| it.addresses.reverse()),
    ("Vip",  "excluded",        add_address, |it| it.excluded = 1),
    ("Vip",  "excluded",        |it| { add_address(it); it.excluded = 1 }, |it| { it.addresses.pop(); it.excluded = 0 }),
    ("Vip",  "interface",       |_| {},      |it| it.interface = "bond0".into()),
    ("Vip",  "attach",          |_| {},      |it| it.attach = Attach::ALL[usize::from(it.attach == Attach::Responder)]),
    ("Vip",  "arbiters",        |_| {},      |it| it.arbiters = vec![address_like(it, 50)]),
    ("Vip",  "unnumbered",      |_| {},      |it| it.unnumbered = true),
    ("Vip",  "probe",           |_| {},      |it| it.probe = false),
    ("Vip",  "labels",          |_| {},      |it| it.labels = vec![(it.addresses[0], "eth0:1".into())]),
    ("Garp", "repeat",          |_| {},      |it| it.garp.repeat = 1),
    ("Garp", "refresh",         |_| {},      |it| it.garp.refresh = Duration::ZERO),
    ("Garp", "interval",        |_| {},      |it| it.garp.interval = Duration::from_millis(50)),
    ("Vrrp", "vrid",            |_| {},      |it| it.vrrp.vrid = 99),
    ("Vrrp", "vrid",            |it| it.probe = false, |it| it.vrrp.vrid = 99),
    ("Vrrp", "version",         |_| {},      |it| it.vrrp.version = VrrpVersion::V3),
    ("Vrrp", "advert_interval", |_| {},      |it| it.vrrp.advert_interval = Duration::from_secs(2)),
    ("Vrrp", "priority",        |_| {},      |it| it.vrrp.priority = 100),
    ("Vrrp", "priority",        |_| {},      |it| it.vrrp.priority = 254),
    ("Vrrp", "auth",            |_| {},      |it| it.vrrp.auth = Some(Auth::Pass("secret".into()))),
    ("Vrrp", "checksum",        |it| it.vrrp.version = VrrpVersion::V3, |it| it.vrrp.checksum = Checksum::Plain),
    ("Vrrp", "coexist",         |_| {},      |it| it.vrrp.coexist = Coexist::Contest),
    ("Vrrp", "coexist",         |it| it.vrrp.coexist = Coexist::Contest, |it| it.vrrp.coexist = Coexist::Yield),
    ("Vrrp", "coexist",         |it| it.vrrp.coexist = Coexist::Contest, |it| {
        it.vrrp.coexist = Coexist::Yield;
        it.vrrp.priority = 2;
    }),
    ("Vrrp", "peers",           |_| {},      |it| it.vrrp.peers = Peers::Unicast(Vec::new())),
    ("Vrrp", "unicast_peers",   |_| {},      |it| it.vrrp.peers = Peers::Unicast(vec![address_like(it, 50)])),
    ("Vrrp", "virtual_mac",     |_| {},      |it| it.vrrp.virtual_mac = true),
    ("Vrrp", "sources",         |_| {},      |it| it.vrrp.sources = vec![address_like(it, 50)]),
    ("Vrrp", "interface",       |_| {},      |it| it.vrrp.interface = Some(it.interface.clone())),
    ("Vrrp", "interface",       |_| {},      |it| it.vrrp.interface = Some("private".into())),
];

type DocumentEdit = fn(&mut Document);

/// Puts `group` into the set of `other`.
fn join(document: &mut Document, group: usize, other: usize) {
    let Vip { failover_set, preference, directors, .. } = document.vips[other].clone();
    document.vips[group] =
        Vip { failover_set, preference, directors, ..document.vips[group].clone() };
}

fn prefer(document: &mut Document, groups: std::ops::Range<usize>, name: &str) {
    document.vips[groups].iter_mut().for_each(|vip| vip.preference = vec![name.to_owned()]);
}

/// The changes that concern a whole failover set, or the fleet.
#[rustfmt::skip]
const DOCUMENT_CASES: &[(&str, &str, DocumentEdit, DocumentEdit)] = &[
    ("Vip",   "preference",   |_| {}, |it| prefer(it, 0..2, "node-1")),
    ("Vip",   "preference",   |_| {}, |it| prefer(it, 0..2, "node-2")),
    ("Vip",   "preference",   |_| {}, |it| prefer(it, 2..4, "node-2")),
    ("Vip",   "preference",   |_| {}, |it| it.vips[2..4].iter_mut().for_each(reverse_preference)),
    ("Vip",   "preference",   |_| {}, |it| reverse_preference(&mut it.vips[3])),
    ("Vip",   "directors",    |_| {}, |it| it.vips[2].directors = vec!["node-2".into()]),
    ("Vip",   "directors",    |_| {}, |it| it.vips[2].directors = vec!["node-1".into()]),
    ("Vip",   "failover_set", |_| {}, |it| join(it, 3, 4)),
    ("Vip",   "failover_set", |_| {}, |it| join(it, 2, 0)),
    ("Vip",   "failover_set", |it| prefer(it, 2..5, "node-1"), |it| join(it, 3, 4)),
    ("Vip",   "failover_set", |it| prefer(it, 0..4, "node-1"), |it| it.vips[2].failover_set = SetName::DEFAULT),
    ("Fleet", "no_quorum",    |_| {}, |it| it.fleet.no_quorum = NoQuorum::VrrpFallback),
];

/// Returns how the plan differs from what the client has received, if it does.
fn mismatch(map: &str, key: &str, comparison: &Comparison) -> Option<String> {
    let Comparison { planned, received } = comparison;
    assert!(received.len() >= 5, "every group is served before the change: {received:?}");
    let class = key_impact(map, key).unwrap();
    let is_wrong = |(address, received): &(&IpAddr, &Impact)| {
        let planned = planned[address];
        let is_invisible = GAPS_OUTSIDE_THE_ENGINE.contains(&key)
            && (planned, **received) == (Impact::Gap, Impact::Harmless);
        (planned != **received && !is_invisible) || planned > class
    };
    let (address, received) = received.iter().find(is_wrong)?;
    Some(format!(
        "{map}.{key} ({class:?}): planned {:?} for {address}, but received {received:?}",
        planned[address]
    ))
}

#[test]
fn plan_of_each_key_matches_what_a_client_receives() {
    let mut mismatches = Vec::new();
    for seed in 0..4 {
        let site = site_for(seed);
        let attach = if seed < 2 { Attach::Responder } else { Attach::Address };
        let mut check = |case: String,
                         map,
                         key,
                         prepare: &dyn Fn(&mut Document),
                         change: &dyn Fn(&mut Document)| {
            let prepare = |document: &mut Document| {
                document.fleet.no_quorum = NoQuorum::Auto;
                document.vips.iter_mut().for_each(|vip| vip.attach = attach);
                prepare(document);
            };
            let found = match compare(default_config(seed), &site, prepare, change) {
                Ok(comparison) => mismatch(map, key, &comparison),
                Err(violation) => Some(format!("{map}.{key}: {violation}")),
            };
            mismatches.extend(found.map(|it| format!("seed {seed}, {case}: {it}")));
        };
        for (index, (map, key, prepare, change)) in GROUP_CASES.iter().enumerate() {
            for group in GROUPS {
                let case = format!("case {index} in group {group}");
                check(case, map, key, &|it| prepare(&mut it.vips[group]), &|it| {
                    change(&mut it.vips[group]);
                });
            }
        }
        for (index, (map, key, prepare, change)) in DOCUMENT_CASES.iter().enumerate() {
            check(format!("case {index}"), map, key, prepare, change);
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn every_key_that_reaches_the_engine_has_a_case() {
    let group_keys = GROUP_CASES.iter().map(|(map, key, ..)| (*map, *key));
    let covered: Vec<_> =
        group_keys.chain(DOCUMENT_CASES.iter().map(|(map, key, ..)| (*map, *key))).collect();
    for map in objects().filter(|it| ["Vip", "Garp", "Vrrp"].contains(&it.name)) {
        for key in map.names().filter(|key| !OTHER_KEYS.contains(key)) {
            assert!(covered.contains(&(map.name, key)), "{}.{key} has no case", map.name);
        }
    }
}
