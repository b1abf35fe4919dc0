use std::time::Duration;

mod fleet_state;

use super::modules::Presence;
use super::ports::Obstacle;
use super::*;
use crate::document::{Value, decode};
use crate::kernel_diff::forwarding::{GuePort, Tunnel, TunnelKind};
use crate::kernel_diff::{NodePlan, ServiceKey, ServiceSpec, VirtualService};
use crate::model::{Protocol, Role, Vip};

const VIP: [u8; 4] = [192, 0, 2, 100];

/// VIP group `web`, with VRID 51 on `eth0`.
fn web_vip_group() -> Vip {
    let map = |entries: Vec<(&str, Value)>| {
        Value::Map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
    };
    let vip = map(vec![
        ("name", "web".into()),
        ("addresses", Value::List(vec!["192.0.2.100".into()])),
        ("interface", "eth0".into()),
        ("vrrp", map(vec![("vrid", 51u32.into())])),
    ]);
    let fleet = map(vec![("name", "blue".into())]);
    decode(&map(vec![("fleet", fleet), ("vips", Value::List(vec![vip]))])).unwrap().vips.remove(0)
}

fn address(interface: &str, address: [u8; 4]) -> Address {
    Address { interface: interface.into(), address: address.into(), prefix: 24, marked: false }
}

/// Builds a fault-free machine that is both a director with one service and a tunnelled real server.
fn healthy_machine() -> (Machine, Purpose) {
    let spec = ServiceSpec {
        scheduler: "wlc".into(),
        flags: 0,
        timeout: 0,
        netmask: u32::MAX,
        engine: None,
    };
    let service = VirtualService { spec, destinations: BTreeMap::new(), resting: [].into() };
    let key = ServiceKey::Address { protocol: Protocol::Tcp, address: VIP.into(), port: 80 };
    let tunnel = Tunnel {
        kind: TunnelKind::Ipip,
        local: [192, 0, 2, 1].into(),
        number: 1,
        checksum: false,
        ipv4: true,
        ipv6: false,
    };
    let mut plan = NodePlan {
        table: [(key, service)].into(),
        vips: vec![web_vip_group()],
        ..NodePlan::default()
    };
    plan.real_server.addresses.insert(VIP.into());
    plan.real_server.sysctls = crate::kernel_diff::arp_sysctls(&[VIP.into()].into()).collect();
    plan.real_server.paths.tunnels.insert(tunnel.name(), tunnel);
    let purpose = Purpose {
        is_all_on_trial: false,
        uplinks: [].into(),
        roles: [Role::Director, Role::RealServer].into(),
        addresses: vec![[192, 0, 2, 1].into()],
        plan: Some(plan),
        held: BTreeSet::new(),
        probed: 10,
    };
    let eth0 = Interface {
        name: "eth0".into(),
        usable: true,
        answers: true,
        mtu: 1500,
        leads_on: true,
        default_route: Some(Some(1480)),
    };
    let machine = Machine {
        modules: modules::needed(&purpose)
            .into_iter()
            .map(|name| (name, Presence::There))
            .collect(),
        interfaces: vec![eth0],
        addresses: [address("eth0", [192, 0, 2, 1]), address(crate::kernel_diff::LOOPBACK, VIP)]
            .into(),
        settings: sysctls::read("/etc/sysctl.d/10-a.conf", "net.ipv4.conf.all.arp_ignore = 2"),
        filters: [("all".into(), 1), ("eth0".into(), 1)].into(),
        process: Process {
            capabilities: Some(u64::MAX),
            files: Some(4096),
            may_come_first: Some(true),
            ungated: None,
            read_only_sysctls: false,
        },
        disk: Disk {
            path: "/var/lib/lvsmesh".into(),
            free: Some(10 << 30),
            fsync: Some(Duration::from_millis(3)),
            ..Disk::default()
        },
        clocks: vec![Offset { member: "lvs-2".into(), ahead: -40 }],
        ..Machine::default()
    };
    (machine, purpose)
}

