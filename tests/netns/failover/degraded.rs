//! A degraded fleet reports the fault, keeps serving, and recovers without intervention.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, RS_2, Software, Topology};
use lvsmesh_tests::ctl::Status;
use lvsmesh_tests::disk::SmallDisk;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::peers::MailServer;
use lvsmesh_tests::{eventually, timing};

const BACKEND: &str = "192.168.3.4:80";

fn start_backend(cluster: &Cluster) -> TcpListener {
    cluster
        .lab
        .node(RS_2.0)
        .namespace
        .run_inside(|| TcpListener::bind(BACKEND))
        .expect("the port is free")
}

/// Adds a health-checked pool with [`BACKEND`], and mail notifications to the client's machine.
fn apply_pool(cluster: &Cluster) {
    let mut document = cluster.document();
    document.extra_fleet_keys += &format!(
        ", notifications: {{ mail: {{ to: [ops@lab.test], from: lvs@lab.test, server: '{}:25' }} }}",
        CLIENT.1
    );
    let check = "{ kind: tcp, interval: 500ms, timeout: 2s, retries: 0 }";
    let pools_and_services = format!(
        "pools: [{{ name: web, real_servers: [{{ address: {}, port: 80 }}], check: {check} }}]\n",
        RS_2.1
    );
    let _applied = cluster
        .ctl(LVS_1.0)
        .apply(&Document { pools_and_services, ..document }.to_yaml(), &[])
        .expect_success();
    cluster.converge_on_first_director();
}

fn has_warning(text: &str) -> impl Fn(&Status) -> bool {
    move |status| status.warnings.iter().any(|line| line.contains(text))
}

fn wait_for_event(cluster: &Cluster, name: &str, text: &str) -> String {
    eventually(text, Duration::from_secs(30), || {
        Some(cluster.ctl(name).run(&["events", "-n", "0"]).out).filter(|all| all.contains(text))
    })
}

#[test]
fn health_results_and_drains_apply_locally_without_quorum_and_commit_when_it_returns() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let listener = start_backend(&cluster);
    apply_pool(&cluster);
    let server = MailServer::start(&cluster.lab, cluster.lab.node(CLIENT.0), None);
    let count_mails =
        |text: &str| server.mails().iter().filter(|mail| mail.text.contains(text)).count();
    let wait_for_mail = |text: &str| {
        eventually(text, Duration::from_secs(90), || (count_mails(text) > 0).then_some(()));
    };

    cluster.power_off(LVS_1.0);
    cluster.wait_for_status(
        LVS_2.0,
        "it serves without the log",
        has_warning("apply only on this node"),
    );
    drop(listener);
    cluster.wait_for_status(
        LVS_2.0,
        "its check counts",
        has_warning("192.168.3.4:80 of pool web is down"),
    );
    let drained = cluster.ctl(LVS_2.0).run(&["drain", BACKEND, "-m", "repair"]);
    assert!(
        drained.code == 0 && drained.err.contains("applies only on the holder lvs-2"),
        "{drained:?}"
    );
    let (moved, down) = ("moved from lvs-1 to lvs-2", "192.168.3.4:80 of pool web is down");
    wait_for_mail(moved);
    wait_for_mail(down);

    cluster.power_on(LVS_1.0);
    cluster.start(LVS_1.0);
    let events = wait_for_event(&cluster, LVS_1.0, "is drained by local/lvs-2: repair");
    assert!(events.contains(moved) && events.matches(down).count() == 1, "{events}");
    assert!(!events.contains("of pool web is up"), "{events}");
    cluster.wait_for_status(LVS_1.0, "nothing is local", |status| {
        status.quorum && !has_warning("local")(status)
    });
    wait_for_mail("lvs-1 is reachable again");
    assert_eq!((count_mails(moved), count_mails(down)), (1, 1));
}

