//! With a document that sets nothing, work on a director breaks no connection. The benchmark `year` has more cases.

use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::eventually;
use lvsmesh_tests::year::{FleetSite, Layout, Losses, Operation, Setup, Site as _, Year};

/// Returns the losses, of which only those of the youngest connections may be above zero.
#[track_caller]
pub(crate) fn assert_keeps_every_client(
    year: &mut Year<FleetSite>,
    operation: Operation,
) -> Losses {
    let losses = year.measure(operation);
    let Losses { busy, idle, new, flows, persistent, .. } = losses;
    let is_harmless =
        [busy, idle, new, flows, persistent].iter().all(|it| it.lost == 0 && it.of > 0);
    assert!(is_harmless, "{operation:?}: {losses:?}");
    losses
}

#[test]
fn default_document_keeps_every_connection_and_balances_by_weight() {
    let mut year = Year::start(FleetSite::start(Setup::new(Layout::Direct), None), 30);
    // The pool has not changed, so hashing keeps the newest connections too.
    assert_eq!(assert_keeps_every_client(&mut year, Operation::DaemonCrash).young.lost, 0);
    for operation in [Operation::MoveAfterDeployment, Operation::RemoveServer] {
        assert_keeps_every_client(&mut year, operation);
    }
    year.site.wait_until_ready();
    let shares = year.site.shares(10_000);
    assert!(shares.values().all(|it| (85..=115).contains(it)), "{shares:?}");
}

#[test]
fn persistent_service_keeps_every_connection_of_distant_clients() {
    let mut year = Year::start(FleetSite::start(Setup::new(Layout::Persistent), None), 30);
    year.set_delay(Duration::from_millis(100));
    for operation in [Operation::RollingReinstall, Operation::RollingReboot, Operation::DaemonCrash]
    {
        assert_keeps_every_client(&mut year, operation);
    }
}

/// A standby without the copy knows only the hash, so a connection that an old entry has led elsewhere would break
/// there.
#[test]
fn client_that_reuses_its_port_after_a_drain_gets_the_server_of_the_hash() {
    const PORTS: std::ops::Range<u16> = 20_000..20_040;
    let mut site = FleetSite::start(Setup::new(Layout::Direct), None);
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
    let setup = Setup { layout: Layout::Nat, has_dual_role: true, has_sync: true };
    let mut year = Year::start(FleetSite::start(setup, None), 30);
    for operation in [Operation::Move, Operation::DaemonCrash] {
        // Its own NAT connections cannot survive its takeover.
        year.forget_clients();
        year.site.wait_until_ready();
        year.site.move_vip(LVS_2.0);
        let Losses { busy, idle, .. } = year.measure(operation);
        assert_eq!((busy.lost, idle.lost, busy.of + idle.of), (0, 0, 30), "{operation:?}");
    }
}
