use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::*;
use crate::command::{Announcement, Drain, Export};
use crate::model::Unserved;
use crate::time::Mono;

fn at(seconds: u64) -> Mono {
    Mono(seconds * 1_000_000_000)
}

fn addresses() -> BTreeSet<IpAddr> {
    [[192, 0, 2, 1].into(), [192, 0, 2, 2].into()].into()
}

fn table() -> GroupTable {
    GroupTable {
        local: addresses(),
        forwarded: addresses(),
        served: addresses(),
        ..GroupTable::default()
    }
}

const fn sound(table: &GroupTable) -> Inputs<'_> {
    Inputs {
        table,
        included: true,
        unserved: Unserved::Announce,
        warm_up: Duration::ZERO,
        doubt: None,
        cut_off: None,
        pool_failed: false,
        pending: None,
        in_order: true,
        drain: None,
        relieved: true,
        idle: true,
    }
}

#[test]
fn the_order_rank_outlasts_a_lost_quorum_but_not_the_table() {
    let (table, empty) = (table(), GroupTable::default());
    let doubtful = Inputs { doubt: Some("no leader"), ..sound(&table) };
    let mut announcer = Announcer::default();
    for (inputs, rank) in [
        (doubtful, OrderRank::NeverReady),
        (sound(&table), OrderRank::Ready),
        (doubtful, OrderRank::WasReady),
        (doubtful, OrderRank::WasReady),
        (sound(&empty), OrderRank::NeverReady),
    ] {
        announcer.step(at(1), &inputs);
        assert_eq!(announcer.rank(), rank, "{inputs:?}");
    }
}

#[test]
fn doubt_makes_a_route_worse_and_never_withdraws_it() {
    use Announcement::{Ready, Spare, Withdrawn};
    let (table, drain) = (
        table(),
        Drain { author: "ann".into(), unix_ms: 0, message: String::new(), for_reboot: false },
    );
    let unserved = GroupTable { served: BTreeSet::new(), ..table.clone() };
    let faulty = GroupTable { fault: Some("refused".into()), ..table.clone() };
    let broken = GroupTable { forwarded: BTreeSet::new(), ..faulty.clone() };
    let sound = sound(&table);
    // Each for a director that has just booted, and for one that was ready.
    for (inputs, fresh, resumed) in [
        (sound, Ready, Ready),
        (Inputs { doubt: Some("no leader"), ..sound }, Spare, Spare),
        (Inputs { pending: Some("starting"), ..sound }, Spare, Ready),
        (Inputs { in_order: false, ..sound }, Spare, Ready),
        (Inputs { warm_up: Duration::from_secs(30), ..sound }, Spare, Ready),
        (Inputs { table: &faulty, ..sound }, Spare, Spare),
        (Inputs { table: &broken, ..sound }, Withdrawn, Withdrawn),
        (Inputs { included: false, ..sound }, Withdrawn, Withdrawn),
        (Inputs { drain: Some(&drain), ..sound }, Withdrawn, Withdrawn),
        (Inputs { drain: Some(&drain), relieved: false, ..sound }, Spare, Spare),
        (Inputs { drain: Some(&drain), idle: false, ..sound }, Spare, Spare),
        (Inputs { table: &unserved, ..sound }, Ready, Ready),
        (Inputs { table: &unserved, unserved: Unserved::Withdraw, ..sound }, Withdrawn, Withdrawn),
    ] {
        for (mut announcer, wanted) in
            [(Announcer::default(), fresh), (Announcer::resumed(), resumed)]
        {
            let decision = announcer.step(at(1), &inputs);
            assert_eq!(
                (decision.announcement, decision.reason.is_empty(), decision.addresses.is_empty()),
                (wanted, wanted == Ready, wanted == Withdrawn),
                "{inputs:?}"
            );
        }
    }
}

#[test]
fn a_director_that_alone_reaches_no_real_server_stays_withdrawn_without_a_quorum() {
    use Announcement::{Ready, Spare, Withdrawn};
    let (unserved, table) = (GroupTable { served: BTreeSet::new(), ..table() }, table());
    let failed = Inputs { pool_failed: true, ..sound(&unserved) };
    let cut_off = Inputs { cut_off: Some("no route"), ..failed };
    let no_quorum = Inputs { doubt: Some("no leader"), relieved: false, ..failed };
    let mut announcer = Announcer::resumed();
    for (inputs, wanted) in [
        (Inputs { relieved: false, ..cut_off }, Spare),
        (cut_off, Withdrawn),
        (no_quorum, Withdrawn),
        (failed, Withdrawn),
        // A check has passed, but the real server still has weight 0.
        (Inputs { pool_failed: false, ..no_quorum }, Withdrawn),
        (Inputs { pool_failed: false, table: &table, ..no_quorum }, Spare),
        (sound(&table), Ready),
        (no_quorum, Spare),
    ] {
        assert_eq!(announcer.step(at(1), &inputs).announcement, wanted, "{inputs:?}");
    }
}

