//! Tests the invariants of the tunnel and return route diffs on random kernel states and on common operational cases.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use proptest::collection::{btree_map, btree_set};
use proptest::prelude::*;

use super::{apply_action as perform_any, marked_address};
use crate::kernel_diff::forwarding::*;
use crate::kernel_diff::*;
use crate::model::Protocol;

/// Applies an action to a minimal model of the Linux kernel.
pub(super) fn apply_path_action(
    kernel: &mut Observed,
    action: &PathAction,
) -> Result<(), &'static str> {
    let paths = &mut kernel.paths;
    match action {
        PathAction::AddTunnel(tunnel) => {
            let name = tunnel.name();
            let device = SeenTunnel {
                tunnel: Some((tunnel.kind, tunnel.local, tunnel.checksum)),
                up: true,
                marked: true,
            };
            if paths.tunnels.insert(name.clone(), device).is_some() {
                return Err("EEXIST");
            }
            for (sysctl, value) in default_link_sysctls(&name) {
                kernel.sysctls.insert(sysctl, value);
            }
        }
        PathAction::RaiseTunnel(name) => {
            let tunnel = paths.tunnels.get_mut(name).ok_or("ENODEV")?;
            if tunnel.up {
                return Err("it is up");
            }
            tunnel.up = true;
        }
        PathAction::RemoveTunnel(name) => {
            paths.tunnels.remove(name).ok_or("ENODEV")?;
            kernel.addresses.retain(|address| address.interface != *name);
            kernel.sysctls.retain(|sysctl, _| sysctl.0.split('/').nth(3) != Some(name));
        }
        PathAction::AddPort(port) => {
            let ports = paths.ports.as_mut().ok_or("ENOENT: no fou")?;
            if ports.insert(*port, true).is_some() {
                return Err("EADDRINUSE");
            }
        }
        PathAction::RemovePort(port) => {
            paths.ports.as_mut().and_then(|ports| ports.remove(port)).ok_or("ENOENT")?;
        }
        PathAction::AddRule(rule) => {
            if paths.rules.insert(*rule, true).is_some() {
                return Err("EEXIST");
            }
        }
        PathAction::RemoveRule(rule) => {
            paths.rules.remove(rule).ok_or("ENOENT")?;
        }
        PathAction::AddRoute(route) => {
            let is_same_slot = |other: &Route| {
                (other.table, other.gateway.is_ipv6()) == (route.table, route.gateway.is_ipv6())
            };
            if paths.routes.keys().any(is_same_slot) {
                return Err("EEXIST");
            }
            if kernel.addresses.iter().any(|address| address.address == route.gateway) {
                return Err("EINVAL: the gateway is local");
            }
            paths.routes.insert(*route, true);
        }
        PathAction::RemoveRoute(route) => {
            paths.routes.remove(route).ok_or("ESRCH")?;
        }
    }
    Ok(())
}

/// Whether the object that the action changes is in the ownership record.
pub(super) fn is_recorded(action: &PathAction, record: &OwnedPaths) -> bool {
    match action {
        PathAction::AddTunnel(tunnel) => record.tunnels.contains(&tunnel.name()),
        PathAction::RaiseTunnel(name) | PathAction::RemoveTunnel(name) => {
            record.tunnels.contains(name)
        }
        PathAction::AddPort(port) | PathAction::RemovePort(port) => record.ports.contains(port),
        PathAction::AddRule(rule) | PathAction::RemoveRule(rule) => record.rules.contains(rule),
        PathAction::AddRoute(route) | PathAction::RemoveRoute(route) => {
            record.routes.contains(route)
        }
    }
}

/// Returns the initial sysctls of a new device.
fn default_link_sysctls(name: &str) -> [(Sysctl, i64); 2] {
    [
        (Sysctl(format!("net/ipv4/conf/{name}/rp_filter")), 1),
        (Sysctl(format!("net/ipv6/conf/{name}/disable_ipv6")), 1),
    ]
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

fn ip6(last: u16) -> IpAddr {
    IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, last])
}

fn local_address(kind: TunnelKind, number: u8) -> IpAddr {
    match kind {
        TunnelKind::Ipip | TunnelKind::Sit | TunnelKind::Gre => ip(number),
        TunnelKind::Ip6tnl | TunnelKind::Ip6gre => ip6(number.into()),
    }
}

