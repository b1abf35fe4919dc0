//! `tests/sim/world/pairs.rs` tests these parts together, with Raft and the lease.

mod anonymous_probes;
mod busy_uplink;
mod confirmations;
mod silent_members;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::*;
use super::{Controllers, SetReport};
use crate::failover::director_ranking::{Fitness, Programs};
use crate::model::{NodeId, SetName};
use crate::node_fault::NodeFault;
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::Policy;

const HOLDER: NodeId = NodeId(1);
const STANDBY: NodeId = NodeId(2);

type Fault = fn(&mut NodeView);

const HEALTHY: Fault = |_| {};
const TRACK_FAILING: Fault =
    |node| node.fitness.programs = Programs::Fail(NodeFault::unclassified("proxy"));
const DISK_FULL: Fault = |node| node.fitness.log = Some("full".into());
const GATEWAY_SILENT: Fault = |node| node.fitness.groups["web"].connected = Some(false);
const AWAITING_PROBE: Fault = |node| node.groups["web"].awaits_first_probe = true;
const AWAITING_ADVERT: Fault = |node| node.groups["web"].awaits_first_advert = true;
const WAITING_TO_VOTE: Fault = |node| node.is_waiting_to_vote = true;

const fn at_ms(ms: u64) -> Mono {
    Mono(ms * 1_000_000)
}

fn pair_view(holder_fault: Fault, standby_fault: Fault) -> FleetView {
    let (mut holder_node, mut standby_node) =
        (NodeView { hold: Hold::Leased, ..NodeView::default() }, NodeView::default());
    holder_fault(&mut holder_node);
    standby_fault(&mut standby_node);
    FleetView {
        nodes: [(HOLDER, holder_node), (STANDBY, standby_node)].into(),
        voters: [HOLDER, STANDBY].into(),
        directors: vec![HOLDER, STANDBY],
        groups: vec!["web".into()],
        policy: Policy::Vrrp,
        ..FleetView::default()
    }
}

/// Returns the first time in ms, within a minute, at which the holder's decision satisfies `predicate`.
fn first_matching_decision_ms(view: &FleetView, predicate: fn(&Decision) -> bool) -> Option<u64> {
    let mut controller = Controller::new(HOLDER, Duration::from_secs(1), at_ms(0));
    (0..60_000)
        .step_by(100)
        .find(|ms| predicate(&controller.step(at_ms(*ms), view, Local::default())))
}

#[test]
fn takeover_is_awaited_while_another_director_is_eligible_and_does_not_hold() {
    let mut view = pair_view(HEALTHY, HEALTHY);
    assert!(view.awaits_takeover(HOLDER));
    assert!(!view.awaits_takeover(STANDBY));
    view.nodes.remove(&STANDBY);
    assert!(!view.awaits_takeover(HOLDER));
    assert!(
        !pair_view(HEALTHY, |node| node.ineligible = Some(NodeFault::unclassified("excluded")))
            .awaits_takeover(HOLDER)
    );
}

#[test]
fn holder_lowers_its_priority_only_when_another_director_may_be_better() {
    let lowered_at_ms =
        |view: &FleetView| first_matching_decision_ms(view, |it| it.posture.is_lowered());
    assert_eq!(lowered_at_ms(&pair_view(TRACK_FAILING, DISK_FULL)), Some(1700));
    assert_eq!(
        lowered_at_ms(&pair_view(TRACK_FAILING, HEALTHY)),
        Some(3700),
        "a handover comes first"
    );
    for shared in [HEALTHY, TRACK_FAILING, GATEWAY_SILENT] {
        assert_eq!(lowered_at_ms(&pair_view(shared, shared)), None);
    }
    for (fault, expected) in [(HEALTHY, None), (DISK_FULL, None), (GATEWAY_SILENT, Some(700))] {
        let mut alone = pair_view(fault, HEALTHY);
        alone.nodes.remove(&STANDBY);
        assert_eq!(lowered_at_ms(&alone), expected);
        assert_eq!(lowered_at_ms(&FleetView { policy: Policy::Strict, ..alone }), None);
    }
}

#[test]
fn healthy_holder_hands_over_to_a_standby_with_a_raised_weight() {
    let view = pair_view(HEALTHY, |node| node.fitness.score.adjustment = 50);
    assert_eq!(first_matching_decision_ms(&view, |it| it.start.is_some()), Some(1700));
}

