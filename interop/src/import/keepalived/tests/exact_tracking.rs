//! The import tracks what keepalived tracks, and the import fails only for a difference.

use super::*;

fn instance(number: u8, settings: &str, address: &str) -> String {
    format!(
        "vrrp_instance I{number} {{\n interface eth{number}\n virtual_router_id 7\n {settings}\n \
         virtual_ipaddress {{\n 10.0.{number}.1 {address}\n }}\n}}\n"
    )
}

fn sync_group(settings: &str) -> String {
    format!("vrrp_sync_group G {{\n group {{\n I0\n I1\n }}\n {settings}\n}}\n")
        + &instance(0, "", "")
}

#[test]
fn own_interface_is_tracked_unless_the_instance_says_otherwise() {
    for (text, expected) in [
        (sync_group("") + &instance(1, "", ""), "eth0 eth1"),
        (sync_group("") + &instance(1, "dont_track_primary", ""), "eth0"),
        (instance(1, "", "dev eth0"), "eth0 eth1"),
        (instance(1, "", "dev eth0 no_track"), "eth1"),
        (instance(1, "virtual_rules {\n iif eth2 table 9\n }", ""), "eth2"),
        (instance(1, "dont_track_primary", "dev eth0"), "eth0"),
    ] {
        let agents = import_conf(&text).agents;
        let tracked = agents[0].1.track.interface.values().filter_map(|it| it.interface.clone());
        assert_eq!(Vec::from_iter(tracked).join(" "), expected, "{text}");
    }
}

#[test]
fn only_statements_with_an_effect_are_differences() {
    let with = |global: &str, own: &str| {
        format!("global_defs {{\n {global}\n}}\n") + &instance(0, own, "")
    };
    let weighted = "track_interface {\n eth7 weight -20\n }";
    for (text, differs) in [
        (with("vrrp_strict", ""), true),
        (with("", "strict_mode"), true),
        (with("vrrp_strict", "accept"), true),
        (with("vrrp_strict", "accept\n version 3"), false),
        (with("", "mcast_dst_ip 224.0.0.18"), false),
        (with("vrrp_strict", "strict_mode off"), false),
        (with("vrrp_mcast_group4 224.0.0.18", ""), false),
        (with("vrrp_mcast_group4 224.0.0.19", ""), true),
        (with("vrrp_mcast_group6 ff02::13", ""), false),
        (with("vrrp_mcast_group4 224.0.0.19", "unicast_peer {\n 10.0.0.9\n }"), false),
        (sync_group(weighted) + &instance(1, "", ""), false),
        (sync_group("") + &instance(1, weighted, ""), true),
        (instance(0, "", "\n 2001:db8::1"), true),
    ] {
        let report = import_conf(&text).report;
        let has_loss = report.lines.iter().any(|line| line.fate.is_loss());
        assert_eq!(report.differs || has_loss, differs, "{text}{}", report.text());
    }
}

#[test]
fn file_without_statements_is_an_error() {
    let sources = [
        director_source(Some("a"), "a.conf", "# lost\n"),
        director_source(Some("b"), "b.conf", &instance(0, "", "")),
    ];
    let report = import(&sources, &NoIncludes, None, &sample_settings(None)).report;
    assert_eq!(report.errors, ["a.conf has no statements"]);
}
