//! Upgrades and downgrades, node by node.

use std::path::Path;
use std::time::Duration;

use lvsmesh_core::fleet_id::FleetId;
use lvsmesh_core::version::{Feature, LEVEL};
use lvsmesh_proto::backup;
use lvsmesh_tests::cluster::NewClients;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::{Fleet, disk, eventually, timing};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{
    NODES, URL_FILE_KEY_PATH, Upgrade, assert_refused, document, document_with_url_file,
    release_dir, run_json,
};
use crate::releases::stored::events_are_kept;

/// A fleet's stored state, as lvsctl prints it.
#[derive(Debug)]
struct StoredState {
    /// Includes drains and overrides as comments.
    document: String,
    history: Value,
    events: Vec<Value>,
}

impl StoredState {
    fn fetch(ctl: &Lvsctl) -> Self {
        let events = run_json(ctl, &["events", "-n", "1000"]).as_array().cloned();
        Self {
            document: ctl.run(&["get"]).expect_success(),
            history: run_json(ctl, &["history", "-n", "200"]),
            events: events.expect("a list of events"),
        }
    }

    /// Asserts that the fleet, and each node's own replica, still has this state. Failovers may have added events.
    fn assert_kept(&self, upgrade: &Upgrade) {
        let current = Self::fetch(&upgrade.fleet.ctl);
        assert_eq!((&current.document, &current.history), (&self.document, &self.history));
        assert!(events_are_kept(&self.events, &current.events), "{current:#?}");
        let file = upgrade.fleet.ctl.directory.join("own.snapshot");
        let file = file.to_string_lossy();
        for name in NODES {
            let ctl = upgrade.ctl(name);
            let _saved = ctl.run(&["snapshot", "save", "--stale", &file]).expect_success();
            assert_eq!(
                run_json(&ctl, &["snapshot", "restore", &file])["unchanged"],
                true,
                "{name}"
            );
        }
    }
}

fn fleet_id(upgrade: &Upgrade, name: &str) -> Option<FleetId> {
    let file = upgrade.fleet.ctl.directory.join("own.snapshot");
    let _saved = upgrade
        .ctl(name)
        .run(&["snapshot", "save", "--stale", &file.to_string_lossy()])
        .expect_success();
    backup::decode(&std::fs::read(file).expect("it was saved"))
        .expect("it is whole")
        .state
        .fleet_id()
}

#[test]
fn the_upgraded_survivor_of_a_pair_regains_quorum_when_old_peer_lacks_consent_rpc() {
    let options = Options {
        without_witness: true,
        release_directory: Some(release_dir("level4")),
        ..Options::default()
    };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&document("", ""));
    fleet.wait_until_converged();
    for name in [LVS_2.0, LVS_1.0] {
        fleet.agent_mut(name).stop_with(Signal::SIGTERM);
    }
    fleet.agent_mut(LVS_1.0).set_release(None);
    fleet.agent_mut(LVS_1.0).start();
    fleet.wait_for_status("it waits", Duration::from_secs(30), |status| {
        !status.quorum
            && status.warnings.iter().any(|line| line.contains("needs the consent of lvs-2"))
    });
    fleet.agent_mut(LVS_2.0).start();
    fleet.wait_for_status("both vote", Duration::from_secs(30), |status| {
        status.vips[0].holder == LVS_1.0 && status.nodes.iter().all(|node| node.raft == "voter")
    });
}

fn assert_replicas_agree(upgrade: &Upgrade) {
    let doctor = upgrade.fleet.ctl.run(&["doctor", "--all"]);
    assert!(!doctor.out.contains("[state]"), "{}", doctor.out);
}

#[test]
fn a_fleet_is_upgraded_downgraded_upgraded_and_finalized_under_traffic() {
    let previous = release_dir("previous");
    let mut upgrade = upgrade_downgrade_and_finalize(&previous, LEVEL - 1);
    assert_downgrade_is_refused(&mut upgrade, &previous);
}

#[test]
fn an_upgrade_can_skip_a_release() {
    let release = release_dir("level3");
    let mut upgrade = upgrade_downgrade_and_finalize(&release, 3);
    assert_downgrade_is_refused(&mut upgrade, &release);
}