#[test]
fn after_a_failed_handover_the_holder_tries_the_other_directors_in_turn() {
    let mut view = pair_view(TRACK_FAILING, HEALTHY);
    for id in [NodeId(3), NodeId(4)] {
        view.nodes.insert(id, NodeView::default());
        view.voters.insert(id);
        view.directors.push(id);
    }
    let mut controller = Controller::new(HOLDER, Duration::from_secs(1), at_ms(0));
    let attempts = (0..60_000).step_by(100).filter_map(|ms| {
        let target = controller.step(at_ms(ms), &view, Local::default()).start?.to;
        controller.move_ended();
        Some((ms, target.0))
    });
    let attempts: Vec<(u64, u64)> = attempts.take(4).collect();
    assert_eq!(
        attempts,
        [(1700, 2), (3500, 3), (5300, 4), (15_100, 2)],
        "only a repetition backs off"
    );
}

#[test]
fn a_stopping_director_does_not_preempt_its_successor() {
    let preempts_at_ms = |fault: Fault| {
        first_matching_decision_ms(&pair_view(fault, TRACK_FAILING), |it| {
            it.posture.preempts.is_some()
        })
    };
    assert_eq!(
        (
            preempts_at_ms(HEALTHY),
            preempts_at_ms(|node| node.ineligible = Some(NodeFault::unclassified("stopping")))
        ),
        (Some(2000), None)
    );
}

#[test]
fn log_is_reported_lagging_after_three_seconds() {
    assert_eq!(
        first_matching_decision_ms(&pair_view(HEALTHY, |node| node.commit = 9), |it| it.lagging),
        Some(3000)
    );
    assert_eq!(
        first_matching_decision_ms(&pair_view(|node| node.commit = 9, HEALTHY), |it| it.lagging),
        None
    );
}

#[test]
fn stopping_the_holder_is_an_outage_while_its_standby_is_not_ready() {
    let faults: [Fault; 6] = [
        TRACK_FAILING,
        GATEWAY_SILENT,
        |node| node.fitness.programs = Programs::Unknown,
        |node| node.groups["web"].is_unadvertised = true,
        |node| node.fitness.groups["web"].incomplete = Some(NodeFault::unclassified("no IPv6")),
        |node| node.obstacle = Some(NodeFault::unclassified("its log lags")),
    ];
    for view in faults.map(|fault| pair_view(HEALTHY, fault)) {
        assert!(view.outage(HOLDER, Loss::Stop).is_some(), "{view:?}");
        assert_eq!(view.outage(STANDBY, Loss::Stop), None);
    }
    assert_eq!(
        pair_view(HEALTHY, DISK_FULL).outage(HOLDER, Loss::Stop),
        None,
        "it needs no election"
    );
    assert_eq!(
        pair_view(|node| node.hold = Hold::Unleased, HEALTHY).outage(HOLDER, Loss::Stop),
        Some(Outage::Electing)
    );
}

#[test]
fn a_successor_without_evidence_blocks_a_stop_but_predicts_no_outage_after_a_crash() {
    let cases = [
        (AWAITING_PROBE, Outage::Untested("web".into())),
        (AWAITING_ADVERT, Outage::Untested("web".into())),
        (WAITING_TO_VOTE, Outage::WaitingToVote),
    ];
    for (fault, expected) in cases {
        let view = pair_view(HEALTHY, fault);
        assert_eq!(view.outage(HOLDER, Loss::Stop), Some(expected));
        assert_eq!(view.outage(HOLDER, Loss::Crash), None);
        assert_eq!(view.outage(STANDBY, Loss::Stop), None);
    }
}

#[test]
fn a_stop_needs_no_advert_if_the_gateway_replies_or_the_holder_sends_none() {
    let gateway_replies: Fault = |node| {
        AWAITING_ADVERT(node);
        node.fitness.groups["web"].connected = Some(true);
    };
    let unclaimable: Fault =
        |node| node.fitness.groups["web"].unclaimable = Some(NodeFault::unclassified("no carrier"));
    let views = [pair_view(HEALTHY, gateway_replies), pair_view(unclaimable, AWAITING_ADVERT)];
    for view in views {
        assert_eq!(view.outage(HOLDER, Loss::Stop), None, "{view:?}");
    }
}

#[test]
fn a_stop_needs_evidence_from_the_director_that_would_get_the_vips() {
    let third = NodeId(3);
    let mut view = pair_view(HEALTHY, AWAITING_ADVERT);
    view.nodes.insert(third, NodeView::default());
    view.voters.insert(third);
    view.directors = vec![HOLDER, STANDBY, third];
    assert_eq!(view.best_other(HOLDER), Some(STANDBY));
    assert_eq!(view.outage(HOLDER, Loss::Stop), Some(Outage::Untested("web".into())));
    view.directors = vec![HOLDER, third, STANDBY];
    assert_eq!(view.best_other(HOLDER), Some(third));
    assert_eq!(view.outage(HOLDER, Loss::Stop), None);
}

