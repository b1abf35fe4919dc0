//! Which groups get `keep_prefix`.

use lvsmesh_core::model::Attach;

use super::*;

const DEFAULT_ROUTE: &str = "virtual_routes {\ndefault via 10.0.0.254\n}\n";

fn attachment(imported: &Import) -> (Attach, bool) {
    let vip = &imported.document.vips[0];
    (vip.attach, vip.keep_prefix)
}

#[test]
fn floating_ip_keeps_an_ipv4_prefix() {
    for (address, keeps, remark) in [
        ("10.0.0.1/24", true, "IPv4 VIPs are /32"),
        ("10.0.0.1/32", false, ""),
        ("fd00::1/64", false, "IPv6 VIPs are /128"),
    ] {
        let imported = import_conf(&router_conf(1, address, ""));
        assert_eq!(attachment(&imported), (Attach::Address, keeps), "{address}");
        assert!(imported.report.text().contains(remark), "{address}");
        assert_difference(&imported, None);
    }
}

#[test]
fn key_is_omitted_if_the_file_shows_an_own_address_in_the_subnet() {
    let imported = import_conf(&router_conf(1, "10.0.0.1/24", "mcast_src_ip 10.0.0.11"));
    assert_eq!(attachment(&imported), (Attach::Address, false));
}

#[test]
fn group_with_services_leaves_lo_only_if_a_default_route_may_need_its_prefix() {
    let in_own_subnet = format!("{DEFAULT_ROUTE}mcast_src_ip 10.0.0.11");
    for (settings, expected) in [
        ("", (Attach::Responder, false)),
        (DEFAULT_ROUTE, (Attach::Address, true)),
        (&in_own_subnet, (Attach::Responder, false)),
        (&DEFAULT_ROUTE.replace("10.0.0.254", "10.1.0.254"), (Attach::Responder, false)),
    ] {
        let imported =
            import_conf(&(router_conf(1, "10.0.0.1/24", settings) + &service_conf("", "")));
        assert_eq!(attachment(&imported), expected, "{settings}");
        assert_eq!(imported.report.text().contains("`masquerade` does not use"), !expected.1);
        assert_difference(&imported, None);
    }
}

#[test]
fn virtual_mac_fails_strict_only_if_a_default_route_may_need_its_prefix() {
    let import_with = |settings: &str| {
        import_conf(&router_conf(1, "10.0.0.1/24", &format!("use_vmac\n{settings}")))
    };
    assert_difference(&import_with(""), None);
    assert_difference(&import_with(&DEFAULT_ROUTE.replace("254", "254 table 100")), None);
    assert_difference(&import_with(DEFAULT_ROUTE), Some("`masquerade` does not use 10.0.0.1/24"));
    assert_difference(&import_with(&format!("{DEFAULT_ROUTE}mcast_src_ip 10.0.0.11")), None);
}

#[test]
fn instances_that_share_a_subnet_are_named() {
    for (second, is_named) in [("10.0.1.2/24", false), ("10.0.0.2/24", true)] {
        let file = router_conf(1, "10.0.0.1/24", "") + &router_conf(2, second, "");
        let report = import_conf(&file).report.text();
        assert_eq!(report.contains("there is 10.0.0.1 or 10.0.0.2"), is_named, "{report}");
    }
}
