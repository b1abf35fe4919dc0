//! A removed real server drains, and a restore keeps drains and overrides.

use std::time::Duration;

use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::Document;
use lvsmesh_tests::{Fleet, eventually};

/// Returns a document whose service has the real servers 10.0.0.1 to 3.
fn document() -> Document {
    let servers = [1, 2, 3].map(|host| format!("{{ address: 10.0.0.{host}, port: 80 }}"));
    let pools_and_services = format!(
        "pools: [{{ name: web, check: none, real_servers: [{}] }}]
services: [{{ name: web, vip: web, port: 80, pool: web, probe: false }}]",
        servers.join(", ")
    );
    Document { pools_and_services, ..Document::vip_only() }
}

fn run(fleet: &Fleet, command: &str) -> CtlOutput {
    fleet.ctl.run(&Vec::from_iter(command.split(' ')))
}

#[test]
fn drain_takes_one_revision_and_is_refused_for_a_removed_service() {
    let fleet = Fleet::start();
    fleet.apply(&document());
    let revision = fleet.ctl.status().expect("the fleet is up").revision;

    let refused = run(&fleet, "service remove web --drain 3s --yes");
    assert!(refused.code == 1 && refused.err.contains("only real servers"), "{refused:#?}");

    let removed = run(&fleet, "realserver remove 10.0.0.3 --drain 3s").expect_success();
    assert!(removed.contains("10.0.0.3:80 drains for up to 3s"), "{removed}");
    let cut = run(&fleet, "realserver remove 10.0.0.2 --drain 0").expect_success();
    assert!(cut.contains(&format!("revision {}: 1 change", revision + 2)), "{cut}");
    let pools = run(&fleet, "pool list").expect_success();
    assert!(!pools.contains("10.0.0.2") && !pools.contains("10.0.0.3"), "{pools}");
}

#[test]
fn restore_keeps_drains_and_overrides_in_an_empty_fleet_and_otherwise_lists_them() {
    let old = Fleet::start();
    old.apply(&document());
    let _drained = run(&old, "drain 10.0.0.1 --service web -m corrupt").expect_success();
    let _forced = run(&old, "override 10.0.0.2 --weight 7").expect_success();
    let file = old.ctl.directory.join("fleet.snapshot");
    let _saved = run(&old, &format!("snapshot save {}", file.display())).expect_success();
    let listed = run(&old, &format!("snapshot restore {} --yes", file.display()));
    assert!(listed.err.contains("not restored from the snapshot: 10.0.0.1"), "{listed:#?}");
    let snapshot = std::fs::read(file).expect("the snapshot was saved");
    drop(old);

    let new = Fleet::start();
    let file = new.ctl.directory.join("fleet.snapshot");
    std::fs::write(&file, snapshot).expect("the lab's directory is writable");
    let _restored =
        run(&new, &format!("snapshot restore {} --yes", file.display())).expect_success();
    // Without IPVS, the directors never converge.
    eventually("the status has the drain and the override", Duration::from_secs(20), || {
        let status = run(&new, "status").out;
        (status.contains("corrupt") && status.contains("weight 7")).then_some(())
    });
}
