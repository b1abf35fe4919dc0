//! Slow and failing scripts, reloads, splits, and groups without addresses.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, Software, Topology};
use lvsmesh_tests::document::{CLIENT, Document, VIP};
use lvsmesh_tests::{eventually, timing};
use nix::sys::signal::Signal;

use super::{A, B, append_config_and_reload, start_script_runner};
use crate::failover::partial_faults::wait_for_metric;

/// Returns the configuration of a notify script that appends the state to a file named after `group`, and then runs
/// `rest`.
fn recording_script(group: &str, rest: &str) -> String {
    let command = format!("['sh', '-c', 'echo $0 >>DIR/{group}; {rest}', '{{state}}']");
    format!("[notify.script.{group}]\nvip = '{group}'\nuser = 'root'\ncommand = {command}\n")
}

#[track_caller]
fn wait_for_calls(cluster: &Cluster, name: &str, group: &str, expected: &str) {
    let path = cluster.lab.directory(name).join(group);
    let calls = || std::fs::read_to_string(&path).unwrap_or_default().trim().replace('\n', " ");
    timing::poll_until(Duration::from_secs(25), || (calls() == expected).then_some(()));
    assert_eq!(calls(), expected, "on {name}");
}

#[test]
fn a_slow_script_delays_only_its_own_group_and_a_failure_is_reported() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let _runners = append_config_and_reload(
        &cluster,
        &(recording_script("web", "sleep 300") + &recording_script("second", "test $0 = BACKUP")),
    );
    wait_for_calls(&cluster, B, "second", "BACKUP");
    cluster.wait_for_output(A, "export keepalived --node lvs-2", 3, "the notify scripts of lvs-2");
    cluster.ctl(A).fail_over(&["--to", "lvs-2"]);
    wait_for_calls(&cluster, B, "second", "BACKUP MASTER");
    wait_for_calls(&cluster, B, "web", "BACKUP");
    cluster.agents[B].append_config("[notify]\nwait = '0s'\n");
    cluster.agents[B].run_subcommand_ok(&["reload"]);
    wait_for_calls(&cluster, B, "web", "BACKUP MASTER");

    for (command, code) in [("status", 3), ("doctor lvs-2", 3), ("events", 0)] {
        cluster.wait_for_output(
            A,
            command,
            code,
            "notify.script.second failed for MASTER: exit status: 1",
        );
    }
    wait_for_metric(&cluster, B, "lvsmesh_notify_scripts_failing 1");
    wait_for_metric(&cluster, A, "lvsmesh_notify_scripts_failing 0");
    wait_for_metric(&cluster, A, "lvsmesh_notify_script_failures_total 1");
}

#[test]
fn mandatory_track_script_moves_the_vip_only_when_script_runner_stays_down() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    let item = "[track.script.a]\ncommand = ['sleep', '0.5']\ninterval = '100ms'\nfall = 1\nmandatory = true\n";
    let [mut runner, _other] =
        append_config_and_reload(&cluster, &(recording_script("web", "") + item));
    wait_for_calls(&cluster, A, "web", "MASTER");
    cluster.agents[A].append_config("timeout = '6s'\n");
    cluster.wait_for_output(B, "status", 3, "apply it with `systemctl reload lvs-agent`");
    cluster.agents[A].run_subcommand_ok(&["reload"]);
    runner.stop_with(Signal::SIGKILL);
    std::thread::sleep(Duration::from_secs(1));
    runner = start_script_runner(&cluster, A);
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(7), || {
        clients.last_responder().filter(|by| by != A)
    });
    wait_for_calls(&cluster, A, "web", "MASTER");
    runner.stop_with(Signal::SIGKILL);
    clients.wait_until_served_by(B);

    // Until the mandatory item has a result, the director does not take over even if there is no holder.
    let config = cluster.agents[A].config_path();
    std::fs::write(&config, std::fs::read_to_string(&config).unwrap().replace("'6s'", "'1h'"))
        .unwrap();
    cluster.restart_with_prelude(A, "");
    cluster.stop(B);
    cluster.wait_for_output(A, "status", 3, "the mandatory tracked item `a` has not passed yet");
    eventually("nobody serves", Duration::from_secs(10), || {
        clients.last_responder().is_none().then_some(())
    });
    timing::assert_no_fault_for("nobody serves", Duration::from_secs(3), || {
        clients.last_responder()
    });
    let _runner = start_script_runner(&cluster, A);
    clients.wait_until_served_by(A);
}