/// Asserts that there is exactly one finding, and returns its check name, severity and text.
fn single_finding(machine: &Machine, purpose: &Purpose) -> (&'static str, &'static str, String) {
    let findings = examine(machine, purpose);
    let [finding] = findings.as_slice() else { panic!("not one finding: {findings:#?}") };
    assert!(!finding.remedy.is_empty(), "nothing to do: {finding}");
    (finding.check.name(), finding.severity.name(), finding.to_string())
}

#[test]
fn healthy_or_unknown_machine_has_no_findings() {
    let (machine, purpose) = healthy_machine();
    assert_eq!(examine(&machine, &purpose), []);
    assert_eq!(examine(&Machine::default(), &purpose)[0].check, Check::Interface);
    assert_eq!(examine(&Machine::default(), &Purpose::default()), []);
    assert_eq!(examine(&machine, &Purpose::default()), []);
}

#[test]
fn each_fault_yields_one_finding_with_remedy() {
    type Mutation = fn(&mut Machine, &mut Purpose);
    let member = |name: &str, ahead| Offset { member: name.into(), ahead };
    #[rustfmt::skip]
    let cases: [(Mutation, &str, &str, &str); 28] = [
        (|m, _| { m.modules.insert("ip_vs".into(), Presence::Missing); },            "module",       "fault",   "modprobe ip_vs"),
        (|m, _| { m.modules.insert("ip_vs_wlc".into(), Presence::Missing); },        "module",       "fault",   "CONFIG_IP_VS_WLC"),
        (|m, _| { m.modules.insert("cls_bpf".into(), Presence::Missing); },          "gate",         "warning", "CONFIG_NET_CLS_BPF"),
        (|m, _| m.ports.push(grpc_port(Obstacle::Taken(Some(("nginx".into(), 812))))),    "port",         "fault",   "TCP 0.0.0.0:7400 (listen.grpc): in use by nginx (process 812)"),
        (|m, _| m.ports.push(grpc_port(Obstacle::NoAddress)),                             "port",         "fault",   "that the network is up"),
        (|m, _| m.interfaces[0].usable = false,                                      "interface",    "fault",   "eth0 of vips/web is down"),
        (|_, p| p.plan.as_mut().unwrap().vips[0].interface = "bond0".into(),         "interface",    "fault",   "no interface bond0"),
        (|m, _| { m.addresses.insert(address("eth0", VIP)); },                       "vip",          "fault",   "ip address del 192.0.2.100/24 dev eth0"),
        (|m, _| m.programs.push(Program { who: Some(("keepalived".into(), 7)) }),    "vrrp",         "warning", "disable --now keepalived"),
        (|m, _| m.foreign.push(foreign_router(None)),                                       "vrid",         "warning", "lvsctl vip take web"),
        (|m, _| m.foreign.push(foreign_router(Some("addresses A instead of B"))),           "vrid",         "warning", "change `vrrp.vrid` of vips/web"),
        (|m, _| m.settings.extend(sysctls::read("/etc/sysctl.d/90-z.conf", "\nnet.ipv4.conf.all.arp_ignore=0")), "sysctl", "warning", "/etc/sysctl.d/90-z.conf:2 sets net/ipv4/conf/all/arp_ignore to 0, and lvsmesh needs at least 1"),
        (|m, _| { m.interfaces[0].leads_on = false; m.interfaces.push(uplink_interface()); },     "rp-filter",    "warning", "net.ipv4.conf.eth0.rp_filter=2"),
        (|m, _| m.interfaces[0].default_route = Some(None),                          "mtu",          "warning", "advmss 1440"),
        (|_, p| { p.plan.as_mut().unwrap().real_server.paths.ports.insert(GuePort { ipv6: false, port: 6080 }); }, "mtu", "warning", "grow to 1512"),
        (|m, _| m.process.capabilities = Some(!(1 << 12)),                           "capabilities", "fault",   "lacks CAP_NET_ADMIN;"),
        (|m, _| m.process.ungated = Some("EPERM".into()),                            "gate",         "warning", "SystemCallFilter=bpf"),
        (|m, _| m.process.read_only_sysctls = true, "capabilities", "warning", "unmask=/proc/sys"),
        (|_, p| p.probed = 2000,                                                     "open-files",   "warning", "LimitNOFILE=5024"),
        (|m, _| m.process.may_come_first = Some(false),                              "priority",     "warning", "LimitNICE=-20"),
        (|m, _| m.disk.free = Some(300 << 20),                                       "space",        "warning", "300 MiB are free"),
        (|m, _| m.disk.free = Some(3 << 20),                                         "space",        "fault",   "3 MiB are free"),
        (|m, _| m.disk.refusal = Some("Read-only file system".into()),               "space",        "fault",   "Read-only file system"),
        (|m, _| m.disk.fsync = Some(Duration::from_millis(240)),                     "fsync",        "warning", "240 ms"),
        (|m, _| m.disk.run_dir = Some("/var/run".into()),                            "run-dir",      "warning", "below /run"),
        (|m, _| m.clocks = vec![Offset { member: "lvs-2".into(), ahead: -47_000 }],  "clock",        "warning", "47 s ahead of lvs-2's"),
        (|m, _| m.drift = Some(drift_seconds_ago(5)),                                            "drift",        "warning", "3 times"),
        (|m, _| { m.disk.free = None; m.drift = Some(drift_seconds_ago(599)); },                 "drift",        "warning", "reverts each change"),
    ];
    for (inject_fault, check, severity, expected_text) in cases {
        let (mut machine, mut purpose) = healthy_machine();
        inject_fault(&mut machine, &mut purpose);
        let (name, actual_severity, line) = single_finding(&machine, &purpose);
        assert_eq!((name, actual_severity), (check, severity), "{line}");
        assert!(line.contains(expected_text), "no {expected_text:?} in: {line}");
    }
    // Changes that must not cause a finding.
    let harmless: [Mutation; 7] = [
        |m, _| {
            m.modules.insert("ip_vs".into(), Presence::Loadable);
        },
        |m, p| {
            m.addresses.insert(address("eth0", VIP));
            p.held.insert(VIP.into());
        },
        |m, _| {
            m.interfaces.push(Interface { name: "dummy0".into(), ..Interface::default() });
            m.addresses.insert(address("dummy0", VIP));
        },
        |m, _| m.drift = Some(drift_seconds_ago(601)),
        |m, _| {
            m.interfaces[0].default_route = Some(None);
            m.interfaces[0].mtu = 9000;
        },
        |m, _| {
            m.interfaces[0].leads_on = false;
            m.interfaces.push(uplink_interface());
            m.filters.insert("eth0".into(), 2);
        },
        |m, _| {
            m.settings.insert(0, sysctls::read("a", "net/ipv4/conf/all/arp_ignore = 0").remove(0));
        },
    ];
    for (number, change) in harmless.into_iter().enumerate() {
        let (mut machine, mut purpose) = healthy_machine();
        change(&mut machine, &mut purpose);
        assert_eq!(examine(&machine, &purpose), [], "number {number}");
    }
    // If one of three clocks is wrong, only that machine gets a warning.
    let (mut machine, purpose) = healthy_machine();
    machine.clocks = vec![member("lvs-2", 0), member("web-1", 47_000)];
    assert_eq!(examine(&machine, &purpose), []);
    machine.clocks = vec![member("lvs-2", 47_000), member("lvs-1", 47_100)];
    assert!(
        single_finding(&machine, &purpose).2.contains("47 s behind lvs-2's, 47 s behind lvs-1's")
    );
}

