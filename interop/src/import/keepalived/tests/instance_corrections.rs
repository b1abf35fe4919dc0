//! The corrections that keepalived makes to a complete instance, and what prevents running beside it.

use super::*;

const PASSWORD: &str = "authentication {\n auth_type PASS\n auth_pass secret\n }";
const AH: &str = "authentication {\n auth_type AH\n auth_pass secret\n }";
const DEFINITIONS: &str =
    "vrrp_script s {\n script /bin/true\n}\ntrack_file f {\n file /run/f\n}\n";
const WEIGHTED: &str = "track_script {\n s weight -20\n }";

fn global(settings: &str) -> String {
    format!("global_defs {{\n {settings}\n}}\n")
}

fn second_instance() -> String {
    instance_with("virtual_router_id 8").replace(" V ", " W ").replace("10.0.0", "10.0.1")
}

#[test]
fn instance_gets_the_settings_that_keepalived_runs_with() {
    for (written, effective) in [
        ("state MASTER", "priority 255"),
        ("nopreempt\n preempt", ""),
        ("advert_int 1.6", "advert_int 2"),
        ("version 3\n advert_int 0.016", "version 3\n advert_int 0.02"),
        ("authentication {\n auth_pass secret\n }", ""),
        (&format!("strict_mode\n {PASSWORD}"), ""),
        ("strict_mode\n preempt_delay 9", ""),
        ("strict_mode\n state MASTER\n priority 100\n nopreempt", "nopreempt"),
        (&format!("{AH}\n state MASTER\n priority 100\n nopreempt"), "nopreempt"),
        ("unicast_peer {\n }", ""),
        (
            "unicast_peer {\n 10.0.0.8\n }\n unicast_peer {\n 10.0.0.9\n }",
            "unicast_peer {\n 10.0.0.8\n 10.0.0.9\n }",
        ),
    ] {
        assert_read_as(&instance_with(written), &instance_with(effective));
    }
    assert_read_as(&(global("vrrp_strict") + &instance_with(PASSWORD)), &instance_with(""));
    assert!(passes_strict(&import_conf(&instance_with(&format!("version 3\n {AH}")))));
}

#[test]
fn excluded_address_does_not_determine_the_family() {
    let imported = import_conf(&instance_with("virtual_ipaddress_excluded {\n fd00::1\n }"));
    assert_eq!(imported.document.vips[0].vrrp.version.number(), 2);
}

#[test]
fn sync_daemon_follows_the_instance_that_it_names() {
    for (arguments, id) in
        [("W", Some(8)), ("inst W", Some(8)), ("W 3", Some(3)), ("", Some(0)), ("X", None)]
    {
        let text = global(&format!("lvs_sync_daemon eth0 {arguments}")) + &instance_with("");
        let imported = import_conf(&(text + &second_instance()));
        assert!(passes_strict(&imported), "{}", imported.report.text());
        assert_eq!(imported.document.fleet.ipvs.sync.map(|it| it.id), id, "{arguments}");
    }
}

#[test]
fn weights_do_not_count_where_the_priority_is_fixed() {
    let conf = |group: &str, own: &str| {
        format!("{DEFINITIONS}vrrp_sync_group G {{\n group {{\n V\n W\n }}\n {group}\n}}\n")
            + &instance_with(own)
            + &second_instance()
    };
    assert!(passes_strict(&assert_read_as(&conf("", WEIGHTED), &conf("", ""))));
    assert_read_as(&conf("sync_group_tracking_weight", WEIGHTED), &conf(WEIGHTED, ""));
    assert_read_as(&conf("", "track_file {\n f\n }"), &conf("", "track_file {\n f weight 0\n }"));
    assert_read_as(
        &conf(WEIGHTED, "priority 255"),
        &conf("track_script {\n s\n }", "priority 255"),
    );
    let owner = DEFINITIONS.to_owned() + &instance_with(&format!("priority 255\n {WEIGHTED}"));
    assert_read_as(&owner, &instance_with("priority 255"));
}

#[test]
fn weight_with_preempt_delay_on_any_director_fails_strict() {
    let master = DEFINITIONS.to_owned() + &instance_with(&format!("priority 110\n {WEIGHTED}"));
    for (backup, differs) in [("preempt_delay 30", true), ("preempt_delay 0", false)] {
        let imported = import_two(&master, &instance_with(backup));
        assert_eq!(imported.report.differs, differs, "{}", imported.report.text());
    }
}

#[test]
fn obstacle_to_a_takeover_fails_strict_and_gives_the_steps() {
    for text in [
        instance_with(AH),
        instance_with("priority 255"),
        instance_with("state MASTER"),
        instance_with("mcast_dst_ip 224.0.0.19"),
        global("vrrp_mcast_group4 224.0.0.19") + INSTANCE_CONF,
        instance_with("use_vmac").replace("10.0.0.2", "10.0.0.2 dev eth1"),
        INSTANCE_CONF.replace("virtual_ipaddress", "virtual_ipaddress_excluded"),
        instance_with("version 2").replace("10.0.0.", "fd00::"),
    ] {
        let report = import_conf(&text).report;
        let has_steps =
            ["check-config", "stop keepalived"].iter().all(|it| report.remarks[0].contains(it));
        assert!(report.differs && has_steps, "{}", report.text());
    }
}
