//! Upgrades and downgrades, node by node.

use std::time::Duration;

use lvsmesh_core::state::State;
use lvsmesh_core::version::{LEVEL, OLDEST};
use lvsmesh_tests::cluster::NewClients;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::{Fleet, eventually};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::{
    MAX_PLANNED_FAILOVER_LOSS, NODES, Upgrade, apply, assert_replicas_agree, document,
    previous_release, replica, run_json,
};
use crate::releases::stored::{events_are_kept, redact_webhook};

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
            history: redact_webhook(
                &ctl.run(&["history", "-n", "200", "-o", "json"]).expect_success(),
            ),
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

fn assert_all_replicas_agree(upgrade: &Upgrade) {
    assert_replicas_agree(&NODES.map(|name| upgrade.ctl(name)));
}

/// Makes entries of many kinds, and asserts that they cost no request. The rejoining node makes the leader write a
/// snapshot and rotate the lease key.
fn operate(upgrade: &mut Upgrade) {
    let lost = upgrade.count_requests_lost_during(|upgrade| {
        let ctl = upgrade.ctl(RS_1.0);
        let run = |command: &[&str]| ctl.run(command).expect_success();
        apply(&upgrade.fleet, &document(", failback: never", ", slow_start: 30s"));
        run(&["override", RS_1.0, "--weight", "5"]);
        run(&["realserver", "add", "192.168.3.9:80", "--pool", "web", "--confirm-within", "1h"]);
        run(&["confirm"]);
        let agent = upgrade.fleet.agent_mut(RS_1.0);
        agent.stop_with(Signal::SIGTERM);
        agent.wipe_disk();
        agent.join(&format!("{}:7400", LVS_1.1));
        agent.start();
        // The leader polls every node every ten seconds, and the voters' links take four rounds to count as broken.
        std::thread::sleep(Duration::from_secs(15));
    });
    assert_eq!(lost, 0);
    eventually("the holder could stop", Duration::from_secs(30), || {
        let can_stop = |name| upgrade.ctl(name).run(&["node", "can-stop", LVS_1.0]).code == 0;
        NODES.into_iter().all(can_stop).then_some(())
    });
}

#[test]
fn a_fleet_is_upgraded_downgraded_and_upgraded_again_under_traffic() {
    let mut upgrade = Upgrade::start(None);
    let ctl = upgrade.fleet.ctl.clone();
    let _drained = ctl.run(&["drain", "192.168.3.3:80", "-m", "new kernel: 6.1"]).expect_success();
    upgrade.fail_over_to(LVS_1.0);

    let stored = StoredState::fetch(&ctl);
    upgrade.restart_all_with_release(None);
    stored.assert_kept(&upgrade);
    operate(&mut upgrade);
    assert_eq!(upgrade.cluster_version_at(LVS_1.0), OLDEST);
    assert_all_replicas_agree(&upgrade);

    let stored = StoredState::fetch(&ctl);
    upgrade.restart_all_with_release(Some(&previous_release()));
    stored.assert_kept(&upgrade);
    upgrade_with_the_leader_first(&mut upgrade);

    let refused = ctl.run(&["upgrade", "finalize"]);
    assert!(refused.code == 1 && refused.err.contains("--yes"), "{refused:?}");
    assert_eq!(upgrade.cluster_version_at(LVS_1.0), OLDEST);
    let _finalized = ctl.run(&["upgrade", "finalize", "--yes"]).expect_success();
    eventually("the cluster version is raised", Duration::from_secs(30), || {
        (upgrade.cluster_version_at(LVS_1.0) == LEVEL).then_some(())
    });
}

/// The upgraded node leads while the others still run the previous release.
fn upgrade_with_the_leader_first(upgrade: &mut Upgrade) {
    upgrade.fail_over_to(LVS_1.0);
    let stored = StoredState::fetch(&upgrade.fleet.ctl);
    upgrade.restart_with_release(LVS_1.0, None);
    let lost = upgrade.count_requests_lost_during(|upgrade| upgrade.fail_over_to(LVS_1.0));
    assert!(lost <= MAX_PLANNED_FAILOVER_LOSS, "{lost} lost");
    wait_until_migrated(upgrade);
    stored.assert_kept(upgrade);
    operate(upgrade);
    assert_all_replicas_agree(upgrade);

    let stored = StoredState::fetch(&upgrade.fleet.ctl);
    upgrade.restart_with_release(LVS_2.0, None);
    upgrade.restart_with_release(RS_1.0, None);
    stored.assert_kept(upgrade);
    assert_all_replicas_agree(upgrade);
}

/// The upgraded nodes follow the previous release at `cluster_version`, and replay its entries from their own
/// snapshots, which are at different indexes.
fn upgrade_with_the_leader_last(upgrade: &mut Upgrade, cluster_version: u32) {
    upgrade.fail_over_to(LVS_1.0);
    upgrade.restart_with_release(RS_1.0, None);
    upgrade.restart_with_release(LVS_2.0, None);
    operate(upgrade);
    assert_eq!(upgrade.cluster_version_at(LVS_2.0), cluster_version);
    let state = replica(&upgrade.ctl(LVS_1.0));
    let id = state.member_by_name(RS_1.0).expect("it has joined").id;
    assert!(state.readiness(id).is_some_and(|it| !it.is_adopted()), "its report is refused");
    assert_all_replicas_agree(upgrade);

    let stored = StoredState::fetch(&upgrade.fleet.ctl);
    upgrade.restart_with_release(LVS_1.0, None);
    wait_until_migrated(upgrade);
    stored.assert_kept(upgrade);
    assert_all_replicas_agree(upgrade);

    // The previous release reads what the migration has written.
    upgrade.restart_with_release(RS_1.0, Some(&previous_release()));
    assert_all_replicas_agree(upgrade);
}

fn wait_until_migrated(upgrade: &Upgrade) {
    eventually(
        "every node has the cluster version and a fleet ID",
        Duration::from_secs(20),
        || {
            let is_migrated =
                |state: State| state.cluster_version() == OLDEST && state.fleet_id().is_some();
            NODES.iter().all(|name| is_migrated(replica(&upgrade.ctl(name)))).then_some(())
        },
    );
}

fn start_at_version(version: u32, stored_release: &'static str) -> Upgrade {
    let upgrade = Upgrade::start(Some(stored_release));
    assert_eq!(upgrade.cluster_version_at(LVS_1.0), version);
    upgrade
}

#[test]
fn cluster_version_10_is_raised_with_the_leader_first() {
    upgrade_with_the_leader_first(&mut start_at_version(10, "a70289e"));
}

#[test]
fn cluster_version_10_is_raised_with_the_leader_last() {
    upgrade_with_the_leader_last(&mut start_at_version(10, "a70289e"), 10);
}

#[test]
fn a_mixed_pair_fails_over_in_both_directions() {
    let options = Options {
        without_witness: true,
        dedicated_directors: true,
        release_directory: Some(previous_release()),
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