fn upgrade_downgrade_and_finalize(previous: &Path, level: u32) -> Upgrade {
    let mut upgrade = Upgrade::start(previous);
    let ctl = upgrade.fleet.ctl.clone();
    let run = |command: &[&str]| ctl.run(command).expect_success();
    run(&["drain", "192.168.3.3:80", "-m", "new kernel: 6.1"]);
    let planned = upgrade.count_requests_lost_during(|upgrade| upgrade.fail_over_to(LVS_2.0));
    timing::log_line(&format!("a planned move before the upgrade: {planned} requests lost"));

    let stored = StoredState::fetch(&ctl);
    upgrade.restart_with_release(RS_1.0, None);
    assert_refused(
        &upgrade.ctl(RS_1.0).run(&["upgrade", "finalize"]),
        &["`lvs-1`", &format!("level {LEVEL}")],
    );
    let status = run_json(&upgrade.ctl(RS_1.0), &["upgrade", "status"]);
    assert_eq!(status["blocked_by"], serde_json::json!([LVS_1.0, LVS_2.0]), "{status}");
    upgrade.restart_with_release(LVS_1.0, None);
    upgrade.restart_with_release(LVS_2.0, None);
    stored.assert_kept(&upgrade);

    // A minute of normal operation. The rejoining node makes the leader write a snapshot and rotate the lease key.
    let lost = upgrade.count_requests_lost_during(|upgrade| {
        upgrade.fleet.apply(&document(", failback: never", ", slow_start: 30s"));
        run(&["override", RS_1.0, "--weight", "5"]);
        run(&["realserver", "add", "192.168.3.9:80", "--pool", "web", "--confirm-within", "1h"]);
        run(&["confirm"]);
        let agent = upgrade.fleet.agent_mut(RS_1.0);
        agent.stop_with(Signal::SIGTERM);
        agent.wipe_disk();
        agent.join(&format!("{}:7400", LVS_1.1));
        agent.start();
        std::thread::sleep(Duration::from_secs(60));
    });
    assert_eq!(lost, 0);
    assert_eq!(upgrade.cluster_version_at(LVS_1.0), level);
    assert_replicas_agree(&upgrade);

    let stored = StoredState::fetch(&ctl);
    upgrade.restart_all_with_release(Some(previous));
    stored.assert_kept(&upgrade);
    upgrade.restart_all_with_release(None);
    stored.assert_kept(&upgrade);

    let lost = upgrade.count_requests_lost_during(|upgrade| {
        // With a frozen disk the witness answers calls, but applies nothing until the other nodes have the fleet ID.
        let id_before = fleet_id(upgrade, LVS_1.0);
        assert_eq!(id_before.is_some(), level >= Feature::FleetId.level());
        let frozen = disk::delay_syncs(upgrade.fleet.agent(RS_1.0), Duration::from_secs(600));
        let finalized = run_json(&upgrade.ctl(RS_1.0), &["upgrade", "finalize"]);
        let id = eventually("the fleet has an ID", Duration::from_secs(20), || {
            fleet_id(upgrade, LVS_1.0)
        });
        assert_eq!(fleet_id(upgrade, RS_1.0), id_before);
        assert!(id_before.is_none_or(|before| before == id));
        // After a restart the witness opens new streams, whose headers carry the ID.
        upgrade.fleet.agent(RS_1.0).process().signal(Signal::SIGKILL);
        drop(frozen);
        upgrade.fleet.agent_mut(RS_1.0).stop_with(Signal::SIGKILL);
        upgrade.fleet.agent_mut(RS_1.0).start();
        eventually("the witness catches up", Duration::from_secs(20), || {
            fleet_id(upgrade, RS_1.0).filter(|own| *own == id)
        });
        assert_eq!(finalized, serde_json::json!({ "from": level, "to": LEVEL }));
        assert_eq!(
            run_json(&ctl, &["upgrade", "finalize"]),
            serde_json::json!({ "from": LEVEL, "to": LEVEL })
        );
        eventually("every node has the new cluster version", Duration::from_secs(20), || {
            NODES.iter().all(|name| upgrade.cluster_version_at(name) == LEVEL).then_some(())
        });
    });
    assert_eq!(lost, 0);
    assert_eq!(run(&["get"]), stored.document);
    assert_replicas_agree(&upgrade);
    upgrade
}

