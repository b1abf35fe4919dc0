//! Nodes that die, return, lose their disks; and a fleet without a majority.

use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::document::{Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::{Fleet, Lab, eventually, link, pace};
use nix::sys::signal::Signal;

fn same_revision(fleet: &Fleet, at_least: u64) -> u64 {
    let status =
        fleet.wait_for_status("three nodes show one revision", Duration::from_secs(40), |status| {
            status.nodes.len() == 3
                && status.revision >= at_least
                && status.nodes.iter().all(|node| {
                    node.reachable && node.revision == status.revision && node.raft != "learner"
                })
        });
    status.revision
}

#[test]
fn any_node_may_be_killed_and_restarted() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let mut revision = same_revision(&fleet, 1);
    for name in fleet.node_names() {
        fleet.kill(&name);
        // Changed while it was away, so that it has something to catch up with.
        let mut document = Document::vip_only();
        document.advert_interval = if revision.is_multiple_of(2) { "2s" } else { "1s" };
        document.vrrp_version = 2;
        eventually("two of three take a change", Duration::from_secs(20), || {
            (fleet.ctl.apply(&document.to_yaml(), &["-m", "while one was away"]).code == 0)
                .then_some(())
        });
        fleet.agent_mut(&name).start();
        revision = same_revision(&fleet, revision + u64::from(revision > 1));
    }
    fleet.wait_for_holder();
}

#[test]
fn a_node_whose_disk_was_emptied_rejoins_under_its_name_with_a_new_id() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let revision = same_revision(&fleet, 1);
    for name in [RS_1.0, LVS_2.0, LVS_1.0] {
        let old = fleet.wait_for_status("the old id", Duration::from_secs(10), |status| {
            status.node(name).is_some()
        });
        let old = old.node(name).map(|node| node.id);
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
        assert_eq!(same_revision(&fleet, revision), revision);
        let new = fleet.wait_for_status("the new id", Duration::from_secs(10), |status| {
            status.node(name).is_some()
        });
        assert_ne!(new.node(name).map(|node| node.id), old, "an id is never used again");
    }
    fleet.wait_for_holder();
}

#[test]
fn join_waits_for_a_busy_agent() {
    let lab = Lab::new(&[LVS_1, LVS_2]);
    let authority = CertificateAuthority::new(FLEET);
    let [mut first, second] = [LVS_1.0, LVS_2.0].map(|name| {
        let settings = Settings {
            // The guard of a director would kill it when it stands still.
            roles: vec!["realserver"],
            tls: Some(authority.issue_node(&lab.directory(name), name)),
            profile: "default".to_owned(),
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
        // Twice as long as running agents wait for each other.
        std::thread::sleep(Duration::from_secs(4));
        first.process().signal(Signal::SIGCONT);
    });
}

#[test]
fn a_holder_holds_through_every_change_of_who_votes() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let epoch = |fleet: &Fleet| {
        let status = fleet.ctl.status().unwrap_or_default();
        status.vips.first().map(|vip| (vip.holder.clone(), vip.epoch))
    };
    let before = epoch(&fleet);
    assert!(before.as_ref().is_some_and(|(holder, epoch)| holder == LVS_1.0 && *epoch > 0));
    for (name, id) in [(RS_1.0, 4), (LVS_2.0, 5)] {
        // A new voter, then an old one less.
        fleet.kill(name);
        fleet.agent(name).wipe_disk();
        fleet.agent(name).join(&format!("{}:7400", LVS_1.1));
        fleet.agent_mut(name).start();
        fleet.wait_for_status("the new id votes", Duration::from_secs(40), |status| {
            status.nodes.len() == 3
                && status.node(name).is_some_and(|node| node.id == id && node.raft != "learner")
        });
        assert_eq!(epoch(&fleet), before, "{name} came back, and the VIP was let go");
    }
}

