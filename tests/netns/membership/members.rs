//! Nodes that crash, return, lose their disks or are removed, and a fleet without a quorum.

use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::document::{Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::{Fleet, Lab, eventually, link, timing};
use nix::sys::signal::Signal;

fn wait_for_common_revision(fleet: &Fleet, min_revision: u64) -> u64 {
    let status =
        fleet.wait_for_status("three nodes show one revision", Duration::from_secs(40), |status| {
            status.nodes.len() == 3
                && status.revision >= min_revision
                && status.nodes.iter().all(|node| {
                    node.reachable && node.revision == status.revision && node.raft != "learner"
                })
        });
    status.revision
}

fn wait_until_stoppable(fleet: &Fleet, name: &str) {
    eventually("the standby can take over", Duration::from_secs(20), || {
        (fleet.ctl.run(&["node", "can-stop", name]).code == 0).then_some(())
    });
}

#[test]
fn fleet_recovers_when_any_node_is_killed_and_restarted() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let mut revision = wait_for_common_revision(&fleet, 1);
    for name in fleet.node_names() {
        fleet.kill(&name);
        // Change the document while the node is down, so that it has to catch up.
        let mut document = Document::vip_only();
        document.advert_interval = if revision.is_multiple_of(2) { "2s" } else { "1s" };
        document.vrrp_version = 2;
        eventually("two of three take a change", Duration::from_secs(20), || {
            (fleet.ctl.apply(&document.to_yaml(), &["-m", "while one was away"]).code == 0)
                .then_some(())
        });
        fleet.agent_mut(&name).start();
        revision = wait_for_common_revision(&fleet, revision + u64::from(revision > 1));
    }
    fleet.wait_for_holder();
}

#[test]
fn a_node_whose_disk_was_emptied_rejoins_under_its_name_with_a_new_id() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let revision = wait_for_common_revision(&fleet, 1);
    for name in [RS_1.0, LVS_2.0, LVS_1.0] {
        let before = fleet.wait_for_status("the old id", Duration::from_secs(10), |status| {
            status.node(name).is_some()
        });
        let before = before.node(name).map(|node| node.id);
        fleet.kill(name);
        fleet.agent(name).wipe_disk();
        let other = if name == LVS_1.0 { LVS_2 } else { LVS_1 };
        eventually(&format!("{name} is taken back"), Duration::from_secs(30), || {
            fleet
                .agent(name)
                .run_subcommand(&["join", &format!("{}:7400", other.1)])
                .status
                .success()
                .then_some(())
        });
        fleet.agent_mut(name).start();
        assert_eq!(wait_for_common_revision(&fleet, revision), revision);
        let after = fleet.wait_for_status("the new id", Duration::from_secs(10), |status| {
            status.node(name).is_some()
        });
        assert_ne!(after.node(name).map(|node| node.id), before, "an id is never used again");
    }
    fleet.wait_for_holder();
}

#[test]
fn join_waits_for_a_busy_agent() {
    let lab = Lab::new(&[LVS_1, LVS_2]);
    let authority = CertificateAuthority::new(FLEET);
    let [mut first, second] = [LVS_1.0, LVS_2.0].map(|name| {
        let settings = Settings {
            // Not a director, because a director's guard would kill the paused agent.
            roles: vec!["realserver"],
            tls: Some(authority.issue_node(&lab.directory(name), name)),
            timing_profile: "default".to_owned(),
            realtime: false,
            egress_filter: true,
            otlp_endpoint: None,
        };
        Agent::new(&lab, lab.node(name), &settings)
    });
    first.init(FLEET);
    first.start();
    first.process().signal(Signal::SIGSTOP);
    std::thread::scope(|scope| {
        scope.spawn(|| second.join(&format!("{}:7400", LVS_1.1)));
        // Twice the timeout of requests between running agents.
        std::thread::sleep(Duration::from_secs(4));
        first.process().signal(Signal::SIGCONT);
    });
}

#[test]
fn holder_keeps_its_tenure_through_voter_changes() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let tenure = |fleet: &Fleet| {
        let status = fleet.ctl.status().unwrap_or_default();
        status.vips.first().map(|vip| (vip.holder.clone(), vip.epoch))
    };
    let before = tenure(&fleet);
    assert!(before.as_ref().is_some_and(|(holder, tenure)| holder == LVS_1.0 && *tenure > 0));
    for (name, id) in [(RS_1.0, 4), (LVS_2.0, 5)] {
        // Rejoining adds a new voter and then removes the old one.
        fleet.kill(name);
        fleet.agent(name).wipe_disk();
        fleet.agent(name).join(&format!("{}:7400", LVS_1.1));
        fleet.agent_mut(name).start();
        fleet.wait_for_status("the new id votes", Duration::from_secs(40), |status| {
            status.nodes.len() == 3
                && status.node(name).is_some_and(|node| node.id == id && node.raft != "learner")
        });
        assert_eq!(tenure(&fleet), before, "{name} came back, and the VIP was let go");
    }
}