/// Asserts that the old version exits instead of diverging, and cannot join either.
fn assert_downgrade_is_refused(upgrade: &mut Upgrade, previous: &Path) {
    let agent = upgrade.fleet.agent_mut(RS_1.0);
    agent.stop_with(Signal::SIGTERM);
    agent.set_release(Some(previous));
    let assert_fails_with = |output: std::process::Output, expected: &str| {
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains(expected), "{message}");
    };
    assert_fails_with(agent.run_subcommand(&["run"]), &format!("needs feature level {LEVEL}"));
    agent.wipe_disk();
    assert_fails_with(
        agent.run_subcommand(&["join", &format!("{}:7400", LVS_1.1)]),
        &format!("level {LEVEL} is required"),
    );
}

#[test]
fn a_new_key_is_accepted_and_raises_cluster_version_only_when_all_nodes_support_it() {
    let mut upgrade = Upgrade::start(&release_dir("level3"));
    let newer = document_with_url_file("").to_yaml();
    let file = upgrade.fleet.ctl.directory.join("document.yaml");
    let assert_rejected_via = |upgrade: &Upgrade, endpoint_node: &str, blocking_node: &str| {
        let (ctl, parts) =
            (upgrade.ctl(endpoint_node), [URL_FILE_KEY_PATH, blocking_node, "upgrade lvs-agent"]);
        assert_refused(&ctl.apply(&newer, &[]), &parts);
        assert_refused(&ctl.apply(&newer, &["--confirm-within", "1h"]), &parts);
        assert_refused(&ctl.run(&["plan", "-f", &file.to_string_lossy()]), &parts);
        assert_eq!(upgrade.fleet.wait_until_converged(), 1, "nothing was changed");
    };
    assert_rejected_via(&upgrade, LVS_1.0, "`lvs-1`");
    // A new agent that would forward to an old leader, an old one that would forward to a new leader, and a new leader
    // with old members.
    upgrade.restart_with_release(LVS_2.0, None);
    upgrade.fail_over_to(LVS_1.0);
    assert_rejected_via(&upgrade, LVS_2.0, "`lvs-1`");
    upgrade.fail_over_to(LVS_2.0);
    assert_rejected_via(&upgrade, RS_1.0, "`rs-1`");
    assert_rejected_via(&upgrade, LVS_2.0, "`lvs-1`");

    upgrade.restart_with_release(LVS_1.0, None);
    upgrade.restart_with_release(RS_1.0, None);
    let ctl = upgrade.ctl(RS_1.0);
    assert!(ctl.apply(&newer, &["--dry-run"]).out.contains("would be raised from 3 to 4"));
    assert_eq!(ctl.apply(&newer, &["--expected-revision", "0"]).code, 5);
    assert_eq!(upgrade.cluster_version_at(LVS_2.0), 3, "neither was a change");
    let applied = ctl.apply(&newer, &[]).expect_success();
    assert!(
        applied.contains("raised from 3 to 4") && applied.contains(URL_FILE_KEY_PATH),
        "{applied}"
    );
    assert_eq!(upgrade.cluster_version_at(LVS_2.0), 4);
}

#[test]
fn a_fleet_of_the_oldest_release_raises_cluster_version_only_when_a_change_needs_it() {
    let oldest = release_dir("oldest");
    let mut upgrade = Upgrade::start(&oldest);
    let ctl = upgrade.fleet.ctl.clone();
    let slow = document("", ", slow_start: 30s").to_yaml();
    assert_refused(&ctl.apply(&slow, &[]), &["pools[0].slow_start", "level 3"]);

    upgrade.restart_all_with_release(None);
    upgrade.fleet.apply(&document(", failback: never", ", min_healthy: 1"));
    let _undrained = ctl.run(&["undrain", RS_1.0]).expect_success();
    // The leader polls every node every ten seconds, and at level 3 would write the results to the log.
    std::thread::sleep(Duration::from_secs(15));
    assert_eq!(upgrade.cluster_version_at(LVS_1.0), 2);
    upgrade.restart_all_with_release(Some(&oldest));

    // An upgraded leader removes the node of a listed real server. The old member could not stop traffic to that
    // server, so no director does.
    upgrade.restart_with_release(LVS_2.0, None);
    upgrade.fail_over_to(LVS_2.0);
    let removed = run_json(&upgrade.ctl(LVS_2.0), &["node", "remove", RS_1.0, "--yes"]);
    assert_eq!(removed["keeps_traffic"], true, "{removed}");
    let agent = upgrade.fleet.agent_mut(RS_1.0);
    agent.stop_with(Signal::SIGTERM);
    agent.wipe_disk();
    agent.join(&format!("{}:7400", LVS_2.1));
    agent.start();
    upgrade.fleet.wait_for_status("three vote again", Duration::from_secs(30), |status| {
        status.node(RS_1.0).is_some_and(|node| node.reachable && node.raft != "learner")
    });

    // The cluster version can rise to 3 while a node runs the level-3 release.
    assert_refused(&upgrade.ctl(LVS_2.0).run(&["drain", RS_1.0]), &["`drain`", "level 3"]);
    upgrade.restart_with_release(RS_1.0, Some(&release_dir("level3")));
    upgrade.restart_with_release(LVS_1.0, None);
    let drained = ctl.run(&["drain", RS_1.0]);
    assert!(drained.code == 0 && drained.err.contains("raised from 2 to 3"), "{drained:?}");
    upgrade.fleet.apply(&document("", ", slow_start: 30s"));
    upgrade.fleet.wait_until_converged();
    assert_eq!(upgrade.cluster_version_at(LVS_2.0), 3);
    assert_replicas_agree(&upgrade);
}

