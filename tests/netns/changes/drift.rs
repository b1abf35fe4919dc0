//! The agent repairs and reports drift, and leaves foreign kernel state alone.

use std::time::{Duration, Instant};

use lvsmesh_tests::document::{Document, LVS_1, RS_1, VIP};
use lvsmesh_tests::{Fleet, eventually, link, scaled};

fn assert_deleted_vip_is_restored(fleet: &Fleet, node: &str, interface: &str) {
    let namespace = &fleet.lab.node(node).namespace;
    let before =
        fleet.wait_for_status("the status counts drift", Duration::from_secs(10), |status| {
            status.node(node).is_some()
        });
    let before = before.node(node).map_or(0, |node| node.drift_repaired);
    link::delete_address(namespace, interface, VIP);
    let deleted_at = Instant::now();
    eventually("the address is back", Duration::from_secs(2), || {
        link::has_address(namespace, interface, VIP).then_some(())
    });
    let took = deleted_at.elapsed();
    assert!(took < scaled(Duration::from_secs(2)), "back after {took:?}");
    let status =
        fleet.wait_for_status("the drift is reported", Duration::from_secs(10), |status| {
            status
                .node(node)
                .is_some_and(|node| node.drift_repaired > before && !node.last_drift.is_empty())
        });
    let drift = status.node(node).map_or_default(|node| node.last_drift.clone());
    assert!(drift.contains(&VIP.to_string()), "the report names the address: {drift}");
}

#[test]
fn vip_deleted_on_the_holder_is_restored_within_two_seconds() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    assert_deleted_vip_is_restored(&fleet, LVS_1.0, "eth0");
}

#[test]
fn vip_deleted_from_real_server_loopback_is_restored_within_two_seconds() {
    let fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    let namespace = &fleet.lab.node(RS_1.0).namespace;
    eventually("the realserver's side stands", Duration::from_secs(20), || {
        link::has_address(namespace, "lo", VIP).then_some(())
    });
    assert_deleted_vip_is_restored(&fleet, RS_1.0, "lo");
}

#[test]
fn address_added_manually_by_an_operator_is_not_removed() {
    let fleet = Fleet::start();
    let operator_address = std::net::Ipv4Addr::new(192, 168, 3, 77);
    for name in [LVS_1.0, RS_1.0] {
        link::add_address(&fleet.lab.node(name).namespace, "lo", operator_address);
    }
    fleet.apply(&Document::reference("0s"));
    let namespace = &fleet.lab.node(RS_1.0).namespace;
    eventually("the realserver's side stands", Duration::from_secs(20), || {
        link::has_address(namespace, "lo", VIP).then_some(())
    });
    fleet.apply(&Document::vip_only());
    eventually("the realserver's side is gone", Duration::from_secs(20), || {
        (!link::has_address(namespace, "lo", VIP)).then_some(())
    });
    for name in [LVS_1.0, RS_1.0] {
        assert!(
            link::has_address(&fleet.lab.node(name).namespace, "lo", operator_address),
            "{name} keeps what is not ours"
        );
    }
}

#[test]
fn sysctls_are_restored_when_a_real_server_leaves() {
    let mut fleet = Fleet::start();
    let namespace = fleet.lab.node(RS_1.0).namespace.clone();
    let read_sysctl = |name: &str| {
        let file = format!("/proc/sys/net/ipv4/conf/{name}");
        namespace
            .run_inside(|| std::fs::read_to_string(&file))
            .unwrap_or_else(|error| panic!("{file}: {error}"))
            .trim()
            .to_owned()
    };
    let names = ["all/arp_ignore", "all/arp_announce", "lo/arp_ignore", "lo/arp_announce"];
    let before: Vec<_> = names.iter().map(|name| read_sysctl(name)).collect();
    fleet.apply(&Document::reference("0s"));
    eventually("the realserver's side stands", Duration::from_secs(20), || {
        link::has_address(&namespace, "lo", VIP).then_some(())
    });
    assert_eq!(
        [read_sysctl(names[0]).as_str(), read_sysctl(names[1]).as_str()],
        ["1", "2"],
        "ARP is restrained before the address is there"
    );

    let _removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    fleet.agent_mut(RS_1.0).stop_with(nix::sys::signal::Signal::SIGTERM);
    fleet.agent(RS_1.0).run_subcommand_ok(&["leave"]);
    assert!(!link::has_address(&namespace, "lo", VIP), "leaving takes the address away");
    let after: Vec<_> = names.iter().map(|name| read_sysctl(name)).collect();
    assert_eq!(after, before, "each sysctl has the value that it had");
}
