//! Validation of services, real servers and `fleet.ipvs`.

use insta::assert_snapshot;

use super::*;

/// Returns [`minimal_tree`] with keys of its service set. A dotted path starts at the root instead. Setting `fwmark`
/// removes `port`.
fn tree_with_service_keys(changes: &[(&str, Value)]) -> Value {
    let mut tree = minimal_tree();
    for (path, value) in changes {
        if *path == "fwmark" {
            set_path(&mut tree, "services.0.port", None);
        }
        let path =
            if path.contains('.') { (*path).to_owned() } else { format!("services.0.{path}") };
        set_path(&mut tree, &path, Some(value.clone()));
    }
    tree
}

#[test]
fn ipvs_service_options_decode_and_round_trip() {
    use model::{Encapsulation, Forwarding, Listen, SchedulerFlag, TunnelChecksum};
    let decode_service = |changes: &[(&str, Value)]| {
        let document = decode(&tree_with_service_keys(changes));
        let document = document.unwrap_or_else(|faults| panic!("{changes:?}: {faults:?}"));
        assert_eq!(decode(&encode(&document)), Ok(document.clone()), "{changes:?}");
        document.services[0].clone()
    };
    let marked = decode_service(&[("fwmark", tree!(7)), ("persistence", tree!("60s"))]);
    assert_eq!(marked.listen, Listen::Mark { mark: 7, marking: None });
    let all_ports = decode_service(&[
        ("port", tree!(0)),
        ("persistence", tree!("60s")),
        ("pools.0.real_servers.0.port", tree!(0)),
    ]);
    assert_eq!(all_ports.listen, Listen::Port { protocol: model::Protocol::Tcp, port: 0 });
    let hashed =
        decode_service(&[("scheduler", tree!("mh")), ("flags", tree!(["mh-port", "mh-fallback"]))]);
    assert_eq!(
        hashed.flags.into_iter().collect::<Vec<_>>(),
        [SchedulerFlag::MhFallback, SchedulerFlag::MhPort]
    );
    assert!(decode_service(&[("protocol", tree!("udp")), ("one_packet", tree!(true))]).one_packet);
    let sip = decode_service(&[
        ("protocol", tree!("udp")),
        ("persistence", tree!("60s")),
        ("persistence_netmask", tree!("255.255.255.0")),
        ("persistence_prefix", tree!(64)),
        ("persistence_engine", tree!("sip")),
    ]);
    assert_eq!((sip.persistence.netmask.to_bits(), sip.persistence.prefix), (0xffff_ff00, 64));
    assert_eq!(sip.persistence.engine, Some(model::Engine::Sip));
    let nat = decode_service(&[
        ("forwarding", tree!("nat")),
        ("pools.0.real_servers.0.port", tree!(8080)),
    ]);
    assert_eq!(nat.forwarding, Forwarding::Nat);
    #[rustfmt::skip]
    let tunnels = [
        (tree!({}),                                              Encapsulation::Ipip),
        (tree!({ kind: "gue", port: 6080 }),                     Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::None }),
        (tree!({ kind: "gue", port: 6080, checksum: "remcsum" }), Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::Remcsum }),
        (tree!({ kind: "gre", checksum: "csum" }),               Encapsulation::Gre { checksum: TunnelChecksum::Csum }),
    ];
    for (tunnel, encapsulation) in tunnels {
        let tunnelled = decode_service(&[("forwarding", tree!("tunnel")), ("tunnel", tunnel)]);
        assert_eq!(tunnelled.forwarding, Forwarding::Tunnel(encapsulation));
    }
    let with_thresholds = decode(&tree_with_service_keys(&[
        ("pools.0.real_servers.0.upper_threshold", tree!(1000)),
        ("pools.0.real_servers.0.lower_threshold", tree!(800)),
        ("pools.0.real_servers.0.forwarding", tree!("nat")),
    ]));
    let model::PoolSource::Listed(listed) = &with_thresholds.unwrap().pools[0].source else {
        panic!()
    };
    assert_eq!((listed[0].upper_threshold, listed[0].lower_threshold), (1000, 800));
    assert_eq!(listed[0].forwarding, Some(Forwarding::Nat));
}

