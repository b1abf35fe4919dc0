//! A fleet with a fault says so, goes on serving, and recovers by itself.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, RS_2};
use lvsmesh_tests::ctl::Status;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::peers::MailServer;
use lvsmesh_tests::{eventually, pace};

const BACKEND: &str = "192.168.3.4:80";

fn backend(cluster: &Cluster) -> TcpListener {
    cluster
        .lab
        .node(RS_2.0)
        .namespace
        .inside(|| TcpListener::bind(BACKEND))
        .expect("the port is free")
}

/// Adds a checked pool with [`BACKEND`], and mail to the client's machine.
fn apply_pool(cluster: &Cluster) {
    let mut document = cluster.document();
    document.fleet += &format!(
        ", notifications: {{ mail: {{ to: [ops@lab.test], from: lvs@lab.test, server: '{}:25' }} }}",
        CLIENT.1
    );
    let check = "{ kind: tcp, interval: 500ms, timeout: 2s, retries: 0 }";
    let rest = format!(
        "pools: [{{ name: web, real_servers: [{{ address: {}, port: 80 }}], check: {check} }}]\n",
        RS_2.1
    );
    let _applied =
        cluster.ctl(LVS_1.0).apply(&Document { rest, ..document }.yaml(), &[]).succeeded();
    cluster.settle();
}

fn warns(text: &str) -> impl Fn(&Status) -> bool {
    move |status| status.warnings.iter().any(|line| line.contains(text))
}

fn happens(cluster: &Cluster, name: &str, what: &str) -> String {
    eventually(what, Duration::from_secs(30), || {
        Some(cluster.ctl(name).run(&["events", "-n", "0"]).out).filter(|all| all.contains(what))
    })
}

#[test]
fn the_survivor_of_a_pair_checks_mails_and_drains_and_the_log_gets_all_of_it_later() {
    let mut cluster = Cluster::fleet("auto", false);
    let listener = backend(&cluster);
    apply_pool(&cluster);
    let server = MailServer::start(&cluster.lab, cluster.lab.node(CLIENT.0), None);
    let mails = |text: &str| server.mails().iter().filter(|mail| mail.text.contains(text)).count();
    let mailed =
        |text: &str| eventually(text, Duration::from_secs(90), || (mails(text) > 0).then_some(()));

    cluster.power_off(LVS_1.0);
    cluster.until(LVS_2.0, "it serves without the log", warns("are local to it"));
    drop(listener);
    cluster.until(LVS_2.0, "its check counts", warns("192.168.3.4:80 of pool web is down"));
    let drained = cluster.ctl(LVS_2.0).run(&["drain", BACKEND, "-m", "repair"]);
    assert!(drained.code == 0 && drained.err.contains("local to the holder lvs-2"), "{drained:?}");
    let (moved, down) = ("moved from lvs-1 to lvs-2", "192.168.3.4:80 of pool web is down");
    mailed(moved);
    mailed(down);

    cluster.lab.at_switch("ip link set eth1-lvs-1 up; ip link set eth2-lvs-1 up");
    cluster.lab.plug(LVS_1.0);
    cluster.start(LVS_1.0);
    let events = happens(&cluster, LVS_1.0, "is drained by local/lvs-2: repair");
    assert!(events.contains(moved) && events.matches(down).count() == 1, "{events}");
    assert!(!events.contains("of pool web is up"), "{events}");
    cluster.until(LVS_1.0, "nothing is local", |status| status.quorum && !warns("local")(status));
    mailed("lvs-1 answers again");
    assert_eq!((mails(moved), mails(down)), (1, 1));
}

#[test]
fn a_holder_with_a_frozen_disk_hands_over_only_if_another_can_be_elected() {
    let mut cluster = Cluster::fleet("strict", true);
    let _capture = cluster.lab.capture();
    let listener = backend(&cluster);
    apply_pool(&cluster);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    cluster.stop(RS_1.0);
    cluster.slow_disk(LVS_1.0, Duration::from_secs(600));
    drop(listener);
    cluster.until(
        LVS_2.0,
        "the standby shows the holder's result",
        warns("192.168.3.4:80 of pool web is down"),
    );
    let drained = cluster.ctl(LVS_2.0).run(&["drain", BACKEND]);
    assert!(drained.code == 0 && drained.err.contains("local to the holder lvs-1"), "{drained:?}");
    pace::throughout("the VIP stays", Duration::from_secs(2), || {
        clients.served_by().filter(|by| by != LVS_1.0)
    });
    clients.await_answer_of(LVS_1.0);

    cluster.start(RS_1.0);
    clients.await_answer_of(LVS_2.0);
    happens(&cluster, LVS_2.0, "is drained by local/lvs-2");
    cluster.thaw();
    cluster.until(LVS_1.0, "the old holder has caught up", |status| {
        status.leader == LVS_2.0 && !warns("log")(status)
    });
}

