//! Events, and the mail about them, at a real SMTP server.

use std::net::TcpListener;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::peers::MailServer;
use lvsmesh_tests::{Fleet, eventually};

/// A rack of real servers: so many ports of one machine, which answer until this is dropped.
fn rack(fleet: &Fleet) -> Vec<TcpListener> {
    let listen = |port| TcpListener::bind((RS_1.1, port)).expect("the port is free");
    fleet.lab.node(RS_1.0).namespace.run_inside(|| (9001..=9100).map(listen).collect())
}

/// The rack is in the document; `mail`: more about the server on the client's machine.
fn document(mail: &str) -> Document {
    let server = |port| format!("{{ address: {}, port: {port} }}", RS_1.1);
    let servers = (9001..=9100).map(server).collect::<Vec<_>>().join(", ");
    Document {
        extra_fleet_keys: format!(
            ", notifications: {{ mail: {{ to: [ops@lab.test, night@lab.test], from: lvs@lab.test, server: \"192.168.3.10:25\"{mail} }} }}"
        ),
        pools_and_services: format!(
            "pools: [{{ name: rack, real_servers: [{servers}], check: {{ kind: tcp, interval: 1s, timeout: 1s, retries: 0 }} }}]\n"
        ),
        ..Document::vip_only()
    }
}

/// The fleet's events, as lvsctl lists them.
fn events(fleet: &Fleet) -> String {
    fleet.ctl.run(&["events", "-n", "0"]).out
}

fn happens(fleet: &Fleet, what: &str) {
    eventually(what, Duration::from_secs(30), || events(fleet).contains(what).then_some(()));
}

/// Its VIPs stay where they are on a busy machine, too: each move would be in a mail.
fn steady_fleet() -> Fleet {
    Fleet::start_on(reference_lab(), &Options { profile: "wan".into(), ..Options::default() })
}

#[test]
fn a_failed_rack_and_a_failed_director_are_one_mail_each() {
    let mut fleet = steady_fleet();
    let rack = rack(&fleet);
    happens(&fleet, "lvs-1 holds the VIPs");
    fleet.apply(&document(""));
    fleet.wait_until_held_by(LVS_1.0);
    let watch = fleet.ctl.start(&["events", "-w"]);
    drop(rack);
    happens(&fleet, "real server 192.168.3.3:9100 of pool rack is down");

    // There is no mail server yet. Nothing else waits for it.
    fleet.wait_for_status("the status says that mail fails", Duration::from_secs(60), |status| {
        status
            .warnings
            .iter()
            .any(|line| line.contains("`fleet.notifications`: cannot deliver to mail"))
    });
    let place = format!("{}:9001", RS_1.1);
    let _drained = fleet.ctl.run(&["drain", &place, "-m", "looking"]).expect_success();
    happens(&fleet, &format!("real server {place} is drained by operator/ops: looking"));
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

    // It was asked first, and went on with another agent: every event once, in order.
    let all = events(&fleet);
    let tail = |text: &str| -> Vec<String> { text.lines().skip(1).map(str::to_owned).collect() };
    eventually("the watch has every event", Duration::from_secs(30), || {
        let seen = watch.output();
        let from = all.find(seen.lines().next()?)?;
        (tail(&seen) == tail(&all[from..])).then_some(())
    });
}

#[test]
fn a_leader_that_dies_while_it_sends_has_that_mail_repeated_and_no_other() {
    let mut fleet = steady_fleet();
    happens(&fleet, "lvs-1 holds the VIPs");
    let tls = fleet.ca.issue_node(&fleet.lab.directory("mail"), "mail");
    let server = MailServer::start(&fleet.lab, fleet.client(), Some(&tls));
    let password = fleet.lab.directory("secrets").join("mail");
    std::fs::write(&password, "secret\n").expect("the lab's directory is writable");
    server.withhold_acks(true);
    let login =
        format!(", tls: starttls, verify: false, user: lvs, password_file: {}", password.display());
    fleet.apply(&document(&login));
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
    let told = |text: &str| text.split_once("What happened:").map(|(_, told)| told.to_owned());
    assert_eq!(told(&mails[0].text), told(&mails[1].text));
}
