//! Recovery from a permanently lost quorum and from a full disk.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, Topology};
use lvsmesh_tests::disk::SmallDisk;
use lvsmesh_tests::document::{CLIENT, Document, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{Fleet, eventually, link, timing};
use nix::sys::signal::Signal;

#[test]
fn force_new_fleet_restores_vips_on_the_survivor_and_fences_old_majority() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    fleet.kill(LVS_1.0);
    fleet.kill(RS_1.0);
    fleet.ctl.endpoints = vec![format!("{}:7400", LVS_2.1)];
    eventually("there is no quorum", Duration::from_secs(30), || {
        (fleet.ctl.run(&["status"]).code == 6).then_some(())
    });
    // The guard relinquishes quickly, so the survivor may have acquired a lease before the third node was killed.
    eventually("nobody has the VIP", Duration::from_secs(20), || {
        fleet.nodes_with_vip().is_empty().then_some(())
    });

    fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGTERM);
    let inspection = fleet.agent(LVS_2.0).run_subcommand(&["recover", "inspect"]);
    let inspection = String::from_utf8_lossy(&inspection.stdout).into_owned();
    assert!(inspection.contains("fleet      lab, epoch 0"), "{inspection}");
    let force = ["recover", "force-new-fleet", "--fleet", FLEET, "--survivor", LVS_2.0];
    fleet.agent(LVS_2.0).run_subcommand_ok(&force);
    fleet.agent_mut(LVS_2.0).start();
    fleet.wait_until_held_by(LVS_2.0);
    let status = fleet
        .wait_for_status("one node", Duration::from_secs(10), |status| status.nodes.len() == 1);
    assert!(status.quorum, "{:?}", status.warnings);

    // The other two nodes return with their disks, and form a majority of the old epoch.
    fleet.agent_mut(LVS_1.0).start();
    fleet.agent_mut(RS_1.0).start();
    timing::assert_no_fault_for("the survivor alone has the VIP", Duration::from_secs(6), || {
        let attached = fleet.nodes_with_vip();
        (attached != [LVS_2.0]).then(|| format!("{attached:?} have the VIP"))
    });
    let mut node_ctl = fleet.ctl.clone();
    for (name, address) in [LVS_1, RS_1] {
        node_ctl.endpoints = vec![format!("{address}:7400")];
        eventually(&format!("{name} is told"), Duration::from_secs(20), || {
            node_ctl.run(&["status"]).out.contains("not a fleet member (superseded)").then_some(())
        });
    }
    // After `leave` wipes its state, one of them can join and hold the VIP again.
    fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    fleet.agent(LVS_1.0).run_subcommand_ok(&["leave"]);
    fleet.agent(LVS_1.0).join(&format!("{}:7400", LVS_2.1));
    fleet.agent_mut(LVS_1.0).start();
    fleet.wait_for_status("two voters", Duration::from_secs(30), |status| {
        status.node(LVS_1.0).is_some_and(|node| node.id == 4 && node.raft == "voter")
    });
    let _moved = fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
    fleet.wait_until_held_by(LVS_1.0);
}

/// Returns the reference document plus an unused pool of 2000 real servers with the given weight.
fn large_document(weight: u32) -> Document {
    let mut document = Document::reference("0s");
    let mut pool = "  - name: bulk\n    real_servers:\n".to_owned();
    for number in 0..2000_u32 {
        let (high, low) = (number / 250, number % 250 + 1);
        pool += &format!("      - {{ address: 10.1.{high}.{low}, port: 80, weight: {weight} }}\n");
    }
    document.pools_and_services =
        document.pools_and_services.replace("services:\n", &format!("{pool}services:\n"));
    document
}

#[test]
fn node_with_full_disk_reports_it_and_still_repairs_its_kernel() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::reference("0s"));
    let namespace = fleet.lab.node(RS_1.0).namespace.clone();
    let has_vip = || link::has_address(&namespace, "lo", VIP);
    eventually("the realserver's side stands", Duration::from_secs(20), || has_vip().then_some(()));

    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    let data = fleet.agent(RS_1.0).data_directory();
    let log = std::fs::metadata(data.join("raft.redb")).map_or(0, |file| file.len());
    let small_disk = SmallDisk::mount_over(&data, log / 1024 + 128);
    fleet.agent_mut(RS_1.0).start();

    let mut weight = 1;
    let status = eventually("its log is full", Duration::from_secs(60), || {
        weight += 1;
        // The other two nodes are a majority, so every change commits.
        fleet.apply(&large_document(weight));
        let status = fleet.ctl.status()?;
        let node = status.node(RS_1.0)?;
        node.warnings
            .iter()
            .any(|line| line.contains("its Raft log cannot be written"))
            .then_some(status)
    });
    assert!(status.quorum, "{:?}", status.warnings);
    let warnings = status.all_warnings();
    assert!(warnings.contains("No space left on device"), "{warnings}");
    assert!(warnings.contains("neither votes nor acknowledges"), "{warnings}");
    let doctor = fleet.ctl.run(&["doctor", RS_1.0]);
    assert!(doctor.out.contains("[log]"), "{}{}", doctor.out, doctor.err);
    link::delete_address(&namespace, "lo", VIP);
    eventually("what it had applied is kept up", Duration::from_secs(10), || {
        has_vip().then_some(())
    });
    // The node rejects a write with an error instead of forwarding it.
    let mut node_ctl = fleet.ctl.clone();
    node_ctl.endpoints = vec![format!("{}:7400", RS_1.1)];
    let refused = node_ctl.apply(&Document::vip_only().to_yaml(), &[]);
    assert_eq!(refused.code, 1, "{}{}", refused.out, refused.err);
    assert!(refused.err.contains("is not taking part in the fleet"), "{}", refused.err);

    // With free space the node catches up without a restart.
    small_disk.resize(256 * 1024);
    let revision = fleet.ctl.status().map_or(0, |status| status.revision);
    fleet.wait_for_status("it has caught up", Duration::from_secs(40), |status| {
        let node = status.node(RS_1.0);
        let is_log_error = |line: &String| line.contains("its Raft log cannot be written");
        node.is_some_and(|node| {
            node.revision >= revision && !node.warnings.iter().any(is_log_error)
        })
    });
    assert!(has_vip());
    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    drop(small_disk);
}

/// Without a reboot, the run directory still holds the index of the old fleet's last log entry.
#[test]
fn fleet_serves_the_vip_when_recreated_without_a_reboot() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    // The old log must be longer than the new one.
    for _ in 0..20 {
        let _token = cluster.create_join_token("director");
    }
    for name in DIRECTORS {
        cluster.stop(name);
        std::fs::remove_dir_all(cluster.agents[name].data_directory()).unwrap();
    }
    cluster.boot(Topology::Pair);
    NewClients::start(cluster.lab.node(CLIENT.0), VIP).wait_until_served_by(LVS_1.0);
}
