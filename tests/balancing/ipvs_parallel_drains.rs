//! Removals with `--drain` can run at the same time.

use std::time::Duration;

use lvsmesh_tests::document::Document;
use lvsmesh_tests::{Fleet, Lab, eventually};
use nix::sys::signal::Signal;

/// Returns a fleet with the real servers 192.168.3.51 to 54, and its revision.
fn fleet_with_four_servers() -> (Fleet, u64) {
    Lab::require_ipvs();
    let fleet = Fleet::start();
    let servers = [1, 2, 3, 4].map(|host| format!("{{ address: 192.168.3.5{host}, port: 80 }}"));
    let pools_and_services = format!(
        "pools: [{{ name: web, check: none, real_servers: [{}] }}]
services: [{{ name: web, vip: web, port: 80, pool: web, probe: false }}]",
        servers.join(", ")
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let revision = fleet.wait_until_converged();
    let _holder = fleet.wait_for_holder();
    (fleet, revision)
}

#[test]
fn each_removal_drains_once_and_succeeds() {
    let (fleet, revision) = fleet_with_four_servers();
    std::thread::scope(|scope| {
        for server in ["192.168.3.51:80", "192.168.3.52:80", "192.168.3.53:80"] {
            let remove = ["realserver", "remove", server, "--pool", "web", "--drain", "1m"];
            let ctl = &fleet.ctl;
            scope.spawn(move || ctl.run(&remove).expect_success());
        }
    });
    assert_eq!(fleet.wait_until_converged(), revision + 6);
    assert_eq!(fleet.ctl.status().unwrap().services[0].total, 1);
}

#[test]
fn removal_fails_and_keeps_a_server_whose_weight_was_restored() {
    let (fleet, _) = fleet_with_four_servers();
    let server = "192.168.3.51:80";
    let mut removal = fleet.ctl.start(&["realserver", "remove", server, "--drain", "5s"]);
    eventually("the drain is committed", Duration::from_secs(30), || {
        removal.output().contains("draining 1 real server").then_some(())
    });
    removal.signal(Signal::SIGSTOP);
    let _restored = fleet.ctl.run(&["realserver", "set", server, "--weight", "3"]).expect_success();
    removal.signal(Signal::SIGCONT);
    assert_eq!(removal.wait(Duration::from_secs(60)).code(), Some(5), "{}", removal.output());
    let _revision = fleet.wait_until_converged();
    assert_eq!(fleet.ctl.status().unwrap().services[0].total, 4);
}

#[test]
fn removal_waits_until_a_newer_change_is_confirmed_or_rolled_back() {
    let (fleet, _) = fleet_with_four_servers();
    let timeout = Duration::from_secs(60);
    let remove_beside_pending_change = |server: &str, change: &str, within: &str| {
        let removal = fleet.ctl.start(&["realserver", "remove", server, "--drain", "5s"]);
        eventually("the drain is committed", timeout, || {
            removal.output().contains("draining 1 real server").then_some(())
        });
        removal.signal(Signal::SIGSTOP);
        let change = ["service", "set", "web", change, "--confirm-within", within];
        let _pending = fleet.ctl.run(&change).expect_success();
        removal.signal(Signal::SIGCONT);
        eventually("it waits", timeout, || {
            removal.output().contains("removal waits").then_some(())
        });
        removal
    };

    let mut removal = remove_beside_pending_change("192.168.3.51:80", "scheduler=lc", "1h");
    assert!(fleet.ctl.run(&["status"]).out.contains("will be rolled back"));
    let _confirmed = fleet.ctl.run(&["confirm"]).expect_success();
    assert_eq!(removal.wait(timeout).code(), Some(0), "{}", removal.output());

    let mut removal = remove_beside_pending_change("192.168.3.52:80", "scheduler=sed", "20s");
    assert_eq!(removal.wait(timeout).code(), Some(5), "{}", removal.output());
    let _revision = fleet.wait_until_converged();
    assert!(fleet.ctl.run(&["get"]).out.contains("scheduler: lc"));
    assert_eq!(fleet.ctl.status().unwrap().services[0].total, 3);
}