#[test]
fn stopping_the_standby_is_an_outage_only_when_configured_arbiters_do_not_answer() {
    let view = pair_view(GATEWAY_SILENT, GATEWAY_SILENT);
    assert_eq!(view.outage(STANDBY, Loss::Stop), None);
    let arbitrated = FleetView { arbitrated: ["web".into()].into(), ..view };
    assert_eq!(arbitrated.outage(STANDBY, Loss::Stop), Some(Outage::NoMajority));
}

#[test]
fn no_quorum_policy_decides_whether_the_survivor_of_a_pair_holds() {
    let next = |policy: Policy| {
        [STANDBY, HOLDER].map(|dead| {
            let mut view = FleetView { policy, ..pair_view(HEALTHY, HEALTHY) };
            view.nodes.remove(&dead);
            view.next_holder()
        })
    };
    assert_eq!(next(Policy::Strict), [None, None]);
    assert_eq!(next(Policy::Sticky), [Some(HOLDER), None]);
    assert_eq!(next(Policy::Vrrp), [Some(HOLDER), Some(STANDBY)]);
}

#[test]
fn worse_penalty_gives_a_lower_but_nonzero_advert_priority() {
    let failing = Fitness {
        programs: Programs::Fail(NodeFault::default()),
        drained: true,
        ..Fitness::default()
    };
    for configured in 4..=254 {
        let [worst, least] = [Penalty::from_fitness(&failing, true), Penalty::MIN_NONZERO]
            .map(|it| it.priority(configured).unwrap());
        assert!(0 < worst && worst < least && least <= configured / 2, "{configured}");
    }
}

#[test]
fn a_handover_needs_working_disks_and_a_complete_log() {
    let run_handover = |test_write_ok: bool, matched: u64| {
        let mut progress =
            Progress { commit: 7, matched: [(STANDBY, matched)].into(), ..Progress::default() };
        let (mut handover, mut now) =
            (Handover::new(at_ms(0), STANDBY, Route::Direct, 3), at_ms(0));
        loop {
            match handover.step(now, &progress) {
                Step::Wait(until) => now = until,
                Step::SyncLogs => {
                    progress.synced =
                        [(HOLDER, true), (STANDBY, test_write_ok), (NodeId(9), true)].into();
                }
                end @ (Step::Abdicate(_) | Step::Refuse(_)) => return (end, now),
            }
        }
    };
    let (mut hung, no_progress) =
        (Handover::new(at_ms(0), STANDBY, Route::Direct, 3), Progress::default());
    let steps = [500, 4499, 4500].map(|ms| hung.step(at_ms(ms), &no_progress));
    assert_eq!(steps, [Step::SyncLogs, Step::Wait(at_ms(4500)), Step::Refuse(Refusal::Disks)]);
    assert_eq!(run_handover(true, 7), (Step::Abdicate(STANDBY), at_ms(500)));
    assert_eq!(run_handover(true, 6), (Step::Refuse(Refusal::Behind(7)), at_ms(2500)));
    assert_eq!(run_handover(false, 7), (Step::Refuse(Refusal::Disks), at_ms(500)));
}

#[test]
fn unreachable_voter_has_not_written_and_its_disk_is_not_blamed() {
    let witness = NodeId(9);
    let cases = [
        (STANDBY, (witness, true), Refusal::Unreachable),
        (witness, (STANDBY, false), Refusal::Disks),
    ];
    for (unreachable, response, expected) in cases {
        let mut handover = Handover::new(at_ms(0), STANDBY, Route::Direct, 3);
        let progress = Progress {
            synced: [(HOLDER, true), response].into(),
            unreachable: [unreachable].into(),
            ..Progress::default()
        };
        let steps = [500, 600].map(|ms| handover.step(at_ms(ms), &progress));
        assert_eq!(steps, [Step::SyncLogs, Step::Refuse(expected)]);
    }
}

#[test]
fn report_is_ignored_when_its_sequence_number_is_older() {
    let mut reports = Reports::default();
    reports.insert(at_ms(0), STANDBY, 5, false, "new");
    reports.insert(at_ms(1900), STANDBY, 4, true, "old");
    assert_eq!(reports.iter().next(), Some((STANDBY, &"new")));
    reports.expire(at_ms(2000));
    assert_eq!(reports.iter().next(), None);
}

