//! What makes a real server suspect and what does not, and how that is shown. `balancing::ipvs_suspects` has the
//! clients.

use std::assert_matches;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::process::Process;
use lvsmesh_tests::suspects::{apply_service, down_calls, pool_of, start_fleet, wait_for_weights};
use nix::sys::signal::{Signal, kill};

/// Longer than the leader needs to notice a silent agent and to wait for a probe.
const SILENCE: Duration = Duration::from_secs(5);
/// Longer than a real server needs to list its listeners.
const POLL: Duration = Duration::from_secs(2);

fn real_server_events(fleet: &Fleet) -> Vec<String> {
    let events = fleet.ctl.run(&["events"]).expect_success();
    events
        .lines()
        .filter_map(|line| Some(line.split_once("real server 192.168.3.")?.1.to_owned()))
        .collect()
}

#[test]
fn closed_listener_and_dead_machine_make_a_suspect_until_they_recover() {
    let fleet = start_fleet();
    let start_server = |name: &str| WebServer::start(fleet.lab.node(name), 80);
    let (_voter, server) = (start_server(RS_1.0), start_server(RS_2.0));
    apply_service(&fleet);
    sleep(POLL);
    let earlier_calls = down_calls(&fleet);

    drop(server);
    wait_for_weights(&fleet, [1, 0]);
    let cause = "suspect: a listener closed, and the tcp check failed";
    let status = fleet.ctl.run(&["status"]).out;
    assert!(
        status.contains(&format!("192.168.3.4:80 (rs-2) gets no new connections: it is {cause}")),
        "{status}"
    );
    let json = fleet.ctl.run(&["status", "-o", "json"]).out;
    assert!(json.contains("\"suspect\"") && json.contains("real-servers-suspect"), "{json}");
    assert!(fleet.ctl.run(&["explain", "web"]).out.contains(cause));
    let metric = "lvsmesh_real_server_suspect{pool=\"web\",real_server=\"192.168.3.4:80\"} 1";
    eventually("the metric is set", POLL, || fleet.metrics(LVS_1.0).contains(metric).then_some(()));
    let _server = start_server(RS_2.0);
    wait_for_weights(&fleet, [1, 1]);

    fleet.lab.cut_off(RS_2.0);
    wait_for_weights(&fleet, [1, 0]);
    fleet.lab.reconnect(RS_2.0);
    wait_for_weights(&fleet, [1, 1]);
    let events = real_server_events(&fleet);
    let cleared = "4:80 of pool web is no longer suspect";
    assert_matches!(&events[..], [crashed, first, dead, second]
            if crashed.contains(cause) && dead.contains("its agent went silent") && [first, second] == [cleared; 2],
        "{events:#?}");
    assert_eq!(down_calls(&fleet), earlier_calls);
    assert!(
        !fleet
            .metrics(LVS_2.0)
            .contains("lvsmesh_real_server_up{pool=\"web\",real_server=\"192.168.3.4:80\"} 0")
    );
}

fn wait_until_reachable(fleet: &Fleet) {
    fleet.wait_for_status("every node is reachable", Duration::from_secs(40), |status| {
        status.nodes.iter().all(|node| node.reachable)
    });
}

/// Starts a proxy that has the published port of `rs-2`, and the server to which DNAT takes that port's packets.
fn start_container(fleet: &Fleet) -> [WebServer; 2] {
    let chain = "chain prerouting { type nat hook prerouting priority dstnat; tcp dport 80 redirect to :8080; }";
    fleet.lab.run_on(RS_2.0, &format!("echo 'table ip lab {{ {chain}; }}' | nft -f -"));
    [80, 8080].map(|port| WebServer::start(fleet.lab.node(RS_2.0), port))
}

