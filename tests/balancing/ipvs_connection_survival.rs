//! Whether open connections survive a failover, and the settings that control this.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{Fleet, Lab, eventually, scaled, timing};

const ECHO_ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(VIP), 80);

/// Starts the reference deployment with an echo server on both real servers.
fn start_echo_fleet() -> Fleet {
    Lab::require_ipvs();
    let fleet = Fleet::start();
    for name in [LVS_2.0, RS_1.0] {
        start_tcp_echo(fleet.lab.node(name), 80);
    }
    fleet
}

/// Returns the reference document with extra `fleet` settings. An empty `scheduler` selects the default.
fn reference_document_with(fleet: &str, scheduler: &str) -> Document {
    let reference = Document::reference("0s");
    let pools_and_services = reference.pools_and_services.replace("scheduler: wlc, ", scheduler);
    Document { extra_fleet_keys: fleet.to_owned(), pools_and_services, ..reference }
}

/// Applies the document and waits until both real servers are ready and `lvs-1` is the holder. Returns lvsctl's output.
fn apply_and_wait(fleet: &Fleet, document: &Document) -> String {
    let output = fleet.ctl.apply(&document.to_yaml(), &["-m", "the lab's"]).expect_success();
    fleet.wait_for_status("both servers get traffic", Duration::from_secs(60), |status| {
        status.services.iter().all(|service| service.ready == 2) && !status.services.is_empty()
    });
    fleet.wait_until_converged();
    fleet.wait_until_held_by(LVS_1.0);
    output
}

/// Opens six connections, retrying until both real servers have some, so that a failover can break some. Also returns
/// the last address octet of each connection's server.
fn open_six_connections(fleet: &Fleet) -> (Connections, Vec<Option<u8>>) {
    let timeout = scaled(Duration::from_secs(10));
    let try_open = || {
        let mut connections = Connections::open(fleet.client(), ECHO_ADDRESS, 6, timeout);
        let servers = connections.probe_servers();
        assert!(servers.iter().all(Option::is_some), "before the failover: {servers:?}");
        let uses_both_servers = [LVS_2.1, RS_1.1].iter().all(|server| {
            let [.., last] = server.octets();
            servers.contains(&Some(last))
        });
        uses_both_servers.then_some((connections, servers))
    };
    (0..20)
        .find_map(|_| try_open())
        .expect("six connections reach both real servers at least once in twenty times")
}

/// Kills the holder's agent. Returns the number of connections that still reach the same real server through `lvs-2`.
fn fail_over_and_count_survivors(
    fleet: &mut Fleet,
    connections: &mut Connections,
    servers: &[Option<u8>],
) -> usize {
    let _killed: Instant = fleet.kill(LVS_1.0);
    fleet.wait_until_held_by(LVS_2.0);
    let after = connections.probe_servers();
    timing::log_line(&format!("before {servers:?}, after {after:?}"));
    after.iter().zip(servers).filter(|(after, before)| after == before).count()
}

/// Restarts `lvs-1` and moves the VIP back to it.
fn fail_back(fleet: &mut Fleet) {
    fleet.agent_mut(LVS_1.0).start();
    fleet.wait_until_converged();
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    fleet.wait_until_held_by(LVS_1.0);
}

#[test]
fn connections_survive_a_crash_at_once_with_hashing_and_break_if_they_are_dropped() {
    let mut fleet = start_echo_fleet();
    let dropping = reference_document_with(", ipvs: { connections: drop }", "scheduler: rr, ");
    let output = apply_and_wait(&fleet, &dropping);
    assert!(output.contains("warning: fleet.ipvs.connections"), "{output}");
    let (mut connections, servers) = open_six_connections(&fleet);
    let survivors = fail_over_and_count_survivors(&mut fleet, &mut connections, &servers);
    assert!(survivors < 6, "nothing keeps them, and the warning said so");

    fail_back(&mut fleet);
    let output = apply_and_wait(
        &fleet,
        &reference_document_with(", ipvs: { connections: keep }", "scheduler: rr, "),
    );
    assert!(!output.contains("warning"), "{output}");
    let output =
        apply_and_wait(&fleet, &reference_document_with(", ipvs: { connections: keep }", ""));
    assert!(!output.contains("warning"), "{output}");
    let table = fleet.ctl.run(&["ipvs", "list", "--node", LVS_1.0]).expect_success();
    assert!(table.contains("mh (mh-fallback,mh-port)"), "{table}");
    let (mut connections, servers) = open_six_connections(&fleet);
    let survivors = fail_over_and_count_survivors(&mut fleet, &mut connections, &servers);
    assert_eq!(survivors, 6, "connections were lost");
}