#[test]
fn without_quorum_no_node_holds_the_vip_and_kernel_state_is_kept() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    let realserver = fleet.lab.node(RS_1.0).namespace.clone();
    let dual_role = fleet.lab.node(LVS_2.0).namespace.clone();
    for namespace in [&realserver, &dual_role] {
        eventually("the realservers' side stands", Duration::from_secs(20), || {
            link::has_address(namespace, "lo", VIP).then_some(())
        });
    }
    fleet.kill(LVS_1.0);
    fleet.kill(RS_1.0);
    fleet.ctl.endpoints = vec![format!("{}:7400", LVS_2.1)];
    let run = eventually("lvsctl says that there is no quorum", Duration::from_secs(30), || {
        let run = fleet.ctl.run(&["status"]);
        (run.code == 6).then_some(run)
    });
    assert!(format!("{}{}", run.out, run.err).contains("quorum"), "{}{}", run.out, run.err);
    // The guard relinquishes quickly, so the survivor may have acquired a lease before the third node was killed.
    eventually("nobody has the VIP", Duration::from_secs(20), || {
        fleet.nodes_with_vip().is_empty().then_some(())
    });
    for namespace in [&realserver, &dual_role] {
        assert!(link::has_address(namespace, "lo", VIP), "lo addresses stay");
    }
    for command in [&["get"][..], &["history"], &["export", "keepalived"]] {
        let run = fleet.ctl.run(command);
        assert_eq!(run.code, 0, "{command:?}: {}{}", run.out, run.err);
        assert!(run.err.contains("a newer revision may exist"), "{command:?}: {}", run.err);
    }
    let refused = fleet.ctl.apply(&Document::vip_only().to_yaml(), &[]);
    assert_eq!(refused.code, 6, "nothing can be written\n{}{}", refused.out, refused.err);
}

#[test]
fn snapshot_is_saved_inspected_and_restored() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let first = wait_for_common_revision(&fleet, 1);
    let file = fleet.ctl.directory.join("fleet.snapshot");
    let file = file.to_string_lossy().into_owned();
    // Use an agent that is not the leader.
    let mut follower_ctl = fleet.ctl.clone();
    follower_ctl.endpoints = vec![format!("{}:7400", RS_1.1)];
    let saved = follower_ctl.run(&["snapshot", "save", &file]).expect_success();
    assert!(saved.starts_with(&format!("revision {first} saved to ")), "{saved}");
    let inspection = follower_ctl.run(&["snapshot", "inspect", &file]).expect_success();
    for part in ["fleet     lab", "epoch     0", "1 VIP groups", LVS_1.0, LVS_2.0, RS_1.0] {
        assert!(inspection.contains(part), "{part} is not in\n{inspection}");
    }

    let mut changed = Document::vip_only();
    changed.advert_interval = "2s";
    fleet.apply(&changed);
    let pending = follower_ctl.run(&["snapshot", "restore", &file, "--dry-run"]);
    assert_eq!(pending.code, 3, "{}{}", pending.out, pending.err);
    assert!(pending.out.contains("advert_interval"), "{}", pending.out);
    let unconfirmed = follower_ctl.run(&["snapshot", "restore", &file]);
    assert_eq!(unconfirmed.code, 1, "nobody can answer the question: {}", unconfirmed.err);
    assert!(unconfirmed.err.contains("--yes"), "{}", unconfirmed.err);
    let restored = follower_ctl.run(&["snapshot", "restore", &file, "--yes"]).expect_success();
    assert!(restored.starts_with(&format!("revision {}: 1 change", first + 2)), "{restored}");
    let repeated = follower_ctl.run(&["snapshot", "restore", &file, "--yes"]).expect_success();
    assert!(repeated.contains("nothing changed"), "{repeated}");
    let history = follower_ctl.run(&["history", "-n", "1"]).expect_success();
    assert!(
        history.contains(&format!("restored revision {first} from a snapshot of")),
        "{history}"
    );

    // Corrupt one byte.
    let mut bytes = std::fs::read(&file).unwrap_or_default();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    assert!(std::fs::write(&file, &bytes).is_ok());
    let refused = follower_ctl.run(&["snapshot", "restore", &file, "--yes"]);
    assert_eq!(refused.code, 1, "{}", refused.out);
    assert!(refused.err.contains("checksum mismatch"), "{}", refused.err);

    fleet.kill(LVS_1.0);
    fleet.kill(LVS_2.0);
    let refused = follower_ctl.run(&["snapshot", "save", &file]);
    assert_eq!(refused.code, 6, "{}{}", refused.out, refused.err);
    let stale = follower_ctl.run(&["snapshot", "save", &file, "--stale"]);
    assert_eq!(stale.code, 0, "{}", stale.err);
    assert!(stale.err.contains("a newer revision may exist"), "{}", stale.err);
    let inspection = follower_ctl.run(&["snapshot", "inspect", &file]).expect_success();
    assert!(inspection.contains(&format!("revision  {} (", first + 2)), "{inspection}");
    assert!(inspection.contains("not confirmed"), "{inspection}");
}

