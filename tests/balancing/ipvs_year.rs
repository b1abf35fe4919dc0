//! With a document that sets nothing, work on a director breaks no connection. The benchmark `year` has more cases.

use lvsmesh_tests::document::{LVS_1, LVS_2};
use lvsmesh_tests::year::{FleetSite, Losses, Operation};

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
