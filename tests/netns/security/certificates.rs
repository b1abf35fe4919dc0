//! Certificate expiry and renewal, and the limited permissions of a node's certificate.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pki::CertificateFiles;
use lvsmesh_tests::{Fleet, eventually};
use nix::sys::signal::Signal;

/// Returns the certificate files that the test CA issued to the node `name` when the fleet was created.
fn certificate_files(fleet: &Fleet, name: &str) -> CertificateFiles {
    let directory = fleet.lab.directory(name);
    let file = |suffix: &str| directory.join(format!("{name}{suffix}.pem"));
    CertificateFiles { ca: file("-ca"), cert: file(""), key: file("-key") }
}

fn epoch(fleet: &Fleet) -> Option<u64> {
    fleet.ctl.status()?.vips.first().map(|vip| vip.epoch)
}

#[test]
fn holder_reloads_certificates_and_log_level_without_losing_the_vip() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let before = epoch(&fleet);
    let (holder, directory) = (fleet.agent(LVS_1.0), fleet.lab.directory(LVS_1.0));

    let _expiring =
        fleet.ca.issue_node_with_lifetime(&directory, LVS_1.0, Duration::from_hours(100));
    fleet.wait_for_status(
        "the status says when the certificate ends",
        Duration::from_secs(40),
        |status| status.all_warnings().contains("tls.cert expires in 4 days"),
    );

    let text = std::fs::read_to_string(holder.config_path()).unwrap();
    let changed = text.replace("log = \"info\"", "log = \"debug\"");
    std::fs::write(holder.config_path(), &changed).unwrap();
    let _renewed = fleet.ca.issue_node(&directory, LVS_1.0);
    holder.process().signal(Signal::SIGHUP);
    eventually("SIGHUP is obeyed", Duration::from_secs(20), || {
        let log = holder.read_log();
        (log.contains("telemetry.log reloaded")
            && log.matches("certificates reloaded").count() == 2)
            .then_some(())
    });
    fleet.wait_for_status("nothing ends any more", Duration::from_secs(20), |status| {
        !status.all_warnings().contains("tls.cert")
    });
    assert!(holder.is_running());
    assert_eq!(
        (fleet.wait_for_holder(), epoch(&fleet)),
        (LVS_1.0.to_owned(), before),
        "{VIP} never moved"
    );
}

#[test]
fn node_certificate_grants_only_read_access_and_only_while_node_is_a_member() {
    let fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let node = Lvsctl { identity: Some(certificate_files(&fleet, RS_1.0)), ..fleet.ctl.clone() };
    let other = Document { advert_interval: "2s", ..Document::vip_only() };

    eventually("a member may look", Duration::from_secs(20), || {
        (node.run(&["status"]).code == 0).then_some(())
    });
    let refused = node.apply(&other.to_yaml(), &[]);
    assert_ne!(refused.code, 0, "{}", refused.out);
    assert!(refused.err.contains("restricted to operators"), "{}", refused.err);
    // An agent on a real server still forwards an operator's request.
    let via_real_server =
        Lvsctl { endpoints: vec![format!("{}:7400", RS_1.1)], ..fleet.ctl.clone() };
    assert_eq!(via_real_server.apply(&other.to_yaml(), &[]).code, 0);

    let _removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    let endpoints_for = |endpoint: &str| vec![format!("{endpoint}:7400")];
    for director in [LVS_1, LVS_2] {
        let node = Lvsctl { endpoints: endpoints_for(&director.1.to_string()), ..node.clone() };
        let refused = node.run(&["get"]);
        assert_ne!(refused.code, 0, "{}", refused.out);
        assert!(refused.err.contains("is not a fleet member"), "{}", refused.err);
    }
}

#[test]
fn expired_certificate_from_a_file_forbids_a_stop_and_is_named_after_a_restart() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let remote = fleet.ctl_via(LVS_1.0);
    let endpoints = vec![fleet.agent(LVS_2.0).socket_endpoint()];
    let local = Lvsctl { endpoints, identity: None, ..remote.clone() };
    let wait_for = |ctl: &Lvsctl, command: &[&str], text: &str| {
        eventually(text, Duration::from_secs(40), || {
            Some(ctl.run(command)).filter(|it| it.out.contains(text))
        })
    };
    let directory = fleet.lab.directory(LVS_2.0);
    let _expired = fleet.ca.issue_node_with_lifetime(&directory, LVS_2.0, Duration::ZERO);
    fleet.agent(LVS_2.0).process().signal(Signal::SIGHUP);
    let refusal =
        wait_for(&local, &["node", "can-stop", LVS_2.0], "the certificate of lvs-2 has expired");
    assert_eq!(refusal.code, 3);

    // A certificate is valid throughout its last second.
    std::thread::sleep(Duration::from_secs(1));
    fleet.agent_mut(LVS_2.0).restart();
    for ctl in [&remote, &local] {
        wait_for(ctl, &["status"], "next: replace the file of tls.cert on lvs-2");
    }
}

#[test]
fn long_lived_operator_has_a_metric_and_an_expired_one_gets_the_renewal_command() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let (root, directory) = (cluster.ctl(LVS_1.0), cluster.lab.directory(LVS_1.0));
    for (name, lifetime) in [("ada", "1s"), ("prometheus", "366d")] {
        let pem = directory.join(name).display().to_string();
        let create =
            ["operator", "create", name, "--role", "viewer", "--for", lifetime, "--pem", &pem];
        let _created = root.run(&create).expect_success();
    }
    let metric = |name: &str| {
        cluster.metric(
            LVS_1.0,
            &format!("lvsmesh_operator_certificate_expiring{{operator=\"{name}\"}}"),
        )
    };
    eventually("the metric is 0", Duration::from_secs(20), || {
        metric("prometheus").filter(|it| *it == 0)
    });
    assert_eq!(metric("ada"), None);

    let [ca, cert, key] = ["ca", "cert", "key"].map(|it| directory.join(format!("ada/{it}.pem")));
    let endpoints = vec![format!("{}:7400", cluster.agent_address(LVS_1.0))];
    let ada = Lvsctl { endpoints, identity: Some(CertificateFiles { ca, cert, key }), ..root };
    let error = eventually("the hint has the date", Duration::from_secs(20), || {
        Some(ada.run(&["status"]).err).filter(|it| it.contains("your certificate expired at 20"))
    });
    assert!(error.contains("`lvsctl operator create ada --role viewer`"), "{error}");
}
