//! Tests for director pairs that have only a VIP, tracking and notify scripts.

use lvsmesh_core::model::{Attach, Failback};

use super::*;

const VIP_BLOCK: &str = "virtual_ipaddress {\n 192.0.2.100\n}\n";
const TRACK_SCRIPT_BLOCK: &str = "track_script {\n chk\n}\n";

/// A `Files` implementation that returns this script text for every path.
struct FixedScript<'a>(&'a str);

impl Files for FixedScript<'_> {
    fn matching(&self, _: &Path, path: &str) -> Result<Vec<Text>, String> {
        Ok(vec![director_source(None, path, self.0).text])
    }
}

fn instance_conf(vrid: u8, body: &str) -> String {
    format!(
        "vrrp_instance A{vrid} {{\n interface eth0\n virtual_router_id {vrid}\n priority 1SELF0\n{body}\n}}\n"
    )
}

fn vrrp_script_conf(weight: i32) -> String {
    format!("vrrp_script chk {{\n script \"/bin/sh /etc/chk.sh\"\n weight {weight}\n}}\n")
}

/// Imports `text` for two directors. `SELF` becomes 5 on the master and 4 on the backup, and `PEER` the reverse.
fn import_pair(text: &str, script: &str) -> Import {
    let file = |(name, own, peer)| {
        director_source(Some(name), name, &text.replace("SELF", own).replace("PEER", peer))
    };
    let imported = import(
        &[("b", "4", "5"), ("a", "5", "4")].map(file),
        &FixedScript(script),
        None,
        &sample_settings(None),
    );
    assert!(
        faults(&imported.document).is_empty() && !imported.report.has_loss(),
        "{}",
        imported.report.text()
    );
    imported
}

fn conf_with_tracked_script(weight: i32) -> String {
    vrrp_script_conf(weight) + &instance_conf(1, &format!("{VIP_BLOCK}{TRACK_SCRIPT_BLOCK}"))
}

#[test]
fn priority_255_director_is_imported_as_preferred_with_a_preemption_warning() {
    let imported = import_pair(&instance_conf(1, VIP_BLOCK).replace("1SELF0", "25SELF"), "");
    let vip = &imported.document.vips[0];
    assert_eq!((vip.vrrp.priority, vip.preference.join(" ")), (254, "a b".into()));
    assert_eq!(imported.document.fleet.failback, Failback::Immediate);
    assert!(imported.report.differs && imported.report.text().contains("cannot be preempted"));
}

#[test]
fn script_that_stops_keepalived_is_reported_as_a_behaviour_change() {
    for (script, differs) in [
        ("pidof nginx || systemctl stop keepalived.service\r\n", true),
        ("/etc/init.d/keepalived stop", true),
        ("kill $(cat /run/keepalived.pid)", true),
        ("exit 1 # killall keepalived", false),
        ("killall -0 nginx >>/etc/keepalived/log", false),
    ] {
        assert_eq!(
            import_pair(&conf_with_tracked_script(0), script).report.differs,
            differs,
            "{script}"
        );
    }
}

#[test]
fn a_weight_that_cannot_move_the_vip_is_reported() {
    let warns = |weight: i32| {
        import_pair(&conf_with_tracked_script(weight), "").report.text().contains("can never move")
    };
    assert_eq!([-5, 10, -11, 11, 0].map(warns), [true, true, false, false, false]);
}

#[test]
fn an_unweighted_script_is_mandatory_for_the_instances_that_track_it() {
    let mandatory_and_warned = |text: String| {
        let imported = import_pair(&text, "");
        (
            imported.agents[0].1.track.script["chk"].mandatory,
            imported.report.text().contains("is not mandatory"),
        )
    };
    assert_eq!(
        [conf_with_tracked_script(0), conf_with_tracked_script(-20)].map(mandatory_and_warned),
        [(Some(true), false), (None, false)]
    );
    assert_eq!(
        mandatory_and_warned(conf_with_tracked_script(0) + &instance_conf(2, "")),
        (Some(true), false)
    );
}

#[test]
fn instance_without_addresses_keeps_its_notify_script() {
    let imported = import_pair(
        &instance_conf(1, "notify_master /bin/eip\n notify_master_rx_lower_pri /bin/eip"),
        "",
    );
    let notify = &imported.agents[0].1.notify;
    assert!(imported.document.vips[0].addresses.is_empty() && !imported.report.differs);
    assert_eq!(
        (notify.script["a1-master"].vip.as_deref(), notify.wait.as_deref()),
        (Some("a1"), Some("1s"))
    );
}

#[test]
fn ipv6_unicast_peers_are_kept() {
    let unicast = "unicast_src_ip 2001:db8::SELF\n unicast_peer {\n 2001:db8::PEER\n}";
    let imported = import_pair(
        &instance_conf(1, &(VIP_BLOCK.replace("192.0.2.", "2001:db8::") + unicast)),
        "",
    );
    assert_eq!(imported.document.vips[0].vrrp.peers.listed().len(), 2);
}

#[test]
fn mail_and_scripts_that_keepalived_ignores_are_not_imported() {
    let mail =
        "global_defs {\n notification_email {\n ops@example.org\n}\n smtp_server 192.0.2.1\n}\n";
    let has_mail = |extra_lines: &str| {
        import_pair(&(mail.to_owned() + &instance_conf(1, extra_lines)), "")
            .document
            .fleet
            .notifications
            .mail
            .is_some()
    };
    assert_eq!(["", "smtp_alert false", "smtp_alert"].map(has_mail), [false, false, true]);
    assert!(
        import_pair(&(instance_conf(1, TRACK_SCRIPT_BLOCK) + &vrrp_script_conf(0)), "").agents[0]
            .1
            .track
            .script
            .is_empty()
    );
}

#[test]
fn link_local_gateway_is_imported_in_each_form() {
    let gateway = |others: &str| format!("virtual_ipaddress {{\n fe80::1/64\n {others}\n}}\n");
    let on_eth1 = instance_conf(2, &gateway("2001:db8:1::1/64")).replace("eth0", "eth1");
    let alone = instance_conf(1, &gateway(""));
    let excluded = format!("{VIP_BLOCK}virtual_ipaddress_excluded {{\n fe80::1/64\n}}\n");
    for (text, address_counts) in [
        (alone.clone(), &[1][..]),
        (instance_conf(1, &excluded), &[2]),
        (alone.clone() + &alone.replace("eth0", "eth1").replace("A1", "A2"), &[1, 1]),
        (instance_conf(1, &gateway("2001:db8::1/64")) + &on_eth1, &[2, 2]),
    ] {
        let Import { document, report, .. } = import_pair(&text, "");
        assert!(!report.text().contains("cannot map"), "{}", report.text());
        let counts: Vec<usize> = document.vips.iter().map(|vip| vip.addresses.len()).collect();
        assert_eq!(counts, address_counts, "{text}");
        assert!(document.vips.iter().all(|vip| vip.attach == Attach::Address), "{text}");
    }
    let with_global_address = import_pair(&instance_conf(1, &gateway("2001:db8::1/64")), "");
    assert!(!with_global_address.report.differs);
    let report =
        import_pair(&instance_conf(1, &format!("use_vmac\n{}", gateway("2001:db8::1"))), "").report;
    assert!(
        report.differs && report.text().contains("works only as a next hop"),
        "{}",
        report.text()
    );
}
