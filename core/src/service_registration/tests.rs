use std::net::SocketAddr;

use super::*;
use crate::command::{Apply, Candidate, Command, HealthChange, Outcome};
use crate::model::{
    Check, CheckKind, ConsulAgent, DnsZone, Document, Fleet, Pool, PortRange, RealServer, Registry,
    Role, Sorry, Vip,
};

fn ip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

fn state(document: Document) -> State {
    let director = Candidate {
        name: "lvs-1".into(),
        roles: [Role::Director].into(),
        addresses: vec![ip(101)],
        grpc: SocketAddr::new(ip(101), 7400),
        lease: SocketAddr::new(ip(101), 7401),
    };
    let mut state = State::init("shop", director);
    run(
        &mut state,
        Command::Apply(Apply {
            document,
            expected_revision: None,
            author: "test".into(),
            message: String::new(),
            unix_ms: 0,
        }),
    );
    state
}

fn run(state: &mut State, command: Command) {
    let outcome = state.apply(state.applied() + 1, command);
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
}

/// `web` on two addresses, with .3 and .4 behind it and .5 for when they fail; and `files`, by a mark.
fn document() -> Document {
    let pool = |name: &str, lasts: &[u8]| {
        let servers = lasts.iter().map(|&last| RealServer::new(ip(last), 80, 1)).collect();
        Pool { checks: vec![Check::new(CheckKind::Tcp)], ..Pool::new(name, servers) }
    };
    let marked = |ports: &[(u16, u16)]| Listen::Mark {
        mark: 7,
        marking: Some(Marking {
            protocol: Protocol::Udp,
            ports: ports.iter().map(|&(first, last)| PortRange { first, last }).collect(),
        }),
    };
    let v6 = "2001:db8::1".parse().unwrap();
    Document {
        fleet: Fleet { name: "shop".into(), ..Fleet::default() },
        vips: vec![Vip::new("vip", "eth0", 51, vec![ip(1), v6])],
        pools: vec![
            Pool { sorry: Some(Sorry::new("spare")), ..pool("web", &[3, 4]) },
            pool("spare", &[5]),
        ],
        services: vec![
            Service { addresses: vec![ip(1)], ..Service::new("web", "vip", 80, "web") },
            Service {
                addresses: vec![v6, ip(1)],
                listen: marked(&[(69, 69)]),
                ..Service::new("files", "vip", 0, "spare")
            },
        ],
    }
}

fn publication(registry: Registry, services: &[&str]) -> Publication {
    let services = services.iter().map(|&name| name.to_owned()).collect();
    Publication { registry, services, ttl: Publication::TTL }
}

fn consul() -> Registry {
    Registry::Consul(ConsulAgent::default())
}

fn dns() -> Registry {
    let server = SocketAddr::new(ip(53), 53);
    Registry::Dns(DnsZone { zone: "lab.test".into(), server, key_file: None })
}

fn shown(wanted: &BTreeMap<Entry, Health>) -> Vec<String> {
    wanted.iter().map(|(entry, health)| format!("{entry} {health:?}")).collect()
}

#[test]
fn a_mark_reads_as_it_is_written_and_others_marks_do_not() {
    for text in [
        "lvsmesh/shop/web/192.0.2.1/tcp/80",
        "lvsmesh/shop/web/2001:db8::1/udp/53",
        "lvsmesh/a-b/ftp/192.0.2.1",
    ] {
        assert_eq!(text.parse::<Entry>().unwrap().to_string(), text);
    }
    for text in
        ["", "web", "heritage=external-dns", "lvsmesh/shop/web/here", "lvsmesh/a/b/::1/tcp/x"]
    {
        assert_eq!(text.parse::<Entry>(), Err(Foreign), "{text}");
    }
}

