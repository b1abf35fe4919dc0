//! The previous release's `lvsctl` with this version's agents, and the reverse.

use lvsmesh_tests::Fleet;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{LVS_2, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use nix::sys::signal::Signal;

use super::{document, previous_release, run_json};

#[test]
fn previous_client_works_with_these_agents() {
    // Created by the previous release, so that the cluster version is one that its client knows.
    let options = Options { release_directory: Some(previous_release()), ..Options::default() };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    for name in super::NODES {
        let agent = fleet.agent_mut(name);
        agent.stop_with(Signal::SIGTERM);
        agent.set_release(None);
        agent.start();
        fleet.wait_until_converged();
    }
    assert_clients_work_alike(&fleet);
}

#[test]
fn this_client_works_with_the_previous_agents() {
    let options = Options { release_directory: Some(previous_release()), ..Options::default() };
    assert_clients_work_alike(&Fleet::start_on(reference_lab(), &options));
}

/// Changes the fleet with each client in turn, and compares what both then print.
fn assert_clients_work_alike(fleet: &Fleet) {
    // That node is not the leader, so the calls are forwarded.
    let current = fleet.ctl_via(RS_1.0);
    let previous = Lvsctl { release_directory: Some(previous_release()), ..current.clone() };
    let snapshot = fleet.ctl.directory.join("saved").display().to_string();
    for (writer, other) in [(&previous, &current), (&current, &previous)] {
        let run = |line: &str| writer.run(&Vec::from_iter(line.split(' '))).expect_success();
        let yaml = document(", ipvs: { notrack: true }", ", slow_start: 30s").to_yaml();
        let _applied =
            writer.apply(&yaml, &["--wait", "ready", "--refuse-outage"]).expect_success();
        let saved = run_json(&current, &["get"]);
        run(&format!("snapshot save {snapshot}"));
        run("realserver add 192.168.3.9:80 --pool web --confirm-within 1h");
        run(&format!("rollback --pending {}", fleet.wait_until_converged()));
        assert_eq!(run_json(&current, &["get"]), saved);
        run(&format!("realserver set {} --weight 3", RS_1.0));
        run(&format!("drain {}", RS_1.0));
        run(&format!("override {} --weight 5", RS_1.0));
        fleet.wait_until_converged();

        for line in ["get", "history", "diff 1", "pool list", "upgrade status", "auth can-i"] {
            let command = Vec::from_iter(line.split(' '));
            let [first, second] = [writer, other].map(|ctl| ctl.run(&command));
            let [first, second] = [first, second].map(|it| (it.code, it.out));
            assert_eq!(first, second, "{line}");
        }
        let status = writer.run(&["status"]);
        assert!(status.code == 0 || status.out.starts_with("DEGRADED"), "{status:?}");
        for line in ["events", "vip status", "top --once", "node describe lvs-1"] {
            run(line);
        }
        run(&format!("undrain {}", RS_1.0));
        run(&format!("override {} --clear", RS_1.0));
        let _restored = other.run(&["snapshot", "restore", &snapshot, "--yes"]).expect_success();
        assert_eq!(run_json(&current, &["get"]), saved);
    }
    previous.fail_over(&["--to", LVS_2.0]);
    current.fail_over(&[]);
}
