//! Events and mail notifications, against a real SMTP server.

use std::net::TcpListener;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::peers::MailServer;
use lvsmesh_tests::{Fleet, eventually};

/// Simulates a rack of real servers with 100 ports on one machine. They accept connections until the listeners are
/// dropped.
fn start_rack(fleet: &Fleet) -> Vec<TcpListener> {
    let listen = |port| TcpListener::bind((RS_1.1, port)).expect("the port is free");
    fleet.lab.node(RS_1.0).namespace.run_inside(|| (9001..=9100).map(listen).collect())
}

/// Returns a document with the rack's pool, and mail to the client's machine. `mail_keys` are appended to the mail
/// settings.
fn rack_document(mail_keys: &str) -> Document {
    let server = |port| format!("{{ address: {}, port: {port} }}", RS_1.1);
    let servers = (9001..=9100).map(server).collect::<Vec<_>>().join(", ");
    Document {
        extra_fleet_keys: format!(
            ", notifications: {{ mail: {{ to: [ops@lab.test, night@lab.test], from: lvs@lab.test, server: \"192.168.3.10:25\"{mail_keys} }} }}"
        ),
        pools_and_services: format!(
            "pools: [{{ name: rack, real_servers: [{servers}], check: {{ kind: tcp, interval: 1s, timeout: 1s, retries: 0 }} }}]\n"
        ),
        ..Document::vip_only()
    }
}

fn list_events(fleet: &Fleet) -> String {
    fleet.ctl.run(&["events", "-n", "0"]).out
}

fn wait_for_event(fleet: &Fleet, text: &str) {
    eventually(text, Duration::from_secs(30), || list_events(fleet).contains(text).then_some(()));
}

/// Starts a fleet with long leases, because a failover on a busy machine would add to the mails.
fn fleet_with_long_lease() -> Fleet {
    Fleet::start_on(
        reference_lab(),
        &Options { timing_profile: "wan".into(), ..Options::default() },
    )
}

#[test]
fn rack_failure_and_director_failure_send_one_mail_each() {
    let mut fleet = fleet_with_long_lease();
    let rack = start_rack(&fleet);
    wait_for_event(&fleet, "lvs-1 holds the VIPs");
    fleet.apply(&rack_document(""));
    fleet.wait_until_held_by(LVS_1.0);
    let watch = fleet.ctl.start(&["events", "-w"]);
    drop(rack);
    wait_for_event(&fleet, "real server 192.168.3.3:9100 of pool rack is down");

    // There is no mail server yet. Failing delivery blocks nothing else.
    fleet.wait_for_status("the status says that mail fails", Duration::from_secs(60), |status| {
        status
            .warnings
            .iter()
            .any(|line| line.contains("`fleet.notifications`: cannot deliver to mail"))
    });
    let real_server = format!("{}:9001", RS_1.1);
    let _drained = fleet.ctl.run(&["drain", &real_server, "-m", "looking"]).expect_success();
    wait_for_event(
        &fleet,
        &format!("real server {real_server} is drained by operator/ops: looking"),
    );
    assert_eq!(fleet.wait_for_holder(), LVS_1.0);
    let server = MailServer::start(&fleet.lab, fleet.client(), None);
    let mails = server.wait_for_mails(1);
    assert_eq!(mails[0].subject, "lab: 100 real servers down", "{mails:#?}");
    assert_eq!(mails[0].to, ["ops@lab.test", "night@lab.test"]);
    assert!(mails[0].text.starts_with("lvs-1 holds the VIPs.\n"), "{}", mails[0].text);

    fleet.wait_for_status(
        "every node knows that it has arrived",
        Duration::from_secs(30),
        |status| status.warnings.iter().all(|line| !line.contains("`fleet.notifications`")),
    );
    fleet.kill(LVS_1.0);
    fleet.wait_until_held_by(LVS_2.0);
    let mails = server.wait_for_mails(2);
    let subject = &mails[1].subject;
    assert!(subject.starts_with("lab: VIPs on lvs-2, node lvs-1 lost"), "{mails:#?}");
    let moved = mails[1].text.contains("the VIPs moved from lvs-1 to lvs-2");
    assert!(moved, "{}", mails[1].text);
    assert_ne!(mails[0].id, mails[1].id);

    // The watch started on the killed agent and continued on another. It must have every event once, in order.
    let all = list_events(&fleet);
    // On a slow machine the watch may see an event before its commit, without a number.
    let tail = |text: &str| -> Vec<String> {
        let events = text.lines().skip(1).filter_map(|line| line.split_once("Z  "));
        events.map(|(_, event)| event.trim_end_matches(" (not committed)").to_owned()).collect()
    };
    eventually("the watch has every event", Duration::from_secs(30), || {
        let seen = watch.output();
        let from = all.find(seen.lines().next()?)?;
        (tail(&seen) == tail(&all[from..])).then_some(())
    });
}

#[test]
fn only_the_mail_in_flight_is_resent_after_the_leader_dies() {
    let mut fleet = fleet_with_long_lease();
    wait_for_event(&fleet, "lvs-1 holds the VIPs");
    let tls = fleet.ca.issue_node(&fleet.lab.directory("mail"), "mail");
    let server = MailServer::start(&fleet.lab, fleet.client(), Some(&tls));
    let password = fleet.lab.directory("secrets").join("mail");
    std::fs::write(&password, "secret\n").expect("the lab's directory is writable");
    server.withhold_acks(true);
    let login =
        format!(", tls: starttls, verify: false, user: lvs, password_file: {}", password.display());
    fleet.apply(&rack_document(&login));
    let first = server.wait_for_mails(1);
    assert!(first[0].encrypted);
    fleet.kill(LVS_1.0);
    fleet.wait_until_held_by(LVS_2.0);
    server.withhold_acks(false);
    let mails = eventually("the mail again", Duration::from_secs(60), || {
        Some(server.mails()).filter(|mails| mails.len() > 1)
    });
    let ids: Vec<&str> = mails.iter().map(|mail| mail.id.as_str()).collect();
    assert_eq!(ids, [first[0].id.as_str(); 2], "{mails:#?}");
    let event_list =
        |text: &str| text.split_once("What happened:").map(|(_, event_list)| event_list.to_owned());
    assert_eq!(event_list(&mails[0].text), event_list(&mails[1].text));
}
