//! With a document that sets nothing, work on a director breaks no connection. The benchmark `year` has more cases.

use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::year::{FleetSite, Losses, Operation, Site as _};

#[test]
fn default_document_keeps_every_connection_and_balances_by_weight() {
    let mut site = FleetSite::start(false);
    for operation in [
        Operation::Move(LVS_1.0),
        Operation::RollingReinstall(LVS_2.0),
        Operation::Reboot(LVS_1.0),
        Operation::DaemonCrash(LVS_2.0),
        Operation::RemoveServer,
    ] {
        let losses = operation.measure(&mut site, 120);
        assert_eq!(
            losses,
            Losses { long: 120, short: losses.short.max(1), ..Losses::default() },
            "{operation:?}"
        );
    }
    let shares = site.shares(10_000);
    assert!(shares.values().all(|it| (85..=115).contains(it)), "{shares:?}");
}

/// A standby without the copy knows only the hash, so a connection that an old entry has led elsewhere would break
/// there.
#[test]
fn client_that_reuses_its_port_after_a_drain_gets_the_server_of_the_hash() {
    const PORTS: std::ops::Range<u16> = 20_000..20_040;
    let mut site = FleetSite::start(false);
    site.wait_until_ready();
    site.move_vip(LVS_1.0);
    site.fleet.lab.run_on(LVS_2.0, "ipvsadm -A -t 192.0.2.9:25");
    eventually("the holder relies on the hash", Duration::from_mins(1), || {
        let read = || std::fs::read_to_string("/proc/sys/net/ipv4/vs/conn_reuse_mode");
        (site.fleet.lab.node(LVS_1.0).namespace.run_inside(read).ok()? == "3\n").then_some(())
    });
    let hashed = site.servers_by_port(PORTS);
    site.set_drained(RS_1.0, true);
    site.fleet.wait_until_converged();
    assert_ne!(site.servers_by_port(PORTS), hashed);
    site.set_drained(RS_1.0, false);
    site.wait_until_ready();
    assert_eq!(site.servers_by_port(PORTS), hashed);
}

#[test]
fn holder_that_is_a_real_server_hands_over_its_nat_connections() {
    let mut site = FleetSite::start(true);
    for operation in [Operation::Move(LVS_2.0), Operation::DaemonCrash(LVS_2.0)] {
        let losses = operation.measure(&mut site, 30);
        assert_eq!((losses.broken_busy, losses.broken_idle), (0, 0), "{operation:?}");
    }
}