#[test]
fn a_holder_with_a_frozen_disk_hands_over_only_if_another_can_be_elected() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let _capture = cluster.lab.start_capture();
    let listener = start_backend(&cluster);
    apply_pool(&cluster);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    cluster.stop(RS_1.0);
    cluster.delay_disk_syncs(LVS_1.0, Duration::from_secs(600));
    drop(listener);
    cluster.wait_for_status(
        LVS_2.0,
        "the standby shows the holder's result",
        has_warning("192.168.3.4:80 of pool web is down"),
    );
    let drained = cluster.ctl(LVS_2.0).run(&["drain", BACKEND]);
    assert!(
        drained.code == 0 && drained.err.contains("applies only on the holder lvs-1"),
        "{drained:?}"
    );
    // Long enough for the standby to find the backend down too, a result that is not in the log.
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(12), || {
        clients.last_responder().filter(|by| by != LVS_1.0)
    });
    let status = cluster.ctl(LVS_2.0).run(&["status"]).out;
    assert!(!status.contains("does not reach"), "{status}");
    clients.wait_until_served_by(LVS_1.0);

    cluster.start(RS_1.0);
    clients.wait_until_served_by(LVS_2.0);
    wait_for_event(&cluster, LVS_2.0, "is drained by local/lvs-2");
    cluster.clear_disk_delays();
    cluster.wait_for_status(LVS_1.0, "the old holder has caught up", |status| {
        status.leader == LVS_2.0 && !has_warning("log")(status)
    });
}

#[test]
fn vip_stays_up_while_all_disks_are_full_and_raft_recovers_when_space_is_freed() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    // Too small for the reserve.
    for name in [RS_1.0, LVS_2.0, LVS_1.0] {
        cluster.fill_disk(name, 4 << 10);
    }
    cluster.disks.values().for_each(|disk| disk.resize(5 << 10));
    cluster.converge_on_first_director();
    let handovers = || cluster.agents[LVS_1.0].read_log().matches("it was handed over").count();
    let before = handovers();
    cluster.disks.values().for_each(|disk| disk.fill());
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    // A full disk may still accept one write, and then fail the writes of the election.
    let refused = cluster.ctl(LVS_1.0).run(&["failover", "--to", LVS_2.0]);
    assert_ne!(refused.code, 0, "{refused:?}");
    let servers: Vec<String> =
        (1..=9000).map(|port| format!("{{ address: 10.9.0.1, port: {port} }}")).collect();
    let pools_and_services =
        format!("pools: [{{ name: bulk, real_servers: [{}] }}]\n", servers.join(", "));
    let bulky = Document { pools_and_services, ..cluster.document() }.to_yaml();
    assert_ne!(cluster.ctl(LVS_1.0).apply(&bulky, &["--timeout", "3s"]).code, 0);
    cluster.wait_for_status(LVS_2.0, "the status says why", has_warning("No space left on device"));
    timing::assert_no_fault_for("the holder keeps the VIP", Duration::from_secs(4), || {
        (handovers() != before).then(|| "it handed over".to_owned())
    });
    eventually("the VIP is served", Duration::from_secs(5), || clients.last_responder());

    cluster.disks.values().for_each(|disk| disk.resize(64 << 10));
    cluster.wait_for_status(LVS_2.0, "all have recovered", |status| {
        status.quorum && !has_warning("log")(status)
    });
    cluster.converge_on_first_director();
    cluster.power_off(LVS_1.0);
    clients.wait_until_served_by(LVS_2.0);
}