#[test]
fn invalid_service_settings_are_rejected_with_a_reason() {
    let mut text = String::new();
    for changes in [
        &[("port", tree!(0)), ("pools.0.real_servers.0.port", tree!(0))][..],
        &[("port", tree!(0)), ("persistence", tree!("60s"))],
        &[("fwmark", tree!(0))],
        &[("fwmark", tree!(7)), ("port", tree!(80))],
        &[("fwmark", tree!(7)), ("protocol", tree!("tcp"))],
        &[("ports", tree!([80]))],
        &[("fwmark", tree!(7)), ("ports", tree!([80, "90-89", "443x"]))],
        &[("flags", tree!(["mh-port"]))],
        &[("flags", tree!(["ops"]))],
        &[("one_packet", tree!(true))],
        &[("one_packet", tree!("yes"))],
        &[("persistence_netmask", tree!("255.255.255.0"))],
        &[("persistence", tree!("1s")), ("persistence_netmask", tree!(24))],
        &[("persistence", tree!("1s")), ("persistence_prefix", tree!(129))],
        &[("persistence", tree!("1s")), ("persistence_engine", tree!("sip"))],
        &[("tunnel", tree!({}))],
        &[("forwarding", tree!("tunnel")), ("tunnel", tree!({ kind: "gue" }))],
        &[
            ("forwarding", tree!("tunnel")),
            ("tunnel", tree!({ kind: "gre", port: 1, checksum: "remcsum" })),
        ],
        &[("forwarding", tree!("tunnel")), ("tunnel", tree!({ kind: "ipip", checksum: "csum" }))],
        &[("addresses", tree!(["192.0.2.101", "10.9.9.9", "192.0.2.100", "192.0.2.100"]))],
        &[("gateway", tree!("web"))],
        &[("forwarding", tree!("nat")), ("gateway", tree!("inside"))],
        &[
            ("pools.0.real_servers.0.upper_threshold", tree!(5)),
            ("pools.0.real_servers.0.lower_threshold", tree!(6)),
        ],
        &[("fleet.ipvs.sysctls.values", tree!([{ name: "sloppy", value: 1 }]))],
        &[(
            "fleet.ipvs.sysctls.values",
            tree!([{ name: "est_nice", value: 5 }, { name: "est_cpulist", value: 1 }]),
        )],
        &[("fleet.ipvs.timeouts.tcp", tree!("500ms"))],
        &[("fleet.ipvs.sync", tree!({ interface: "eth0", group: "192.0.2.1" }))],
    ] {
        let keys: Vec<_> = changes.iter().map(|(path, _)| *path).collect();
        let lines = fault_lines(&tree_with_service_keys(changes));
        let lines: Vec<_> =
            lines.lines().filter(|line| !line.contains("not supported yet")).collect();
        assert!(!lines.is_empty(), "{changes:?} is taken");
        text += &format!("# {}\n{}\n", keys.join(", "), lines.join("\n"));
    }
    assert_snapshot!(text, @r#"
    # port, pools.0.real_servers.0.port
    services[0].port: 0 means all ports, which requires persistence; set `persistence`, or set a port
    # port, persistence
    pools[0].real_servers[0].port: 80 is a single port, but service `web` matches all ports; omit it to use the service's, because only `forwarding: nat` translates ports
    # fwmark
    services[0].fwmark: 0 is outside 1 to 4294967295
    # fwmark, port
    services[0].port: cannot be combined with `fwmark`; list the ports for lvsmesh to mark under `ports`
    # fwmark, protocol
    services[0].protocol: a firewall mark matches all protocols; remove it, or list the `ports` for lvsmesh to mark
    # ports
    services[0].ports: only valid with `fwmark`; define a service for each port, or use `fwmark` instead of `port`
    # fwmark, ports
    services[0].ports[1]: invalid port or range of ports "90-89"; use `80`, or `8000-8099` with the lower one first; ports are 1 to 65535
    services[0].ports[2]: invalid port or range of ports "443x"; use `80`, or `8000-8099` with the lower one first; ports are 1 to 65535
    # flags
    services[0].flags: `mh-port` is not a flag of scheduler wlc; its flags are `flag-1`, `flag-2`, `flag-3`
    # flags
    services[0].flags[0]: invalid scheduler flag "ops"; expected one of `sh-fallback`, `sh-port`, `mh-fallback`, `mh-port`, `flag-1`, `flag-2`, `flag-3`
    # one_packet
    services[0].one_packet: one-packet scheduling requires UDP; remove it, or set `protocol: udp`
    # one_packet
    services[0].one_packet: expected `true` or `false`, found the string "yes"
    # persistence_netmask
    services[0].persistence_netmask: has no effect without `persistence`; set `persistence`, or remove it
    # persistence, persistence_netmask
    services[0].persistence_netmask: the number 24 is not an IPv4 netmask; use a mask such as `255.255.255.0`; for IPv6, use `persistence_prefix`
    # persistence, persistence_prefix
    services[0].persistence_prefix: 129 is outside 1 to 128
    # persistence, persistence_engine
    services[0].persistence_engine: the kernel's sip engine supports only UDP; remove it, or set `protocol: udp`
    # tunnel
    services[0].tunnel: only valid with `forwarding: tunnel`; set `forwarding: tunnel` at the same level as `tunnel`
    # forwarding, tunnel
    services[0].tunnel.port: is missing; set `port` to the UDP port on which the real servers receive GUE packets
    # forwarding, tunnel
    services[0].tunnel.port: gre has no port; remove it
    services[0].tunnel.checksum: gre has no remote checksum offload; use `csum` or `none`
    # forwarding, tunnel
    services[0].tunnel.checksum: ipip has no checksum; remove it
    # addresses
    services[0].addresses[0]: 192.0.2.101 is not an address of VIP group `web`; did you mean 192.0.2.100?
    services[0].addresses[1]: 10.9.9.9 is not an address of VIP group `web`; use one of `vips[0].addresses`, or omit `addresses` to use all
    services[0].addresses[3]: 192.0.2.100 is listed twice
    # gateway
    services[0].gateway: only NAT connections need a return route through the director; remove it, or set `forwarding: nat`
    # forwarding, gateway
    services[0].gateway: no VIP group is named "inside"; use a name from `vips`
    # pools.0.real_servers.0.upper_threshold, pools.0.real_servers.0.lower_threshold
    pools[0].real_servers[0].lower_threshold: 6 is above upper_threshold, 5; the kernel requires lower_threshold to be at most upper_threshold
    # fleet.ipvs.sysctls.values
    fleet.ipvs.sysctls.values[0].name: unknown IPVS sysctl "sloppy"; expected one of `am_droprate`, `amemthresh`, `backup_only`, `cache_bypass`, `conn_reuse_mode`, `conntrack`, `drop_entry`, `drop_packet`, `expire_nodest_conn`, `expire_quiescent_template`, `ignore_tunneled`, `nat_icmp_send`, `pmtu_disc`, `run_estimation`, `schedule_icmp`, `secure_tcp`, `sloppy_sctp`, `sloppy_tcp`, `snat_reroute`, `sync_period`, `sync_persist_mode`, `sync_ports`, `sync_qlen_max`, `sync_refresh_period`, `sync_retries`, `sync_sock_size`, `sync_threshold`, `sync_version`, `conn_lfactor`, `conn_max`, `est_nice`, `svc_lfactor`
    # fleet.ipvs.sysctls.values
    fleet.ipvs.sysctls.values[1].name: `est_cpulist` is not supported, because it lists the CPUs of one machine; set `net.ipv4.vs.est_cpulist` in /etc/sysctl.d on each director
    # fleet.ipvs.timeouts.tcp
    fleet.ipvs.timeouts.tcp: 500ms is outside 1s to 744h
    fleet.ipvs.timeouts.tcp: 500ms is not in whole seconds; round it: the kernel stores this timeout in whole seconds
    # fleet.ipvs.sync
    fleet.ipvs.sync.group: 192.0.2.1 is not a multicast address; the default is 224.0.0.81
    "#);
}

/// Returns a tree with two services on port 80 of one VIP group, which listen on `first` and `second`.
fn tree_with_two_services(first: &[&str], second: &[&str]) -> Value {
    let mut tree = minimal_tree();
    let texts = |list: &[&str]| Value::List(list.iter().map(|&text| text.into()).collect());
    set_path(
        &mut tree,
        "vips.0.addresses",
        Some(tree!(["192.0.2.100", "192.0.2.101", "2001:db8::1"])),
    );
    set_path(
        &mut tree,
        "services.1",
        Some(tree!({ name: "two", vip: "web", port: 80, pool: "web" })),
    );
    for (index, list) in [first, second].into_iter().enumerate() {
        set_path(&mut tree, &format!("services.{index}.addresses"), Some(texts(list)));
    }
    tree
}

#[test]
fn two_services_cannot_share_a_port_on_one_address() {
    const VIP_A: &str = "192.0.2.100";
    const VIP_B: &str = "192.0.2.101";
    #[rustfmt::skip]
    let cases: [(&[&str], &[&str], &str); 5] = [
        (&[VIP_A],        &[VIP_B], ""),
        (&[],           &[],      "services[1]: services[0] already uses tcp port 80 of VIP group `web`"),
        (&[],           &[VIP_B], "services[1]: services[0] already uses tcp port 80 of 192.0.2.101"),
        (&[VIP_A, VIP_B], &[VIP_B], "services[1]: services[0] already uses tcp port 80 of 192.0.2.101"),
        (&[VIP_A],        &["x"],   "services[1].addresses[0]: \"x\" is not an IP address"),
    ];
    for (first, second, expected) in cases {
        assert_eq!(
            fault_lines(&tree_with_two_services(first, second)),
            expected,
            "{first:?} {second:?}"
        );
    }
}

#[test]
fn two_services_cannot_share_a_fwmark_in_one_address_family() {
    let fwmark_faults = |first: &[&str], second: &[&str]| {
        let mut tree = tree_with_two_services(first, second);
        for service in ["services.0", "services.1"] {
            set_path(&mut tree, &format!("{service}.port"), None);
            set_path(&mut tree, &format!("{service}.fwmark"), Some(tree!(7)));
        }
        fault_lines(&tree)
    };
    assert_eq!(fwmark_faults(&["192.0.2.100"], &["2001:db8::1"]), "");
    let conflict = "services[1]: services[0] already uses firewall mark 7";
    assert_eq!(fwmark_faults(&["192.0.2.100"], &["192.0.2.101"]), conflict);
}
