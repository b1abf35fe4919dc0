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

fn state_with_document(document: Document) -> State {
    let director = Candidate {
        name: "lvs-1".into(),
        roles: [Role::Director].into(),
        addresses: vec![ip(101)],
        grpc: SocketAddr::new(ip(101), 7400),
        lease: SocketAddr::new(ip(101), 7401),
    };
    let mut state = State::init("shop", director);
    apply_command(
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

fn apply_command(state: &mut State, command: Command) {
    let outcome = state.apply(state.applied() + 1, command);
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
}

/// Service `web` has real servers .3 and .4 and sorry server .5. Service `files` uses a firewall mark on two addresses.
fn sample_document() -> Document {
    let pool = |name: &str, last_octets: &[u8]| {
        let servers = last_octets.iter().map(|&last| RealServer::new(ip(last), 80, 1)).collect();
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

fn consul_registry() -> Registry {
    Registry::Consul(ConsulAgent::default())
}

fn dns_registry() -> Registry {
    let server = SocketAddr::new(ip(53), 53);
    Registry::Dns(DnsZone { zone: "lab.test".into(), server, key_file: None })
}

fn format_entries(entries: &BTreeMap<Entry, Health>) -> Vec<String> {
    entries.iter().map(|(entry, health)| format!("{entry} {health:?}")).collect()
}

#[test]
fn ownership_marker_round_trips_and_foreign_text_is_rejected() {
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
fn published_health_follows_service_verdict() {
    const WEB: &str = "lvsmesh/shop/web/192.0.2.1/tcp/80";
    let sorry_warning =
        "Warning(\"on sorry pool spare: no real server of pool web accepts new connections\")";
    /// Case name, failed real servers by pool, expected Consul entry, and whether the DNS entry is passing.
    type Case<'a> = (&'a str, &'a [(&'a str, u8)], String, bool);
    #[rustfmt::skip]
    let cases: [Case<'_>; 4] = [
        ("all are up",      &[],                                            format!("{WEB} Passing"),       true),
        ("one is down",     &[("web", 3)],                                  format!("{WEB} Passing"),       true),
        ("a stand-in",      &[("web", 3), ("web", 4)],                      format!("{WEB} {sorry_warning}"),   true),
        ("nobody answers",  &[("web", 3), ("web", 4), ("spare", 5)],        format!("{WEB} Critical"),      false),
    ];
    for (case, down, expected, in_dns) in cases {
        let mut state = state_with_document(sample_document());
        let fault = |&(pool, last): &(&str, u8)| HealthChange {
            pool: pool.to_owned(),
            real_server: SocketAddr::new(ip(last), 80),
            fault: Some("refused".into()),
        };
        apply_command(&mut state, Command::Health(down.iter().map(fault).collect()));
        assert_eq!(
            format_entries(&desired_entries(
                &state,
                &Facts::held(true),
                &publication(consul_registry(), &["web"])
            )),
            [expected],
            "{case}"
        );
        let found = format_entries(&desired_entries(
            &state,
            &Facts::held(true),
            &publication(dns_registry(), &["web"]),
        ));
        let expected = if in_dns { "Passing" } else { "Critical" };
        assert_eq!(found, [format!("{WEB} {expected}")], "{case}");
    }
}

#[test]
fn all_services_are_published_on_each_address_by_default() {
    let found = desired_entries(
        &state_with_document(sample_document()),
        &Facts::held(true),
        &publication(dns_registry(), &[]),
    );
    assert_eq!(
        format_entries(&found),
        [
            "lvsmesh/shop/files/192.0.2.1/udp/69 Passing",
            "lvsmesh/shop/files/2001:db8::1/udp/69 Passing",
            "lvsmesh/shop/web/192.0.2.1/tcp/80 Passing",
        ]
    );
    let mut with_port_range = sample_document();
    if let Listen::Mark { marking: Some(marking), .. } = &mut with_port_range.services[1].listen {
        marking.ports[0].last = 70;
    }
    let found = desired_entries(
        &state_with_document(with_port_range),
        &Facts::held(true),
        &publication(dns_registry(), &["files"]),
    );
    assert_eq!(format_entries(&found)[0], "lvsmesh/shop/files/192.0.2.1 Passing");
}

fn format_changes(ledger: &Ledger, desired: &BTreeMap<Entry, Health>) -> Vec<String> {
    let changes = ledger.changes(desired).into_iter();
    let line = |(service, Change { put, gone }): (String, Change)| {
        let put: Vec<_> = put.iter().map(|(entry, _)| entry.address.to_string()).collect();
        let gone: Vec<_> = gone.iter().map(|entry| entry.address.to_string()).collect();
        format!("{service} +{} -{}", put.join(","), gone.join(","))
    };
    changes.map(line).collect()
}

#[test]
fn new_leader_republishes_all_entries_and_deletes_stale_ones() {
    let desired = desired_entries(
        &state_with_document(sample_document()),
        &Facts::held(true),
        &publication(dns_registry(), &[]),
    );
    let mut ledger = Ledger::default();
    let entry = |text: &str| text.parse::<Entry>().unwrap();
    ledger.record_observed(
        [entry("lvsmesh/shop/web/192.0.2.9/tcp/80"), entry("lvsmesh/shop/old/192.0.2.1/tcp/81")]
            .into(),
    );
    assert_eq!(
        format_changes(&ledger, &desired),
        ["files +192.0.2.1,2001:db8::1 -", "old + -192.0.2.1", "web +192.0.2.1 -192.0.2.9"]
    );
    for change in ledger.changes(&desired).into_values() {
        ledger.record_applied(change);
    }
    assert_eq!(format_changes(&ledger, &desired), [""; 0]);
    // If another client deletes one entry, the whole service is republished.
    let mut observed: BTreeSet<Entry> = ledger.entries().cloned().collect();
    assert!(observed.remove(&entry("lvsmesh/shop/files/192.0.2.1/udp/69")));
    ledger.record_observed(observed);
    assert_eq!(format_changes(&ledger, &desired), ["files +192.0.2.1,2001:db8::1 -"]);
    assert_eq!(
        format_changes(&ledger, &BTreeMap::new()),
        ["files + -2001:db8::1", "web + -192.0.2.1"]
    );
}

#[test]
fn published_health_is_unchanged_when_data_path_has_a_fault() {
    let fault = crate::verdict::data_path::Fault { clients_fail: true, ..Default::default() };
    let failing = Facts { paths: [("web".into(), fault)].into(), ..Facts::held(true) };
    let published = |facts: &Facts| {
        format_entries(&desired_entries(
            &state_with_document(sample_document()),
            facts,
            &publication(consul_registry(), &["web"]),
        ))
    };
    assert_eq!(published(&failing), published(&Facts::held(true)));
}
