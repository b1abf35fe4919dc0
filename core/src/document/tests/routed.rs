use super::*;
use crate::model::{Scheduler, SchedulerFlag};

/// Returns [`minimal_tree`] with a routed VIP group and `changes` applied.
fn routed_tree(changes: &[(&str, Value)]) -> Value {
    let mut tree = minimal_tree();
    set_path(
        &mut tree,
        "vips.0",
        Some(tree!({ name: "web", addresses: ["192.0.2.100"], attach: "routed" })),
    );
    for (path, value) in changes {
        set_path(&mut tree, path, Some(value.clone()));
    }
    tree
}

#[test]
fn routed_group_has_at_most_200_addresses() {
    let faults = |count: u8| {
        let addresses = (1..=count).map(|last| format!("192.0.2.{last}").as_str().into());
        fault_lines(&routed_tree(&[("vips.0.addresses", Value::List(addresses.collect()))]))
    };
    assert_eq!(faults(200), "");
    assert_eq!(faults(201), "vips[0].addresses: 201 addresses: expected 1 to 200");
}

#[test]
fn routed_service_defaults_to_mh_port_unless_persistent() {
    for (persistence, by_port) in [("0s", true), ("50s", false)] {
        let document =
            decode(&routed_tree(&[("services.0.persistence", persistence.into())])).unwrap();
        let service = &document.services[0];
        assert_eq!(
            (service.scheduler, service.flags.contains(&SchedulerFlag::MhPort)),
            (Scheduler::Mh, by_port)
        );
        assert_eq!(advice(&document), [""; 0]);
        assert_eq!(decode(&encode(&document)), Ok(document));
    }
}

#[test]
fn settings_incompatible_with_routed_group_are_rejected_with_key_path() {
    let sync = || ("fleet.ipvs.sync", tree!({ interface: "eth0" }));
    let sorry = tree!({ name: "sorry", real_servers: [{ address: "10.0.0.4", port: 80, forwarding: "nat" }] });
    let non_routed =
        tree!({ name: "held", addresses: ["192.0.2.101"], interface: "eth0", vrrp: { vrid: 1 } });
    for (key, changes) in [
        ("vips[0].interface", vec![("vips.0.interface", tree!("eth0"))]),
        ("vips[0].vrrp", vec![("vips.0.vrrp", tree!({ vrid: 51 }))]),
        ("vips[0].garp", vec![("vips.0.garp", tree!({}))]),
        ("vips[0].arbiters", vec![("vips.0.arbiters", tree!(["192.0.2.1"]))]),
        ("vips[0].preference", vec![("vips.0.preference", tree!(["a"]))]),
        ("vips[0].addresses[0]", vec![("vips.0.addresses.0", tree!("192.0.2.100/24"))]),
        ("vips[0].routed.directors[1]", vec![("vips.0.routed.directors", tree!(["a", "a"]))]),
        ("vips[1].routed", vec![("vips.1", non_routed.clone()), ("vips.1.routed", tree!({}))]),
        ("services[0].forwarding", vec![("services.0.forwarding", tree!("nat"))]),
        (
            "pools[1].real_servers[0].forwarding",
            vec![("pools.1", sorry), ("pools.0.sorry", tree!("sorry"))],
        ),
        (
            "services[0].gateway",
            vec![
                ("vips.1", non_routed),
                (
                    "services.0",
                    tree!({ name: "web", vip: "held", port: 80, pool: "web", forwarding: "nat", gateway: "web" }),
                ),
            ],
        ),
        ("services[0].scheduler", vec![("services.0.scheduler", tree!("wlc"))]),
        (
            "services[0].flags",
            vec![
                ("services.0.flags", tree!(["mh-port"])),
                ("services.0.persistence", tree!("50s")),
            ],
        ),
        (
            "fleet.ipvs.sysctls.values",
            vec![sync(), ("fleet.ipvs.sysctls.values", tree!([{ name: "backup_only", value: 1 }]))],
        ),
    ] {
        let faults = decode(&routed_tree(&changes)).unwrap_err();
        assert!(
            faults.len() == 1 && faults[0].to_string().starts_with(&format!("{key}: ")),
            "{key}: {faults:?}"
        );
    }
    let with_wlc = decode(&routed_tree(&[sync(), ("services.0.scheduler", tree!("wlc"))])).unwrap();
    assert!(advice(&with_wlc)[0].contains("`wlc` uses connection counts"));
}
