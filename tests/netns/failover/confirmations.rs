//! The holder moves as soon as the successor has confirmed a fault, and stays for faults that only look alike.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, GATEWAY, NewClients, Software, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, VIP};
use lvsmesh_tests::process::Process;
use lvsmesh_tests::timing::{self, assert_no_fault_for, eventually};

const HOLDER: &str = LVS_1.0;
const STANDBY: &str = LVS_2.0;
/// Longer than three unanswered rounds of probes and the wait for a shared fault.
const SLOW_DETECTION: Duration = Duration::from_secs(4);
/// Shorter than that.
const SHORT_CUT: Duration = Duration::from_millis(1500);

fn start_clients(cluster: &Cluster) -> NewClients {
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(HOLDER);
    clients
}

fn assert_holder_stays(clients: &NewClients, context: &str) {
    assert_no_fault_for(context, SLOW_DETECTION, || {
        clients.last_responder().filter(|by| by != HOLDER)
    });
    clients.wait_until_served_by(HOLDER);
}

/// Without a confirmation, the holder would wait for an hour.
#[test]
fn failed_item_moves_the_vip_once_the_standby_has_checked_its_own() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let file = |name: &str, file: &str| cluster.lab.directory(name).join(file);
    for name in DIRECTORS {
        let (app, runs) = (file(name, "app"), file(name, "runs"));
        let script = format!("['/bin/sh', '-c', 'echo >>{}']", runs.display());
        // The standby's own results and its `fall` would show a shared fault too late.
        let timing =
            if name == HOLDER { "interval = '100ms'" } else { "interval = '1h', fall = 100" };
        cluster.set_tracked_app_health(name, true);
        cluster.agents[name].append_config(&format!(
            "[track]\ninterval = '1h'\nuser = 'root'\ncommands.count = {script}\nfile.app = {{ path = {app:?}, {timing} }}\n"
        ));
        cluster.agents[name].run_subcommand_ok(&["reload"]);
    }
    let clients = start_clients(&cluster);
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "");

    cluster.set_tracked_app_health(HOLDER, false);
    clients.wait_until_served_by(STANDBY);
    assert_eq!(
        std::fs::read_to_string(file(STANDBY, "runs")).unwrap(),
        "\n",
        "a script keeps to its interval"
    );
    cluster.set_tracked_app_health(HOLDER, true);
    cluster.converge_on_first_director();

    cluster.set_tracked_app_health(STANDBY, false);
    cluster.set_tracked_app_health(HOLDER, false);
    clients.wait_until_served_by(HOLDER);
    assert_holder_stays(&clients, "the item fails on both");
}

/// Cuts the holder off for too short a time for the unconfirmed path, until that has moved the VIP.
fn assert_short_cut_moves_the_vip(cluster: &Cluster, clients: &NewClients) {
    eventually("a short cut moves the VIP", Duration::from_secs(30), || {
        sleep(SHORT_CUT);
        let cut_at = Instant::now();
        cluster.lab.cut_off(HOLDER);
        sleep(SHORT_CUT.saturating_sub(cut_at.elapsed()));
        let responder = clients.last_responder();
        cluster.lab.reconnect(HOLDER);
        responder.filter(|by| by == STANDBY)
    });
}

#[test]
fn slow_gateway_and_shared_cut_move_nothing_but_a_cut_holder_is_left_at_once() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let clients = start_clients(&cluster);
    let set_arp_ignore = |value: u8| {
        cluster
            .lab
            .run_on(GATEWAY.0, &format!("echo {value} >/proc/sys/net/ipv4/conf/all/arp_ignore"));
    };
    for (delay, every) in [("0.3", "1"), ("0", "3")] {
        let log = cluster.lab.directory(GATEWAY.0).join(format!("every-{every}.log"));
        let mut command = Command::new("python3");
        command.args(["-c", include_str!("slow_gateway.py"), &GATEWAY.1.to_string(), delay, every]);
        let _gateway =
            Process::start(&cluster.lab.node(GATEWAY.0).namespace, "gateway", &mut command, &log)
                .unwrap();
        eventually("it listens", Duration::from_secs(20), || {
            std::fs::read_to_string(&log).ok().filter(|it| it == "listening\n")
        });
        set_arp_ignore(8);
        assert_holder_stays(&clients, "the gateway is slow");
        set_arp_ignore(0);
    }
    // A failed switch. The holder is the last to lose its network, and the first to get it back.
    [STANDBY, HOLDER].iter().for_each(|name| cluster.lab.cut_off(name));
    sleep(SHORT_CUT);
    [HOLDER, STANDBY].iter().for_each(|name| cluster.lab.reconnect(name));
    clients.wait_until_served_by(HOLDER);
    assert_holder_stays(&clients, "both were cut off");
    assert_short_cut_moves_the_vip(&cluster, &clients);
}

#[test]
fn without_a_gateway_a_third_member_shows_who_is_cut_off() {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), timing::profile());
    DIRECTORS.iter().for_each(|name| cluster.lab.run_on(name, "ip route del default"));
    cluster.boot(Topology::WithWitness);
    let clients = start_clients(&cluster);
    // The second network has only the directors.
    cluster.lab.run_on_switch(&format!("ip link set eth2-{HOLDER} nomaster"));
    assert_holder_stays(&clients, "nobody can tell who is cut off");
    cluster.lab.run_on_switch(&format!("ip link set eth2-{HOLDER} master br-eth2"));

    cluster.lab.cut_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
    let warning = "vips/web: no other member answers on its interface";
    cluster.wait_for_output(STANDBY, "status", 3, warning);
    cluster.wait_for_output(STANDBY, "node can-stop lvs-2", 3, "web");
}