#[test]
fn status_warns_when_standby_is_cut_off_and_fails_when_all_directors_are() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.lab.cut_off(LVS_2.0);
    cluster.wait_for_status(
        LVS_1.0,
        "the order has a reason",
        has_warning("director lvs-2 ranks below lvs-1: vips/web: neither the gateway"),
    );
    cluster.wait_for_status(
        LVS_1.0,
        "the adverts are missed",
        has_warning("lvs-2 receives no VRRP adverts from lvs-1"),
    );
    let refused = cluster.ctl(LVS_1.0).run(&["failover", "--to", LVS_2.0]);
    assert!(refused.code != 0 && refused.err.contains("neither the gateway"), "{refused:?}");
    cluster.lab.reconnect(LVS_2.0);
    cluster.wait_for_status(LVS_1.0, "all is well", |status| status.warnings.is_empty());

    // The group has no service whose verdict would show this.
    DIRECTORS.iter().for_each(|name| cluster.lab.cut_off(name));
    eventually("status fails", Duration::from_secs(20), || {
        let run = cluster.ctl(LVS_1.0).run(&["status"]);
        (run.code == 3 && run.err.contains("VIP group web may be down: its holder")).then_some(())
    });
    DIRECTORS.iter().for_each(|name| cluster.lab.reconnect(name));
    cluster.wait_for_status(LVS_1.0, "all is well again", |status| status.warnings.is_empty());
    cluster.converge_on_first_director();

    let set_switch_ports = |state: &str| {
        DIRECTORS.iter().for_each(|name| {
            cluster.lab.run_on_switch(&format!("ip link set eth2-{name} {state}"));
        });
    };
    set_switch_ports("down");
    cluster.wait_for_status(
        LVS_1.0,
        "the group is named",
        has_warning("VIP group second is not served by its holder lvs-1"),
    );
    assert_eq!(cluster.ctl(LVS_1.0).run(&["status"]).code, 3);
    set_switch_ports("up");
    cluster.wait_for_status(LVS_1.0, "all has recovered", |status| status.warnings.is_empty());
}

#[test]
fn stopped_director_of_a_strict_pair_regains_its_raft_vote_when_restarted() {
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    cluster.stop(LVS_1.0);
    let status = cluster.wait_for_status(
        LVS_2.0,
        "the status says so",
        has_warning("director lvs-1 gave up its Raft vote when"),
    );
    assert!(status.quorum);
    cluster.start(LVS_1.0);
    cluster.converge_on_first_director();
}

/// Kills the standby and restores its data directory from an image that lacks a change.
fn restore_an_older_image(cluster: &mut Cluster) {
    let data = cluster.agents[LVS_2.0].data_directory();
    let image = data.with_extension("image");
    cluster.kill(LVS_2.0);
    assert!(
        Command::new("cp").arg("-a").args([&data, &image]).status().expect("cp runs").success()
    );
    cluster.start(LVS_2.0);
    cluster.converge_on_first_director();
    apply_pool(cluster);
    cluster.kill(LVS_2.0);
    std::fs::remove_dir_all(&data).expect("the directory exists");
    std::fs::rename(&image, &data).expect("the image exists");
}

fn assert_agent_refuses_to_run(cluster: &Cluster, reason: &str) {
    let output = cluster.agents[LVS_2.0].run_subcommand(&["run"]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("older disk image") && stderr.contains(reason), "{stderr}");
    assert!(!output.status.success() && !stderr.contains("panicked"), "{stderr}");
}

fn node_id(cluster: &Cluster, name: &str) -> u64 {
    cluster
        .wait_for_status(name, "it knows itself", |status| status.node(name).is_some())
        .node(name)
        .expect("it is a member")
        .id
}

#[test]
fn a_node_restored_from_an_older_image_stops_voting_and_rejoins_under_a_new_id() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    let old_id = node_id(&cluster, LVS_2.0);
    restore_an_older_image(&mut cluster);
    assert_agent_refuses_to_run(&cluster, "to rejoin under a new ID");
    // On the second start the agent refuses without contacting a leader.
    cluster.stop(LVS_1.0);
    assert_agent_refuses_to_run(&cluster, "cannot rejoin under a new ID: lvs-1");

    cluster.start(LVS_1.0);
    cluster.wait_for_status(LVS_1.0, "there is a leader", |status| status.quorum);
    cluster.start(LVS_2.0);
    cluster.converge_on_first_director();
    assert!(node_id(&cluster, LVS_2.0) > old_id);
    cluster.power_off(LVS_1.0);
    clients.wait_until_served_by(LVS_2.0);
}

