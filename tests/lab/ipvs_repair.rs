//! What somebody else undoes is done again, and told; what is not ours stays.

use std::process::Command;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::{eventually, link, pace};
use nix::sys::signal::Signal;

use crate::ipvs_table::ipvsadm;

fn by_hand(running: &ReferenceDeployment, node: &str, arguments: &[&str]) {
    let namespace = &running.fleet.lab.node(node).namespace;
    let output = namespace
        .run_inside(|| Command::new("ipvsadm").args(arguments).output())
        .expect("ipvsadm is installed");
    assert!(
        output.status.success(),
        "ipvsadm {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

#[test]
fn a_cleared_table_is_back_and_reported() {
    let running = ReferenceDeployment::start();
    running.apply_document("50s");
    let before = running
        .fleet
        .ctl
        .status()
        .and_then(|status| status.node(LVS_1.0).cloned())
        .map_or(0, |node| node.drift_repaired);
    by_hand(&running, LVS_1.0, &["-C"]);
    let cleared = Instant::now();
    eventually("the table is back", Duration::from_secs(2), || {
        let table = ipvsadm(&running, LVS_1.0);
        (table.contains("-> 192.168.3.3:80") && table.contains("-> 192.168.3.102:80")).then_some(())
    });
    pace::log_line(&format!("back after {:?}", cleared.elapsed()));
    let status =
        running.fleet.wait_for_status("the drift is reported", Duration::from_secs(10), |status| {
            status
                .node(LVS_1.0)
                .is_some_and(|node| node.drift_repaired > before && !node.last_drift.is_empty())
        });
    pace::log_line(&status.node(LVS_1.0).map(|node| node.last_drift.clone()).unwrap_or_default());
    let _pages = running.fetch_many(2);
}

#[test]
fn a_service_made_by_hand_is_left_alone_and_shown_as_foreign() {
    let running = ReferenceDeployment::start();
    by_hand(&running, LVS_1.0, &["-A", "-t", "192.168.3.101:8080", "-s", "rr"]);
    by_hand(&running, LVS_1.0, &["-a", "-t", "192.168.3.101:8080", "-r", "192.168.3.3:8080", "-g"]);
    running.apply_document("0s");
    running.fleet.wait_for_status("the status shows it", Duration::from_secs(20), |status| {
        status.node(LVS_1.0).is_some_and(|node| {
            node.foreign.iter().any(|service| service.contains("192.168.3.101:8080"))
        })
    });
    running.fleet.apply(&Document::vip_only());
    eventually("our service is gone", Duration::from_secs(20), || {
        (!ipvsadm(&running, LVS_1.0).contains(&format!("{VIP}:80"))).then_some(())
    });
    let table = ipvsadm(&running, LVS_1.0);
    assert!(
        table.contains("TCP  192.168.3.101:8080 rr") && table.contains("-> 192.168.3.3:8080"),
        "{table}"
    );
}

#[test]
fn without_a_majority_tables_and_loopback_addresses_stay() {
    let mut running = ReferenceDeployment::start();
    running.apply_document("50s");
    let table = |running: &ReferenceDeployment| {
        ipvsadm(running, LVS_1.0)
            .lines()
            .filter(|line| line.contains("192.168.3."))
            .map(|line| line.split_whitespace().take(4).collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    let before = table(&running);
    assert!(!before.is_empty());
    running.fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGKILL);
    running.fleet.agent_mut(RS_1.0).stop_with(Signal::SIGKILL);
    eventually("nobody has the VIP", Duration::from_secs(20), || {
        running.fleet.nodes_with_vip().is_empty().then_some(())
    });
    running.fleet.ctl.endpoints = vec![format!("{}:7400", LVS_1.1)];
    eventually("lvsctl says that there is no quorum", Duration::from_secs(30), || {
        (running.fleet.ctl.run(&["status"]).code == 6).then_some(())
    });
    assert_eq!(table(&running), before, "the director's table is untouched");
    for name in [LVS_2.0, RS_1.0] {
        assert!(
            link::has_address(&running.fleet.lab.node(name).namespace, "lo", VIP),
            "{name} keeps its lo address"
        );
    }
}

/// On a slow machine the kernel takes longer to open a group's sockets than a lease lasts.
#[test]
fn a_held_group_is_changed_again_and_again_and_its_holder_stays() {
    let mut running = ReferenceDeployment::start();
    running.apply_document("0s");
    let before =
        running.fleet.wait_for_status("somebody holds", Duration::from_secs(20), |status| {
            status.vips.iter().all(|vip| !vip.holder.is_empty())
        });
    let (holder, epoch) = (before.vips[0].holder.clone(), before.vips[0].epoch);
    for advert_interval in ["2s", "1s", "3s", "1s"] {
        running.fleet.apply(&Document { advert_interval, ..Document::reference("0s") });
        running.fleet.wait_until_converged();
    }
    assert!(!running.fleet.agent_mut(&holder).restart_if_exited(), "the holder's agent ended");
    let after = running.wait_until_ready();
    assert_eq!((after.vips[0].holder.clone(), after.vips[0].epoch), (holder, epoch));
}

/// The real servers in the order in which the kernel goes through them.
fn order(running: &ReferenceDeployment, node: &str) -> Vec<String> {
    let namespace = &running.fleet.lab.node(node).namespace;
    let list = || Command::new("ipvsadm").args(["-Ln", "--nosort"]).output();
    let output = namespace.run_inside(list).expect("ipvsadm is installed");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| line.trim().strip_prefix("-> 192.168.3."))
        .filter_map(|line| line.split_whitespace().next().map(ToOwned::to_owned))
        .collect()
}

/// Schedulers that hash go by the order of real servers, so a failover would send some connections elsewhere if it differed.
#[test]
fn a_director_takes_over_the_holders_order_of_real_servers() {
    let running = ReferenceDeployment::start();
    let reference = Document::reference("0s");
    let pools_and_services = reference
        .pools_and_services
        .replace("scheduler: wlc, ", "scheduler: mh, flags: [mh-port], ");
    running.fleet.apply(&Document { pools_and_services, ..reference });
    running.wait_until_ready();
    // Only a director that is no real server has its table while another one holds.
    // An emulated machine that is busy besides may take longer over it than the command waits.
    eventually("the VIPs move", Duration::from_secs(30), || {
        (running.fleet.ctl.run(&["failover", "--to", LVS_2.0]).code == 0).then_some(())
    });
    running.fleet.wait_until_held_by(LVS_2.0);
    let holders = eventually("the holder has both real servers", Duration::from_secs(20), || {
        Some(order(&running, LVS_2.0)).filter(|order| order.len() == 2)
    });

    let service = format!("{VIP}:80");
    let last = format!("192.168.3.{}", holders[1]);
    by_hand(&running, LVS_1.0, &["-d", "-t", &service, "-r", &last]);
    // The repair puts it first.
    eventually("the order is the holder's", Duration::from_secs(30), || {
        (order(&running, LVS_1.0) == holders).then_some(())
    });
    assert_eq!(order(&running, LVS_2.0), holders, "the holder's own stays");
}
