//! What a machine's programs must listen on, and what they do.

use super::*;

#[test]
fn packets_arrive_at_the_vip_or_where_they_are_translated_to() {
    let mut document = reference();
    let udp = Listen::Port { protocol: Protocol::Udp, port: 80 };
    document.services.push(Service { listen: udp, ..Service::new("dns", "web", 80, "web") });
    let nat = Service { forwarding: Forwarding::Nat, ..Service::new("app", "web", 8080, "web") };
    document.services.push(nat);
    let all = Listen::Port { protocol: Protocol::Tcp, port: 0 };
    document.services.push(Service { listen: all, ..service("all", "web", "web") });
    let fleet = Fleet3::new(document);
    let of = |node| {
        let doors = doors(&fleet.state, fleet.state.member(node).unwrap());
        let told = |door: ListenAddress| format!("{} {}", door.protocol.name(), door.at);
        doors.into_iter().map(told).collect::<Vec<_>>()
    };
    assert_eq!(of(WEB_1), ["tcp 192.168.3.3:80", "tcp 192.168.3.100:80", "udp 192.168.3.100:80"]);
    assert_eq!(of(LVS_1), [""; 0], "it is no real server");
}

#[test]
fn a_socket_takes_what_arrives_at_its_address_or_at_any() {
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
    for (socket, door, expected) in cases {
        assert_eq!(
            takes(socket.parse().unwrap(), door.parse().unwrap()),
            expected,
            "{socket} {door}"
        );
    }
}