fn arb_tunnel() -> impl Strategy<Value = Tunnel> {
    let kind = proptest::sample::select(&TunnelKind::ALL[..]);
    (kind, 1u8..3, any::<bool>(), 0u8..3).prop_map(|(kind, number, checksum, inner)| Tunnel {
        kind,
        local: local_address(kind, number),
        number,
        checksum: checksum && matches!(kind, TunnelKind::Gre | TunnelKind::Ip6gre),
        ipv4: inner != 1 && kind != TunnelKind::Sit || kind == TunnelKind::Ipip,
        ipv6: inner != 0 && kind != TunnelKind::Ipip || kind == TunnelKind::Sit,
    })
}

fn arb_gue_port() -> impl Strategy<Value = GuePort> {
    (any::<bool>(), 6080u16..6082).prop_map(|(ipv6, port)| GuePort { ipv6, port })
}

fn arb_address() -> impl Strategy<Value = IpAddr> {
    prop_oneof![(1u8..3).prop_map(ip), (1u16..3).prop_map(ip6)]
}

fn arb_rule() -> impl Strategy<Value = Rule> {
    (arb_address(), 80u16..82, 7400u32..7402).prop_map(|(source, port, table)| Rule {
        source,
        protocol: Protocol::Tcp,
        first: port,
        last: port,
        table,
    })
}

fn arb_route() -> impl Strategy<Value = Route> {
    (arb_address(), 7400u32..7402).prop_map(|(gateway, table)| Route { table, gateway })
}

/// Generates at most one route per table and IP version.
fn arb_routes() -> impl Strategy<Value = BTreeSet<Route>> {
    btree_set(arb_route(), 0..4).prop_map(|routes| {
        let slots: BTreeMap<_, _> = routes
            .into_iter()
            .map(|route| ((route.table, route.gateway.is_ipv6()), route))
            .collect();
        slots.into_values().collect()
    })
}

fn arb_paths() -> impl Strategy<Value = Paths> {
    let tunnels = proptest::collection::vec(arb_tunnel(), 0..4);
    (tunnels, btree_set(arb_gue_port(), 0..3), btree_set(arb_rule(), 0..3), arb_routes()).prop_map(
        |(tunnels, ports, rules, routes)| Paths {
            tunnels: tunnels.into_iter().map(|tunnel| (tunnel.name(), tunnel)).collect(),
            ports,
            rules,
            routes,
        },
    )
}

fn arb_plan() -> impl Strategy<Value = NodePlan> {
    arb_paths().prop_map(|paths| NodePlan {
        revision: 7,
        real_server: RealServerConfig { paths, ..RealServerConfig::default() },
        ..NodePlan::default()
    })
}

/// Generates a machine whose devices have lvsmesh's names but may be down, foreign or not a plain tunnel. The gateway
/// may be a local address.
fn arb_observed() -> impl Strategy<Value = Observed> {
    let device = (arb_tunnel(), any::<[bool; 5]>(), 0i64..3, 0i64..2);
    let devices = proptest::collection::vec(device, 0..4);
    let ports = btree_map(arb_gue_port(), any::<bool>(), 0..3);
    let rules = btree_map(arb_rule(), any::<bool>(), 0..3);
    let routes = (arb_routes(), any::<bool>());
    (devices, ports, rules, routes, proptest::option::of(arb_address())).prop_map(
        |(devices, ports, rules, (routes, marked), local_ip)| {
            let mut kernel = Observed::default();
            for (tunnel, [up, marked, plain, addressed, _], rp_filter, disable) in devices {
                let name = tunnel.name();
                let ends = (tunnel.kind, tunnel.local, tunnel.checksum);
                let device = SeenTunnel { tunnel: plain.then_some(ends), up, marked };
                if kernel.paths.tunnels.insert(name.clone(), device).is_some() {
                    continue;
                }
                for ((sysctl, _), value) in
                    default_link_sysctls(&name).into_iter().zip([rp_filter, disable])
                {
                    kernel.sysctls.insert(sysctl, value);
                }
                if addressed {
                    kernel.addresses.insert(marked_address(&name, DUMMY));
                }
            }
            kernel.addresses.extend(local_ip.map(|local_ip| marked_address("eth0", local_ip)));
            kernel.paths.ports = Some(ports);
            kernel.paths.rules = rules;
            // The kernel keeps a route when its gateway becomes a local address.
            kernel.paths.routes = routes.into_iter().map(|route| (route, marked)).collect();
            kernel
        },
    )
}

