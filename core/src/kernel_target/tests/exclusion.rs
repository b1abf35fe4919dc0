//! Tests for the VIPs that an excluded director blocks, and for when it starts to.

use super::*;
use crate::kernel_target::{Exclusion, blocked_vips};
use crate::model::SetName;
use crate::time::Mono;

fn responder_document() -> Document {
    let mut document = reference_document();
    document.vips[0].attach = Attach::Responder;
    document
}

/// Returns one line for each blocked VIP, with its open ports.
fn blocked_lines(document: Document, node: NodeId) -> Vec<String> {
    let mut lines = Vec::new();
    for (address, open_ports) in
        blocked_vips(&TestFleet::new(document).state, node, &SetName::DEFAULT)
    {
        let mut words = vec![address.to_string()];
        for (protocol, ranges) in open_ports {
            words.push(protocol.name().to_owned());
            words.extend(ranges.iter().map(ToString::to_string));
        }
        lines.push(words.join(" "));
    }
    lines
}

#[test]
fn director_blocks_the_held_vips_that_stay_on_its_loopback() {
    let mut document = responder_document();
    document.vips[0].addresses.push("2001:db8::100".parse().unwrap());
    document.services[0].addresses = vec![ip(100)];
    assert_eq!(blocked_lines(document.clone(), LVS_1), ["192.168.3.100", "2001:db8::100"]);
    assert_eq!(blocked_lines(document.clone(), LVS_2), ["192.168.3.100 tcp 80", "2001:db8::100"]);
    assert_eq!(blocked_lines(document.clone(), WEB_1), [""; 0], "it is no director");

    document.vips[0].attach = Attach::Address;
    assert_eq!(blocked_lines(document.clone(), LVS_1), [""; 0]);
    assert_eq!(
        blocked_lines(document, LVS_2),
        ["192.168.3.100 tcp 80"],
        "on `lo` as a real server"
    );

    let routed = Routed { directors: vec!["lvs-1".to_owned()], ..Routed::default() };
    let document = Document {
        vips: vec![Vip { routed, ..Vip::new_routed("web", vec![ip(100)]) }],
        services: vec![Service::new("web", "web", 80, "web")],
        ..reference_document()
    };
    for node in [LVS_1, LVS_2] {
        assert_eq!(blocked_lines(document.clone(), node), [""; 0], "the route is withdrawn");
    }
}

#[test]
fn director_blocks_only_the_vips_of_the_set_that_excludes_it() {
    let mut document = responder_document();
    let (failover_set, attach) = (SetName::new("db"), Attach::Responder);
    document.vips.push(Vip { failover_set, attach, ..Vip::new("db", "eth0", 52, vec![ip(110)]) });
    document.services.push(Service::new("db", "db", 80, "web"));
    let state = TestFleet::new(document).state;
    for node in [LVS_1, LVS_2] {
        for (set, address) in [("default", ip(100)), ("db", ip(110))] {
            let blocked = blocked_vips(&state, node, &SetName::new(set));
            assert_eq!(Vec::from_iter(blocked.into_keys()), [address]);
        }
    }
}

#[test]
fn ports_of_the_real_server_role_stay_open() {
    let on_port = |protocol, port| Listen::Port { protocol, port };
    let ports = vec![PortRange { first: 70, last: 90 }, PortRange { first: 443, last: 443 }];
    let marking = Some(Marking { protocol: Protocol::Tcp, ports });
    let tunnel = Forwarding::Tunnel(Encapsulation::Ipip);
    let everything = "tcp 1-65535 udp 1-65535 sctp 1-65535";
    #[rustfmt::skip]
    let cases = [
        (on_port(Protocol::Udp, 53),              Forwarding::Dr,  "tcp 80 udp 53"),
        (on_port(Protocol::Tcp, 81),              tunnel,          "tcp 80-81"),
        (on_port(Protocol::Tcp, 81),              Forwarding::Nat, "tcp 80"),
        (on_port(Protocol::Tcp, 0),               Forwarding::Dr,  "tcp 1-65535"),
        (on_port(Protocol::Tcp, 21),              Forwarding::Dr,  "tcp 20-21 80 1024-65535"),
        (Listen::Mark { mark: 7, marking },       Forwarding::Dr,  "tcp 70-90 443"),
        (Listen::Mark { mark: 7, marking: None }, Forwarding::Dr,  everything),
    ];
    for (listen, forwarding, expected) in cases {
        let mut document = responder_document();
        document.services.push(Service { listen, forwarding, ..service("second", "web", "web") });
        assert_eq!(blocked_lines(document, LVS_2), [format!("192.168.3.100 {expected}")]);
    }
}

#[test]
fn port_of_a_health_check_through_the_vip_stays_open() {
    let mut document = responder_document();
    let check = |through, port| Check { through, port: Some(port), ..Check::new(CheckKind::Tcp) };
    document.pools[0].checks = vec![check(Through::Vip, 8080), check(Through::Address, 9090)];
    assert_eq!(blocked_lines(document, LVS_2), ["192.168.3.100 tcp 80 8080"]);
}

#[test]
fn excluded_director_serves_only_while_a_takeover_is_under_way() {
    let blocks_at_ms = |takeover_ms: u64| {
        let mut exclusion = Exclusion::None;
        (0..60_000_u64).step_by(100).find(|&ms| {
            exclusion = exclusion.step(Mono(ms * 1_000_000), true, ms < takeover_ms);
            exclusion == Exclusion::Blocking
        })
    };
    assert_eq!(blocks_at_ms(0), Some(0), "there is no successor");
    assert_eq!(blocks_at_ms(2100), Some(3500));
    assert_eq!(blocks_at_ms(u64::MAX), Some(10_000), "the successor never claims");
}

#[test]
fn blocking_lasts_exactly_as_long_as_the_exclusion() {
    assert_eq!(Exclusion::Blocking.step(Mono(1), true, true), Exclusion::Blocking);
    assert_eq!(Exclusion::Blocking.step(Mono(1), false, true), Exclusion::None);
}