fn read_ipvs_sysctl(fleet: &Fleet, node: &str, name: &str) -> String {
    let read = || std::fs::read_to_string(format!("/proc/sys/net/ipv4/vs/{name}"));
    let value = fleet.lab.node(node).namespace.run_inside(read);
    value.unwrap_or_else(|error| panic!("{name} of {node}: {error}")).trim().to_owned()
}

/// Waits until the output of `lvsctl ipvs VIEW` for `node` contains `expected`.
fn wait_for_ipvs_output(fleet: &Fleet, node: &str, view: &str, expected: &str) {
    let mut output = String::new();
    let matched = timing::poll_until(Duration::from_secs(20), || {
        output = fleet.ctl.run(&["ipvs", view, "--node", node]).out;
        output.contains(expected).then_some(())
    });
    assert!(matched.is_some(), "ipvs {view} of {node} does not say {expected:?}: {output}");
}

#[test]
fn drain_counts_inherited_connections_and_closes_the_rest() {
    let fleet = start_echo_fleet();
    let settings = ", ipvs: { connections: keep, sync: { interface: eth0, id: 7 } }";
    let _output = apply_and_wait(&fleet, &reference_document_with(settings, "scheduler: rr, "));
    wait_for_ipvs_output(&fleet, LVS_1.0, "daemon", "master sync daemon");
    wait_for_ipvs_output(&fleet, LVS_2.0, "daemon", "backup sync daemon");
    let lvsctl = |line: &str| fleet.ctl.run(&Vec::from_iter(line.split(' ')));
    let on_rs_1 = Some(RS_1.1.octets()[3]);
    let (_inherited, servers) = open_six_connections(&fleet);
    let count = servers.iter().filter(|server| **server == on_rs_1).count();
    eventually("the standby has those of rs-1", Duration::from_secs(30), || {
        let listing =
            lvsctl(&format!("ipvs conns --node {} --real-server {}", LVS_2.0, RS_1.0)).out;
        (listing.matches("ESTABLISHED").count() == count).then_some(())
    });
    fleet.ctl.fail_over(&["--to", LVS_2.0]);
    fleet.wait_until_held_by(LVS_2.0);

    let drain = format!("drain {} --wait --deadline 5s", RS_1.0);
    let waited = lvsctl(&drain);
    assert!(waited.err.contains("connections remain after 5s"), "{}", waited.err);
    assert!(waited.err.contains(&format!(": {count} connection")), "{}", waited.err);

    let undrain = format!("undrain {} --wait", RS_1.0);
    let _output = lvsctl(&undrain).expect_success();
    let (mut own, servers) = open_six_connections(&fleet);
    let output = lvsctl(&format!("{drain} --then close")).expect_success();
    assert!(output.contains("taken out of the IPVS table"), "{output}");
    let others =
        Vec::from_iter(servers.into_iter().map(|server| server.filter(|_| server != on_rs_1)));
    assert_eq!(own.probe_servers(), others, "only the connections of rs-1 have ended");
    let _output = lvsctl(&undrain).expect_success();
    drop(open_six_connections(&fleet));
}