fn grpc_port(obstacle: Obstacle) -> Port {
    let address = ([0, 0, 0, 0], 7400).into();
    Port { key: "listen.grpc", protocol: "TCP", address, obstacle }
}

fn foreign_router(misfit: Option<&str>) -> Foreign {
    Foreign {
        former_member_hint: None,
        group: "web".into(),
        vrid: 51,
        interface: "eth0".into(),
        source: [192, 0, 2, 4].into(),
        priority: 100,
        misfit: misfit.map(str::to_owned),
    }
}

fn drift_seconds_ago(seconds: u64) -> Drift {
    Drift { count: 3, last: "set sysctl".into(), ago: Duration::from_secs(seconds) }
}

/// A second interface, `eth1`, that has the default route.
fn uplink_interface() -> Interface {
    let default_route = Some(Some(1480));
    Interface {
        name: "eth1".into(),
        usable: true,
        leads_on: true,
        mtu: 1500,
        default_route,
        answers: true,
    }
}

#[test]
fn required_modules_follow_from_plan_and_roles() {
    let (_, mut purpose) = healthy_machine();
    let needed = |purpose: &Purpose| modules::needed(purpose).into_iter().collect::<Vec<_>>();
    assert_eq!(needed(&purpose), ["ip_vs", "ip_vs_wlc", "ipip"]);
    let plan = purpose.plan.as_mut().unwrap();
    plan.table.values_mut().next().unwrap().spec.engine = Some("sip".into());
    plan.real_server.paths.ports.insert(GuePort { ipv6: false, port: 6080 });
    assert_eq!(needed(&purpose), ["fou", "ip_vs", "ip_vs_pe_sip", "ip_vs_wlc", "ipip"]);
    purpose.plan = None;
    assert_eq!(needed(&purpose), ["ip_vs"]);
    purpose.roles.remove(&Role::Director);
    assert_eq!(needed(&purpose), [""; 0]);
}

