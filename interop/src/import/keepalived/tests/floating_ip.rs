//! Pairs that have only a VIP, tracking and notify scripts.

use lvsmesh_core::model::Failback;

use super::*;

const VIP: &str = "virtual_ipaddress {\n 192.0.2.100\n}\n";
const TRACK: &str = "track_script {\n chk\n}\n";

/// Every file has this text.
struct Script<'a>(&'a str);

impl Files for Script<'_> {
    fn matching(&self, _: &Path, path: &str) -> Result<Vec<Text>, String> {
        Ok(vec![source(None, path, self.0).text])
    }
}

fn instance(vrid: u8, inside: &str) -> String {
    format!(
        "vrrp_instance A{vrid} {{\n interface eth0\n virtual_router_id {vrid}\n priority 1SELF0\n{inside}\n}}\n"
    )
}

fn check(weight: i32) -> String {
    format!("vrrp_script chk {{\n script \"/bin/sh /etc/chk.sh\"\n weight {weight}\n}}\n")
}

/// `SELF` and `PEER` are 5 on the master and 4 on the backup.
fn pair(text: &str, script: &str) -> Import {
    let file = |(name, own, peer)| {
        source(Some(name), name, &text.replace("SELF", own).replace("PEER", peer))
    };
    let made =
        import(&[("b", "4", "5"), ("a", "5", "4")].map(file), &Script(script), None, &names(None));
    assert!(faults(&made.document).is_empty() && !made.report.has_loss(), "{}", made.report.text());
    made
}

fn tracking(weight: i32) -> String {
    check(weight) + &instance(1, &format!("{VIP}{TRACK}"))
}

#[test]
fn an_address_owner_keeps_its_rank_and_must_be_stopped() {
    let made = pair(&instance(1, VIP).replace("1SELF0", "25SELF"), "");
    let vip = &made.document.vips[0];
    assert_eq!((vip.vrrp.priority, vip.preference.join(" ")), (254, "a b".into()));
    assert_eq!(made.document.fleet.failback, Failback::Immediate);
    assert!(made.report.differs && made.report.text().contains("cannot be preempted"));
}

#[test]
fn a_script_that_stops_keepalived_is_a_difference() {
    for (script, differs) in [
        ("pidof nginx || systemctl stop keepalived.service\r\n", true),
        ("/etc/init.d/keepalived stop", true),
        ("kill $(cat /run/keepalived.pid)", true),
        ("exit 1 # killall keepalived", false),
        ("killall -0 nginx >>/etc/keepalived/log", false),
    ] {
        assert_eq!(pair(&tracking(0), script).report.differs, differs, "{script}");
    }
}

#[test]
fn a_weight_that_cannot_move_the_vip_is_reported() {
    let warns = |weight: i32| pair(&tracking(weight), "").report.text().contains("can never move");
    assert_eq!([-5, 10, -11, 11, 0].map(warns), [true, true, false, false, false]);
}

#[test]
fn an_unweighted_script_is_mandatory_if_every_instance_tracks_it() {
    let result = |text: String| {
        let made = pair(&text, "");
        (
            made.agents[0].1.track.script["chk"].mandatory,
            made.report.text().contains("is not mandatory"),
        )
    };
    assert_eq!([tracking(0), tracking(-20)].map(result), [(Some(true), false), (None, false)]);
    assert_eq!(result(tracking(0) + &instance(2, "")), (None, true));
}

#[test]
fn an_instance_without_addresses_keeps_its_script() {
    let made =
        pair(&instance(1, "notify_master /bin/eip\n notify_master_rx_lower_pri /bin/eip"), "");
    let notify = &made.agents[0].1.notify;
    assert!(made.document.vips[0].addresses.is_empty() && !made.report.differs);
    assert_eq!(
        (notify.script["a1-master"].vip.as_deref(), notify.wait.as_deref()),
        (Some("a1"), Some("1s"))
    );
}

#[test]
fn ipv6_unicast_peers_are_kept() {
    let unicast = "unicast_src_ip 2001:db8::SELF\n unicast_peer {\n 2001:db8::PEER\n}";
    let made = pair(&instance(1, &(VIP.replace("192.0.2.", "2001:db8::") + unicast)), "");
    assert_eq!(made.document.vips[0].vrrp.peers.listed().len(), 2);
}

#[test]
fn dormant_settings_stay_inactive() {
    let mail =
        "global_defs {\n notification_email {\n ops@example.org\n}\n smtp_server 192.0.2.1\n}\n";
    let sends = |more: &str| {
        pair(&(mail.to_owned() + &instance(1, more)), "")
            .document
            .fleet
            .notifications
            .mail
            .is_some()
    };
    assert_eq!(["", "smtp_alert false", "smtp_alert"].map(sends), [false, false, true]);
    assert!(pair(&(instance(1, TRACK) + &check(0)), "").agents[0].1.track.script.is_empty());
}
