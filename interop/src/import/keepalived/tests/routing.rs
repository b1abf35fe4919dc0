//! `virtual_routes` and `virtual_rules`.

use super::*;

fn import_lines(keyword: &str, lines: &str) -> Import {
    import_conf(&router_conf(1, "10.0.0.1", &block(keyword, lines)))
}

#[test]
fn rules_without_a_priority_count_down_through_each_file_and_family() {
    let rules = block("virtual_rules", "from 10.0.0.0/8 table 1\nto fd00::/64 table 1");
    let more = block(
        "virtual_rules",
        "fwmark 1 table 2 priority 5\nfrom 10.0.0.2 table 2\nfrom fd00::2 table 2",
    );
    let file = router_conf(1, "10.0.0.1", &rules) + &router_conf(2, "10.0.0.2", &more);
    let imported = import_two(&file, &file);
    let rules = imported.document.vips.iter().flat_map(|vip| &vip.rules);
    assert_eq!(Vec::from_iter(rules.map(|it| it.priority)), [16384, 16384, 5, 16383, 16383]);
    assert_difference(&imported, None);
}

#[test]
fn rules_of_one_priority_differ_only_if_sorting_changes_the_table_of_a_packet() {
    for (first, second, differs) in [
        ("from 10.1.0.0/16 table 2", "from 10.0.0.0/8 table 1", true),
        ("from 10.0.0.0/8 table 1", "from 10.1.0.0/16 table 2", false),
        ("from 10.1.0.0/16 table 1", "from 10.0.0.0/8 table 1", false),
        ("from 10.2.0.0/16 table 2", "from 10.1.0.0/16 table 1", false),
        ("from fd00::/64 table 2", "from 10.1.0.0/16 table 1", false),
        ("to 10.2.0.0/16 table 2", "to 10.1.0.0/16 table 1", false),
        ("fwmark 2 table 2", "fwmark 1 table 1", false),
        ("iif eth2 table 2", "iif eth1 table 1", false),
        ("fwmark 2 table 2", "iif eth1 table 1", true),
    ] {
        let imported =
            import_lines("virtual_rules", &format!("{first} priority 9\n{second} priority 9"));
        assert_difference(&imported, differs.then_some("Give them different priorities"));
    }
}

#[test]
fn routes_of_one_destination_and_metric_differ_only_if_sorting_changes_the_winner() {
    for (lines, difference) in [
        ("default via 10.0.0.8\ndefault via 10.0.0.9", None),
        (
            "default via 10.0.0.9\ndefault via 10.0.0.8",
            Some("keepalived uses `0.0.0.0/0 via 10.0.0.8`"),
        ),
        ("default via 10.0.0.9\nadd default via 10.0.0.8", None),
        (
            "default via 10.0.0.8\nadd default via 10.0.0.9",
            Some("keepalived uses `0.0.0.0/0 via 10.0.0.8`"),
        ),
        ("default via 10.0.0.9\ndefault via 10.0.0.8 metric 1", None),
        ("default via 10.0.0.9\ndefault via 10.0.0.8 table 1", None),
        ("default via 10.0.0.9 dev eth0\ndefault via 10.0.0.9", None),
        ("default via fd00::8\ndefault via fd00::9 metric 1024", Some("keepalived adds them all")),
        ("default via fd00::8\nadd default via fd00::9", None),
    ] {
        assert_difference(&import_lines("virtual_routes", lines), difference);
    }
}

#[test]
fn tie_between_instances_that_move_together_is_reported() {
    for (keyword, lines) in [
        ("virtual_routes", ["default via 10.0.0.8", "default via 10.0.0.9"]),
        ("virtual_rules", ["fwmark 1 table 1 priority 9", "fwmark 1 table 2 priority 9"]),
    ] {
        let file = |priority: u8| {
            router_conf(1, "10.0.0.1", &block(keyword, lines[0]))
                + &router_conf(
                    2,
                    "10.0.0.2",
                    &format!("priority {priority}\n{}", block(keyword, lines[1])),
                )
        };
        assert_difference(&import_two(&file(100), &file(90)), Some("becomes master first"));
        assert_difference(&import_two(&file(100), &file(110)), None);
    }
}

#[test]
fn no_track_keeps_the_interface_of_a_route_or_rule_from_being_tracked() {
    for (keyword, line) in
        [("virtual_routes", "default via 10.1.0.1 dev eth1"), ("virtual_rules", "iif eth1 table 1")]
    {
        for (option, count) in [("", 1), ("no_track", 0)] {
            let imported = import_lines(keyword, &format!("{line} {option}"));
            assert_eq!(imported.agents[0].1.track.interface.len(), count, "{line} {option}");
            assert_difference(&imported, None);
        }
    }
}

#[test]
fn vip_on_an_untracked_link_fails_strict() {
    let imported = import_conf(&router_conf(1, "10.0.0.1\n10.1.0.1 dev eth1 no_track", ""));
    assert_difference(&imported, Some("if the link is down on standbys"));
    assert_difference(&import_conf(&router_conf(1, "10.0.0.1 dev eth0 no_track", "")), None);
}

#[test]
fn onlink_is_imported_with_a_gateway_and_a_device() {
    let imported = import_lines("virtual_routes", "default via 10.9.0.1 dev eth0 onlink table 1");
    assert!(imported.document.vips[0].routes[0].onlink);
    assert_difference(&imported, None);
    let report = import_lines("virtual_routes", "default via 10.9.0.1 onlink").report.text();
    assert!(report.contains("`onlink` needs `via` and `dev`"), "{report}");
}

#[test]
fn line_without_an_effect_under_keepalived_gets_none_or_fails_strict() {
    for (keyword, line) in
        [("virtual_routes", "10.9.0.9/16 via 10.0.0.254"), ("virtual_rules", "to 10.9.0.0/16")]
    {
        let imported = assert_read_as(
            &router_conf(1, "10.0.0.1", &block(keyword, line)),
            &router_conf(1, "10.0.0.1", ""),
        );
        assert_difference(&imported, None);
    }
    let imported = import_lines("virtual_routes", "fd09::9/64 via fd00::1");
    assert_eq!(imported.document.vips[0].routes[0].to.to_string(), "fd09::/64");
    assert_difference(&import_lines("virtual_rules", "fwmark 1 table 1 inet6"), None);
    assert_difference(
        &import_lines("virtual_rules", "inet6 fwmark 1 table 1"),
        Some("not the last word"),
    );
}