#[test]
fn voter_cannot_stop_while_a_holder_that_cannot_write_needs_it_for_a_handover() {
    const THIRD: NodeId = NodeId(3);
    let outages = |holder_fault: Fault, standby_fault: Fault| {
        let mut view =
            FleetView { policy: Policy::Strict, ..pair_view(holder_fault, standby_fault) };
        view.nodes.insert(THIRD, NodeView::default());
        view.voters.insert(THIRD);
        view.directors.push(THIRD);
        [STANDBY, THIRD].map(|id| view.outage(id, Loss::Stop))
    };
    assert_eq!(outages(DISK_FULL, HEALTHY), [Some(Outage::HandingOver), Some(Outage::HandingOver)]);
    assert_eq!(
        outages(TRACK_FAILING, HEALTHY),
        [None, None],
        "the other two can elect one of them"
    );
    assert_eq!(outages(DISK_FULL, DISK_FULL), [None, None], "the holder keeps its lease");
}

/// Like [`pair_view`], for the named set `db`.
fn named_view(holder_fault: Fault, standby_fault: Fault) -> FleetView {
    let mut view = FleetView { set: SetName::new("db"), ..pair_view(holder_fault, standby_fault) };
    for node in view.nodes.values_mut() {
        node.hold = node.hold.min(Hold::Unleased);
        node.sets.insert(view.set.clone(), SetReport::default());
    }
    view
}

#[test]
fn failing_holder_of_a_named_set_starts_one_move_and_then_reports_a_lowered_priority() {
    let view = named_view(TRACK_FAILING, HEALTHY);
    let (db, mut report) = (view.set.clone(), view.nodes[&HOLDER].clone());
    let (views, mut controllers) = (BTreeMap::from([(db.clone(), view)]), Controllers::default());
    let (mut targets, deaf_groups) = (Vec::new(), BTreeSet::new());
    for tick in 0..40 {
        let decisions = controllers.step(
            (at_ms(tick * 250), HOLDER, TICK),
            &views,
            Local::default(),
            &deaf_groups,
        );
        targets.extend(decisions.filter_map(|(_, it)| Some(it.start.as_ref()?.to)));
    }
    assert_eq!(targets, [STANDBY]);
    controllers.update_report(&mut report);
    assert!(report.sets[&db].is_lowered && !report.lowered);

    let remaining = controllers
        .step((at_ms(0), HOLDER, TICK), &BTreeMap::new(), Local::default(), &BTreeSet::new())
        .count();
    assert_eq!(remaining, 0, "the set was removed");
}

#[test]
fn failback_needs_the_evidence_that_a_stop_needs() {
    let unadvertised: Fault = |node| node.groups["web"].is_unadvertised = true;
    let rate = |holder: Fault, standby: Fault| {
        let view = pair_view(holder, standby);
        (
            view.check_failback_target(HOLDER, STANDBY).is_ok(),
            view.missing_failback_evidence(HOLDER, STANDBY).is_none(),
        )
    };
    assert_eq!(rate(HEALTHY, HEALTHY), (true, true));
    assert_eq!(rate(HEALTHY, unadvertised), (false, false));
    assert_eq!(rate(GATEWAY_SILENT, GATEWAY_SILENT), (true, false));
    let lacks_module: Fault = |node| node.obstacle = Some(NodeFault::unclassified("no ip_vs_mh"));
    assert_eq!(rate(lacks_module, lacks_module), (true, true));
    for untested in [AWAITING_PROBE, AWAITING_ADVERT, WAITING_TO_VOTE, lacks_module] {
        assert_eq!(rate(HEALTHY, untested), (true, false), "the delay does not restart");
    }
}

#[test]
fn holder_of_a_named_set_stays_without_its_arbiter_unless_another_director_reaches_it() {
    let arbitrated = |standby: Fault| FleetView {
        arbitrated: ["web".into()].into(),
        ..named_view(GATEWAY_SILENT, standby)
    };
    let releases_at_ms = |view: &FleetView| {
        first_matching_decision_ms(view, |it| {
            !it.posture.takeover_policy("web", 200, true, 2).keeps_without_arbiter
        })
    };
    assert_eq!(
        releases_at_ms(&arbitrated(|node| node.fitness.groups["web"].connected = Some(true))),
        Some(1000)
    );
    let mut view = arbitrated(GATEWAY_SILENT);
    assert_eq!(releases_at_ms(&view), None);
    assert_eq!(view.outage(STANDBY, Loss::Stop), Some(Outage::NoMajority));
    view.nodes.remove(&STANDBY);
    assert_eq!(releases_at_ms(&view), Some(0));
}