#[test]
fn holder_without_quorum_releases_the_vip() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    fleet.kill(LVS_2.0);
    fleet.wait_until_held_by(LVS_1.0);
    fleet.kill(RS_1.0);
    eventually("nobody has the VIP", Duration::from_secs(10), || {
        fleet.nodes_with_vip().is_empty().then_some(())
    });
    timing::assert_no_fault_for("nobody takes it again", Duration::from_secs(3), || {
        let attached = fleet.nodes_with_vip();
        (!attached.is_empty()).then(|| format!("{attached:?} have the VIP"))
    });
    fleet.ctl.endpoints = vec![format!("{}:7400", LVS_1.1)];
    eventually("lvsctl says that there is no quorum", Duration::from_secs(20), || {
        (fleet.ctl.run(&["status"]).code == 6).then_some(())
    });
    fleet.agent_mut(RS_1.0).start();
    fleet.wait_until_held_by(LVS_1.0);
}

#[test]
fn node_removed_while_down_reports_removal_and_keeps_its_kernel_state() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    let namespace = fleet.lab.node(RS_1.0).namespace.clone();
    let has_vip = || link::has_address(&namespace, "lo", VIP);
    eventually("the realserver's side stands", Duration::from_secs(20), || has_vip().then_some(()));
    // Kill the agent at once, before its disk records that the applied entries were committed. No leader will send that
    // again.
    fleet.kill(RS_1.0);
    let _removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    fleet.agent_mut(RS_1.0).start();

    let mut node_ctl = fleet.ctl.clone();
    node_ctl.endpoints = vec![format!("{}:7400", RS_1.1)];
    let run = eventually("its agent says that it is out", Duration::from_secs(30), || {
        let run = node_ctl.run(&["status"]);
        run.out.contains("not a fleet member (removed)").then_some(run)
    });
    assert!(run.out.contains("was removed from fleet"), "{}{}", run.out, run.err);
    let list = node_ctl.run(&["node", "list"]).expect_success();
    let line = list.lines().find(|line| line.starts_with(RS_1.0)).unwrap_or_default();
    assert!(line.contains("removed"), "{list}");
    timing::assert_no_fault_for("its kernel stays as it is", Duration::from_secs(3), || {
        (!has_vip()).then(|| "the VIP has gone from lo".to_owned())
    });
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    assert!(has_vip(), "a stopped agent changes nothing");
    fleet.agent(RS_1.0).run_subcommand_ok(&["leave"]);
    assert!(!has_vip(), "leave takes it out");
    // The node rejoins under its old name with a new ID.
    fleet.agent(RS_1.0).join(&format!("{}:7400", LVS_1.1));
    fleet.agent_mut(RS_1.0).start();
    fleet.wait_for_status("it is back", Duration::from_secs(40), |status| {
        status.node(RS_1.0).is_some_and(|node| node.id == 4 && node.raft == "witness")
    });
}

/// With two voters, the removal must not return until the remaining node is the only voter.
#[test]
fn removed_leader_can_be_powered_off_immediately() {
    let options =
        Options { without_witness: true, dedicated_directors: true, ..Options::default() };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    wait_until_stoppable(&fleet, LVS_1.0);
    let _removed = fleet.ctl.run(&["node", "remove", LVS_1.0, "--yes"]).expect_success();
    fleet.kill(LVS_1.0);
    fleet.ctl.endpoints = vec![format!("{}:7400", LVS_2.1)];
    fleet.wait_until_held_by(LVS_2.0);
    let changed = Document { advert_interval: "2s", ..Document::vip_only() };
    fleet.apply(&changed);
    let status = fleet.wait_for_status("one node is left", Duration::from_secs(20), |status| {
        status.quorum && status.nodes.len() == 1
    });
    assert_eq!(status.leader, LVS_2.0);
}

