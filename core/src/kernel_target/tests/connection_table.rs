//! Tests for counting a real server's connections.

use super::*;
use crate::events::{Event, Kind};
use crate::kernel_target::connection_table::*;

fn key(protocol: Protocol, port: u16) -> ServiceKey {
    ServiceKey::Address { protocol, address: ip(100), port }
}

fn listening(name: &str, listen: Listen) -> Service {
    Service { listen, ..Service::new(name, "web", 80, "web") }
}

#[test]
fn entry_belongs_to_the_service_that_the_kernel_would_choose() {
    let marking =
        Marking { protocol: Protocol::Tcp, ports: vec![PortRange { first: 20, last: 21 }] };
    let mut document = reference_document();
    document.services.extend([
        listening("ftp", Listen::Mark { mark: 7, marking: Some(marking) }),
        listening("any", Listen::Port { protocol: Protocol::Tcp, port: 0 }),
        listening("rest", Listen::Mark { mark: 8, marking: None }),
    ]);
    let mark = |mark| Some(ServiceKey::Mark { ipv6: false, mark });
    let index = ServiceIndex::new(&document);
    for (protocol, address, expected) in [
        ("TCP", "192.168.3.100:80", Some(key(Protocol::Tcp, 80))),
        ("TCP", "192.168.3.100:21", mark(7)),
        ("TCP", "192.168.3.100:22", Some(key(Protocol::Tcp, 0))),
        ("UDP", "192.168.3.100:21", mark(8)),
        ("IP", "0.0.0.7:0", mark(7)),
        ("IP", "0.0.0.9:0", None),
        ("TCP", "192.168.3.99:80", None),
    ] {
        assert_eq!(index.service_of(protocol, address.parse().unwrap()), expected, "{address}");
    }
}

#[test]
fn only_synced_connections_beyond_the_counters_are_inherited() {
    #[rustfmt::skip]
    let cases = [
        // Columns: case, state, local entries, synced entries, [active, inactive], inherited.
        ("not bound",               "ESTABLISHED",  0, 2, [0, 9], 2),
        ("beside its own",          "ESTABLISHED",  3, 2, [3, 0], 2),
        ("bound",                   "ESTABLISHED",  0, 2, [2, 0], 0),
        ("ended since the scan",    "ESTABLISHED",  3, 0, [0, 0], 0),
        ("closing",                 "FIN_WAIT",     0, 2, [0, 0], 0),
        ("flows",                   "UDP",          1, 2, [0, 1], 2),
        ("bound flows",             "UDP",          0, 2, [0, 2], 0),
    ];
    let service = key(Protocol::Tcp, 80);
    for (case, state, local, synced, [active, inactive], expected) in cases {
        for listed_port in [80, 0] {
            let mut scanned = ScannedConnections::default();
            for index in 0..local + synced {
                scanned.add(service, SocketAddr::new(ip(3), 80), state, index >= local);
            }
            let listed = (service, SocketAddr::new(ip(3), listed_port));
            let counters = [(listed, Counters { active, inactive, ..Counters::default() })].into();
            let expected = BTreeMap::from_iter((expected > 0).then_some((listed, expected)));
            assert_eq!(scanned.inherited(&counters), expected, "{case}");
        }
    }
}

#[test]
fn only_a_director_that_is_a_real_server_inherits_and_only_with_sync() {
    let inherits = |document, id| {
        let state = TestFleet::new(document).state;
        may_inherit_connections(&state, state.member(id).unwrap())
    };
    assert!(inherits(with_sync(reference_document()), LVS_2));
    assert!(!inherits(with_sync(reference_document()), LVS_1));
    assert!(!inherits(reference_document(), LVS_2));
}

#[test]
fn idle_connections_of_a_hashing_service_are_uncounted_for_one_timeout_after_a_takeover() {
    let mut document = reference_document();
    document.services[0].scheduler = Scheduler::Mh;
    let dns = listening("dns", Listen::Port { protocol: Protocol::Udp, port: 53 });
    document.services.push(Service { scheduler: Scheduler::Mh, ..dns });
    document.services.push(Service::new("mail", "web", 25, "web"));
    let uncounted = |document: &Document, from: &str, now_ms| {
        let (node, from) = ("lvs-2".to_owned(), from.to_owned());
        let events = [Event { unix_ms: 1000, node, from, ..Event::new(Kind::VipsMoved) }];
        let timeout = Duration::from_mins(15);
        services_with_uncounted_idle_connections(document, events.iter(), now_ms, timeout)
    };
    assert_eq!(uncounted(&document, "lvs-1", 900_999), [key(Protocol::Tcp, 80)].into());
    assert!(uncounted(&document, "lvs-1", 901_000).is_empty());
    assert!(uncounted(&document, "", 1000).is_empty(), "a first claim");
    assert!(uncounted(&document, "lvs-2", 1000).is_empty(), "the same holder");
    assert!(uncounted(&with_sync(document), "lvs-1", 1000).is_empty());
}
