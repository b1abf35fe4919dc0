//! Tests for required listen addresses and the sockets that match them.

use super::*;

#[test]
fn real_server_must_listen_on_vip_unless_service_uses_nat() {
    let mut document = reference_document();
    let udp = Listen::Port { protocol: Protocol::Udp, port: 80 };
    document.services.push(Service { listen: udp, ..Service::new("dns", "web", 80, "web") });
    let nat = Service { forwarding: Forwarding::Nat, ..Service::new("app", "web", 8080, "web") };
    document.services.push(nat);
    let all_ports = Listen::Port { protocol: Protocol::Tcp, port: 0 };
    document.services.push(Service { listen: all_ports, ..service("all", "web", "web") });
    let fleet = TestFleet::new(document);
    let addresses_of = |node| {
        let addresses = required_listen_addresses(&fleet.state, fleet.state.member(node).unwrap());
        let format_address =
            |address: ListenAddress| format!("{} {}", address.protocol.name(), address.at);
        addresses.into_iter().map(format_address).collect::<Vec<_>>()
    };
    assert_eq!(
        addresses_of(WEB_1),
        ["tcp 192.168.3.3:80", "tcp 192.168.3.100:80", "udp 192.168.3.100:80"]
    );
    assert_eq!(addresses_of(LVS_1), [""; 0], "it is no real server");
}

#[test]
fn socket_matches_its_exact_address_or_wildcard() {
    #[rustfmt::skip]
    let cases = [
        ("0.0.0.0:80",              "192.0.2.1:80",     true),
        ("[::]:80",                 "192.0.2.1:80",     true),
        ("[::]:80",                 "[2001:db8::1]:80", true),
        ("0.0.0.0:80",              "[2001:db8::1]:80", false),
        ("192.0.2.1:80",            "192.0.2.1:80",     true),
        ("[::ffff:192.0.2.1]:80",   "192.0.2.1:80",     true),
        ("192.0.2.3:80",            "192.0.2.1:80",     false),
        ("127.0.0.1:80",            "192.0.2.1:80",     false),
        ("0.0.0.0:81",              "192.0.2.1:80",     false),
    ];
    for (socket, destination, expected) in cases {
        assert_eq!(
            socket_accepts(socket.parse().unwrap(), destination.parse().unwrap()),
            expected,
            "{socket} {destination}"
        );
    }
}