#[test]
fn a_mixed_pair_fails_over_in_both_directions() {
    let options = Options {
        without_witness: true,
        dedicated_directors: true,
        release_directory: Some(release_dir("previous")),
        ..Options::default()
    };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    let _capture = fleet.lab.start_capture();
    let flag = |name: &str| fleet.lab.directory(name).join("app");
    let directions = [(LVS_1.0, LVS_2.0, flag(LVS_1.0)), (LVS_2.0, LVS_1.0, flag(LVS_2.0))];
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::start(fleet.lab.node(name)));
    let clients = NewClients::start(fleet.client(), VIP);
    fleet.apply(&document(", no_quorum: auto", ""));
    fleet.agent_mut(LVS_2.0).set_release(None);
    for (name, _, flag) in &directions {
        std::fs::write(flag, "0").expect("the lab's directory is writable");
        fleet.agent(name).append_config(&format!("[track.file.app]\npath = {flag:?}\n"));
        fleet.agent_mut(name).restart();
    }
    for ((from, to, flag), crash) in directions.iter().flat_map(|it| [(it, false), (it, true)]) {
        fleet.ctl.fail_over(&["--to", from]);
        clients.wait_until_served_by(from);
        if crash {
            fleet.kill(from);
        } else {
            std::fs::write(flag, "1").expect("it is writable");
        }
        clients.wait_until_served_by(to);
        std::fs::write(flag, "0").expect("it is writable");
        if crash {
            fleet.agent_mut(from).start();
        }
    }
    assert!(fleet.metrics(LVS_1.0).contains("lvsmesh_lease_malformed_total 0"));
}

#[test]
fn a_mixed_fleet_uses_spare_paths_only_once_it_is_upgraded_and_finalized() {
    let release_directory = Some(release_dir("level7"));
    let options = Options { dedicated_directors: true, release_directory, ..Options::default() };
    let mut fleet = Fleet::start_on(reference_lab().with_management_network(), &options);
    let _capture = fleet.lab.start_capture();
    fleet.apply(&lvsmesh_tests::document::Document::vip_only());
    let upgrade = |fleet: &mut Fleet, name: &str| {
        fleet.agent_mut(name).set_release(None);
        fleet.agent_mut(name).restart();
        fleet.wait_until_converged();
    };
    let has_spares = |fleet: &Fleet, name: &str, count: usize| {
        fleet.metrics(name).contains(&format!("\nlvsmesh_paths_spares {count}.0\n"))
    };
    [LVS_1.0, LVS_2.0].into_iter().for_each(|name| upgrade(&mut fleet, name));
    timing::assert_no_fault_for("no spare is used", Duration::from_secs(3), || {
        (!has_spares(&fleet, LVS_1.0, 0)).then(|| "it has one".to_owned())
    });
    assert!(fleet.metrics(RS_1.0).contains("lvsmesh_lease_malformed_total 0"));

    upgrade(&mut fleet, RS_1.0);
    let _finalized = fleet.ctl.run(&["upgrade", "finalize"]).expect_success();
    eventually("all have their spares", Duration::from_secs(30), || {
        NODES.iter().all(|name| has_spares(&fleet, name, 2)).then_some(())
    });
    fleet.lab.run_on_switch("ip link set br-mgmt0 down");
    fleet.ctl.fail_over(&[]);
}
