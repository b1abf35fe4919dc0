//! Tests for the keywords and syntax that keepalived gained between 2.2.7 and 2.4.

use lvsmesh_core::model::Checksum;

use super::*;

fn import_with(global_lines: &str, instance_lines: &str) -> Import {
    let instance = INSTANCE_CONF.replace("nopreempt", instance_lines);
    import_conf(&format!("global_defs {{\n{global_lines}\n}}\n{instance}"))
}

#[test]
fn harmless_keywords_lose_nothing() {
    let report = import_with(
        "use_symlink_paths\n iproute_etc_dir /a\n iproute_usr_dir /b\n state_dump_file /c\n stats_dump_file /c\n \
         json_dump_file /c\n state_file_location /d\n stats_file_location /d\n json_file_location /d",
        "timer_expired_backup\n thread_timer_expired",
    )
    .report;
    assert!(!report.has_loss() && !report.differs, "{}", report.text());
}

#[test]
fn unsupported_keywords_are_refused_by_name() {
    for keyword in [
        "set_supplementary_groups",
        "snmp_vs_stats_update_interval",
        "snmp_rs_stats_update_interval",
    ] {
        let report = import_with(keyword, "").report.text();
        assert!(report.contains(&format!("not supported  {keyword}")), "{report}");
    }
}

#[test]
fn statements_with_run_time_parameters_are_not_imported() {
    let text = "vrrp_script chk {\n script \"/opt/chk ${_ENV PORT}\"\n}\n".to_owned()
        + &INSTANCE_CONF.replace(
            "nopreempt",
            "track_script {\n chk\n }\n authentication {\n auth_pass ${_ENV PASS}\n }\n priority ${_RANDOM 1 9}",
        );
    let Import { document, report, agents } = import_conf(&text);
    let report = report.text();
    assert!(
        document.vips[0].vrrp.auth.is_none() && agents[0].1.track.script.is_empty(),
        "{report}"
    );
    assert!(
        report.contains("not supported  auth_pass …  # `${_ENV}` has a value only"),
        "{report}"
    );
    assert_eq!(report.matches("has a value only while keepalived runs").count(), 3, "{report}");
}

#[test]
fn checksum_has_a_global_default_and_can_be_turned_off() {
    let checksum = |global_lines: &str, instance_lines: &str| {
        import_with(global_lines, instance_lines).document.vips[0].vrrp.checksum
    };
    assert_eq!(checksum("v3_checksum_as_v2", "version 3"), Checksum::Plain);
    assert_eq!(
        checksum("v3_checksum_as_v2", "version 3\n v3_checksum_as_v2 false"),
        Checksum::default()
    );
}

#[test]
fn name_and_group_of_a_virtual_mac_device_are_reported() {
    for (options, note) in
        [("", "of vrrp."), ("name vmac0", "of vmac0"), ("group 7", "`group` is ignored")]
    {
        let Import { document, report, .. } = import_with("", &format!("use_vmac {options}"));
        assert!(document.vips[0].vrrp.virtual_mac);
        assert!(report.text().contains(note), "{options}");
    }
}

#[test]
fn supplementary_groups_of_a_script_are_a_behaviour_difference() {
    for (global_lines, instance_lines, group) in [
        ("", "notify_master /opt/up lvs :staff", Some("staff")),
        ("script_user lvs :", "notify_master /opt/up", None),
    ] {
        let Import { report, agents, .. } = import_with(global_lines, instance_lines);
        assert_eq!(agents[0].1.notify.script["v-master"].group.as_deref(), group);
        assert!(report.differs && report.remarks[0].contains("`:GROUP`"), "{}", report.text());
    }
}