#[test]
fn one_of_two_voters_restored_from_an_older_image_rejoins_under_a_new_id() {
    // Only the leader of the same term notices an older image, so the node has to be back before that leader's lease
    // expires.
    let mut cluster = Cluster::new(Software::Lvsmesh("auto"), "wan");
    cluster.boot(Topology::Pair);
    let old_id = node_id(&cluster, LVS_2.0);
    restore_an_older_image(&mut cluster);
    assert_agent_refuses_to_run(&cluster, "to rejoin under a new ID");
    cluster.start(LVS_2.0);
    cluster.converge_on_first_director();
    assert!(node_id(&cluster, LVS_2.0) > old_id);
}

#[test]
fn the_dead_director_of_a_pair_is_replaced_while_the_vip_stays_up() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let _capture = cluster.lab.start_capture();
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    cluster.power_off(LVS_2.0);
    cluster.wait_for_status(
        LVS_1.0,
        "it holds without a quorum",
        has_warning("apply only on this node"),
    );
    let refused = cluster.ctl(LVS_1.0).run(&["node", "remove", LVS_2.0, "--yes"]);
    assert!(refused.code == 6 && refused.err.contains("--force"), "{refused:?}");

    let _removed =
        cluster.ctl(LVS_1.0).run(&["node", "remove", LVS_2.0, "--yes", "--force"]).expect_success();
    cluster.power_on(LVS_2.0);
    cluster.start(LVS_2.0);
    cluster.agents[LVS_2.0].wait_for_log("was removed");
    cluster.stop(LVS_2.0);
    cluster.agents[LVS_2.0].run_subcommand_ok(&["leave"]);
    cluster.join(LVS_2.0);
    cluster.converge_on_first_director();
    // The holder went from lease to fallback and back without releasing the VIPs.
    let logged = cluster.agents[LVS_1.0].read_log();
    assert!(!logged.contains("released the VIPs that were held"), "{logged}");
    clients.wait_until_served_by(LVS_1.0);
    cluster.power_off(LVS_1.0);
    clients.wait_until_served_by(LVS_2.0);
}

#[test]
fn join_with_replace_changes_a_nodes_roles_only_when_it_succeeds() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let agent = &cluster.agents[LVS_2.0];
    let config = std::fs::read_to_string(agent.config_path()).unwrap();
    std::fs::write(
        agent.config_path(),
        config.replace("\"director\"", "\"director\", \"realserver\""),
    )
    .unwrap();
    let join = |cluster: &Cluster, roles: &str| {
        let token = cluster.create_join_token(roles);
        let output = cluster.agents[LVS_2.0].run_subcommand(&[
            "join",
            "10.0.0.101",
            "--replace",
            "--token",
            &token,
        ]);
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (joined, stderr) = join(&cluster, "director,realserver");
    assert!(!joined && stderr.contains("an agent is running with"), "{stderr}");
    cluster.stop(LVS_2.0);
    assert!(!join(&cluster, "realserver").0);
    cluster.start(LVS_2.0);
    cluster.converge_on_first_director();
    let doctor = cluster.ctl(LVS_2.0).run(&["doctor"]);
    assert!(doctor.out.contains("--replace"), "{doctor:?}");

    cluster.stop(LVS_2.0);
    let (joined, stderr) = join(&cluster, "director,realserver");
    assert!(joined, "{stderr}");
    cluster.start(LVS_2.0);
    cluster.converge_on_first_director();
    let status =
        cluster.wait_for_status(LVS_1.0, "all is well", |status| status.warnings.is_empty());
    assert_eq!(status.node(LVS_2.0).unwrap().roles, ["director", "realserver"]);
}

#[test]
fn join_apply_and_doctor_warn_that_a_crash_takes_a_strict_pair_down() {
    const WARNING: &str = "under `strict` the VIPs then go down";
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    let changed = Document { attach: "address", ..cluster.document() };
    let applied = cluster.ctl(LVS_1.0).apply(&changed.to_yaml(), &[]);
    assert!(applied.out.contains(WARNING), "{applied:?}");
    let doctor = cluster.ctl(LVS_1.0).run(&["doctor"]);
    assert!(doctor.out.contains("two voters lose quorum"), "{doctor:?}");
    cluster.stop(LVS_2.0);
    let token = cluster.create_join_token("director");
    let joined = cluster.agents[LVS_2.0].run_subcommand(&[
        "join",
        "10.0.0.101",
        "--replace",
        "--token",
        &token,
    ]);
    assert!(String::from_utf8_lossy(&joined.stderr).contains(WARNING), "{joined:?}");
}

