//! What becomes of instances with several addresses, and of the services on them.

use super::*;

/// A virtual server with one real server.
fn server(address: &str, port: u16, real_server: &str) -> String {
    format!(
        "virtual_server {address} {port} {{\n protocol TCP\n lb_kind DR\n real_server {real_server} {port} {{\n }}\n}}\n"
    )
}

/// `v-80 on [10.0.0.1] to v-80`
fn services(document: &lvsmesh_core::model::Document) -> Vec<String> {
    let shown = |service: &lvsmesh_core::model::Service| {
        format!("{} on {:?} to {}", service.name, service.addresses, service.pool)
    };
    document.services.iter().map(shown).collect()
}

#[test]
fn an_instance_is_one_group_whatever_its_addresses_serve() {
    let group = GROUP.replace("  10.0.0.2\n", "  10.0.0.2\n  10.0.0.3\n");
    let text = group
        + &server("10.0.0.1", 80, "10.0.0.11")
        + &server("10.0.0.2", 80, "10.0.0.12")
        + &server("10.0.0.3", 80, "10.0.0.13")
        + &server("10.0.0.3", 443, "10.0.0.13");
    let made = one(&text);
    let [vip] = made.document.vips.as_slice() else { panic!("{}", yaml(&made)) };
    assert_eq!((vip.name.as_str(), vip.vrrp.vrid, vip.addresses.len()), ("v", 7, 3));
    assert_eq!(
        services(&made.document),
        [
            "v-80 on [10.0.0.1] to v-80",
            "v-80-2 on [10.0.0.2] to v-80-2",
            "v-80-3 on [10.0.0.3] to v-80-3",
            "v-443 on [10.0.0.3] to v-443",
        ]
    );
    assert_eq!(faults(&made.document), []);
    assert!(!made.report.text().contains("VRID"), "{}", made.report.text());
}

#[test]
fn what_is_alike_on_some_addresses_is_one_service() {
    let text = GROUP.to_owned()
        + &server("10.0.0.1", 80, "10.0.0.11")
        + &server("10.0.0.2", 80, "10.0.0.11")
        + &server("10.0.0.2", 81, "10.0.0.11");
    assert_eq!(
        services(&one(&text).document),
        ["v-80 on [] to v-80", "v-81 on [10.0.0.2] to v-81"]
    );
}

#[test]
fn one_mark_in_two_families_is_two_services() {
    let group = |name: &str, vrid: u8, addresses: &str| {
        format!(
            "vrrp_instance {name} {{\n interface eth0\n virtual_router_id {vrid}\n virtual_ipaddress {{\n{addresses} }}\n}}\n"
        )
    };
    let marked = |family: &str, real_server: &str| {
        format!(
            "virtual_server fwmark 9 {{\n lb_kind DR\n{family} real_server {real_server} 80 {{\n }}\n}}\n"
        )
    };
    let servers = marked("", "10.0.0.11") + &marked(" ip_family inet6\n", "fd00::11");
    let apart = group("a", 1, "  10.0.0.1\n") + &group("b", 2, "  fd00::1\n") + &servers;
    let made = one(&apart);
    let vips: Vec<_> = made.document.services.iter().map(|service| service.vip.as_str()).collect();
    assert_eq!(vips, ["a", "b"], "{}", made.report.text());
    let together =
        group("a", 1, "  10.0.0.1\n") + &group("b", 2, "  10.0.0.2\n  fd00::1\n") + &servers;
    assert_eq!(
        services(&one(&together).document),
        ["mark-9 on [] to mark-9", "mark-9-2 on [fd00::1] to mark-9-2"]
    );
    assert_eq!(faults(&made.document), []);
}

#[test]
fn groups_expand_only_up_to_a_limit() {
    for (ranges, real_servers, limit) in [(17, 1, "65536 services"), (1, 245, "1000000 real")] {
        let ranges: String = (0..ranges).map(|at| format!("10.{at}.0.0/20 80\n")).collect();
        let real_servers: String =
            (1..=real_servers).map(|at| format!("real_server 192.0.2.{at} 80 {{\n}}\n")).collect();
        let made = one(&format!(
            "virtual_server_group G {{\n{ranges}}}\nvirtual_server group G {{\n{real_servers}}}\n"
        ));
        let reason = made.report.reason().unwrap();
        assert!(reason.contains(&format!("groups expand to more than {limit}")), "{reason}");
    }
}
