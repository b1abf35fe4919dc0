//! Tests for tunnel endpoints, NAT return routes, and machines that are both director and real server.

use super::*;
use crate::kernel_diff::forwarding::TunnelKind;

fn v6(last: u16) -> IpAddr {
    IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, last])
}

fn document_with_forwarding(forwarding: Forwarding) -> Document {
    let mut document = reference_document();
    document.services[0].forwarding = forwarding;
    document
}

/// Builds a NAT document with an inside VIP as the gateway for replies.
fn nat_document() -> Document {
    let mut document = document_with_forwarding(Forwarding::Nat);
    document.vips.push(vip("inside", &[200], &[]));
    document.services[0].gateway = Some("inside".into());
    document.pools[0] = Pool {
        source: PoolSource::Listed(vec![
            RealServer { port: 8080, ..real_server_at(3, 3) },
            RealServer { port: 8080, ..real_server_at(102, 3) },
        ]),
        ..document.pools[0].clone()
    };
    document
}

const GUE: Encapsulation = Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::None };

#[test]
fn each_encapsulation_gets_matching_tunnel_device() {
    let gre = Encapsulation::Gre { checksum: TunnelChecksum::Csum };
    #[rustfmt::skip]
    let cases = [
        (Encapsulation::Ipip, ip(100), ip(3), TunnelKind::Ipip,   "lvs-ipip"),
        (Encapsulation::Ipip, v6(100), ip(3), TunnelKind::Sit,    "lvs-sit"),
        (Encapsulation::Ipip, ip(100), v6(3), TunnelKind::Ip6tnl, "lvs-ip6tnl"),
        (Encapsulation::Ipip, v6(100), v6(3), TunnelKind::Ip6tnl, "lvs-ip6tnl"),
        (GUE,                 ip(100), ip(3), TunnelKind::Ipip,   "lvs-ipip"),
        (GUE,                 v6(100), ip(3), TunnelKind::Sit,    "lvs-sit"),
        (gre,                 ip(100), ip(3), TunnelKind::Gre,    "lvs-gre"),
        (gre,                 v6(100), v6(3), TunnelKind::Ip6gre, "lvs-ip6gre"),
    ];
    for (encapsulation, vip, real_address, kind, name) in cases {
        let mut document = document_with_forwarding(Forwarding::Tunnel(encapsulation));
        document.vips[0].addresses = vec![vip];
        document.pools[0].source =
            PoolSource::Listed(vec![RealServer { address: real_address, ..real_server_at(3, 3) }]);
        let mut fleet = TestFleet::new(reference_document());
        fleet.run_command(Command::Admit(Candidate {
            addresses: vec![ip(3), v6(3)],
            ..candidate("web-1", 3, &[Role::RealServer])
        }));
        fleet.apply_document(document);
        let web = fleet.state.member_by_name("web-1").unwrap().id;
        let paths = plan_node(&fleet.state, web, false).real_server.paths;
        let case = format!("{encapsulation:?} of {vip} to {real_address}");
        assert_eq!(paths.tunnels.keys().collect::<Vec<_>>(), [name], "{case}");
        let tunnel = paths.tunnels[name];
        assert_eq!((tunnel.kind, tunnel.local), (kind, real_address), "{case}");
        assert_eq!((tunnel.ipv4, tunnel.ipv6), (vip.is_ipv4(), vip.is_ipv6()), "{case}");
        assert_eq!(tunnel.checksum, encapsulation == gre, "{case}");
        assert_eq!(paths.ports.len(), usize::from(encapsulation == GUE), "{case}");
        assert!(name.len() <= 15);
    }
}

