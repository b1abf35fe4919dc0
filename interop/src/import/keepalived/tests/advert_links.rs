//! Instances whose adverts are on another link than some of their addresses, or list none of them.

use lvsmesh_core::model::Vip;

use super::*;
use crate::export::keepalived::{ExportContext, export};

const TWO_LINKS: &str = "10.0.0.1\n203.0.113.5/29 dev eth1";
const PASSWORD: &str = "authentication {\nauth_type PASS\nauth_pass secret\n}\n";

/// Returns each group's interface, `vrrp.interface` and number of advertised addresses.
fn links(imported: &Import) -> Vec<(&str, Option<&str>, usize)> {
    let groups = imported.document.vips.iter();
    groups
        .map(|it| (it.interface.as_str(), it.vrrp.interface.as_deref(), it.advertised().len()))
        .collect()
}

#[test]
fn groups_of_an_instance_are_one_virtual_router_with_all_sources() {
    let file = |source: &str| router_conf(1, TWO_LINKS, &format!("mcast_src_ip {source}"));
    let imported = import_two(&file("10.0.0.11"), &file("10.0.0.12"));
    assert_eq!(links(&imported), [("eth0", Some("eth0"), 1), ("eth1", Some("eth0"), 1)]);
    assert!(imported.document.vips.iter().all(|vip| vip.vrrp.sources.len() == 2));
    assert_eq!(faults(&imported.document), []);
    assert_difference(&imported, None);
    assert_eq!(links(&import_conf(&router_conf(1, "10.0.0.1 dev eth0", ""))), [("eth0", None, 1)]);
}

#[test]
fn advert_link_is_mapped_to_each_directors_name() {
    let file = router_conf(1, "203.0.113.5 dev eth1", "");
    let imported = import_two(&file, &file.replace("eth0", "ens3"));
    assert_eq!(imported.agents[1].1.interfaces, [("eth0".to_owned(), "ens3".to_owned())].into());
}

#[test]
fn virtual_mac_or_too_many_addresses_leave_the_adverts_on_each_link() {
    let many = String::from_iter((1..=254).map(|host| format!("\n10.0.1.{host}")));
    for file in
        [router_conf(1, TWO_LINKS, "use_vmac"), router_conf(1, &format!("{TWO_LINKS}{many}"), "")]
    {
        let imported = import_conf(&file);
        assert!(imported.document.vips.iter().all(|vip| vip.vrrp.interface.is_none()));
        assert_difference(&imported, Some("the fleet advertises on eth1"));
    }
}

#[test]
fn group_advertises_as_many_addresses_as_keepalived() {
    for (prefix, count, advertised) in [("10.0.0.", 30, 30), ("fd00::", 100, 89)] {
        let addresses = String::from_iter((1..=count).map(|host| format!("{prefix}{host}\n")));
        let imported = import_conf(&router_conf(1, &addresses, ""));
        assert_eq!(links(&imported), [("eth0", None, advertised)]);
        assert_eq!(imported.document.vips[0].addresses.len(), count);
        assert_eq!(imported.report.text().contains("MTU"), count > advertised);
        assert_difference(&imported, None);
    }
}

#[test]
fn only_excluded_addresses_are_an_obstacle_to_the_takeover() {
    let file = router_conf(1, "10.0.0.1", "").replace("ipaddress", "ipaddress_excluded");
    assert_difference(&import_conf(&file), Some("list no address, and it rejects"));
}

#[test]
fn link_with_only_excluded_addresses_advertises_one_on_the_instances_link() {
    let many = String::from_iter((1..=30).map(|host| format!("203.0.113.{host} dev eth1\n")));
    for excluded in [many.as_str(), "fd00::5 dev eth1"] {
        let settings = block("virtual_ipaddress_excluded", excluded) + PASSWORD;
        let imported = import_conf(&router_conf(1, "10.0.0.1", &settings));
        assert_eq!(links(&imported), [("eth0", Some("eth0"), 1), ("eth1", Some("eth0"), 1)]);
        assert_difference(&imported, Some("list no address of eth1"));
    }
}

#[test]
fn virtual_router_survives_an_export() {
    let routing = block("virtual_routes", "default via 198.51.100.1 dev eth1 onlink");
    let excluded =
        block("virtual_ipaddress_excluded", "10.0.0.2\n203.0.113.6/29 dev eth1 label eth1:x");
    for file in [
        router_conf(1, "203.0.113.5/29 dev eth1", &routing),
        router_conf(1, TWO_LINKS, &format!("{PASSWORD}{routing}{excluded}")),
        router_conf(1, "fe80::1\nfd00::1\nfe80::1 dev eth1\nfd01::1 dev eth1", ""),
    ] {
        let document = import_conf(&file).document;
        let exported = export(&document, None, &ExportContext::default());
        assert_eq!(exported.text.matches("vrrp_instance").count(), 1, "{}", exported.text);
        let without_name = |vip: &Vip| Vip { name: String::new(), ..vip.clone() };
        let reimported = import_conf(&exported.text).document;
        assert!(
            reimported.vips.iter().map(without_name).eq(document.vips.iter().map(without_name)),
            "{}",
            exported.text
        );
    }
}

#[test]
fn ipv4_group_of_an_ipv6_instance_needs_no_address_on_its_link() {
    let excluded = block("virtual_ipaddress_excluded", "10.0.0.1");
    let imported = import_conf(&router_conf(1, "fd00::1 dev eth1", &excluded));
    assert!(
        imported.document.vips.len() == 2
            && imported.document.vips.iter().all(|vip| vip.unnumbered)
    );
}

#[test]
fn instance_of_the_other_family_keeps_its_vrid_on_the_advert_link() {
    let excluded = block("virtual_ipaddress_excluded", "fd00:1::1/64 dev eth1");
    let ipv6 =
        router_conf(2, "fd00::1/64", "").replace("virtual_router_id 2", "virtual_router_id 1");
    let imported = import_conf(&(router_conf(1, "10.0.0.1", &excluded) + &ipv6));
    assert_eq!(links(&imported), [("eth0", None, 1), ("eth1", None, 1), ("eth0", None, 1)]);
    assert_difference(&imported, Some("another instance has this VRID"));
}
