//! Tests for scripts, tracking, routes and per-server health checks.

use std::assert_matches;

use lvsmesh_core::model::{Attach, Failback};

use super::*;

fn instance_conf(extra_lines: &str) -> String {
    format!(
        "vrrp_instance VI_1 {{\n interface eth0\n virtual_router_id 7\n virtual_ipaddress {{\n 10.0.0.1\n }}\n{extra_lines}\n}}\n"
    )
}

/// Returns a `virtual_server` block with two real servers. `RS` in `body` becomes the last digit of each one's address.
fn virtual_server_conf(port: u16, body: &str) -> String {
    let real_server = |last_digit: &str| {
        format!(
            "real_server 10.0.1.{last_digit} {port} {{\n{}\n}}\n",
            body.replace("RS", last_digit)
        )
    };
    format!(
        "virtual_server 10.0.0.1 {port} {{\n delay_loop 20\n lb_kind DR\n protocol TCP\n{}{}}}\n",
        real_server("1"),
        real_server("2")
    )
}

fn virtual_server_with_misc_check(port: u16, command_line: &str) -> String {
    virtual_server_conf(port, &format!("MISC_CHECK {{\n misc_path \"{command_line}\"\n }}"))
}

#[test]
fn check_script_arguments_go_to_agent_toml_and_not_the_document() {
    let imported = import_conf(
        &[
            "global_defs {\n script_user lvs staff\n}\n".to_owned(),
            instance_conf(""),
            virtual_server_with_misc_check(
                3306,
                "/opt/db/alive.sh -pSesame77 -h10.0.1.RS -P3306 'all is well' 10.0.1.10",
            ),
            virtual_server_with_misc_check(25, "/opt/mail/alive.sh 10.0.1.RS 2525"),
            virtual_server_with_misc_check(82, "nc -z 10.0.1.RS 82"),
            virtual_server_with_misc_check(83, "sh -c 'nc 10.0.1.RS'"),
        ]
        .concat(),
    );
    assert!(
        !document_yaml(&imported).to_lowercase().contains("sesame")
            && !imported.report.differs
            && !imported.report.has_loss()
    );
    assert_eq!(imported.document.pools[0].checks[0].timeout.as_secs(), 20);
    insta::assert_snapshot!(imported.agents[0].1.text().unwrap(), @r#"
    # Written by lvsctl import keepalived. Install it as /etc/lvsmesh/agent.toml; `lvs-agent init` or `join` adds what is missing.

    roles = ["director"]

    [checks.script.alive]
    command = ["/opt/db/alive.sh", "-pSesame77", "-h{address}", "-P{port}", "all is well", "10.0.1.10"]
    user = "lvs"
    group = "staff"

    [checks.script.alive-2]
    command = ["/opt/mail/alive.sh", "{address}", "2525"]
    user = "lvs"
    group = "staff"

    [checks.script.nc]
    command = ["nc", "-z", "{address}", "{port}"]
    user = "lvs"
    group = "staff"

    [checks.script.sh]
    command = ["sh", "-c", "nc 10.0.1.1"]
    user = "lvs"
    group = "staff"

    [checks.script.sh-2]
    command = ["sh", "-c", "nc 10.0.1.2"]
    user = "lvs"
    group = "staff"
    "#);
}

#[test]
fn each_real_server_keeps_its_own_check() {
    let imported = import_conf(
        &(instance_conf("")
            + &virtual_server_conf(80, "TCP_CHECK {\n connect_port 901RS\n }\n PING_CHECK {\n }")),
    );
    let checks =
        imported.document.pools[0].checks.iter().map(|it| format!("{:?} {:?}", it.port, it.only));
    assert_eq!(
        checks.collect::<Vec<_>>(),
        ["Some(9011) [10.0.1.1:80]", "None []", "Some(9012) [10.0.1.2:80]"]
    );
}

#[test]
fn failback_is_derived_from_preemption_and_attach_mode_from_virtual_servers() {
    let import_pair = |first: &str, second: &str| {
        let sources = [
            director_source(Some("a"), "a", &instance_conf(first)),
            director_source(Some("b"), "b", &instance_conf(second)),
        ];
        import(&sources, &NoIncludes, None, &sample_settings(None)).document
    };
    assert_eq!(import_pair("priority 101", "nopreempt").fleet.failback, Failback::Immediate);
    assert_eq!(import_pair("priority 101\n nopreempt", "").fleet.failback, Failback::Never);
    assert_eq!(
        import_pair("priority 101\n nopreempt\n state MASTER", "").fleet.failback,
        Failback::Immediate
    );
    assert_eq!(import_pair("", "").fleet.failback, Failback::Never);
    assert_matches!(
        import_pair("priority 101\n preempt_delay 30", "").fleet.failback,
        Failback::Delayed(_)
    );
    assert_eq!(import_pair("", "").vips[0].attach, Attach::Address);
    assert_eq!(
        import_conf(&(instance_conf("") + &virtual_server_conf(80, ""))).document.vips[0].attach,
        Attach::Responder
    );
}

#[test]
fn behaviour_differences_come_first_in_the_report() {
    let script = |line: &str| format!("vrrp_script s {{\n script \"{line}\"\n}}\n");
    for (text, expected) in [
        (
            script("[[ -e /run/a ]] && exit 1") + &instance_conf("track_script {\n s\n }"),
            "shell syntax",
        ),
        (
            script("true") + &instance_conf("nopreempt\n track_script {\n s weight 2\n }"),
            "nopreempt",
        ),
        (instance_conf("notify_fault \"/bin/systemctl stop keepalived\""), "acts on keepalived"),
        (
            instance_conf("")
                + &instance_conf("")
                    .replace("VI_1", "VI_2")
                    .replace("eth0", "eth1")
                    .replace("10.0.0", "10.1.0"),
            "move together",
        ),
        (
            "track_file f {\n file /tmp/f\n}\n".to_owned() + &instance_conf("track_file {\n f\n }"),
            "hides /tmp/f",
        ),
    ] {
        let report = import_conf(&text).report;
        assert!(report.differs && report.remarks[0].contains(expected), "{}", report.text());
    }
    let report = import_conf(&instance_conf("virtual_routes {\n 10.2.0.0/16 via 10.0.0.9 mtu 1400\n 10.3.0.0/16 dev eth0 table 7400\n }")).report;
    assert_eq!(report.remarks[0], "not imported, see below: `10.2.0.0/16`, `10.3.0.0/16`");
}

#[test]
fn scripts_tracking_and_routes_survive_an_export() {
    use crate::export::keepalived::{ExportContext, export};
    let text = "vrrp_script s {\n script \"/opt/a 'b c'\"\n interval 2\n weight -5\n user lvs\n}\n\
                vrrp_track_process p {\n process nginx -c\n param_match initial\n quorum 2\n delay 1\n}\n\
                track_file f {\n file /run/f\n}\n"
        .to_owned()
        + &instance_conf(
            "use_vmac\n track_script {\n s\n }\n track_process {\n p\n }\n track_file {\n f\n }\n track_interface {\n eth1\n }\n\
             notify_master \"/opt/role up\" root\n notify /opt/tell\n\
             virtual_routes {\n default via 10.0.0.9 table 10\n }\n virtual_rules {\n to 10.2.0.0/16 table 10\n }",
        )
        + &virtual_server_with_misc_check(80, "/opt/alive -h10.0.1.RS");
    // An export names each script's user.
    let imported = import_conf(&format!("global_defs {{\n script_user root\n}}\n{text}"));
    assert!(!imported.report.has_loss() && !imported.report.differs, "{}", imported.report.text());
    let context = ExportContext { agent: imported.agents[0].1.clone(), ..ExportContext::default() };
    let reimported = import_conf(&export(&imported.document, None, &context).text);
    assert_eq!(
        (document_yaml(&reimported), &reimported.agents),
        (document_yaml(&imported), &imported.agents)
    );
}

fn import_tracked(statement: &str) -> Import {
    import_conf(
        &(format!("vrrp_script s {{\n {statement}\n}}\n")
            + &instance_conf("track_script {\n s\n }")),
    )
}

#[test]
fn printed_replacement_for_shell_syntax_passes_strict_with_the_same_command() {
    let original = import_tracked("script \"ss -ltn | grep -q :80 || exit 1\"");
    let (_, replacement) = original.report.remarks[0].split_once("write: ").unwrap();
    let replaced = import_tracked(replacement);
    assert!(passes_strict(&replaced), "{}", replaced.report.text());
    assert_eq!(replaced.agents, original.agents);
    let quoted = import_tracked("script \"ps | grep 'a b'\"");
    assert!(quoted.report.remarks[0].contains("into a file"), "{}", quoted.report.text());
}

#[test]
fn bare_redirection_is_no_difference() {
    assert!(passes_strict(&import_tracked("script \"</dev/tcp/127.0.0.1/80\"")));
}

#[test]
fn command_that_stops_keepalived_gets_a_replacement() {
    for (imported, expected) in [
        (import_tracked("script \"sh -c 'pidof nginx || pkill keepalived'\""), "`exit 1`"),
        (import_tracked("script \"pidof keepalived\""), "remove it"),
        (import_tracked("script \"killall -0 keepalived\""), "remove it"),
        (import_conf(&instance_conf("notify_fault \"pkill keepalived\"")), "[track.file.fault]"),
    ] {
        assert!(imported.report.remarks[0].contains(expected), "{}", imported.report.text());
    }
}