#[test]
fn removal_that_would_lose_quorum_is_rejected() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    wait_for_common_revision(&fleet, 1);
    fleet.kill(RS_1.0);
    fleet.wait_for_status("it is missed", Duration::from_secs(20), |status| {
        status.node(RS_1.0).is_some_and(|node| !node.reachable)
    });
    // Wait until the leader no longer counts the dead node as recently seen.
    std::thread::sleep(timing::scaled(Duration::from_secs(4)));
    let refused = fleet.ctl.run(&["node", "remove", LVS_2.0, "--yes"]);
    let expected =
        format!("removing node `{}` would lose quorum; unreachable voters: {}", LVS_2.0, RS_1.0);
    assert!(refused.err.contains(&expected), "{}", refused.err);
    assert_eq!(refused.code, 1);
    // Removing the dead node first succeeds.
    let _removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    let _removed = fleet.ctl.run(&["node", "remove", LVS_2.0, "--yes"]).expect_success();
    fleet.wait_until_held_by(LVS_1.0);
}

#[test]
fn a_node_is_removed_and_its_agent_cleans_up() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    wait_until_stoppable(&fleet, LVS_1.0);
    let _removed = fleet.ctl.run(&["node", "remove", LVS_1.0, "--yes"]).expect_success();
    fleet.wait_until_held_by(LVS_2.0);
    // Bypass the removed node's agent, which is the first endpoint and still lists the node as removed.
    let all_endpoints =
        std::mem::replace(&mut fleet.ctl.endpoints, vec![format!("{}:7400", LVS_2.1)]);
    let status = fleet.wait_for_status("two nodes are left", Duration::from_secs(20), |status| {
        status.nodes.len() == 2
    });
    fleet.ctl.endpoints = all_endpoints;
    assert!(status.node(LVS_1.0).is_none());
    fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    fleet.agent(LVS_1.0).run_subcommand_ok(&["leave"]);
    fleet.wait_until_held_by(LVS_2.0);
}

/// Returns whether the real server on `rs-1` gets traffic, and the reason if it does not.
fn real_server_state(status: &lvsmesh_tests::ctl::Status) -> Option<(bool, String)> {
    let mut all = status.services.iter().flat_map(|service| &service.real_servers);
    let address = format!("{}:80", RS_1.1);
    all.find(|real| real.address == address).map(|real| (real.serving, real.reason.clone()))
}

#[test]
fn a_realserver_that_leaves_gets_no_new_connections() {
    let mut fleet = Fleet::start();
    let checked = Document::reference("0s");
    let lines = checked.pools_and_services.split_inclusive('\n');
    let unchecked =
        lines.map(|line| if line.contains("check:") { "    check: none\n" } else { line });
    fleet.apply(&Document { pools_and_services: unchecked.collect(), ..checked });
    fleet.wait_for_status("it is ready", Duration::from_secs(40), |status| {
        real_server_state(status) == Some((true, String::new()))
    });

    // The agent leaves before the node is removed from the fleet.
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    fleet.agent(RS_1.0).run_subcommand_ok(&["leave", "--yes"]);
    let is_excluded = |expected_reason: &'static str| {
        move |status: &lvsmesh_tests::ctl::Status| {
            real_server_state(status)
                .is_some_and(|(serving, reason)| !serving && reason.contains(expected_reason))
        }
    };
    fleet.wait_for_status(
        "it is out",
        Duration::from_secs(20),
        is_excluded("its agent has left the fleet"),
    );

    let removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    assert!(removed.contains("still listed in pool web"), "{removed}");
    fleet.wait_for_status(
        "it stays out",
        Duration::from_secs(20),
        is_excluded("remove the real server from the pool"),
    );
}

#[test]
fn rejoining_real_server_keeps_its_kernel_state_until_it_has_caught_up() {
    let mut fleet = Fleet::start();
    let _applied = fleet.ctl.apply(&Document::reference("0s").to_yaml(), &[]).expect_success();
    let has_vip = |fleet: &Fleet| link::has_address(&fleet.lab.node(RS_1.0).namespace, "lo", VIP);
    eventually("the VIP is on lo", Duration::from_secs(20), || has_vip(&fleet).then_some(()));
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    fleet.agent(RS_1.0).run_subcommand_ok(&["join", &LVS_1.1.to_string(), "--replace"]);
    fleet.lab.cut_off(RS_1.0);
    fleet.agent_mut(RS_1.0).start();
    timing::assert_no_fault_for("the VIP stays", Duration::from_secs(3), || {
        (!has_vip(&fleet)).then(|| "it is gone".to_owned())
    });
    fleet.lab.reconnect(RS_1.0);
    let status = fleet.wait_for_status("it has the state", Duration::from_secs(30), |status| {
        status.node(RS_1.0).is_some_and(|node| node.revision == 1 && node.converged)
    });
    assert_eq!(status.node(RS_1.0).map(|node| node.operations), Some(0));
}