#[test]
fn logs_that_fail_everywhere_keep_the_vip_up_and_recover_when_there_is_room() {
    let mut cluster = Cluster::fleet("strict", true);
    // Too small for the reserve.
    for name in [RS_1.0, LVS_2.0, LVS_1.0] {
        cluster.fill_disk(name, 4 << 10);
    }
    cluster.disks.values().for_each(|disk| disk.resize(5 << 10));
    cluster.settle();
    cluster.disks.values().for_each(|disk| disk.fill());
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    let servers: Vec<String> =
        (1..=9000).map(|port| format!("{{ address: 10.9.0.1, port: {port} }}")).collect();
    let rest = format!("pools: [{{ name: bulk, real_servers: [{}] }}]\n", servers.join(", "));
    let bulky = Document { rest, ..cluster.document() }.yaml();
    assert_ne!(cluster.ctl(LVS_1.0).apply(&bulky, &["--timeout", "3s"]).code, 0);
    cluster.until(LVS_2.0, "the status says why", warns("No space left on device"));
    // The VIP may move to the standby, whose log fails in turn.
    std::thread::sleep(Duration::from_secs(3));
    eventually("the VIP is served", Duration::from_secs(5), || clients.served_by());

    cluster.disks.values().for_each(|disk| disk.resize(64 << 10));
    cluster.until(LVS_2.0, "all have recovered", |status| status.quorum && !warns("log")(status));
    cluster.settle();
    cluster.power_off(LVS_1.0);
    clients.await_answer_of(LVS_2.0);
}

#[test]
fn a_director_that_is_cut_off_is_named_and_refused_and_a_dead_network_is_an_outage() {
    let cluster = Cluster::fleet("strict", true);
    cluster.lab.cut(LVS_2.0);
    cluster.until(
        LVS_1.0,
        "the order has a reason",
        warns("director lvs-2 ranks below lvs-1: vips/web: neither the gateway"),
    );
    cluster.until(
        LVS_1.0,
        "the adverts are missed",
        warns("lvs-2 hears no VRRP adverts from lvs-1"),
    );
    let refused = cluster.ctl(LVS_1.0).run(&["failover", "--to", LVS_2.0]);
    assert!(refused.code != 0 && refused.err.contains("neither the gateway"), "{refused:?}");
    cluster.lab.restore(LVS_2.0);
    cluster.until(LVS_1.0, "all is well", |status| status.warnings.is_empty());

    let ports = |state: &str| {
        DIRECTORS
            .iter()
            .for_each(|name| cluster.lab.at_switch(&format!("ip link set eth2-{name} {state}")));
    };
    ports("down");
    cluster.until(
        LVS_1.0,
        "the group is named",
        warns("VIP group second is not served by its holder lvs-1"),
    );
    assert_eq!(cluster.ctl(LVS_1.0).run(&["status"]).code, 3);
    ports("up");
    cluster.until(LVS_1.0, "all is well again", |status| status.warnings.is_empty());
}

#[test]
fn a_stopped_director_of_a_strict_pair_gets_its_vote_back() {
    let mut cluster = Cluster::fleet("strict", false);
    cluster.stop(LVS_1.0);
    let status =
        cluster.until(LVS_2.0, "the status says so", warns("director lvs-1 has no vote while"));
    assert!(status.quorum);
    cluster.start(LVS_1.0);
    cluster.settle();
}

#[test]
fn a_node_restored_from_an_older_image_refuses_to_vote_until_it_has_joined_again() {
    let mut cluster = Cluster::fleet("strict", true);
    let data = cluster.agents[LVS_2.0].data();
    let image = data.with_extension("image");
    cluster.stop(LVS_2.0);
    assert!(Command::new("cp").arg("-a").args([&data, &image]).status().unwrap().success());
    cluster.start(LVS_2.0);
    apply_pool(&cluster);
    cluster.stop(LVS_2.0);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&image, &data).unwrap();

    // The second time no leader has to tell it.
    for leader in [true, false] {
        if !leader {
            cluster.stop(LVS_1.0);
        }
        let output = cluster.agents[LVS_2.0].once(&["run"]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("error: the log") && said.contains("older image"), "{said}");
        assert!(!output.status.success() && !said.contains("panicked"), "{said}");
    }
    cluster.start(LVS_1.0);
    cluster.until(LVS_1.0, "there is a leader", |status| status.quorum);
    cluster.agents[LVS_2.0].succeed(&["leave"]);
    cluster.join(LVS_2.0);
    cluster.settle();
}