fn arb_owned() -> impl Strategy<Value = Owned> {
    let names = btree_set(arb_tunnel().prop_map(|tunnel| tunnel.name()), 0..3);
    (names, btree_set(arb_gue_port(), 0..3), btree_set(arb_rule(), 0..3), arb_routes()).prop_map(
        |(tunnels, ports, rules, routes)| Owned {
            paths: OwnedPaths { tunnels, ports, rules, routes },
            ..Owned::default()
        },
    )
}

/// Returns the objects that are neither desired nor owned, which the diff must leave unchanged.
fn foreign_paths(before: &Observed, desired: &Paths, owned: &OwnedPaths) -> ObservedPaths {
    let mut remaining = before.paths.clone();
    remaining.tunnels.retain(|name, device| {
        !(device.marked || owned.tunnels.contains(name))
            && desired
                .tunnels
                .get(name)
                .is_none_or(|want| device.tunnel != Some((want.kind, want.local, want.checksum)))
    });
    remaining.ports = remaining.ports.map(|mut ports| {
        ports.retain(|port, gue| {
            !*gue || !(owned.ports.contains(port) || desired.ports.contains(port))
        });
        ports
    });
    remaining.rules.retain(|rule, marked| {
        !(*marked || owned.rules.contains(rule) || desired.rules.contains(rule))
    });
    remaining.routes.retain(|route, marked| {
        !(*marked || owned.routes.contains(route) || desired.routes.contains(route))
    });
    remaining
}

