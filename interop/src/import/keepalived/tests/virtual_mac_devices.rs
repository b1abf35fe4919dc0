//! References to the devices that keepalived creates for virtual MACs.

use super::*;

#[test]
fn device_stands_for_the_interface_of_its_instance() {
    let file = |use_vmac: &str, device: &str| {
        let settings = format!(
            "{use_vmac}\n{}{}",
            block("virtual_routes", &format!("10.9.0.0/16 via 10.0.0.254 dev {device}")),
            block("track_interface", device),
        );
        router_conf(7, &format!("10.0.0.1/24 dev {device}"), &settings)
            + &router_conf(8, "10.0.0.2", "").replace("eth0", device)
            + &block("global_defs", &format!("lvs_sync_daemon {device}"))
    };
    for (use_vmac, device) in [("use_vmac gw0", "gw0"), ("use_vmac", "vrrp.7")] {
        let imported = assert_read_as(&file(use_vmac, device), &file("use_vmac", "eth0"));
        assert!(imported.report.remarks.iter().any(|it| it.contains("adapt firewall rules")));
        assert_difference(&imported, None);
    }
}

#[test]
fn rule_for_packets_from_the_device_is_not_imported() {
    let settings = format!("use_vmac gw0\n{}", block("virtual_rules", "iif gw0 table 1"));
    let imported = import_conf(&router_conf(7, "10.0.0.1", &settings));
    assert!(imported.report.has_loss() && imported.document.vips[0].rules.is_empty());
    assert!(imported.agents[0].1.track.interface.is_empty());
}

#[test]
fn second_device_of_a_vrid_has_a_number() {
    let settings = format!("use_vmac\n{}", block("virtual_routes", "10.9.0.0/16 dev vrrp1.7"));
    let second = router_conf(8, "10.1.0.1", &settings)
        .replace("virtual_router_id 8", "virtual_router_id 7")
        .replace("eth0", "eth1");
    let imported = import_conf(&(router_conf(7, "10.0.0.1", "use_vmac") + &second));
    assert_eq!(imported.document.vips[1].routes[0].interface.as_deref(), Some("eth1"));
}