#[test]
fn sysctl_files_are_parsed_with_sysctl_d_syntax() {
    let text = "# a comment\n; another\n\nnet.ipv4.ip_forward = 1\n-net/ipv4/conf/eth0.100/rp_filter=2\nnet.ipv4.conf.eth0/100.rp_filter = 1\n-net.ipv4.conf.all.rp_filter\nkernel.core_pattern = |/bin/false\nnonsense\n";
    let parsed: Vec<_> = sysctls::read("f", text)
        .into_iter()
        .map(|setting| (setting.place, setting.name, setting.value))
        .collect();
    let line = |place: &str, name: &str, value| (place.to_owned(), name.to_owned(), value);
    assert_eq!(
        parsed,
        [
            line("f:4", "net/ipv4/ip_forward", Some(1)),
            line("f:5", "net/ipv4/conf/eth0.100/rp_filter", Some(2)),
            line("f:6", "net/ipv4/conf/eth0.100/rp_filter", Some(1)),
            line("f:7", "net/ipv4/conf/all/rp_filter", None),
        ]
    );
}

#[test]
fn sysctl_pattern_applies_only_without_exact_match() {
    #[rustfmt::skip]
    let cases = [
        ("net.ipv4.conf.*.arp_ignore = 0",                                       true),
        ("net.ipv4.conf.all.arp_ignore = 1\nnet.ipv4.conf.lo.arp_ignore = 1\nnet.ipv4.conf.*.arp_ignore = 0", false),
        ("-net.ipv4.conf.all.arp_ignore\n-net.ipv4.conf.lo.arp_ignore\nnet.ipv4.conf.*.arp_ignore = 0",      false),
        ("net.ipv4.conf.eth0.arp_ignore = 0",                                    false),
    ];
    for (text, has_finding) in cases {
        let (mut machine, purpose) = healthy_machine();
        machine.settings = sysctls::read("f", text);
        assert_eq!(!examine(&machine, &purpose).is_empty(), has_finding, "{text}");
    }
}

#[test]
fn missing_ipvs_before_the_first_document_says_that_a_floating_ip_works() {
    let (mut machine, purpose) = healthy_machine();
    machine.modules.insert("ip_vs".into(), Presence::Missing);
    let remark = "a floating IP works without it";
    assert!(single_finding(&machine, &Purpose::default()).2.contains(remark));
    assert!(!single_finding(&machine, &purpose).2.contains(remark));
}

#[test]
fn findings_are_sorted_worst_first() {
    let (mut machine, purpose) = healthy_machine();
    machine.disk.fsync = Some(Duration::from_secs(1));
    machine.disk.free = Some(0);
    machine.process.may_come_first = Some(false);
    let checks: Vec<_> = examine(&machine, &purpose).iter().map(|finding| finding.check).collect();
    assert_eq!(checks, [Check::Space, Check::Fsync, Check::Priority]);
}