#[test]
fn faulty_holder_keeps_the_vips_while_all_disks_are_frozen() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    for name in [RS_1.0, LVS_2.0, LVS_1.0] {
        cluster.delay_disk_syncs(name, Duration::from_secs(600));
    }
    cluster.lab.run_on_switch("ip link set eth2-lvs-1 down");
    cluster.agents[LVS_1.0].wait_for_log("it cannot win an election");
    clients.wait_until_served_by(LVS_1.0);
    cluster.clear_disk_delays();
    clients.wait_until_served_by(LVS_2.0);
}

#[test]
fn a_director_starts_and_serves_on_a_read_only_disk() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    cluster.power_off(LVS_1.0);
    cluster.stop(LVS_2.0);
    let disk = SmallDisk::mount_over(&cluster.agents[LVS_2.0].data_directory(), 64 << 10);
    disk.set_read_only(true);
    cluster.start(LVS_2.0);
    clients.wait_until_served_by(LVS_2.0);

    cluster.power_on(LVS_1.0);
    cluster.start(LVS_1.0);
    cluster.wait_for_status(LVS_2.0, "the status says why", has_warning("Read-only file system"));
    disk.set_read_only(false);
    cluster.wait_for_status(LVS_2.0, "it has recovered", |status| {
        status.quorum && !has_warning("log")(status)
    });
}

#[test]
fn doctor_reports_an_address_that_the_node_no_longer_has() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.lab.run_on(LVS_2.0, "ip address flush dev eth1; ip address add 10.0.0.202/24 dev eth1");
    let doctor = cluster.ctl(LVS_2.0).run(&["doctor"]);
    assert!(doctor.out.contains("is registered with address 10.0.0.102"), "{doctor:?}");
}

/// The lease thread lists addresses every second, and listing thousands takes longer than a lease.
#[test]
fn the_agent_does_not_list_the_addresses_of_other_interfaces() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let add = "for n in $(seq 3000); do echo address add 10.77.$((n / 250)).$((n % 250))/32 dev eth1; done | ip -batch -";
    cluster.lab.run_on(LVS_1.0, add);
    let agent = &cluster.agents[LVS_1.0];
    let mut strace = Command::new("timeout");
    strace.args(["3", "strace", "-e", "trace=recvmsg,recvfrom", "-e", "verbose=none", "-p"]);
    let traced = strace.arg(agent.thread_proc_path("lease").file_name().unwrap()).output().unwrap();
    let calls = String::from_utf8_lossy(&traced.stderr);
    let received: u64 =
        calls.lines().filter_map(|line| line.rsplit_once("= ")?.1.parse::<u64>().ok()).sum();
    // One listing of all addresses has 230 kB.
    assert!((1..200_000).contains(&received), "{received} bytes");
}

#[test]
fn unconfirmed_change_that_takes_a_vip_group_down_is_rolled_back_early() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    let broken = cluster.document().to_yaml().replace("interface: eth0", "interface: eth9");
    let _applied =
        cluster.ctl(LVS_1.0).apply(&broken, &["--confirm-within", "1h"]).expect_success();
    wait_for_event(&cluster, LVS_1.0, "VIP group web is down");
    clients.wait_until_served_by(LVS_1.0);
}

#[test]
fn an_unusable_telemetry_variable_does_not_stop_the_agent() {
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    cluster.restart_with_prelude(LVS_2.0, "export OTEL_METRICS_EXPORTER=prometheus");
    cluster.converge_on_first_director();
    cluster.agents[LVS_2.0].wait_for_log("OTEL_METRICS_EXPORTER=prometheus");
}