#[test]
fn without_a_majority_no_node_holds_and_what_was_set_up_stays() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    let realserver = fleet.lab.node(RS_1.0).namespace.clone();
    let both = fleet.lab.node(LVS_2.0).namespace.clone();
    for namespace in [&realserver, &both] {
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
    // A guard is quick: the one that is left may have won a lease before the third was killed.
    eventually("nobody has the VIP", Duration::from_secs(20), || {
        fleet.nodes_with_vip().is_empty().then_some(())
    });
    for namespace in [&realserver, &both] {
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
fn the_desired_state_is_saved_looked_into_and_restored() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let first = same_revision(&fleet, 1);
    let file = fleet.ctl.directory.join("fleet.snapshot");
    let file = file.to_string_lossy().into_owned();
    // Through an agent that does not lead.
    let mut there = fleet.ctl.clone();
    there.endpoints = vec![format!("{}:7400", RS_1.1)];
    let saved = there.run(&["snapshot", "save", &file]).expect_success();
    assert!(saved.starts_with(&format!("revision {first} saved to ")), "{saved}");
    let shown = there.run(&["snapshot", "inspect", &file]).expect_success();
    for part in ["fleet     lab", "epoch     0", "1 VIP groups", LVS_1.0, LVS_2.0, RS_1.0] {
        assert!(shown.contains(part), "{part} is not in\n{shown}");
    }

    let mut changed = Document::vip_only();
    changed.advert_interval = "2s";
    fleet.apply(&changed);
    let pending = there.run(&["snapshot", "restore", &file, "--dry-run"]);
    assert_eq!(pending.code, 3, "{}{}", pending.out, pending.err);
    assert!(pending.out.contains("advert_interval"), "{}", pending.out);
    let unasked = there.run(&["snapshot", "restore", &file]);
    assert_eq!(unasked.code, 2, "nobody can answer the question: {}", unasked.err);
    assert!(unasked.err.contains("--yes"), "{}", unasked.err);
    let restored = there.run(&["snapshot", "restore", &file, "--yes"]).expect_success();
    assert!(restored.starts_with(&format!("revision {}: 1 change", first + 2)), "{restored}");
    let again = there.run(&["snapshot", "restore", &file, "--yes"]).expect_success();
    assert!(again.contains("nothing changed"), "{again}");
    let history = there.run(&["history", "-n", "1"]).expect_success();
    assert!(
        history.contains(&format!("restored revision {first} from a snapshot of")),
        "{history}"
    );

    // One byte.
    let mut bytes = std::fs::read(&file).unwrap_or_default();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    assert!(std::fs::write(&file, &bytes).is_ok());
    let refused = there.run(&["snapshot", "restore", &file, "--yes"]);
    assert_eq!(refused.code, 1, "{}", refused.out);
    assert!(refused.err.contains("checksum mismatch"), "{}", refused.err);

    fleet.kill(LVS_1.0);
    fleet.kill(LVS_2.0);
    let refused = there.run(&["snapshot", "save", &file]);
    assert_eq!(refused.code, 6, "{}{}", refused.out, refused.err);
    let stale = there.run(&["snapshot", "save", &file, "--stale"]);
    assert_eq!(stale.code, 0, "{}", stale.err);
    assert!(stale.err.contains("a newer revision may exist"), "{}", stale.err);
    let shown = there.run(&["snapshot", "inspect", &file]).expect_success();
    assert!(shown.contains(&format!("revision  {} (", first + 2)), "{shown}");
    assert!(shown.contains("not confirmed"), "{shown}");
}

#[test]
fn a_holder_without_a_majority_lets_go() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    fleet.kill(LVS_2.0);
    fleet.wait_until_held_by(LVS_1.0);
    fleet.kill(RS_1.0);
    eventually("nobody has the VIP", Duration::from_secs(10), || {
        fleet.nodes_with_vip().is_empty().then_some(())
    });
    pace::assert_no_fault_for("nobody takes it again", Duration::from_secs(3), || {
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
fn a_node_that_was_removed_while_it_was_down_is_told_and_leaves_its_kernel_as_it_is() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    let namespace = fleet.lab.node(RS_1.0).namespace.clone();
    let carries = || link::has_address(&namespace, "lo", VIP);
    eventually("the realserver's side stands", Duration::from_secs(20), || carries().then_some(()));
    // At once: its disk does not know yet that what it has applied was committed, and nobody will tell it again.
    fleet.kill(RS_1.0);
    let _removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    fleet.agent_mut(RS_1.0).start();

    let mut there = fleet.ctl.clone();
    there.endpoints = vec![format!("{}:7400", RS_1.1)];
    let run = eventually("its agent says that it is out", Duration::from_secs(30), || {
        let run = there.run(&["status"]);
        run.out.contains("not a fleet member (removed)").then_some(run)
    });
    assert!(run.out.contains("was removed from fleet"), "{}{}", run.out, run.err);
    let list = there.run(&["node", "list"]).expect_success();
    let line = list.lines().find(|line| line.starts_with(RS_1.0)).unwrap_or_default();
    assert!(line.contains("removed"), "{list}");
    pace::assert_no_fault_for("its kernel stays as it is", Duration::from_secs(3), || {
        (!carries()).then(|| "the VIP has gone from lo".to_owned())
    });
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    assert!(carries(), "a stopped agent changes nothing");
    fleet.agent(RS_1.0).run_subcommand_ok(&["leave"]);
    assert!(!carries(), "leave takes it out");
    // And in again, under its old name with a new id.
    fleet.agent(RS_1.0).join(&format!("{}:7400", LVS_1.1));
    fleet.agent_mut(RS_1.0).start();
    fleet.wait_for_status("it is back", Duration::from_secs(40), |status| {
        status.node(RS_1.0).is_some_and(|node| node.id == 4 && node.raft == "witness")
    });
}

/// Of two voters the one that stays must have taken the other's vote before its machine may be switched off.
#[test]
fn a_leader_that_is_removed_may_be_switched_off_at_once() {
    let options =
        Options { without_witness: true, dedicated_directors: true, ..Options::default() };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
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
fn a_node_without_which_nothing_could_be_decided_is_not_removed() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    same_revision(&fleet, 1);
    fleet.kill(RS_1.0);
    fleet.wait_for_status("it is missed", Duration::from_secs(20), |status| {
        status.node(RS_1.0).is_some_and(|node| !node.reachable)
    });
    // The leader says "lately" for some while yet.
    std::thread::sleep(pace::scaled(Duration::from_secs(4)));
    let refused = fleet.ctl.run(&["node", "remove", LVS_2.0, "--yes"]);
    let wanted =
        format!("removing node `{}` would lose quorum; unreachable voters: {}", LVS_2.0, RS_1.0);
    assert!(refused.err.contains(&wanted), "{}", refused.err);
    assert_eq!(refused.code, 1);
    // The dead one first.
    let _removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    let _removed = fleet.ctl.run(&["node", "remove", LVS_2.0, "--yes"]).expect_success();
    fleet.wait_until_held_by(LVS_1.0);
}

#[test]
fn a_node_is_removed_and_its_agent_cleans_up() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let _removed = fleet.ctl.run(&["node", "remove", LVS_1.0, "--yes"]).expect_success();
    fleet.wait_until_held_by(LVS_2.0);
    // Its own agent, which would be asked first, shows it as removed.
    let all = std::mem::replace(&mut fleet.ctl.endpoints, vec![format!("{}:7400", LVS_2.1)]);
    let status = fleet.wait_for_status("two nodes are left", Duration::from_secs(20), |status| {
        status.nodes.len() == 2
    });
    fleet.ctl.endpoints = all;
    assert!(status.node(LVS_1.0).is_none());
    fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    fleet.agent(LVS_1.0).run_subcommand_ok(&["leave"]);
    fleet.wait_until_held_by(LVS_2.0);
}

/// Whether the document's real server on `rs-1` gets traffic, and why not.
fn real_server(status: &lvsmesh_tests::ctl::Status) -> Option<(bool, String)> {
    let mut all = status.services.iter().flat_map(|service| &service.real_servers);
    let address = format!("{}:80", RS_1.1);
    all.find(|real| real.address == address).map(|real| (real.serving, real.reason.clone()))
}

#[test]
fn a_realserver_that_leaves_gets_no_new_connections() {
    let mut fleet = Fleet::start();
    let check = "check: { kind: tcp }";
    let unchecked = Document::reference("0s");
    let rest = unchecked.pools_and_services.lines().filter(|line| !line.contains("check:"));
    let pools_and_services = rest.map(|line| format!("{line}\n")).collect::<String>();
    assert!(!pools_and_services.contains(check));
    fleet.apply(&Document { pools_and_services, ..unchecked });
    fleet.wait_for_status("it is ready", Duration::from_secs(40), |status| {
        real_server(status) == Some((true, String::new()))
    });

    // Its agent goes, and nobody has removed the node yet.
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    fleet.agent(RS_1.0).run_subcommand_ok(&["leave"]);
    let out = |word: &'static str| {
        move |status: &lvsmesh_tests::ctl::Status| {
            real_server(status).is_some_and(|(serving, why)| !serving && why.contains(word))
        }
    };
    fleet.wait_for_status(
        "it is out",
        Duration::from_secs(20),
        out("its agent has left the fleet"),
    );

    let removed = fleet.ctl.run(&["node", "remove", RS_1.0, "--yes"]).expect_success();
    assert!(removed.contains("still listed in pool web"), "{removed}");
    fleet.wait_for_status(
        "it stays out",
        Duration::from_secs(20),
        out("remove the real server from the pool"),
    );
}

#[test]
fn a_real_server_that_joins_again_leaves_its_kernel_alone_until_it_has_the_state() {
    let mut fleet = Fleet::start();
    let _applied = fleet.ctl.apply(&Document::reference("0s").to_yaml(), &[]).expect_success();
    let has_vip = |fleet: &Fleet| link::has_address(&fleet.lab.node(RS_1.0).namespace, "lo", VIP);
    eventually("the VIP is on lo", Duration::from_secs(20), || has_vip(&fleet).then_some(()));
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    fleet.agent(RS_1.0).run_subcommand_ok(&["join", &LVS_1.1.to_string(), "--replace"]);
    fleet.lab.cut_off(RS_1.0);
    fleet.agent_mut(RS_1.0).start();
    pace::assert_no_fault_for("the VIP stays", Duration::from_secs(3), || {
        (!has_vip(&fleet)).then(|| "it is gone".to_owned())
    });
    fleet.lab.reconnect(RS_1.0);
    let status = fleet.wait_for_status("it has the state", Duration::from_secs(30), |status| {
        status.node(RS_1.0).is_some_and(|node| node.revision == 1 && node.converged)
    });
    assert_eq!(status.node(RS_1.0).map(|node| node.operations), Some(0));
}
