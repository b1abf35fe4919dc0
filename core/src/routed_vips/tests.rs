use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use super::*;
use crate::command::{Announcement, Drain, Export};
use crate::model::Unserved;
use crate::time::Mono;

fn at_second(seconds: u64) -> Mono {
    Mono(seconds * 1_000_000_000)
}

fn sample_addresses() -> BTreeSet<IpAddr> {
    [[192, 0, 2, 1].into(), [192, 0, 2, 2].into()].into()
}

fn healthy_table() -> GroupTable {
    GroupTable {
        local: sample_addresses(),
        forwarded: sample_addresses(),
        served: sample_addresses(),
        ..GroupTable::default()
    }
}

const fn healthy_inputs(table: &GroupTable) -> Inputs<'_> {
    Inputs {
        table,
        included: true,
        unserved: Unserved::Announce,
        warm_up: Duration::ZERO,
        demotion_reason: None,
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
fn order_rank_resets_on_lost_ipvs_table_but_not_on_lost_quorum() {
    let (table, empty) = (healthy_table(), GroupTable::default());
    let no_leader = Inputs { demotion_reason: Some("no leader"), ..healthy_inputs(&table) };
    let mut announcer = Announcer::default();
    for (inputs, rank) in [
        (no_leader, OrderRank::NeverReady),
        (healthy_inputs(&table), OrderRank::Ready),
        (no_leader, OrderRank::WasReady),
        (no_leader, OrderRank::WasReady),
        (healthy_inputs(&empty), OrderRank::NeverReady),
    ] {
        announcer.step(at_second(1), &inputs);
        assert_eq!(announcer.rank(), rank, "{inputs:?}");
    }
}

#[test]
fn inputs_decide_whether_route_is_ready_spare_or_withdrawn() {
    use Announcement::{Ready, Spare, Withdrawn};
    let (table, drain) = (
        healthy_table(),
        Drain {
            author: "ann".into(),
            unix_ms: 0,
            message: String::new(),
            for_reboot: false,
            closed: false,
        },
    );
    let unserved = GroupTable { served: BTreeSet::new(), ..table.clone() };
    let faulty = GroupTable { fault: Some("refused".into()), ..table.clone() };
    let broken = GroupTable { forwarded: BTreeSet::new(), ..faulty.clone() };
    let healthy = healthy_inputs(&table);
    // The expected announcement for a director that has just booted, and for one that was ready before a restart.
    for (inputs, fresh, resumed) in [
        (healthy, Ready, Ready),
        (Inputs { demotion_reason: Some("no leader"), ..healthy }, Spare, Spare),
        (Inputs { pending: Some("starting"), ..healthy }, Spare, Ready),
        (Inputs { in_order: false, ..healthy }, Spare, Ready),
        (Inputs { warm_up: Duration::from_secs(30), ..healthy }, Spare, Ready),
        (Inputs { table: &faulty, ..healthy }, Spare, Spare),
        (Inputs { table: &broken, ..healthy }, Withdrawn, Withdrawn),
        (Inputs { included: false, ..healthy }, Withdrawn, Withdrawn),
        (Inputs { drain: Some(&drain), ..healthy }, Withdrawn, Withdrawn),
        (Inputs { drain: Some(&drain), relieved: false, ..healthy }, Spare, Spare),
        (Inputs { drain: Some(&drain), idle: false, ..healthy }, Spare, Spare),
        (Inputs { table: &unserved, ..healthy }, Ready, Ready),
        (
            Inputs { table: &unserved, unserved: Unserved::Withdraw, ..healthy },
            Withdrawn,
            Withdrawn,
        ),
    ] {
        for (mut announcer, expected) in
            [(Announcer::default(), fresh), (Announcer::resumed(), resumed)]
        {
            let decision = announcer.step(at_second(1), &inputs);
            assert_eq!(
                (decision.announcement, decision.reason.is_empty(), decision.addresses.is_empty()),
                (expected, expected == Ready, expected == Withdrawn),
                "{inputs:?}"
            );
        }
    }
}

#[test]
fn isolated_director_stays_withdrawn_after_quorum_loss() {
    use Announcement::{Ready, Spare, Withdrawn};
    let (unserved, table) =
        (GroupTable { served: BTreeSet::new(), ..healthy_table() }, healthy_table());
    let failed = Inputs { pool_failed: true, ..healthy_inputs(&unserved) };
    let cut_off = Inputs { cut_off: Some("no route"), ..failed };
    let no_quorum = Inputs { demotion_reason: Some("no leader"), relieved: false, ..failed };
    let mut announcer = Announcer::resumed();
    for (inputs, expected) in [
        (Inputs { relieved: false, ..cut_off }, Spare),
        (cut_off, Withdrawn),
        (no_quorum, Withdrawn),
        (failed, Withdrawn),
        // A check has passed, but the real server still has weight 0.
        (Inputs { pool_failed: false, ..no_quorum }, Withdrawn),
        (Inputs { pool_failed: false, table: &table, ..no_quorum }, Spare),
        (healthy_inputs(&table), Ready),
        (no_quorum, Spare),
    ] {
        assert_eq!(announcer.step(at_second(1), &inputs).announcement, expected, "{inputs:?}");
    }
}

#[test]
fn withdrawn_vip_without_services_is_announced_again_when_pool_recovers() {
    let unused: BTreeSet<IpAddr> = sample_addresses().into_iter().take(1).collect();
    let table = GroupTable { served: BTreeSet::new(), unused: unused.clone(), ..healthy_table() };
    let cut_off = Inputs { pool_failed: true, cut_off: Some("no route"), ..healthy_inputs(&table) };
    let mut announcer = Announcer::resumed();
    assert!(announcer.step(at_second(1), &cut_off).addresses.is_empty());
    assert_eq!(announcer.step(at_second(2), &healthy_inputs(&table)).addresses, unused);
}

#[test]
fn order_check_waits_for_warm_up_after_ipvs_table_is_installed() {
    let (table, empty, mut announcer) =
        (healthy_table(), GroupTable::default(), Announcer::default());
    let inputs = |table| Inputs {
        warm_up: Duration::from_secs(30),
        in_order: false,
        ..healthy_inputs(table)
    };
    announcer.step(at_second(0), &inputs(&empty));
    for (second, awaits_order) in [(20, false), (49, false), (50, true)] {
        assert_eq!(
            announcer.step(at_second(second), &inputs(&table)).awaits_order,
            awaits_order,
            "{second}"
        );
    }
}

#[test]
fn only_the_unserved_address_is_withdrawn() {
    let served: BTreeSet<IpAddr> = sample_addresses().into_iter().take(1).collect();
    let table = GroupTable { served: served.clone(), ..healthy_table() };
    let decision = Announcer::default()
        .step(at_second(0), &Inputs { unserved: Unserved::Withdraw, ..healthy_inputs(&table) });
    assert_eq!((decision.announcement, decision.addresses), (Announcement::Ready, served));
}

#[test]
fn kernel_state_is_stale_only_when_it_stops_following_the_log() {
    let mut freshness = Freshness::new(at_second(0));
    for second in 1..30 {
        freshness.record_leader_index(at_second(second), second * 10);
        freshness.reconciled((second * 10).saturating_sub(15));
        assert_eq!(freshness.stale_reason(at_second(second)), None);
    }
    (30..42).for_each(|second| freshness.record_leader_index(at_second(second), 290));
    assert_eq!(
        freshness.stale_reason(at_second(41)),
        Some("it has not applied the latest changes to its kernel")
    );
    assert!(!freshness.has_lost_leader(at_second(50)) && freshness.has_lost_leader(at_second(51)));
}

#[test]
fn export_grace_period_applies_only_with_established_session() {
    let session =
        |state: &str, exports| [Session { state: state.into(), exports, ..Session::default() }];
    let (without_exports, mut monitor) =
        (session("Established", BTreeSet::new()), ExportMonitor::default());
    assert_eq!(
        monitor.check_exports(at_second(0), &sample_addresses(), &without_exports),
        Export::Unchecked
    );
    assert_eq!(
        monitor.check_exports(at_second(3), &sample_addresses(), &without_exports),
        Export::No
    );
    assert_eq!(
        monitor.check_exports(
            at_second(4),
            &sample_addresses(),
            &session("Established", sample_addresses())
        ),
        Export::Yes
    );
    assert_eq!(
        monitor.check_exports(
            at_second(5),
            &sample_addresses(),
            &session("Active", BTreeSet::new())
        ),
        Export::No
    );
}

#[test]
fn every_address_of_a_large_group_is_looked_up_in_turn() {
    let all: BTreeSet<_> = (1..=200).map(|last| IpAddr::from([192, 0, 2, last])).collect();
    for filtered in [1, 16, 17, 200] {
        let mut monitor = ExportMonitor::default();
        let mut check = |second, filtered: Option<u8>| {
            let mut exports = monitor.batch(&all);
            assert!(exports.len() <= 16);
            exports.retain(|it| Some(*it) != filtered.map(|last| [192, 0, 2, last].into()));
            let sessions = [Session { state: "Established".into(), exports, ..Session::default() }];
            monitor.check_exports(at_second(second), &all, &sessions)
        };
        assert!((0..20).all(|second| check(second, None) == Export::Yes));
        let results: Vec<Export> = (20..50).map(|second| check(second, Some(filtered))).collect();
        assert_eq!(results[17..], [Export::No; 13], "192.0.2.{filtered} is not exported");
        assert_eq!(check(50, None), Export::Yes);
    }
}