/// Whether a foreign route occupies the table and IP version of a desired route.
fn has_conflicting_route(before: &Observed, desired: &Paths, owned: &OwnedPaths) -> bool {
    let foreign = foreign_paths(before, desired, owned);
    desired.routes.iter().any(|want| {
        foreign.routes.keys().any(|other| {
            (other.table, other.gateway.is_ipv6()) == (want.table, want.gateway.is_ipv6())
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn path_ops_are_recorded_converge_and_leave_foreign_objects_alone(
        before in arb_observed(), plan in arb_plan(), owned in arb_owned(),
    ) {
        let desired = &plan.real_server.paths;
        prop_assume!(!has_conflicting_route(&before, desired, &owned.paths));
        let result = diff(&before, &plan, &owned);
        let mut kernel = before.clone();
        for op in &result.ops {
            prop_assert!(!op.reason.is_empty());
            if let Action::Path(action) = &op.action {
                prop_assert!(is_recorded(action, &result.record.paths), "{action} is not in the record");
            }
            if let Err(error) = perform_any(&mut kernel, &op.action) {
                prop_assert!(false, "{}: {error}", op.action);
            }
        }
        let foreign = foreign_paths(&before, desired, &owned.paths);
        for (name, device) in &foreign.tunnels {
            prop_assert_eq!(kernel.paths.tunnels.get(name), Some(device));
        }
        for (port, gue) in foreign.ports.iter().flatten() {
            prop_assert_eq!(kernel.paths.ports.as_ref().and_then(|ports| ports.get(port)), Some(gue));
        }
        for (rule, marked) in &foreign.rules {
            prop_assert_eq!(kernel.paths.rules.get(rule), Some(marked));
        }
        for (route, marked) in &foreign.routes {
            prop_assert_eq!(kernel.paths.routes.get(route), Some(marked));
        }
        // A fault remains if and only if the diff reported a withheld change.
        prop_assert_eq!(real_server_fault(&kernel, &plan.real_server).is_none(), result.withheld.is_empty());
        for record in [&result.settled, &result.record] {
            let again = diff(&kernel, &plan, record);
            prop_assert_eq!(&again.ops, &vec![]);
            prop_assert_eq!(&again.settled, &result.settled);
        }
    }

    #[test]
    fn teardown_restores_original_paths(before in arb_observed(), plan in arb_plan()) {
        let mut before = before;
        let desired = &plan.real_server.paths;
        before.paths.tunnels.retain(|name, device| !device.marked && !desired.tunnels.contains_key(name));
        let devices = before.paths.tunnels.clone();
        let stays = |name: &str| !name.starts_with(Tunnel::PREFIX) || devices.contains_key(name);
        // A device's address has lvsmesh's mark only if the device has it too.
        before.addresses.retain(|address| address.interface == "eth0");
        before.addresses = before.addresses.into_iter().map(|address| Address { marked: false, ..address }).collect();
        before.sysctls.retain(|sysctl, _| sysctl.0.split('/').nth(3).is_some_and(stays));
        before.paths.ports.as_mut().unwrap().retain(|port, _| !desired.ports.contains(port));
        before.paths.rules.retain(|rule, marked| !*marked && !desired.rules.contains(rule));
        before.paths.routes.clear();
        let setup = diff(&before, &plan, &Owned::default());
        let mut kernel = before.clone();
        for op in &setup.ops {
            perform_any(&mut kernel, &op.action).unwrap();
        }
        let cleanup = teardown(&kernel, &setup.settled);
        for op in &cleanup.ops {
            perform_any(&mut kernel, &op.action).unwrap();
        }
        prop_assert_eq!(&kernel, &before);
        prop_assert_eq!(cleanup.settled.paths, OwnedPaths::default());
    }
}

fn ipip_tunnel() -> Tunnel {
    Tunnel {
        kind: TunnelKind::Ipip,
        local: ip(3),
        number: 1,
        checksum: false,
        ipv4: true,
        ipv6: false,
    }
}

fn plan_with_paths(paths: Paths) -> NodePlan {
    let real_server = RealServerConfig { paths, ..RealServerConfig::default() };
    NodePlan { revision: 3, real_server, ..NodePlan::default() }
}

fn format_ops(plan: &Plan) -> String {
    plan.ops.iter().map(|op| format!("{}: {}\n", op.action, op.reason)).collect()
}

fn apply_all(kernel: &mut Observed, plan: &Plan) {
    for op in &plan.ops {
        perform_any(kernel, &op.action).unwrap_or_else(|error| panic!("{}: {error}", op.action));
    }
}

#[test]
fn tunnel_is_created_repaired_and_removed_in_dependency_order() {
    let port = GuePort { ipv6: false, port: 6080 };
    let plan = plan_with_paths(Paths {
        tunnels: [(ipip_tunnel().name(), ipip_tunnel())].into(),
        ports: [port].into(),
        ..Paths::default()
    });
    let mut kernel = Observed::default();
    kernel.paths.ports = Some(BTreeMap::new());
    let setup = diff(&kernel, &plan, &Owned::default());
    insta::assert_snapshot!(format_ops(&setup), @r"
    listen for GUE on UDP port 6080 (IPv4): needed by revision 3
    add tunnel lvs-ipip (ipip to 192.0.2.3): needed by revision 3
    add address 192.0.0.8 to lvs-ipip: reverse-path checks fail on a device without any address
    set net/ipv4/conf/lvs-ipip/rp_filter to 2: revision 3 needs 2
    ");
    apply_all(&mut kernel, &setup);
    assert_eq!(real_server_fault(&kernel, &plan.real_server), None);

    let mut drifted = kernel.clone();
    drifted.paths.tunnels.get_mut("lvs-ipip").unwrap().up = false;
    drifted.sysctls.insert(Sysctl("net/ipv4/conf/lvs-ipip/rp_filter".into()), 0);
    drifted.paths.ports = Some(BTreeMap::new());
    assert_eq!(real_server_fault(&drifted, &plan.real_server).unwrap(), "tunnel lvs-ipip is down");
    let repair = diff(&drifted, &plan, &setup.settled);
    insta::assert_snapshot!(format_ops(&repair), @r"
    listen for GUE on UDP port 6080 (IPv4): created by lvsmesh, but missing from the kernel
    set tunnel lvs-ipip up: is down, revision 3 needs it
    set net/ipv4/conf/lvs-ipip/rp_filter to 2: is 0, revision 3 needs 2
    ");
    apply_all(&mut drifted, &repair);
    assert_eq!(drifted, kernel);

    let cleanup = teardown(&kernel, &setup.settled);
    insta::assert_snapshot!(format_ops(&cleanup), @r"
    remove address 192.0.0.8 from lvs-ipip: created by lvsmesh, and not needed by a removed node
    stop listening for GUE on UDP port 6080 (IPv4): created by lvsmesh, and not needed by a removed node
    remove tunnel lvs-ipip: created by lvsmesh, and not needed by a removed node
    ");
}

#[test]
fn conflicting_foreign_device_and_port_are_reported_and_kept() {
    let port = GuePort { ipv6: true, port: 6080 };
    let plan = plan_with_paths(Paths {
        tunnels: [(ipip_tunnel().name(), ipip_tunnel())].into(),
        ports: [port].into(),
        ..Paths::default()
    });
    let mut kernel = Observed::default();
    let device = SeenTunnel { tunnel: None, up: true, marked: false };
    kernel.paths.tunnels.insert("lvs-ipip".into(), device);
    kernel.paths.ports = Some([(port, false)].into());
    let result = diff(&kernel, &plan, &Owned::default());
    assert_eq!(result.ops, vec![]);
    assert_eq!(result.withheld.len(), 2, "{:?}", result.withheld);
    assert!(
        result.withheld[0].starts_with("UDP port 6080 (IPv6) is used by another"),
        "{:?}",
        result.withheld
    );
    assert!(result.withheld[1].contains("lvsmesh did not create"), "{:?}", result.withheld);
    assert!(result.record.paths.is_empty());
    assert!(real_server_fault(&kernel, &plan.real_server).is_some());
}

#[test]
fn return_route_is_installed_unless_gateway_is_local() {
    let rule = Rule { source: ip(3), protocol: Protocol::Tcp, first: 80, last: 80, table: 7401 };
    let route = Route { table: 7401, gateway: ip(1) };
    let plan =
        plan_with_paths(Paths { rules: [rule].into(), routes: [route].into(), ..Paths::default() });
    let mut kernel = Observed::default();
    let setup = diff(&kernel, &plan, &Owned::default());
    insta::assert_snapshot!(format_ops(&setup), @r"
    add route default via 192.0.2.1 table 7401: needed by revision 3
    add rule from 192.0.2.3 ipproto tcp sport 80 lookup 7401: needed by revision 3
    ");
    assert_eq!(
        real_server_fault(&kernel, &plan.real_server).unwrap(),
        "no return route through the director: route default via 192.0.2.1 table 7401 is missing"
    );
    apply_all(&mut kernel, &setup);
    assert_eq!(real_server_fault(&kernel, &plan.real_server), None);

    // The node becomes the holder, so the inside VIP is now local.
    kernel.addresses.insert(marked_address("eth0", ip(1)));
    let as_holder = diff(&kernel, &plan, &setup.settled);
    insta::assert_snapshot!(format_ops(&as_holder), @r"
    remove rule from 192.0.2.3 ipproto tcp sport 80 lookup 7401: created by lvsmesh, and not needed by revision 3
    remove route default via 192.0.2.1 table 7401: created by lvsmesh, and not needed by revision 3
    ");
    apply_all(&mut kernel, &as_holder);
    assert_eq!(real_server_fault(&kernel, &plan.real_server), None, "it is as ready as before");
    kernel.addresses.clear();
    let as_standby = diff(&kernel, &plan, &as_holder.settled);
    assert_eq!(as_standby.ops.len(), 2, "{}", format_ops(&as_standby));
}

#[test]
fn new_gateway_replaces_old_route_in_same_table() {
    let old = Route { table: 7400, gateway: ip(1) };
    let new = Route { table: 7400, gateway: ip(2) };
    let plan = plan_with_paths(Paths { routes: [new].into(), ..Paths::default() });
    let mut kernel = Observed::default();
    kernel.paths.routes.insert(old, true);
    let result = diff(&kernel, &plan, &Owned::default());
    apply_all(&mut kernel, &result);
    assert_eq!(kernel.paths.routes, [(new, true)].into());
}
