//! The holder's IPVS table follows its health checks while the log cannot commit, and a real server keeps its traffic
//! while it joins the fleet.

use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, RS_2, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pages::{WebServer, fetch_server_name};
use lvsmesh_tests::peers::MailServer;
use lvsmesh_tests::reference::{HTTP_SERVICE, http_timeout};
use lvsmesh_tests::{Lab, eventually};

/// Starts a pair with `no_quorum: auto` and two agentless real servers. The mail server runs on the client machine.
fn start_pair_with_mail() -> (Cluster, [WebServer; 2], MailServer) {
    Lab::require_ipvs();
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let mail = MailServer::start(&cluster.lab, cluster.lab.node(CLIENT.0), None);
    let pages = [RS_1.0, RS_2.0].map(|name| {
        let suppress_arp =
            "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
        cluster.lab.run_on(name, &format!("{suppress_arp}; ip address add {VIP}/32 dev lo"));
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
    wait_until_served_by(&cluster, &[RS_1.0, RS_2.0]);
    (cluster, pages, mail)
}

/// Returns the servers that answer six consecutive requests, or `None` if a request fails.
fn responding_servers(cluster: &Cluster) -> Option<BTreeSet<String>> {
    cluster.lab.node(CLIENT.0).namespace.run_inside(|| {
        (0..6).map(|_| fetch_server_name(HTTP_SERVICE, http_timeout()).ok()).collect()
    })
}

fn wait_until_served_by(cluster: &Cluster, names: &[&str]) {
    eventually(&format!("{names:?} answer every request"), Duration::from_secs(30), || {
        responding_servers(cluster).filter(|responses| {
            responses.len() == names.len()
                && names.iter().all(|name| responses.iter().any(|page| page.contains(name)))
        })
    });
}

/// Stops and restarts the second real server, and checks the traffic and the mail. Calls `while_down` while the server
/// is out of the table.
fn assert_table_follows_checks(
    cluster: &Cluster,
    mail: &MailServer,
    second: WebServer,
    while_down: impl FnOnce(),
) -> WebServer {
    let down_message = format!("{}:80 of pool web is down", RS_2.1);
    let down_mail_count =
        || mail.mails().iter().filter(|mail| mail.text.contains(&down_message)).count();
    drop(second);
    wait_until_served_by(cluster, &[RS_1.0]);
    while_down();
    eventually("a mail arrives", Duration::from_secs(60), || (down_mail_count() > 0).then_some(()));
    let second = WebServer::start(cluster.lab.node(RS_2.0), 80);
    wait_until_served_by(cluster, &[RS_1.0, RS_2.0]);
    assert_eq!(down_mail_count(), 1);
    second
}

fn wait_for_local_health_result(cluster: &Cluster, holder: &str) {
    cluster.wait_for_status(holder, "the status has the local result", |status| {
        status.services[0].ready == 1 && status.all_warnings().contains("apply only on this node")
    });
}

#[test]
fn sole_surviving_director_removes_and_restores_a_failed_server() {
    let (mut cluster, [_first, second], mail) = start_pair_with_mail();
    cluster.power_off(LVS_1.0);
    wait_until_served_by(&cluster, &[RS_1.0, RS_2.0]);
    let _second = assert_table_follows_checks(&cluster, &mail, second, || {
        wait_for_local_health_result(&cluster, LVS_2.0);
    });
    let _drained = cluster.ctl(LVS_2.0).run(&["drain", "192.168.3.3"]).expect_success();
    wait_until_served_by(&cluster, &[RS_2.0]);
}

#[test]
fn holder_with_frozen_disk_removes_and_restores_a_failed_server() {
    let (mut cluster, [_first, second], mail) = start_pair_with_mail();
    cluster.delay_disk_syncs(LVS_1.0, Duration::from_secs(3600));
    let _second = assert_table_follows_checks(&cluster, &mail, second, || {
        wait_for_local_health_result(&cluster, LVS_1.0);
    });
}

#[test]
fn holder_removes_and_restores_a_failed_server_when_all_disks_are_full() {
    let (mut cluster, [_first, second], mail) = start_pair_with_mail();
    for name in [LVS_2.0, LVS_1.0] {
        cluster.fill_disk(name, 16 << 10);
    }
    cluster.converge_on_first_director();
    let _second = assert_table_follows_checks(&cluster, &mail, second, || ());
}

#[test]
fn agentless_real_server_keeps_its_traffic_while_it_joins_the_fleet() {
    let (mut cluster, _pages, _mail) = start_pair_with_mail();
    let assert_both_serve =
        |cluster: &Cluster| assert_eq!(responding_servers(cluster).map(|all| all.len()), Some(2));
    cluster.run_join_command(RS_2.0);
    assert_both_serve(&cluster);
    cluster.start(RS_2.0);
    cluster.wait_for_status(LVS_1.0, "its agent has reported", |_| {
        assert_both_serve(&cluster);
        cluster.ctl(LVS_1.0).run(&["explain", "web", RS_2.0]).out.contains("rs-2 is ready")
    });
    assert_both_serve(&cluster);
}