#[test]
fn health_check_that_cannot_run_is_a_warning_until_it_is_replaced() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let check = "{ kind: command, command: absent, interval: 500ms }";
    let pools_and_services = format!(
        "pools: [{{ name: web, real_servers: [{{ address: {}, port: 80 }}], check: {check} }}]\n",
        RS_2.1
    );
    let _applied = cluster
        .ctl(LVS_1.0)
        .apply(&Document { pools_and_services, ..cluster.document() }.to_yaml(), &[])
        .expect_success();
    cluster.wait_for_status(
        LVS_2.0,
        "the status says so",
        has_warning("the health check of pool web cannot run"),
    );
    assert!(cluster.ctl(LVS_1.0).run(&["doctor"]).out.contains("absent"));
    let _listener = start_backend(&cluster);
    apply_pool(&cluster);
    cluster.wait_for_status(LVS_2.0, "the warning is gone", |status| {
        !has_warning("cannot run")(status)
    });
}

#[test]
fn uncommitted_drains_and_overrides_are_dropped_when_newer_ones_were_committed() {
    let mut cluster = Cluster::start_fleet("auto", Topology::WithWitness);
    let run = |cluster: &Cluster, name: &str, line: &str| {
        cluster.ctl(name).run(&line.split(' ').collect::<Vec<_>>())
    };
    let servers =
        [1, 2, 3].map(|last| format!("{{ address: 10.9.0.{last}, port: 80 }}")).join(", ");
    let pools_and_services = format!("pools: [{{ name: web, real_servers: [{servers}] }}]\n");
    let _applied = cluster
        .ctl(LVS_1.0)
        .apply(&Document { pools_and_services, ..cluster.document() }.to_yaml(), &[])
        .expect_success();
    cluster.converge_on_first_director();
    cluster.power_off(LVS_2.0);
    cluster.kill(RS_1.0);
    cluster.wait_for_status(
        LVS_1.0,
        "it serves without the log",
        has_warning("apply only on this node"),
    );
    for line in [
        "drain 10.9.0.1",
        "drain 10.9.0.2",
        "drain 10.9.0.3",
        "undrain 10.9.0.2",
        "override 10.9.0.1 --down",
    ] {
        let local = run(&cluster, LVS_1.0, line);
        assert!(
            local.code == 0 && local.err.contains("applies only on the holder"),
            "{line}: {local:?}"
        );
    }
    cluster.lab.run_on_switch("ip link set eth1-lvs-1 down; ip link set eth2-lvs-1 down");
    cluster.lab.unplug(LVS_1.0);
    cluster.power_on(LVS_2.0);
    cluster.start(LVS_2.0);
    cluster.start(RS_1.0);
    cluster.wait_for_status(LVS_2.0, "the others have a quorum", |status| status.quorum);
    for line in ["undrain 10.9.0.1", "drain 10.9.0.2", "override 10.9.0.1 --clear"] {
        let _committed = run(&cluster, LVS_2.0, line).expect_success();
    }

    cluster.power_on(LVS_1.0);
    let events = wait_for_event(&cluster, LVS_2.0, "10.9.0.3 is drained by local/lvs-1");
    assert!(
        events.matches("was dropped").count() == 4 && !events.contains("below its quorum"),
        "{events}"
    );
    let status: serde_json::Value =
        serde_json::from_str(&run(&cluster, LVS_2.0, "status -o json").out).expect("JSON");
    let drained = status["drains"].as_array().expect("a list").iter().map(|drain| &drain["what"]);
    assert_eq!(drained.collect::<Vec<_>>(), ["10.9.0.2", "10.9.0.3"]);
    assert!(status["overrides"][0].is_null(), "{status}");
}

#[test]
fn drain_queued_in_the_journal_is_reported_as_uncommitted() {
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    let listener = start_backend(&cluster);
    apply_pool(&cluster);
    cluster.delay_disk_syncs(LVS_1.0, Duration::from_secs(600));
    drop(listener);
    // The result reaches the journal after 500 ms, and the log counts as stalled after 4 s.
    cluster.agents[LVS_1.0].wait_for_log("real server is down");
    std::thread::sleep(Duration::from_secs(1));
    let drained = cluster.ctl(LVS_1.0).run(&["drain", BACKEND]);
    assert!(drained.code == 0 && drained.err.contains("applies only on the holder"), "{drained:?}");
}
