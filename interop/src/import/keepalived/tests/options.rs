//! Options of addresses, routes and the sync daemon that the document has no key for.

use lvsmesh_core::vip_engine::prefix_candidates;

use super::*;

#[test]
fn lost_option_of_an_address_is_a_difference_unless_it_has_no_effect() {
    for (address, settings, difference) in [
        ("10.0.0.1/24 brd 10.0.0.255 scope global", "", None),
        ("10.0.0.1 preferred_lft 30", "", None),
        ("fe80::1/64 scope link", "", None),
        ("10.0.0.1 use_vmac", "use_vmac", None),
        ("10.0.0.1 use_vmac", "", Some("its own MAC address")),
        ("10.0.0.1/24 dev eth1 use_vmac", "", Some("its own MAC address")),
        ("10.0.0.1 scope link", "", Some("`scope link` is not supported")),
        ("10.0.0.1 peer 10.0.0.2", "", Some("`peer 10.0.0.2` is not supported")),
        ("fd00::1 preferred_lft forever", "", Some("`preferred_lft forever`")),
        ("fd00::1 -nodad", "", Some("`-nodad`")),
        ("10.0.0.1 autojoin", "", Some("`autojoin`")),
    ] {
        assert_difference(&import_conf(&router_conf(1, address, settings)), difference);
    }
}

#[test]
fn address_with_noprefixroute_gets_no_route_to_its_subnet() {
    let alone = import_conf(&router_conf(1, "10.0.0.1/24 noprefixroute", ""));
    assert!(!alone.document.vips[0].keep_prefix);
    assert_difference(&alone, None);

    let mixed = import_conf(&router_conf(1, "10.0.0.1/24 noprefixroute\n10.0.1.1/24", ""));
    assert_eq!(prefix_candidates(&mixed.document.vips[0]), ["10.0.1.1/24".parse().unwrap()]);

    let route = block("virtual_routes", "default via 10.0.0.254 dev eth0 onlink");
    let uplink = import_conf(&router_conf(1, "10.0.0.1/24 noprefixroute", &route));
    assert_difference(&uplink, Some("use `snat` and `src`"));
}

#[test]
fn scope_and_protocol_of_a_route_are_differences_unless_they_are_the_usual_ones() {
    for (route, difference) in [
        ("10.1.0.0/24 dev eth0 proto kernel scope link", None),
        ("10.1.0.0/24 via 10.0.0.9 scope global", None),
        ("10.1.0.0/24 dev eth0 scope host", Some("`scope host`")),
        ("10.1.0.0/24 via 10.0.0.9 scope link", Some("`scope link`")),
        ("10.1.0.0/24 via 10.0.0.9 proto 42", Some("protocol 77 instead of 42")),
    ] {
        let file = router_conf(1, "10.0.0.1", &block("virtual_routes", route));
        assert_difference(&import_conf(&file), difference);
    }
}

#[test]
fn unknown_option_of_the_sync_daemon_is_named() {
    let file =
        block("global_defs", "lvs_sync_daemon eth0 id 7 fast") + &router_conf(1, "10.0.0.1", "");
    let report = import_conf(&file).report.text();
    assert!(report.contains("unknown option `fast`"), "{report}");
}