#[test]
fn an_isolated_address_without_services_returns_when_a_check_passes() {
    let unused: BTreeSet<IpAddr> = addresses().into_iter().take(1).collect();
    let table = GroupTable { served: BTreeSet::new(), unused: unused.clone(), ..table() };
    let cut_off = Inputs { pool_failed: true, cut_off: Some("no route"), ..sound(&table) };
    let mut announcer = Announcer::resumed();
    assert!(announcer.step(at(1), &cut_off).addresses.is_empty());
    assert_eq!(announcer.step(at(2), &sound(&table)).addresses, unused);
}

#[test]
fn warm_up_counts_from_the_table_and_the_order_is_compared_last() {
    let (table, none, mut announcer) = (table(), GroupTable::default(), Announcer::default());
    let inputs =
        |table| Inputs { warm_up: Duration::from_secs(30), in_order: false, ..sound(table) };
    announcer.step(at(0), &inputs(&none));
    for (second, awaits_order) in [(20, false), (49, false), (50, true)] {
        assert_eq!(
            announcer.step(at(second), &inputs(&table)).awaits_order,
            awaits_order,
            "{second}"
        );
    }
}

#[test]
fn only_the_unserved_address_is_withdrawn() {
    let served: BTreeSet<IpAddr> = addresses().into_iter().take(1).collect();
    let table = GroupTable { served: served.clone(), ..table() };
    let decision =
        Announcer::default().step(at(0), &Inputs { unserved: Unserved::Withdraw, ..sound(&table) });
    assert_eq!((decision.announcement, decision.addresses), (Announcement::Ready, served));
}

#[test]
fn a_kernel_that_follows_a_busy_log_is_fresh_and_a_stuck_one_is_not() {
    let mut freshness = Freshness::new(at(0));
    for second in 1..30 {
        freshness.heard(at(second), second * 10);
        freshness.reconciled((second * 10).saturating_sub(15));
        assert_eq!(freshness.doubt(at(second)), None);
    }
    (30..42).for_each(|second| freshness.heard(at(second), 290));
    assert_eq!(
        freshness.doubt(at(41)),
        Some("it has not applied the latest changes to its kernel")
    );
    assert!(!freshness.has_lost_log(at(50)) && freshness.has_lost_log(at(51)));
}

#[test]
fn a_new_address_has_a_moment_to_be_exported_unless_every_session_is_down() {
    let session =
        |state: &str, exports| [Session { state: state.into(), exports, ..Session::default() }];
    let (silent, mut monitor) = (session("Established", BTreeSet::new()), ExportMonitor::default());
    assert_eq!(monitor.look(at(0), &addresses(), &silent), Export::Unchecked);
    assert_eq!(monitor.look(at(3), &addresses(), &silent), Export::No);
    assert_eq!(
        monitor.look(at(4), &addresses(), &session("Established", addresses())),
        Export::Yes
    );
    assert_eq!(monitor.look(at(5), &addresses(), &session("Active", BTreeSet::new())), Export::No);
}

#[test]
fn every_address_of_a_large_group_is_looked_up_in_turn() {
    let all: BTreeSet<_> = (1..=200).map(|last| IpAddr::from([192, 0, 2, last])).collect();
    for filtered in [1, 16, 17, 200] {
        let mut monitor = ExportMonitor::default();
        let mut look = |second, filtered: Option<u8>| {
            let mut exports = monitor.batch(&all);
            assert!(exports.len() <= 16);
            exports.retain(|it| Some(*it) != filtered.map(|last| [192, 0, 2, last].into()));
            let sessions = [Session { state: "Established".into(), exports, ..Session::default() }];
            monitor.look(at(second), &all, &sessions)
        };
        assert!((0..20).all(|second| look(second, None) == Export::Yes));
        let found: Vec<Export> = (20..50).map(|second| look(second, Some(filtered))).collect();
        assert_eq!(found[17..], [Export::No; 13], "192.0.2.{filtered} is not exported");
        assert_eq!(look(50, None), Export::Yes);
    }
}