#[test]
fn connections_survive_failover_with_sync_and_sync_role_follows_holder() {
    let mut fleet = start_echo_fleet();
    let settings = ", ipvs: { connections: keep, sync: { interface: eth0, id: 7 }, timeouts: { tcp: 3600s }, \
                    sysctls: { values: [{ name: drop_entry, value: 1 }] } }";
    let output = apply_and_wait(&fleet, &reference_document_with(settings, "scheduler: rr, "));
    assert!(!output.contains("warning"), "{output}");
    wait_for_ipvs_output(&fleet, LVS_1.0, "daemon", "master sync daemon");
    wait_for_ipvs_output(&fleet, LVS_2.0, "daemon", "backup sync daemon");
    for node in [LVS_1.0, LVS_2.0] {
        wait_for_ipvs_output(&fleet, node, "timeouts", "3600");
        let threshold: Vec<String> = read_ipvs_sysctl(&fleet, node, "sync_threshold")
            .split_whitespace()
            .map(Into::into)
            .collect();
        assert_eq!(threshold, ["2", "0"], "sync_threshold of {node}");
        assert_eq!(read_ipvs_sysctl(&fleet, node, "drop_entry"), "1");
    }

    let (mut connections, servers) = open_six_connections(&fleet);
    // A connection is synced as soon as it is established, so that idle ones survive too. The sync message is sent
    // within two seconds (IPVS_SYNC_FLUSH_TIME).
    let synced_count =
        eventually("the backup knows the connections", Duration::from_secs(30), || {
            let listing = fleet.ctl.run(&["ipvs", "conns", "--node", LVS_2.0]).out;
            let count = listing.lines().filter(|line| line.contains("ESTABLISHED")).count();
            (count >= 6).then_some(count)
        });
    timing::log_line(&format!("the backup knows {synced_count} connections"));
    let survivors = fail_over_and_count_survivors(&mut fleet, &mut connections, &servers);
    assert_eq!(survivors, 6, "connections were lost");
    wait_for_ipvs_output(&fleet, LVS_2.0, "daemon", "master sync daemon");
    let roles = fleet.ctl.run(&["ipvs", "daemon", "--node", LVS_2.0]).expect_success();
    assert!(!roles.contains("backup"), "both run: {roles}");

    fail_back(&mut fleet);
    let dropping = reference_document_with(", ipvs: { connections: drop }", "scheduler: rr, ");
    apply_and_wait(&fleet, &dropping);
    for node in [LVS_1.0, LVS_2.0] {
        let daemons = fleet.ctl.run(&["ipvs", "daemon", "--node", node]).expect_success();
        assert!(!daemons.contains("sync daemon"), "{node}: {daemons}");
        wait_for_ipvs_output(&fleet, node, "timeouts", "900");
        let threshold: Vec<String> = read_ipvs_sysctl(&fleet, node, "sync_threshold")
            .split_whitespace()
            .map(Into::into)
            .collect();
        assert_eq!(threshold, ["3", "50"], "sync_threshold of {node} is given back");
        assert_eq!(read_ipvs_sysctl(&fleet, node, "drop_entry"), "0");
    }
}

#[test]
fn apply_with_drain_lets_removed_real_server_finish_its_connections() {
    let fleet = start_echo_fleet();
    let before = reference_document_with("", "scheduler: rr, ");
    let _output = apply_and_wait(&fleet, &before);
    let (mut connections, servers) = open_six_connections(&fleet);
    let removed_entry = format!("address: {}", RS_1.1);
    let rest: Vec<&str> =
        before.pools_and_services.lines().filter(|line| !line.contains(&removed_entry)).collect();
    let after = Document { pools_and_services: rest.join("\n") + "\n", ..before.clone() };
    let [.., remaining_octet] = LVS_2.1.octets();

    let output = std::thread::scope(|scope| {
        let apply = scope.spawn(|| fleet.ctl.apply(&after.to_yaml(), &["--drain", "10m"]));
        eventually("new connections go to the other one", Duration::from_secs(60), || {
            let timeout = scaled(Duration::from_secs(10));
            let new = Connections::open(fleet.client(), ECHO_ADDRESS, 4, timeout).probe_servers();
            (new == [Some(remaining_octet); 4]).then_some(())
        });
        assert_eq!(connections.probe_servers(), servers, "open ones go on");
        assert!(!apply.is_finished(), "it waits for them");
        drop(connections);
        apply.join().expect("lvsctl can be run").expect_success()
    });
    assert!(output.contains("real server 192.168.3.3:80 removed"), "{output}");
    eventually("it is out of the table", Duration::from_secs(20), || {
        let table = fleet.ctl.run(&["ipvs", "list", "--node", LVS_1.0]).out;
        (!table.is_empty() && !table.contains("192.168.3.3:80")).then_some(())
    });
}
