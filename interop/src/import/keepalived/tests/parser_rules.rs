//! What keepalived's parser skips or replaces is read in the same way, and passes.

use super::*;

fn tracking(script_settings: &str, list: &str) -> String {
    format!("vrrp_script s {{\n script /bin/true\n {script_settings}\n}}\n")
        + &instance_with(&format!("track_script {{\n {list}\n }}"))
}

fn service(settings: &str, body: &str) -> String {
    instance_with("") + &service_conf(settings, body)
}

/// Asserts that each first text is read as the second, is listed at the top of the report, and passes.
fn assert_tolerated(conf: fn(&str) -> String, cases: &[(&str, &str)]) {
    for (written, effective) in cases {
        let imported = assert_read_as(&conf(written), &conf(effective));
        let report = imported.report.text();
        assert!(passes_strict(&imported), "{report}");
        assert!(report.starts_with("note: skipped or corrected as in keepalived"), "{report}");
    }
}

#[test]
fn unknown_keywords_and_stray_braces_are_tolerated() {
    assert_tolerated(
        |text| instance_with("") + text,
        &[
            ("global_defs {\n script_security\n}", ""),
            ("global_def {\n router_id a\n}", ""),
            ("}", ""),
            ("global_defs {\n vrrp_version 3", "global_defs {\n vrrp_version 3\n}"),
        ],
    );
}

#[test]
fn instance_settings_are_corrected() {
    assert_tolerated(
        instance_with,
        &[
            ("state MASTER\n priority 300", "priority 100"),
            ("advert_int 300", ""),
            ("preempt_delay 2000", ""),
            ("version 4", ""),
            ("garp_master_repeat 0", "garp_master_repeat 1"),
            ("unicast_src_ip 10.0.0.8/24", "unicast_src_ip 10.0.0.8"),
            ("unicast_peer {\n 10.0.0.9/24\n }", "unicast_peer {\n 10.0.0.9\n }"),
            ("notify_master /bin/a\n notify_master /bin/b", "notify_master /bin/a"),
        ],
    );
}

#[test]
fn tracking_is_corrected() {
    assert_tolerated(
        |settings| tracking(settings, "s"),
        &[
            ("script /bin/check now", "script /bin/check"),
            ("weight -5;", "weight -5"),
            ("fall 0", ""),
        ],
    );
    assert_tolerated(
        |list| tracking("weight 2", list),
        &[("s\n undefined", "s"), ("s\n s weight 9", "s"), ("s weight -300", "s")],
    );
    assert_read_as(&tracking("interval 2\n interval 5", "s"), &tracking("interval 5", "s"));
}

#[test]
fn service_settings_are_corrected() {
    assert_tolerated(
        |settings| service(settings, "TCP_CHECK {\n}"),
        &[
            ("sh-port\n lb_algo sh", "lb_algo sh"),
            ("lb_kind nat", ""),
            ("retry 0\n weight 0\n delay_loop 0", ""),
            ("real_server 10.0.0.3/24 25 {\n TCP_CHECK {\n }\n }", ""),
            (
                "persistence_timeout 0\n persistence_granularity 255.0.0.0",
                "persistence_granularity 255.0.0.0",
            ),
        ],
    );
    assert_tolerated(
        |body| service("", body),
        &[("TCP_CHECK {\n nb_get_retry 3\n}", "TCP_CHECK {\n}")],
    );
}

#[test]
fn statement_that_may_have_had_an_effect_fails_strict() {
    for text in [
        instance_with("dpdk_interface dpdk0"),
        service("establish_timeout 60", ""),
        instance_with("auth_hmac {\n }"),
        instance_with("track_scripts {\n s\n }"),
        instance_with("") + "site {\n global_defs {\n }\n}",
        instance_with("${_ENV EXTRA}"),
        instance_with("priority 50;"),
        tracking("interval 5s", "s"),
        tracking("", "s t"),
        tracking("script bin/check", "s"),
        service("real_server 255.255.255.255/32 25 {\n}", ""),
        "worker_processes 4;".to_owned(),
    ] {
        assert!(!passes_strict(&import_conf(&text)), "{text}");
    }
}

#[test]
fn second_instance_of_a_name_is_skipped_and_fails_strict() {
    let second = instance_with("virtual_router_id 8").replace("10.0.0", "10.0.1");
    assert!(!passes_strict(&assert_read_as(&(instance_with("") + &second), &instance_with(""))));
}