fn start_nginx(fleet: &Fleet) -> Process {
    let directory = fleet.lab.directory(RS_1.0);
    let path = directory.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {path};"));
    let http =
        format!("access_log off; {} server {{ listen 80; return 200; }}", temporary.concat());
    let config = format!(
        "daemon off; user root; pid {path}/nginx.pid; error_log stderr notice; events {{ }} http {{ {http} }}"
    );
    std::fs::write(directory.join("nginx.conf"), config).expect("the directory is writable");
    let mut command = Command::new("nginx");
    command.args(["-e", "stderr", "-c"]).arg(directory.join("nginx.conf"));
    Process::start(
        &fleet.lab.node(RS_1.0).namespace,
        "nginx",
        &mut command,
        &directory.join("nginx.log"),
    )
    .expect("nginx is installed")
}

#[test]
fn hint_about_a_server_that_answers_changes_nothing() {
    let mut fleet = start_fleet();
    let nginx = start_nginx(&fleet);
    let [proxy, _container] = start_container(&fleet);
    apply_service(&fleet);
    sleep(POLL);
    let earlier_calls = down_calls(&fleet);

    drop(proxy);
    kill(nginx.pid(), Signal::SIGHUP).unwrap();
    sleep(POLL);
    fleet.agent_mut(RS_2.0).stop_with(Signal::SIGTERM);
    sleep(SILENCE);
    fleet.agent_mut(RS_2.0).start();
    wait_until_reachable(&fleet);
    fleet.lab.run_on_switch("ip link set mgmt0-rs-2 down");
    sleep(SILENCE);
    fleet.lab.run_on_switch("ip link set mgmt0-rs-2 up");
    wait_until_reachable(&fleet);

    let log = std::fs::read_to_string(fleet.lab.directory(RS_1.0).join("nginx.log")).unwrap();
    assert!(log.contains("reconfiguring"), "{log}");
    assert_eq!((real_server_events(&fleet), down_calls(&fleet)), (Vec::new(), earlier_calls));
}

#[test]
fn with_a_named_set_one_director_that_fails_makes_no_suspect() {
    let fleet = start_fleet();
    let _other = WebServer::start(fleet.lab.node(RS_1.0), 80);
    let [proxy, container] = start_container(&fleet);
    apply_service(&fleet);
    for command in ["fleet set no_quorum=auto", "vip set web failover_set=web"] {
        let _changed = fleet.ctl.run(&command.split(' ').collect::<Vec<_>>()).expect_success();
    }
    sleep(POLL);
    let leader = fleet
        .wait_for_status("there is a leader", SILENCE, |status| !status.leader.is_empty())
        .leader;
    fleet.lab.run_on(&leader, &format!("ip route add unreachable {}", RS_2.1));
    drop(proxy);
    sleep(SILENCE);
    assert_eq!(real_server_events(&fleet), [""; 0]);

    let proxy = WebServer::start(fleet.lab.node(RS_2.0), 80);
    sleep(POLL);
    drop((container, proxy));
    wait_for_weights(&fleet, [1, 0]);
}

#[test]
fn survivor_of_a_pair_suspects_its_dead_peer_without_a_quorum() {
    const BOTH: &[&str] = &["director", "realserver"];
    let options = Options { voters: &[(LVS_1.0, BOTH), (LVS_2.0, BOTH)], ..Options::default() };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    let _servers = [LVS_1.0, LVS_2.0].map(|name| WebServer::start(fleet.lab.node(name), 80));
    // Without a service, the directors can hold the VIP on a kernel without IPVS.
    let pools_and_services = pool_of(LVS_1.1, LVS_2.1);
    fleet.apply(&Document {
        pools_and_services,
        extra_fleet_keys: ", no_quorum: auto".to_owned(),
        ..Document::vip_only()
    });
    fleet.wait_until_held_by(LVS_1.0);
    sleep(POLL);
    fleet.lab.cut_off(LVS_2.0);
    fleet.kill(LVS_2.0);
    eventually("the holder serves without its peer", Duration::from_secs(40), || {
        let status = fleet.ctl_via(LVS_1.0).run(&["status", "-o", "json"]).out;
        status.contains("192.168.3.102:80 of pool web is suspect").then_some(())
    });
}
