//! Scripts, tracking, routes, and checks that differ.

use lvsmesh_core::model::{Attach, Failback};

use super::*;

fn instance(more: &str) -> String {
    format!(
        "vrrp_instance VI_1 {{\n interface eth0\n virtual_router_id 7\n virtual_ipaddress {{\n 10.0.0.1\n }}\n{more}\n}}\n"
    )
}

/// Two real servers, in whose blocks `RS` is the last digit of the address.
fn service(port: u16, inside: &str) -> String {
    let real = |last: &str| {
        format!("real_server 10.0.1.{last} {port} {{\n{}\n}}\n", inside.replace("RS", last))
    };
    format!(
        "virtual_server 10.0.0.1 {port} {{\n delay_loop 20\n lb_kind DR\n protocol TCP\n{}{}}}\n",
        real("1"),
        real("2")
    )
}

fn misc(port: u16, line: &str) -> String {
    service(port, &format!("MISC_CHECK {{\n misc_path \"{line}\"\n }}"))
}

#[test]
fn commands_keep_their_arguments_and_the_document_gets_none() {
    let made = one(&[
        "global_defs {\n script_user lvs staff\n}\n".to_owned(),
        instance(""),
        misc(3306, "/opt/db/alive.sh -pSesame77 -h10.0.1.RS -P3306 'all is well' 10.0.1.10"),
        misc(25, "/opt/mail/alive.sh 10.0.1.RS 2525"),
        misc(82, "nc -z 10.0.1.RS 82"),
        misc(83, "sh -c 'nc 10.0.1.RS'"),
    ]
    .concat());
    assert!(
        !yaml(&made).to_lowercase().contains("sesame")
            && !made.report.differs
            && !made.report.has_loss()
    );
    assert_eq!(made.document.pools[0].checks[0].timeout.as_secs(), 20);
    insta::assert_snapshot!(made.agents[0].1.text().unwrap(), @r#"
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
    let made =
        one(&(instance("")
            + &service(80, "TCP_CHECK {\n connect_port 901RS\n }\n PING_CHECK {\n }")));
    let checks =
        made.document.pools[0].checks.iter().map(|it| format!("{:?} {:?}", it.port, it.only));
    assert_eq!(
        checks.collect::<Vec<_>>(),
        ["Some(9011) [10.0.1.1:80]", "None []", "Some(9012) [10.0.1.2:80]"]
    );
}

#[test]
fn preemption_becomes_failback_and_a_group_without_services_is_on_its_interface() {
    let pair = |first: &str, second: &str| {
        let sources =
            [source(Some("a"), "a", &instance(first)), source(Some("b"), "b", &instance(second))];
        import(&sources, &Alone, None, &names(None)).document
    };
    assert_eq!(pair("priority 101", "nopreempt").fleet.failback, Failback::Immediate);
    assert_eq!(pair("priority 101\n nopreempt", "").fleet.failback, Failback::Never);
    assert_eq!(
        pair("priority 101\n nopreempt\n state MASTER", "").fleet.failback,
        Failback::Immediate
    );
    assert_eq!(pair("", "").fleet.failback, Failback::Never);
    assert!(matches!(
        pair("priority 101\n preempt_delay 30", "").fleet.failback,
        Failback::Delayed(_)
    ));
    assert_eq!(pair("", "").vips[0].attach, Attach::Address);
    assert_eq!(one(&(instance("") + &service(80, ""))).document.vips[0].attach, Attach::Responder);
}

#[test]
fn what_would_behave_differently_leads_the_report() {
    let script = |line: &str| format!("vrrp_script s {{\n script \"{line}\"\n}}\n");
    for (text, named) in [
        (script("[[ -e /run/a ]] && exit 1") + &instance("track_script {\n s\n }"), "shell syntax"),
        (script("true") + &instance("nopreempt\n track_script {\n s weight 2\n }"), "nopreempt"),
        (instance("notify_fault \"/bin/systemctl stop keepalived\""), "acts on keepalived"),
        (
            instance("") + &instance("").replace("eth0", "eth1").replace("10.0.0", "10.1.0"),
            "move together",
        ),
        (
            "track_file f {\n file /tmp/f\n}\n".to_owned() + &instance("track_file {\n f\n }"),
            "hides /tmp/f",
        ),
    ] {
        let report = one(&text).report;
        assert!(report.differs && report.remarks[0].contains(named), "{}", report.text());
    }
    let report = one(&instance("virtual_routes {\n 10.2.0.0/16 via 10.0.0.9 mtu 1400\n 10.3.0.0/16 dev eth0 table 7400\n }")).report;
    assert_eq!(report.remarks[0], "not imported, see below: `10.2.0.0/16`, `10.3.0.0/16`");
}

#[test]
fn scripts_tracking_and_routes_survive_an_export() {
    use crate::export::keepalived::{Known, export};
    let text = "vrrp_script s {\n script \"/opt/a 'b c'\"\n interval 2\n weight -5\n user lvs\n}\n\
                vrrp_track_process p {\n process nginx -c\n param_match initial\n quorum 2\n delay 1\n}\n\
                track_file f {\n file /run/f\n}\n"
        .to_owned()
        + &instance(
            "use_vmac\n track_script {\n s\n }\n track_process {\n p\n }\n track_file {\n f\n }\n track_interface {\n eth1\n }\n\
             notify_master \"/opt/role up\" root\n notify /opt/tell\n\
             virtual_routes {\n default via 10.0.0.9 table 10\n }\n virtual_rules {\n to 10.2.0.0/16 table 10\n }",
        )
        + &misc(80, "/opt/alive -h10.0.1.RS");
    let made = one(&text);
    assert!(!made.report.has_loss() && !made.report.differs, "{}", made.report.text());
    let known = Known { agent: made.agents[0].1.clone(), ..Known::default() };
    let again = one(&export(&made.document, None, &known).text);
    assert_eq!((yaml(&again), &again.agents), (yaml(&made), &made.agents));
}