#[test]
fn nat_replies_are_routed_via_inside_vip() {
    let fleet = TestFleet::with_ready_nodes(nat_document());
    let config = plan_node(&fleet.state, WEB_1, false).real_server;
    assert_eq!(config.addresses, BTreeSet::new(), "no VIP on lo");
    let rules: Vec<String> = config.paths.rules.iter().map(ToString::to_string).collect();
    let routes: Vec<String> = config.paths.routes.iter().map(ToString::to_string).collect();
    assert_eq!(rules, ["from 192.168.3.3 ipproto tcp sport 8080 lookup 7401"]);
    assert_eq!(routes, ["default via 192.168.3.200 table 7401"]);

    let director = plan_node(&fleet.state, LVS_1, false).director.sysctls;
    let sysctls: Vec<String> =
        director.iter().map(|(name, want)| format!("{name}={want}")).collect();
    for expected in ["net/ipv4/conf/all/send_redirects=0", "net/ipv4/conf/eth0/send_redirects=0"] {
        assert!(sysctls.iter().any(|sysctl| sysctl == expected), "{expected}: {sysctls:?}");
    }
    assert!(!sysctls.iter().any(|sysctl| sysctl.contains("ipv6")), "no IPv6 VIP: {sysctls:?}");
    let dr_fleet = TestFleet::with_ready_nodes(reference_document());
    let director = plan_node(&dr_fleet.state, LVS_1, false).director.sysctls;
    assert!(!director.keys().any(|name| name.0.contains("forward")), "{director:?}");

    let mut marked = nat_document();
    marked.services[0].listen = Listen::Mark {
        mark: 7,
        marking: Some(Marking {
            protocol: Protocol::Udp,
            ports: vec![PortRange { first: 5000, last: 5099 }],
        }),
    };
    marked.pools[0].source =
        PoolSource::Listed(vec![RealServer { port: 0, ..real_server_at(3, 3) }]);
    let fleet = TestFleet::with_ready_nodes(marked);
    let rules = plan_node(&fleet.state, WEB_1, false).real_server.paths.rules;
    let rules: Vec<String> = rules.iter().map(ToString::to_string).collect();
    assert_eq!(rules, ["from 192.168.3.3 ipproto udp sport 5000-5099 lookup 7401"]);
}

#[test]
fn source_nat_needs_conntrack_on_directors_and_nothing_on_real_servers() {
    let mut document = nat_document();
    (document.services[0].gateway, document.services[0].source_nat) = (None, true);
    let fleet = TestFleet::with_ready_nodes(document);
    assert_eq!(fleet.table()[0], (100, vec![(3, 3), (102, 3)]), "the dual-role node serves too");
    let standby = plan_node(&fleet.state, LVS_2, false);
    let conntrack = standby.director.sysctls.get(&Sysctl("net/ipv4/vs/conntrack".into()));
    assert_eq!(conntrack, Some(&Want::Exactly(1)));
    assert_eq!(standby.director.conntrack.source_nat.len(), 1);
    assert_eq!(standby.real_server, RealServerConfig::default());
}

#[test]
fn dual_role_node_is_nat_real_server_only_when_service_has_gateway() {
    let fleet = TestFleet::with_ready_nodes(nat_document());
    assert_eq!(fleet.table()[0], (100, vec![(3, 3), (102, 3)]));

    let mut without_gateway = nat_document();
    without_gateway.services[0].gateway = None;
    let fleet = TestFleet::with_ready_nodes(without_gateway);
    assert_eq!(fleet.table()[0], (100, vec![(3, 3)]), "web-1's own routes are the operator's");
    let lines = fleet.status_lines();
    let reason = lines.iter().find(|line| line.contains("192.168.3.102")).unwrap();
    assert!(reason.contains("false") && reason.contains("`gateway`"), "{reason}");

    // With tunnels, the dual-role node serves, and its IPVS table is empty while it is a standby.
    let fleet = TestFleet::with_ready_nodes(document_with_forwarding(Forwarding::Tunnel(
        Encapsulation::Ipip,
    )));
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
    assert!(
        plan_node(&fleet.state, LVS_2, false).table.is_empty(),
        "it would send them round in circles"
    );
    assert!(!plan_node(&fleet.state, LVS_2, true).table.is_empty());
}

