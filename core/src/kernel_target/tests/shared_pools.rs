//! One pool behind services on several ports.

use super::*;

fn without_port(last_octet: u8) -> SocketAddr {
    SocketAddr::new(ip(last_octet), 0)
}

/// The reference deployment with a second service, on port 443.
fn shared_document() -> Document {
    let mut document = reference_document();
    let servers = [3, 102].map(|last_octet| RealServer::new(ip(last_octet), 0, 3));
    document.pools[0].source = PoolSource::Listed(servers.to_vec());
    document.pools[0].checks[0].port = Some(80);
    document.services.push(Service::new("tls", "web", 443, "web"));
    document
}

/// Returns the destinations that get new connections.
fn destinations(fleet: &TestFleet) -> Vec<String> {
    let table = plan_node(&fleet.state, LVS_1, false).table;
    let all = table.values().flat_map(|service| &service.destinations);
    all.filter(|(_, it)| it.weight > 0).map(|(address, _)| address.to_string()).collect()
}

#[test]
fn each_service_forwards_to_its_own_port_and_the_server_has_one_state() {
    for forwarding in [Forwarding::Dr, Forwarding::Nat] {
        let mut document = shared_document();
        document.services[1].forwarding = forwarding;
        document.services[1].source_nat = forwarding == Forwarding::Nat;
        let mut fleet = TestFleet::with_ready_nodes(document);
        let all = ["192.168.3.3:80", "192.168.3.102:80", "192.168.3.3:443", "192.168.3.102:443"];
        assert_eq!(destinations(&fleet), all);
        let listeners = required_listen_addresses(&fleet.state, fleet.state.member(WEB_1).unwrap());
        assert_eq!(
            listeners.iter().map(|it| it.at.port()).collect::<BTreeSet<_>>(),
            [80, 443].into()
        );
        let notified = real_server_availability(&fleet.state).into_iter();
        assert_eq!(notified.map(|it| it.real_server.to_string()).collect::<Vec<_>>(), all);

        fleet.drain_for_service(3, "tls");
        assert_eq!(destinations(&fleet), [all[0], all[1], all[3]]);
        fleet.undrain(3);
        let (real_server, fault) = (without_port(102), Some("refused".into()));
        fleet.run_command(Command::Health(vec![HealthChange {
            pool: "web".into(),
            real_server,
            fault,
        }]));
        assert_eq!(destinations(&fleet), [all[0], all[2]]);
    }
}

#[test]
fn service_on_a_second_port_keeps_the_healthy_servers_and_revives_no_dead_one() {
    for new_servers in [NewServers::Auto, NewServers::Down] {
        let mut fleet = TestFleet::with_ready_nodes(reference_document());
        fleet.report_health(102, Some("refused"));
        let mut document = shared_document();
        document.pools[0].new_servers = new_servers;
        fleet.apply_document(document);
        assert_eq!(destinations(&fleet), ["192.168.3.3:80", "192.168.3.3:443"]);
    }
}

#[test]
fn entry_with_weight_0_does_not_shadow_another_with_the_same_destination() {
    let mut document = reference_document();
    document.pools[0] = pool("web", &[RealServer::new(ip(3), 0, 0), real_server_at(3, 1)]);
    assert_eq!(destinations(&TestFleet::with_ready_nodes(document)), ["192.168.3.3:80"]);
}

#[test]
fn destination_is_listed_without_a_port_only_if_it_has_that_of_the_service() {
    let key = ServiceKey::Address { protocol: Protocol::Tcp, address: ip(100), port: 80 };
    let listed_ports = |key: ServiceKey, port| -> Vec<u16> {
        key.listed_as(SocketAddr::new(ip(3), port)).map(|it| it.port()).collect()
    };
    assert_eq!(listed_ports(key, 80), [80, 0]);
    assert_eq!(listed_ports(key, 8080), [8080]);
    assert_eq!(listed_ports(ServiceKey::Mark { ipv6: false, mark: 7 }, 0), [0]);
}
