//! Tests for setups without VRRP, scripts that manage VIPs or keepalived, and the targets of health checks.

use lvsmesh_core::model::{Scheduler, SchedulerFlag};

use super::*;

/// Script files, as (path, content).
struct Scripts<'a>(&'a [(&'a str, &'a str)]);

impl Files for Scripts<'_> {
    fn matching(&self, _: &Path, path: &str) -> Result<Vec<Text>, String> {
        let found = self.0.iter().filter(|(name, _)| *name == path);
        Ok(found.map(|(name, text)| director_source(None, name, text).text).collect())
    }
}

fn import_with_settings(text: &str, settings: &ImportSettings) -> Import {
    let imported = import(&[director_source(None, "k.conf", text)], &NoIncludes, None, settings);
    assert_eq!(faults(&imported.document), [], "{}", imported.report.text());
    imported
}

fn routed_settings() -> ImportSettings {
    ImportSettings { routed: true, ..sample_settings(None) }
}

#[test]
fn file_without_vrrp_is_offered_routed_vips() {
    let text = service_conf("", "");
    let errors = import_conf(&text).report.errors;
    assert!(errors[0].contains("--vip-routed"), "{errors:?}");
    let remarks = import_with_settings(&text, &sample_settings(Some("eth0"))).report.remarks;
    assert!(remarks.iter().any(|it| it.contains("--vip-routed")), "{remarks:?}");
    let remarks = import_conf(&(INSTANCE_CONF.to_owned() + &text)).report.remarks;
    assert!(remarks.iter().all(|it| !it.contains("--vip-routed")), "{remarks:?}");
}

#[test]
fn routed_services_get_mh_unless_connections_are_synchronized() {
    let sync = "global_defs {\n lvs_sync_daemon eth0\n}\n";
    #[rustfmt::skip]
    let cases = [
        ("",   "lb_algo rr",                          Scheduler::Mh, true,  true),
        ("",   "lb_algo rr\n persistence_timeout 60", Scheduler::Mh, false, true),
        ("",   "lb_algo mh",                          Scheduler::Mh, false, false),
        (sync, "lb_algo rr",                          Scheduler::Rr, false, false),
    ];
    for (globals, settings, scheduler, hashes_port, differs) in cases {
        let text = globals.to_owned() + &service_conf(settings, "");
        let Import { document, report, .. } = import_with_settings(&text, &routed_settings());
        assert!(!report.has_loss() && document.vips[0].is_routed(), "{}", report.text());
        let service = &document.services[0];
        assert_eq!(
            (service.scheduler, service.flags.contains(&SchedulerFlag::MhPort), report.differs),
            (scheduler, hashes_port, differs),
            "{text}"
        );
    }
}

#[test]
fn nat_service_cannot_be_routed() {
    let text = service_conf("", "").replace("DR", "NAT");
    let Import { document, report, .. } = import_with_settings(&text, &routed_settings());
    assert_eq!(document.vips, []);
    assert!(report.errors[0].contains("`nat` cannot be used"), "{:?}", report.errors);
}

/// Returns the behaviour differences of a service whose `quorum_down` runs `command`.
fn differences(command: &str, files: &[(&str, &str)]) -> String {
    let text = INSTANCE_CONF.to_owned() + &service_conf(&format!("quorum_down \"{command}\""), "");
    let sources = [director_source(None, "k.conf", &text)];
    let report = import(&sources, &Scripts(files), None, &sample_settings(None)).report;
    let remarks = report.remarks.iter().filter(|it| it.starts_with("behaves differently"));
    let differences: String = remarks.map(String::as_str).collect();
    assert_eq!(report.differs, !differences.is_empty(), "{}", report.text());
    differences
}

#[test]
fn script_that_adds_or_deletes_a_vip_is_a_behaviour_difference() {
    #[rustfmt::skip]
    let cases = [
        ("/sbin/ip addr del 10.0.0.1/32 dev lo",   "",                                          true),
        ("sh -c 'ip a a 10.0.0.1 dev lo'",         "",                                          true),
        ("/opt/vip del 10.0.0.1",                  "ip -4 address $1 $2/32 dev lo",             true),
        ("/opt/vip",                               "VIP=10.0.0.1\n$IFCONFIG lo:0 $VIP up",      true),
        ("/opt/vip",                               "ip addr show | grep 10.0.0.1",              false),
        ("/opt/vip",                               "A=10.0.0.1; ip route add $A dev lo",        false),
        ("/opt/vip",                               "ip addr add 10.0.0.10 dev lo # 10.0.0.1",   false),
        ("/opt/vip 10.0.0.1",                      "\0ip address add",                          false),
    ];
    for (command, script, is_reported) in cases {
        let differences = differences(command, &[("/opt/vip", script)]);
        assert_eq!(
            differences.contains("adds or deletes 10.0.0.1"),
            is_reported,
            "{command}: {script}"
        );
    }
}

#[test]
fn stopping_keepalived_behind_an_interpreter_is_a_behaviour_difference() {
    let files = [
        ("/opt/stop", "subprocess.call(['systemctl', 'stop', 'keepalived'])"),
        ("/opt/outer", "if ! pidof nginx; then sudo python3 /opt/stop; fi\n/opt/outer"),
        ("/opt/log", "cat /opt/stop >/opt/stop.old"),
    ];
    for (command, is_reported) in [
        ("sh -c 'killall keepalived; exit 1'", true),
        ("bash -c 'systemctl stop keepalived.service'", true),
        ("/etc/init.d/keepalived stop", true),
        ("/usr/bin/env LANG=C python3 -u /opt/stop", true),
        ("sh -c '/opt/outer now'", true),
        ("/opt/log /var/log/keepalived", false),
    ] {
        assert_eq!(differences(command, &files).contains("keepalived"), is_reported, "{command}");
    }
}

#[test]
fn each_host_of_an_smtp_check_is_checked_as_in_keepalived() {
    let own = "host {\n connect_ip 10.0.0.3\n connect_port 587\n}";
    let other = "host {\n connect_ip 10.0.0.9\n connect_port 26\n}";
    for (body, expected, has_loss) in [
        (own.to_owned(), vec![(Some(587), 1)], false),
        (format!("{own}\nhost {{\n retry 4\n}}"), vec![(Some(587), 4), (None, 4)], false),
        (format!("connect_timeout 3\n{own}"), vec![(None, 1), (Some(587), 1)], false),
        (format!("{own}\n{other}"), vec![(Some(587), 1)], true),
        ("connect_ip 10.0.0.3".to_owned(), vec![(None, 1)], false),
        ("connect_ip 10.0.0.9".to_owned(), vec![(None, 1)], true),
    ] {
        let service = service_conf("", &format!("SMTP_CHECK {{\n{body}\n}}"));
        let Import { document, report, .. } = import_conf(&(INSTANCE_CONF.to_owned() + &service));
        let checks: Vec<(Option<u16>, u32)> =
            document.pools[0].checks.iter().map(|it| (it.port, it.retries)).collect();
        assert_eq!((checks, report.has_loss()), (expected, has_loss), "{}", report.text());
        assert!(!report.differs, "{}", report.text());
    }
}

#[test]
fn every_group_with_services_gets_the_note_on_standbys() {
    let has_note =
        |text: &str| import_conf(text).report.text().contains("standby's own connections");
    assert!(has_note(&(INSTANCE_CONF.to_owned() + &service_conf("", ""))));
    assert!(!has_note(INSTANCE_CONF));
}