#[test]
fn hung_script_runner_fails_no_real_server_but_a_hung_script_does() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let script = "[checks.script.db]\ncommand = ['sh', '-c', 'test ! -e DIR/slow || sleep 60']\nuser = 'root'\n";
    let runners = append_config_and_reload(&cluster, script);
    let pool = "{ name: db, real_servers: [{ address: 10.9.0.1, port: 1 }], check: { kind: command, command: db, \
                interval: 500ms, timeout: 2s, retries: 0 } }";
    let document =
        Document { pools_and_services: format!("pools: [{pool}]"), ..cluster.document() };
    let _applied = cluster.ctl(A).apply(&document.to_yaml(), &[]).expect_success();
    cluster.wait_for_output(A, "status", 0, "");
    let signal_runners = |signal| runners.iter().for_each(|runner| runner.signal(signal));
    let timeout = "`db`: no response within 2s";

    signal_runners(Signal::SIGSTOP);
    cluster.wait_for_output(A, "status -o json", 3, "the script runner does not respond");
    let events = cluster.ctl(A).run(&["events"]).expect_success();
    assert!(!events.contains(timeout), "{events}");

    signal_runners(Signal::SIGCONT);
    for name in DIRECTORS {
        std::fs::write(cluster.lab.directory(name).join("slow"), "").unwrap();
    }
    cluster.wait_for_output(A, "events", 0, timeout);
}

#[test]
fn reload_applies_checks_and_notify_command_and_reports_rejected_settings() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let pool = "{ name: db, real_servers: [{ address: 10.9.0.1, port: 1 }], check: { kind: command, command: db, \
                interval: 500ms, retries: 0 } }";
    let document =
        Document { pools_and_services: format!("pools: [{pool}]"), ..cluster.document() };
    let _applied = cluster.ctl(A).apply(&document.to_yaml(), &[]).expect_success();
    let added = "[checks.script.db]\ncommand = ['false']\n[notify]\ncommand = ['/bin/sh', '-c', 'echo $2 >>DIR/$1']\n";
    let _runners = append_config_and_reload(&cluster, added);
    wait_for_calls(&cluster, A, "web", "MASTER");
    cluster.wait_for_output(A, "events", 0, "`db`: exit status: 1");

    let agent = &cluster.agents[A];
    let valid = std::fs::read_to_string(agent.config_path()).unwrap();
    for (line, error, is_valid) in [
        ("oops", "is not valid TOML", false),
        ("track.script.a.command = ['/missing']", "track.script.a", false),
        ("certificate_lifetime = '9h'", "restart the agent to apply certificate_lifetime", true),
    ] {
        std::fs::write(agent.config_path(), format!("{line}\n{valid}")).unwrap();
        let reload = agent.run_subcommand(&["reload"]);
        assert!(
            !reload.status.success() && String::from_utf8_lossy(&reload.stderr).contains(error),
            "{reload:?}"
        );
        assert_eq!(agent.run_subcommand(&["check-config"]).status.success(), is_valid, "{line}");
    }
    wait_for_calls(&cluster, A, "web", "MASTER");
}

#[test]
fn group_without_addresses_reruns_master_script_on_the_winner_when_a_split_heals() {
    let mut cluster =
        Cluster::allowing_double_answers(Software::Lvsmesh("auto"), timing::profile());
    cluster.boot(Topology::Pair);
    let _runners = append_config_and_reload(&cluster, &recording_script("role", ""));
    let add = "vip add role addresses=[] interface=eth0 vrrp.vrid=60 --wait ready";
    cluster.wait_for_output(A, add, 0, "a split runs MASTER twice");
    wait_for_calls(&cluster, A, "role", "BACKUP MASTER");
    cluster.wait_for_output(B, "status", 0, "role");

    cluster.block_spare_paths();
    cluster.lab.run_on_switch("ip link set eth1-lvs-2 down");
    std::thread::sleep(Duration::from_secs(6));
    wait_for_calls(&cluster, B, "role", "BACKUP");
    DIRECTORS.iter().for_each(|name| cluster.drop_incoming(name, "ip protocol 112"));
    wait_for_calls(&cluster, B, "role", "BACKUP MASTER");
    cluster.lab.run_on_switch("ip link set eth1-lvs-2 up");
    let leased = cluster
        .wait_for_status(A, "one has the lease", |status| status.vips[0].authority == "lease");
    let (winner, loser) = if leased.vips[0].holder == A { (A, B) } else { (B, A) };
    wait_for_calls(&cluster, loser, "role", "BACKUP MASTER BACKUP");
    wait_for_calls(&cluster, winner, "role", "BACKUP MASTER MASTER");
    cluster.wait_for_output(A, "vip remove role --yes", 0, "");
    wait_for_calls(&cluster, winner, "role", "BACKUP MASTER MASTER DELETED");
}