#[test]
fn unsupported_tunnel_settings_exclude_real_server_with_reason() {
    let gre = |checksum| Forwarding::Tunnel(Encapsulation::Gre { checksum });
    let mut conflicting = document_with_forwarding(gre(TunnelChecksum::None));
    conflicting.services.push(Service {
        forwarding: gre(TunnelChecksum::Csum),
        ..Service::new("other", "web", 443, "other")
    });
    conflicting.pools.push(pool("other", &[RealServer { port: 443, ..real_server_at(3, 1) }]));
    let fleet = TestFleet::with_ready_nodes(conflicting);
    let lines = fleet.status_lines();
    let served: Vec<bool> = lines
        .iter()
        .filter(|line| line.contains("192.168.3.3:"))
        .map(|line| line.contains("true"))
        .collect();
    assert_eq!(served, [true, false], "{lines:?}");
    assert!(
        lines
            .iter()
            .any(|line| line.contains("GRE with checksums")
                || line.contains("GRE without checksums")),
        "{lines:?}"
    );

    let mut gue_without_checksum = document_with_forwarding(Forwarding::Tunnel(GUE));
    gue_without_checksum.vips[0].addresses = vec![v6(100)];
    gue_without_checksum.pools[0].source =
        PoolSource::Listed(vec![RealServer { address: v6(3), ..real_server_at(3, 3) }]);
    let fleet = TestFleet::with_ready_nodes(gue_without_checksum);
    assert!(fleet.status_lines()[0].contains("checksum: csum"), "{:?}", fleet.status_lines());
}

#[test]
fn tunnel_and_nat_settings_change_config_digest() {
    let digests: BTreeSet<u64> = [
        reference_document(),
        document_with_forwarding(Forwarding::Tunnel(Encapsulation::Ipip)),
        document_with_forwarding(Forwarding::Tunnel(GUE)),
        document_with_forwarding(Forwarding::Tunnel(Encapsulation::Gre {
            checksum: TunnelChecksum::None,
        })),
        document_with_forwarding(Forwarding::Tunnel(Encapsulation::Gre {
            checksum: TunnelChecksum::Csum,
        })),
        nat_document(),
    ]
    .into_iter()
    .map(|document| plan_node(&TestFleet::new(document).state, WEB_1, false).real_server.digest())
    .collect();
    assert_eq!(digests.len(), 6);
}

#[test]
fn readiness_for_old_tunnel_does_not_confirm_new_tunnel() {
    let mut fleet = TestFleet::with_ready_nodes(document_with_forwarding(Forwarding::Tunnel(
        Encapsulation::Ipip,
    )));
    let gre = Encapsulation::Gre { checksum: TunnelChecksum::None };
    fleet.apply_document(document_with_forwarding(Forwarding::Tunnel(gre)));
    assert_eq!(fleet.table()[0].1, [], "nobody takes GRE yet: {:?}", fleet.status_lines());
    fleet.report_readiness(WEB_1, None);
    assert_eq!(fleet.table()[0].1, [(3, 3)]);
    // Adding another service keeps the first service's real servers in the table.
    let mut with_second_service = document_with_forwarding(Forwarding::Tunnel(gre));
    with_second_service.services.push(Service::new("more", "web", 443, "more"));
    with_second_service
        .pools
        .push(pool("more", &[RealServer { port: 443, ..real_server_at(3, 1) }]));
    fleet.apply_document(with_second_service);
    assert_eq!(fleet.table()[0].1, [(3, 3)]);
}

/// A dual-role node uses the inside VIP as its gateway while it is a standby, and has it on `lo` only while it is the
/// holder.
#[test]
fn dual_role_node_has_gateway_vip_on_lo_only_as_holder() {
    let mut document = nat_document();
    for vip in &mut document.vips {
        vip.attach = Attach::Responder;
    }
    let fleet = TestFleet::new(document);
    let on_lo = |node, is_holder| plan_node(&fleet.state, node, is_holder).director.addresses;
    assert_eq!(on_lo(LVS_2, false), BTreeSet::from([ip(100)]));
    assert_eq!(on_lo(LVS_2, true), BTreeSet::from([ip(100), ip(200)]));
    let real_server_config = |is_holder| plan_node(&fleet.state, LVS_2, is_holder).real_server;
    assert_eq!(
        real_server_config(true),
        real_server_config(false),
        "what it confirms as a real server is the same"
    );
    assert!(!real_server_config(false).paths.routes.is_empty());
    // A node that is only a director never uses the inside VIP as its gateway.
    assert_eq!(on_lo(LVS_1, false), BTreeSet::from([ip(100), ip(200)]));
}
