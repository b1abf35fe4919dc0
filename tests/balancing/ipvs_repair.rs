//! The agent repairs and reports drift, and leaves foreign services alone.

use std::process::Command;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::reference::ReferenceDeployment;
use lvsmesh_tests::{eventually, link, timing};
use nix::sys::signal::Signal;

use crate::ipvs_table::ipvsadm_listing;

fn run_ipvsadm(deployment: &ReferenceDeployment, node: &str, arguments: &[&str]) {
    let namespace = &deployment.fleet.lab.node(node).namespace;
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
fn cleared_ipvs_table_is_restored_and_reported_as_drift() {
    let deployment = ReferenceDeployment::start();
    deployment.apply_document("50s");
    let before = deployment
        .fleet
        .ctl
        .status()
        .and_then(|status| status.node(LVS_1.0).cloned())
        .map_or(0, |node| node.drift_repaired);
    run_ipvsadm(&deployment, LVS_1.0, &["-C"]);
    let cleared_at = Instant::now();
    eventually("the table is back", Duration::from_secs(2), || {
        let table = ipvsadm_listing(&deployment, LVS_1.0);
        (table.contains("-> 192.168.3.3:80") && table.contains("-> 192.168.3.102:80")).then_some(())
    });
    timing::log_line(&format!("back after {:?}", cleared_at.elapsed()));
    let status = deployment.fleet.wait_for_status(
        "the drift is reported",
        Duration::from_secs(10),
        |status| {
            status
                .node(LVS_1.0)
                .is_some_and(|node| node.drift_repaired > before && !node.last_drift.is_empty())
        },
    );
    timing::log_line(&status.node(LVS_1.0).map_or_default(|node| node.last_drift.clone()));
    let _pages = deployment.fetch_many(2);
}

#[test]
fn manually_added_service_is_kept_and_reported_as_foreign() {
    let deployment = ReferenceDeployment::start();
    run_ipvsadm(&deployment, LVS_1.0, &["-A", "-t", "192.168.3.101:8080", "-s", "rr"]);
    run_ipvsadm(
        &deployment,
        LVS_1.0,
        &["-a", "-t", "192.168.3.101:8080", "-r", "192.168.3.3:8080", "-g"],
    );
    deployment.apply_document("0s");
    deployment.fleet.wait_for_status("the status shows it", Duration::from_secs(20), |status| {
        status.node(LVS_1.0).is_some_and(|node| {
            node.foreign.iter().any(|service| service.contains("192.168.3.101:8080"))
        })
    });
    deployment.fleet.apply(&Document::vip_only());
    eventually("our service is gone", Duration::from_secs(20), || {
        (!ipvsadm_listing(&deployment, LVS_1.0).contains(&format!("{VIP}:80"))).then_some(())
    });
    let table = ipvsadm_listing(&deployment, LVS_1.0);
    assert!(
        table.contains("TCP  192.168.3.101:8080 rr") && table.contains("-> 192.168.3.3:8080"),
        "{table}"
    );
}

#[test]
fn quorum_loss_keeps_ipvs_tables_and_loopback_addresses() {
    let mut deployment = ReferenceDeployment::start();
    deployment.apply_document("50s");
    let table = |deployment: &ReferenceDeployment| {
        ipvsadm_listing(deployment, LVS_1.0)
            .lines()
            .filter(|line| line.contains("192.168.3."))
            .map(|line| line.split_whitespace().take(4).collect::<Vec<_>>().join(" "))
            .collect::<Vec<_>>()
    };
    let before = table(&deployment);
    assert!(!before.is_empty());
    deployment.fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGKILL);
    deployment.fleet.agent_mut(RS_1.0).stop_with(Signal::SIGKILL);
    eventually("nobody has the VIP", Duration::from_secs(20), || {
        deployment.fleet.nodes_with_vip().is_empty().then_some(())
    });
    deployment.fleet.ctl.endpoints = vec![format!("{}:7400", LVS_1.1)];
    eventually("lvsctl says that there is no quorum", Duration::from_secs(30), || {
        (deployment.fleet.ctl.run(&["status"]).code == 6).then_some(())
    });
    assert_eq!(table(&deployment), before, "the director's table is untouched");
    for name in [LVS_2.0, RS_1.0] {
        assert!(
            link::has_address(&deployment.fleet.lab.node(name).namespace, "lo", VIP),
            "{name} keeps its lo address"
        );
    }
}

/// On a slow machine, opening a group's sockets takes longer than the lease lasts.
#[test]
fn repeated_changes_to_a_held_vip_group_keep_the_holder() {
    let mut deployment = ReferenceDeployment::start();
    deployment.apply_document("0s");
    let before =
        deployment.fleet.wait_for_status("somebody holds", Duration::from_secs(20), |status| {
            status.vips.iter().all(|vip| !vip.holder.is_empty())
        });
    let (holder, epoch) = (before.vips[0].holder.clone(), before.vips[0].epoch);
    for advert_interval in ["2s", "1s", "3s", "1s"] {
        deployment.fleet.apply(&Document { advert_interval, ..Document::reference("0s") });
        deployment.fleet.wait_until_converged();
    }
    assert!(!deployment.fleet.agent_mut(&holder).restart_if_exited(), "the holder's agent ended");
    let after = deployment.wait_until_ready();
    assert_eq!((after.vips[0].holder.clone(), after.vips[0].epoch), (holder, epoch));
}

/// Returns the real servers in the kernel's internal order.
fn real_server_order(deployment: &ReferenceDeployment, node: &str) -> Vec<String> {
    let namespace = &deployment.fleet.lab.node(node).namespace;
    let list = || Command::new("ipvsadm").args(["-Ln", "--nosort"]).output();
    let output = namespace.run_inside(list).expect("ipvsadm is installed");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| line.trim().strip_prefix("-> 192.168.3."))
        .filter_map(|line| line.split_whitespace().next().map(ToOwned::to_owned))
        .collect()
}

/// Hashing schedulers depend on the order of real servers. If the order differed between directors, a failover would
/// send some connections to another server.
#[test]
fn standby_adopts_the_holders_real_server_order() {
    let deployment = ReferenceDeployment::start();
    let reference = Document::reference("0s");
    let pools_and_services = reference
        .pools_and_services
        .replace("scheduler: wlc, ", "scheduler: mh, flags: [mh-port], ");
    deployment.fleet.apply(&Document { pools_and_services, ..reference });
    deployment.wait_until_ready();
    // Move the VIPs to lvs-2, because only a dedicated director keeps its table as a standby.
    deployment.fleet.ctl.fail_over(&["--to", LVS_2.0]);
    deployment.fleet.wait_until_held_by(LVS_2.0);
    let holder_order =
        eventually("the holder has both real servers", Duration::from_secs(20), || {
            Some(real_server_order(&deployment, LVS_2.0)).filter(|order| order.len() == 2)
        });

    let service = format!("{VIP}:80");
    let last = format!("192.168.3.{}", holder_order[1]);
    run_ipvsadm(&deployment, LVS_1.0, &["-d", "-t", &service, "-r", &last]);
    // The repair re-adds the server at the front of the list.
    eventually("the order is the holder's", Duration::from_secs(30), || {
        (real_server_order(&deployment, LVS_1.0) == holder_order).then_some(())
    });
    assert_eq!(real_server_order(&deployment, LVS_2.0), holder_order, "the holder's own stays");
}
