//! Tests for VRRP instances with several addresses, and for the services on them.

use super::*;

fn virtual_server_conf(address: &str, port: u16, real_server: &str) -> String {
    format!(
        "virtual_server {address} {port} {{\n protocol TCP\n lb_kind DR\n real_server {real_server} {port} {{\n }}\n}}\n"
    )
}

/// Describes each service, such as `v-80 on [10.0.0.1] to v-80`.
fn describe_services(document: &lvsmesh_core::model::Document) -> Vec<String> {
    let describe = |service: &lvsmesh_core::model::Service| {
        format!("{} on {:?} to {}", service.name, service.addresses, service.pool)
    };
    document.services.iter().map(describe).collect()
}

#[test]
fn instance_stays_one_vip_group_when_its_addresses_have_different_services() {
    let group = INSTANCE_CONF.replace("  10.0.0.2\n", "  10.0.0.2\n  10.0.0.3\n");
    let text = group
        + &virtual_server_conf("10.0.0.1", 80, "10.0.0.11")
        + &virtual_server_conf("10.0.0.2", 80, "10.0.0.12")
        + &virtual_server_conf("10.0.0.3", 80, "10.0.0.13")
        + &virtual_server_conf("10.0.0.3", 443, "10.0.0.13");
    let imported = import_conf(&text);
    let [vip] = imported.document.vips.as_slice() else { panic!("{}", document_yaml(&imported)) };
    assert_eq!((vip.name.as_str(), vip.vrrp.vrid, vip.addresses.len()), ("v", 7, 3));
    assert_eq!(
        describe_services(&imported.document),
        [
            "v-80 on [10.0.0.1] to v-80",
            "v-80-2 on [10.0.0.2] to v-80-2",
            "v-80-3 on [10.0.0.3] to v-80-3",
            "v-443 on [10.0.0.3] to v-443",
        ]
    );
    assert_eq!(faults(&imported.document), []);
    assert!(!imported.report.text().contains("VRID"), "{}", imported.report.text());
}

#[test]
fn identical_virtual_servers_on_several_addresses_become_one_service() {
    let text = INSTANCE_CONF.to_owned()
        + &virtual_server_conf("10.0.0.1", 80, "10.0.0.11")
        + &virtual_server_conf("10.0.0.2", 80, "10.0.0.11")
        + &virtual_server_conf("10.0.0.2", 81, "10.0.0.11");
    assert_eq!(
        describe_services(&import_conf(&text).document),
        ["v-80 on [] to v-80", "v-81 on [10.0.0.2] to v-81"]
    );
}

#[test]
fn vip_that_is_listed_twice_keeps_its_services() {
    let other_instance = |addresses: &str| {
        INSTANCE_CONF.replace("V {", "W {").replace("id 7", "id 8").replace("10.0.0.2", addresses)
    };
    for instances in [
        INSTANCE_CONF.replace("10.0.0.1", "10.0.0.1\n 10.0.0.1"),
        INSTANCE_CONF.replace("10.0.0.2", "10.0.0.2\n 10.0.0.1"),
        INSTANCE_CONF.to_owned() + &other_instance("10.0.0.4"),
        INSTANCE_CONF.to_owned() + &other_instance(""),
    ] {
        let imported =
            import_conf(&(instances + &virtual_server_conf("10.0.0.1", 80, "10.0.0.11")));
        let report = imported.report.text();
        assert_eq!(
            describe_services(&imported.document),
            ["v-80 on [10.0.0.1] to v-80"],
            "{report}"
        );
        assert!(report.contains("skipped: 10.0.0.1 is already listed in V"), "{report}");
        assert_eq!(imported.report.errors, [""; 0], "{report}");
    }
}

#[test]
fn same_fwmark_in_ipv4_and_ipv6_becomes_two_services() {
    let instance_conf = |name: &str, vrid: u8, addresses: &str| {
        format!(
            "vrrp_instance {name} {{\n interface eth0\n virtual_router_id {vrid}\n virtual_ipaddress {{\n{addresses} }}\n}}\n"
        )
    };
    let fwmark_server_conf = |family: &str, real_server: &str| {
        format!(
            "virtual_server fwmark 9 {{\n lb_kind DR\n{family} real_server {real_server} 80 {{\n }}\n}}\n"
        )
    };
    let servers =
        fwmark_server_conf("", "10.0.0.11") + &fwmark_server_conf(" ip_family inet6\n", "fd00::11");
    let single_family_groups =
        instance_conf("a", 1, "  10.0.0.1\n") + &instance_conf("b", 2, "  fd00::1\n") + &servers;
    let imported = import_conf(&single_family_groups);
    let vips: Vec<_> =
        imported.document.services.iter().map(|service| service.vip.as_str()).collect();
    assert_eq!(vips, ["a", "b"], "{}", imported.report.text());
    let with_dual_stack_group = instance_conf("a", 1, "  10.0.0.1\n")
        + &instance_conf("b", 2, "  10.0.0.2\n  fd00::1\n")
        + &servers;
    assert_eq!(
        describe_services(&import_conf(&with_dual_stack_group).document),
        ["mark-9 on [] to mark-9", "mark-9-2 on [fd00::1] to mark-9-2"]
    );
    assert_eq!(faults(&imported.document), []);
}

#[test]
fn virtual_server_group_expansion_is_limited() {
    for (ranges, real_servers, limit) in [(17, 1, "65536 services"), (1, 245, "1000000 real")] {
        let ranges: String = (0..ranges).map(|index| format!("10.{index}.0.0/20 80\n")).collect();
        let real_servers: String = (1..=real_servers)
            .map(|index| format!("real_server 192.0.2.{index} 80 {{\n}}\n"))
            .collect();
        let imported = import_conf(&format!(
            "virtual_server_group G {{\n{ranges}}}\nvirtual_server group G {{\n{real_servers}}}\n"
        ));
        let reason = imported.report.reason().unwrap();
        assert!(reason.contains(&format!("groups expand to more than {limit}")), "{reason}");
    }
}

#[test]
fn address_on_a_device_without_arp_moves_to_the_instances_interface_and_fails_strict() {
    for device in ["lo", "tunl0"] {
        let written = INSTANCE_CONF.replace("10.0.0.1", &format!("10.0.0.1 dev {device}"));
        assert!(!passes_strict(&assert_read_as(&written, INSTANCE_CONF)));
    }
}