#[test]
fn a_service_is_published_as_its_clients_fare() {
    const WEB: &str = "lvsmesh/shop/web/192.0.2.1/tcp/80";
    let stands_in =
        "Warning(\"on sorry pool spare: no real server of pool web accepts new connections\")";
    /// What is down, by pool; what Consul is told; whether DNS has it.
    type Case<'a> = (&'a str, &'a [(&'a str, u8)], String, bool);
    #[rustfmt::skip]
    let cases: [Case<'_>; 4] = [
        ("all are up",      &[],                                            format!("{WEB} Passing"),       true),
        ("one is down",     &[("web", 3)],                                  format!("{WEB} Passing"),       true),
        ("a stand-in",      &[("web", 3), ("web", 4)],                      format!("{WEB} {stands_in}"),   true),
        ("nobody answers",  &[("web", 3), ("web", 4), ("spare", 5)],        format!("{WEB} Critical"),      false),
    ];
    for (why, down, expected, in_dns) in cases {
        let mut state = state(document());
        let fault = |&(pool, last): &(&str, u8)| HealthChange {
            pool: pool.to_owned(),
            real_server: SocketAddr::new(ip(last), 80),
            fault: Some("refused".into()),
        };
        run(&mut state, Command::Health(down.iter().map(fault).collect()));
        assert_eq!(
            shown(&wanted(&state, &Facts::held(true), &publication(consul(), &["web"]))),
            [expected],
            "{why}"
        );
        let found = shown(&wanted(&state, &Facts::held(true), &publication(dns(), &["web"])));
        let expected = if in_dns { "Passing" } else { "Critical" };
        assert_eq!(found, [format!("{WEB} {expected}")], "{why}");
    }
}

#[test]
fn all_services_are_published_on_each_address_unless_some_are_chosen() {
    let found = wanted(&state(document()), &Facts::held(true), &publication(dns(), &[]));
    assert_eq!(
        shown(&found),
        [
            "lvsmesh/shop/files/192.0.2.1/udp/69 Passing",
            "lvsmesh/shop/files/2001:db8::1/udp/69 Passing",
            "lvsmesh/shop/web/192.0.2.1/tcp/80 Passing",
        ]
    );
    let mut several = document();
    if let Listen::Mark { marking: Some(marking), .. } = &mut several.services[1].listen {
        marking.ports[0].last = 70;
    }
    let found = wanted(&state(several), &Facts::held(true), &publication(dns(), &["files"]));
    assert_eq!(shown(&found)[0], "lvsmesh/shop/files/192.0.2.1 Passing");
}

fn told(ledger: &Ledger, wanted: &BTreeMap<Entry, Health>) -> Vec<String> {
    let changes = ledger.changes(wanted).into_iter();
    let line = |(service, Change { put, gone }): (String, Change)| {
        let put: Vec<_> = put.iter().map(|(entry, _)| entry.address.to_string()).collect();
        let gone: Vec<_> = gone.iter().map(|entry| entry.address.to_string()).collect();
        format!("{service} +{} -{}", put.join(","), gone.join(","))
    };
    changes.map(line).collect()
}

#[test]
fn a_new_leader_says_everything_again_and_takes_out_what_is_left_over() {
    let wanted = wanted(&state(document()), &Facts::held(true), &publication(dns(), &[]));
    let mut ledger = Ledger::default();
    let old = |text: &str| text.parse::<Entry>().unwrap();
    ledger.found(
        [old("lvsmesh/shop/web/192.0.2.9/tcp/80"), old("lvsmesh/shop/old/192.0.2.1/tcp/81")].into(),
    );
    assert_eq!(
        told(&ledger, &wanted),
        ["files +192.0.2.1,2001:db8::1 -", "old + -192.0.2.1", "web +192.0.2.1 -192.0.2.9"]
    );
    for change in ledger.changes(&wanted).into_values() {
        ledger.changed(change);
    }
    assert_eq!(told(&ledger, &wanted), [""; 0]);
    // Somebody has taken one out; the service is put there as a whole.
    let mut there: BTreeSet<Entry> = ledger.entries().cloned().collect();
    assert!(there.remove(&old("lvsmesh/shop/files/192.0.2.1/udp/69")));
    ledger.found(there);
    assert_eq!(told(&ledger, &wanted), ["files +192.0.2.1,2001:db8::1 -"]);
    assert_eq!(told(&ledger, &BTreeMap::new()), ["files + -2001:db8::1", "web + -192.0.2.1"]);
}

#[test]
fn failing_clients_do_not_change_what_is_published() {
    let fault = crate::data_path::Fault { clients_fail: true, ..Default::default() };
    let failing = Facts { paths: [("web".into(), fault)].into(), ..Facts::held(true) };
    let published =
        |facts: &Facts| shown(&wanted(&state(document()), facts, &publication(consul(), &["web"])));
    assert_eq!(published(&failing), published(&Facts::held(true)));
}
