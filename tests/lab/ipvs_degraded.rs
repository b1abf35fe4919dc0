//! The holder's table follows its health checks while the log commits nothing, and a real server that joins keeps its traffic.

use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, RS_2};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{WebServer, fetch};
use lvsmesh_tests::peers::MailServer;
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Lab, eventually};

/// A pair under `auto` in front of two real servers without agents. Mail goes to the client's machine.
fn pair() -> (Cluster, [WebServer; 2], MailServer) {
    Lab::require_ipvs();
    let cluster = Cluster::start_fleet("auto", false);
    let mail = MailServer::start(&cluster.lab, cluster.lab.node(CLIENT.0), None);
    let pages = [RS_1.0, RS_2.0].map(|name| {
        let quiet = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
        cluster.lab.run_on(name, &format!("{quiet}; ip address add {VIP}/32 dev lo"));
        WebServer::start(cluster.lab.node(name), 80)
    });
    let pools_and_services = Document::reference("0s")
        .pools_and_services
        .replace(&LVS_2.1.to_string(), &RS_2.1.to_string())
        .replace("wlc", "rr");
    let mut document = Document { pools_and_services, ..cluster.document() };
    document.extra_fleet_keys += &format!(
        ", notifications: {{ mail: {{ to: [ops@lab.test], from: lvs@lab.test, server: '{}:25' }} }}",
        CLIENT.1
    );
    let _applied = cluster.ctl(LVS_1.0).apply(&document.to_yaml(), &[]).expect_success();
    cluster.converge_on_first_director();
    served_by(&cluster, &[RS_1.0, RS_2.0]);
    (cluster, pages, mail)
}

/// Who answers six requests in a row; `None` if one fails.
fn servers(cluster: &Cluster) -> Option<BTreeSet<String>> {
    cluster
        .lab
        .node(CLIENT.0)
        .namespace
        .run_inside(|| (0..6).map(|_| fetch(HTTP_SERVICE, http_timeout()).ok()).collect())
}

fn served_by(cluster: &Cluster, names: &[&str]) {
    eventually(&format!("{names:?} answer every request"), Duration::from_secs(30), || {
        servers(cluster).filter(|all| {
            all.len() == names.len()
                && names.iter().all(|name| all.iter().any(|page| page.contains(name)))
        })
    });
}

/// The second real server dies and returns; `meanwhile` runs while it is out of the table.
fn follows_checks(
    cluster: &Cluster,
    mail: &MailServer,
    second: WebServer,
    meanwhile: impl FnOnce(),
) -> WebServer {
    let down = format!("{}:80 of pool web is down", RS_2.1);
    let mails = || mail.mails().iter().filter(|mail| mail.text.contains(&down)).count();
    drop(second);
    served_by(cluster, &[RS_1.0]);
    meanwhile();
    eventually("a mail arrives", Duration::from_secs(60), || (mails() > 0).then_some(()));
    let second = WebServer::start(cluster.lab.node(RS_2.0), 80);
    served_by(cluster, &[RS_1.0, RS_2.0]);
    assert_eq!(mails(), 1);
    second
}

fn shows_local_result(cluster: &Cluster, holder: &str) {
    cluster.wait_for_status(holder, "the status has the local result", |status| {
        status.services[0].ready == 1 && status.all_warnings().contains("apply only on this node")
    });
}

#[test]
fn a_lone_survivor_takes_a_dead_server_out_and_puts_it_back() {
    let (mut cluster, [_first, second], mail) = pair();
    cluster.power_off(LVS_1.0);
    served_by(&cluster, &[RS_1.0, RS_2.0]);
    let _second = follows_checks(&cluster, &mail, second, || shows_local_result(&cluster, LVS_2.0));
    let _drained = cluster.ctl(LVS_2.0).run(&["drain", "192.168.3.3"]).expect_success();
    served_by(&cluster, &[RS_2.0]);
}

#[test]
fn so_does_a_holder_whose_disk_is_frozen() {
    let (mut cluster, [_first, second], mail) = pair();
    cluster.slow_disk(LVS_1.0, Duration::from_secs(3600));
    let _second = follows_checks(&cluster, &mail, second, || shows_local_result(&cluster, LVS_1.0));
}

#[test]
fn so_does_a_holder_when_all_disks_are_full() {
    let (mut cluster, [_first, second], mail) = pair();
    for name in [LVS_2.0, LVS_1.0] {
        cluster.fill_disk(name, 16 << 10);
    }
    cluster.converge_on_first_director();
    let _second = follows_checks(&cluster, &mail, second, || ());
}

#[test]
fn a_real_server_keeps_its_traffic_while_it_joins() {
    let (mut cluster, _pages, _mail) = pair();
    let both = |cluster: &Cluster| assert_eq!(servers(cluster).map(|all| all.len()), Some(2));
    cluster.run_join_command(RS_2.0);
    both(&cluster);
    cluster.start(RS_2.0);
    cluster.wait_for_status(LVS_1.0, "its agent has reported", |_| {
        both(&cluster);
        cluster.ctl(LVS_1.0).run(&["explain", "web", RS_2.0]).out.contains("rs-2 is ready")
    });
    both(&cluster);
}
