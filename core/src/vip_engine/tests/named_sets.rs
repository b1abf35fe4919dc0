//! Named failover sets, on several directors.

mod fleet;

use self::fleet::{Fleet, node_id};
use super::*;
use crate::failover::{FleetView, Loss, Outage};
use crate::kernel_target::election_rank;
use crate::kernel_target::preferred_directors_in;
use crate::model::{Coexist, SetName};
use crate::node_fault::NodeFault;
use crate::vip_engine::hand_back_requests::HandBack;

const CLAIM: bool = true;
const RELEASE: bool = false;

fn group(index: u8, set: &str, preference: &[usize]) -> Vip {
    Vip {
        failover_set: SetName::new(set),
        preference: preference.iter().map(|node| format!("lvs-{node}")).collect(),
        ..Vip::new(&format!("group-{index}"), "eth0", 51 + index, vec![ip(100 + index)])
    }
}

fn settled(size: usize, vips: Vec<Vip>) -> Fleet {
    let mut fleet = Fleet::new(size, vips);
    fleet.run(4000);
    fleet.log.clear();
    fleet
}

/// Returns a fleet in which node 0 holds set `a` with group 0, and node 1 set `b` with group 1.
fn two_sets(size: usize) -> Fleet {
    settled(size, vec![group(0, "a", &[]), group(1, "b", &[])])
}

fn elect(fleet: &mut Fleet, leader: usize, term: u64) {
    for node in 0..fleet.nodes.len() {
        let view = RaftView { term, leader: Some(node_id(leader)), settled: node == leader };
        fleet.send(node, Input::Lease(lease::Input::Raft(view)));
    }
}

fn move_set(fleet: &mut Fleet, from: usize, to: usize) {
    fleet.send(from, Input::MoveSet { set: SetName::new("a"), to: node_id(to) });
}

fn move_results(fleet: &Fleet) -> Vec<Result<(), MoveError>> {
    let result = |(_, effect): &(usize, Effect)| {
        if let Effect::MoveEnded { result, .. } = effect { Some(*result) } else { None }
    };
    fleet.log.iter().filter_map(result).collect()
}

fn is_named_tenure(effect: &Effect) -> bool {
    matches!(effect, Effect::Tenure(set, _) if !set.is_default())
}

#[test]
fn new_sets_are_claimed_within_two_seconds_by_their_preferred_directors() {
    let restricted = Vip { directors: vec!["lvs-1".into()], ..group(3, "d", &[]) };
    let mut fleet = Fleet::new(
        3,
        vec![group(0, "a", &[]), group(1, "b", &[]), group(2, "c", &[2, 0]), restricted],
    );
    fleet.run(2000);
    let claims = [0, 1, 2, 3].map(|index| fleet.transitions(index));
    assert_eq!(claims, [0, 1, 2, 1].map(|node| vec![(node, CLAIM)]));
    assert!(fleet.nodes.iter().all(|node| node.engine.is_holding()));
    assert!(
        !fleet
            .log
            .iter()
            .any(|(_, effect)| matches!(effect, Effect::Tenure(set, _) if set.is_default())),
        "nobody holds the default set"
    );

    fleet.log.clear();
    fleet.run(1000);
    let is_from_1_to_0 = |(node, effect): &&(usize, Effect)| {
        *node == 1 && matches!(effect, Effect::Heartbeat(NodeId(1), _))
    };
    assert_eq!(fleet.log.iter().filter(is_from_1_to_0).count(), 40);
}

#[test]
fn fleet_without_named_sets_sends_no_heartbeats() {
    let mut fleet = settled(2, vec![group(0, "default", &[])]);
    elect(&mut fleet, 0, 1);
    fleet.run(1000);
    assert_eq!(fleet.holders(0), [0]);
    assert!(
        !fleet.log.iter().any(|(_, it)| matches!(it, Effect::Heartbeat(..)) || is_named_tenure(it))
    );
}

#[test]
fn dead_holder_is_replaced_by_the_next_director_and_does_not_preempt_after_a_restart() {
    for size in [2, 3] {
        let mut fleet = two_sets(size);
        fleet.nodes[0].is_running = false;
        let gap = fleet.run(3000);
        assert!(gap <= 360, "{gap} ms with {size} directors");
        fleet.restart(0);
        assert_eq!(fleet.run(6000), 0);
        assert_eq!((fleet.transitions(0), fleet.transitions(1)), (vec![(1, CLAIM)], vec![]));
    }
}

#[test]
fn standby_with_a_failing_item_lets_a_less_preferred_one_take_over() {
    let mut fleet = two_sets(3);
    fleet.nodes[1].failing_sets.insert(SetName::new("a"));
    fleet.run(1000);
    fleet.nodes[0].is_running = false;
    assert!(fleet.run(3000) <= 360);
    assert_eq!((fleet.transitions(0), fleet.transitions(1)), (vec![(2, CLAIM)], vec![]));
}

#[test]
fn lost_heartbeats_move_nothing_and_adverts_alone_replace_a_dead_holder() {
    let mut fleet = two_sets(2);
    fleet.has_datagrams = false;
    assert_eq!(fleet.run(5000), 0);
    assert_eq!(fleet.transitions(0), []);
    fleet.nodes[0].is_running = false;
    assert!(fleet.run(4000) <= 3000);
    assert_eq!(fleet.holders(0), [1]);
}

#[test]
fn lease_does_not_affect_named_sets() {
    let mut fleet = settled(3, vec![group(0, "a", &[0]), group(1, "default", &[])]);
    for (leader, term) in [(1, 1), (0, 2), (2, 3)] {
        elect(&mut fleet, leader, term);
        assert_eq!(fleet.run(1000), 0);
        assert_eq!(fleet.holders(1), [leader]);
    }
    fleet.has_datagrams = false;
    assert_eq!(fleet.run(3000), 0);
    assert_eq!((fleet.holders(1), fleet.transitions(0)), (vec![], vec![]));
    assert_eq!(
        fleet.nodes.iter().map(|node| node.engine.is_holding()).collect::<Vec<_>>(),
        [true, false, false]
    );
}

#[test]
fn planned_move_releases_only_after_the_successor_has_claimed() {
    let mut fleet = two_sets(3);
    for (from, to) in [(0, 2), (2, 0)] {
        move_set(&mut fleet, from, to);
        assert!(fleet.run(5000) <= 1);
        assert_eq!(fleet.transitions(0), [(to, CLAIM), (from, RELEASE)]);
        assert_eq!((move_results(&fleet), fleet.transitions(1)), (vec![Ok(())], vec![]));
        fleet.log.clear();
    }
}

#[test]
fn view_predicts_whether_the_holder_takes_a_moved_set_back() {
    let set = SetName::new("a");
    for is_lowered in [true, false] {
        let mut fleet = two_sets(2);
        fleet.nodes[1].failing_sets.insert(set.clone());
        // The fault ends just after a step of the controllers.
        fleet.run(1010);
        fleet.nodes[1].failing_sets.clear();
        if !is_lowered {
            fleet.run(1000);
        }
        let view = FleetView::of_set(&fleet.state, &fleet.voters(), &set, fleet.reports(0));
        assert_eq!(view.would_preempt_successor(node_id(0), node_id(1)), is_lowered);
        move_set(&mut fleet, 0, 1);
        fleet.run(2000);
        assert_eq!(move_results(&fleet), [Ok(())]);
        assert_eq!(fleet.holders(0), [usize::from(!is_lowered)], "lowered: {is_lowered}");
    }
}

#[test]
fn late_copies_of_heartbeats_do_not_disturb_a_planned_move() {
    for delay_ms in (1..=60).chain([300, 1000]) {
        let mut fleet = two_sets(2);
        fleet.copy_delay = Some(Duration::from_millis(delay_ms));
        fleet.run(1100);
        move_set(&mut fleet, 0, 1);
        assert!(fleet.run(1500) <= 1, "{delay_ms} ms");
        assert_eq!(fleet.transitions(0), [(1, CLAIM), (0, RELEASE)], "{delay_ms} ms");
        assert_eq!(move_results(&fleet), [Ok(())], "{delay_ms} ms");
    }
}

#[test]
fn holder_keeps_the_set_if_the_successor_lacks_its_table_or_the_revision() {
    let faults: [fn(&mut Fleet); 2] = [
        |fleet| fleet.nodes[1].programs_tables = false,
        |fleet| fleet.send(0, Input::Revision(99)),
    ];
    for fault in faults {
        let mut fleet = two_sets(2);
        fault(&mut fleet);
        move_set(&mut fleet, 0, 1);
        move_set(&mut fleet, 0, 1);
        assert_eq!(fleet.run(4000), 0);
        assert_eq!(move_results(&fleet), [Err(MoveError::InProgress), Err(MoveError::NotReady)]);
        assert_eq!(fleet.transitions(0), []);
    }
}

#[test]
fn holder_resumes_without_releasing_if_the_successor_dies_during_a_move() {
    let mut fleet = two_sets(2);
    move_set(&mut fleet, 0, 1);
    fleet.run(2);
    fleet.nodes[1].is_running = false;
    assert!((1..=401).contains(&fleet.run(1000)));
    assert_eq!(move_results(&fleet), [Err(MoveError::NotClaimed)]);
    assert_eq!(fleet.transitions(0), [(0, CLAIM)]);
}

#[test]
fn each_set_leaves_the_director_on_which_its_own_item_fails() {
    for has_datagrams in [true, false] {
        let mut fleet = two_sets(2);
        fleet.has_datagrams = has_datagrams;
        fleet.nodes[0].failing_sets.insert(SetName::new("a"));
        fleet.nodes[1].failing_sets.insert(SetName::new("b"));
        let gap = fleet.run(8000);
        assert!(gap <= if has_datagrams { 1 } else { 100 }, "{gap} ms");
        assert_eq!([0, 1].map(|index| fleet.holders(index)), [[1], [0]]);
    }
}

#[test]
fn stopped_or_removed_holder_is_replaced_at_once() {
    for input in [Input::Stop, Input::Lease(lease::Input::Voters([NodeId(2), NodeId(3)].into()))] {
        let mut fleet = two_sets(3);
        fleet.send(0, input);
        assert!(fleet.run(4000) <= 120);
        assert_eq!(fleet.transitions(0), [(0, RELEASE), (1, CLAIM)]);
        assert!(!fleet.nodes[0].engine.is_holding());
    }
}

#[test]
fn pause_of_all_directors_moves_nothing_and_a_replaced_holder_gives_way() {
    let mut fleet = two_sets(2);
    for ms in [120, 300, 900, 5000] {
        fleet.now = fleet.now.after(Duration::from_millis(ms));
        fleet.run(2000);
        assert!(fleet.transitions(0).iter().all(|it| *it == (0, CLAIM)), "{ms} ms");
    }
    fleet.nodes[0].is_running = false;
    fleet.run(600);
    fleet.nodes[0].is_running = true;
    assert_eq!(fleet.run(2000), 0);
    assert_eq!(fleet.holders(0), [1]);
}

#[test]
fn groups_on_different_directors_end_on_one() {
    for has_datagrams in [true, false] {
        let mut fleet = Fleet::new(2, vec![group(0, "a", &[]), group(1, "a", &[])]);
        fleet.has_datagrams = false;
        fleet.send(0, Input::DownGroups(["group-0".into()].into()));
        fleet.send(1, Input::DownGroups(["group-1".into()].into()));
        fleet.run(6000);
        assert_eq!([0, 1].map(|index| fleet.holders(index)), [[1], [0]]);
        fleet.has_datagrams = has_datagrams;
        fleet.run(100);
        (0..2).for_each(|node| fleet.send(node, Input::DownGroups([].into())));
        assert!(fleet.run(6000) <= if has_datagrams { 1 } else { 100 });
        assert_eq!([0, 1].map(|index| fleet.holders(index)), [[0], [0]]);
    }
}

#[test]
fn healed_split_leaves_one_holder() {
    let mut fleet = settled(2, vec![group(0, "a", &[]), group(1, "a", &[])]);
    (fleet.has_datagrams, fleet.split_groups) = (false, [0, 1].into());
    fleet.run(3000);
    assert_eq!(fleet.holders(0), [0, 1]);
    (fleet.has_datagrams, fleet.split_groups) = (true, [].into());
    assert!(fleet.run(3000) <= 30);
    assert_eq!([0, 1].map(|index| fleet.holders(index)), [[0], [0]]);
}

#[test]
fn group_that_is_added_to_a_set_is_claimed_at_once_by_its_holder() {
    let mut fleet = two_sets(2);
    fleet.apply(vec![group(0, "a", &[]), group(1, "b", &[]), group(2, "b", &[])]);
    fleet.run(100);
    assert_eq!(fleet.transitions(2), [(1, CLAIM)]);
}

#[test]
fn group_follows_its_set_without_a_long_gap() {
    let document = |first: Vip| vec![first, group(1, "b", &[1]), group(2, "c", &[0])];
    let mut fleet = settled(2, document(group(0, "default", &[])));
    elect(&mut fleet, 0, 1);
    fleet.run(1000);
    // (new set, preference, new holder, longest gap in ms)
    let changes: [(&str, &[usize], usize, u64); 6] = [
        ("c", &[], 0, 0),
        ("default", &[], 0, 0),
        ("b", &[], 1, 1),
        ("default", &[], 0, 50),
        ("new", &[1], 1, 1),
        ("c", &[], 0, 1),
    ];
    for (set, preference, holder, longest_gap) in changes {
        fleet.log.clear();
        fleet.apply(document(group(0, set, preference)));
        let gap = fleet.run(4000);
        assert!(gap <= longest_gap, "{gap} ms to set {set}");
        assert_eq!([0, 1, 2].map(|index| fleet.holders(index)), [[holder], [1], [0]], "{set}");
        assert!(longest_gap > 0 || fleet.transitions(0).iter().all(|it| *it == (holder, CLAIM)));
        assert_eq!((fleet.transitions(1), fleet.transitions(2)), (vec![], vec![]), "{set}");
    }
    assert_eq!(fleet.nodes[1].engine.named_sets().count(), 2, "the empty set is forgotten");
}

#[test]
fn new_holder_of_a_group_waits_for_a_lagging_previous_holder() {
    let mut fleet = two_sets(2);
    fleet.commit(vec![group(0, "b", &[1]), group(1, "b", &[1])]);
    fleet.configure(1);
    assert_eq!(fleet.run(5000), 0);
    assert!(fleet.nodes[1].engine.group(ID).unwrap().awaits_previous_holder(fleet.now));
    fleet.configure(0);
    assert!(fleet.run(3000) <= 1);
    assert_eq!(fleet.holders(0), [1]);
}

#[test]
fn contest_takes_a_group_from_a_foreign_master_and_yield_returns_it() {
    let with_policy = |coexist| {
        let mut vip = group(0, "a", &[1]);
        vip.vrrp.coexist = coexist;
        vec![vip]
    };
    let foreign_advert = Advert { priority: 100, ..Advert::from_vip(&group(0, "a", &[])) };
    let mut fleet = Fleet::new(2, with_policy(Coexist::Yield));
    fleet.has_foreign_user = true;
    for _ in 0..4 {
        fleet.advertise(None, ID, foreign_advert.clone());
        fleet.run(1000);
    }
    fleet.apply(with_policy(Coexist::Contest));
    fleet.run(100);
    let advertises =
        |(_, it): &&(usize, Effect)| matches!(it, Effect::Group(_, GroupEffect::Advertise(..)));
    assert_eq!(fleet.log.iter().find(advertises).map(|(node, _)| *node), Some(1));
    assert_eq!(fleet.transitions(0), [], "the foreign master still answers");
    fleet.has_foreign_user = false;
    fleet.run(100);
    assert_eq!(fleet.holders(0), [1]);

    fleet.run(2000);
    fleet.apply(with_policy(Coexist::Yield));
    fleet.run(3000);
    assert!(!fleet.transitions(0).contains(&(1, RELEASE)), "nobody has asked for a hand-back");

    fleet.apply(with_policy(Coexist::Contest));
    fleet.run(100);
    (0..2).for_each(|node| {
        fleet.send(
            node,
            Input::HandBackRequests([(group(0, "a", &[]).name, HandBack::Requested)].into()),
        );
    });
    fleet.apply(with_policy(Coexist::Yield));
    fleet.run(3000);
    assert_eq!((fleet.transitions(0).pop(), fleet.holders(0)), (Some((1, RELEASE)), vec![]));
    fleet.run(1500);
    assert_eq!(fleet.holders(0).len(), 1, "no foreign backup has taken over");
}

#[test]
fn views_and_ranks_cover_one_set() {
    let only = |vip: Vip, names: &[&str]| Vip {
        directors: names.iter().map(|&it| it.into()).collect(),
        ..vip
    };
    let vips = vec![
        only(group(0, "a", &[]), &["lvs-0"]),
        group(1, "b", &[1, 2]),
        only(group(2, "default", &[]), &["lvs-2"]),
    ];
    let mut fleet = settled(3, vips);
    fleet.nodes[2].report.fitness.groups["group-2"].unclaimable =
        Some(NodeFault::unclassified("no carrier"));
    fleet.nodes[2].report.fitness.log = Some("full".into());
    let views = FleetView::of_all_sets(&fleet.state, &fleet.voters(), &fleet.reports(0));
    let [default, a, b] = views.as_slice() else { panic!("{views:?}") };
    assert_eq!(
        (&default.directors, &default.groups),
        (&vec![node_id(2)], &vec!["group-2".to_owned()])
    );
    assert_eq!([0, 1, 2].map(|node| election_rank(&fleet.state, node_id(node)).0), [1, 2, 0]);
    assert_eq!(a.outage(node_id(0), Loss::Stop), Some(Outage::NoSuccessor));
    assert_eq!([a.outage(node_id(1), Loss::Stop), b.outage(node_id(1), Loss::Stop)], [None, None]);
    assert_eq!(b.best_other(node_id(1)), Some(node_id(2)), "its faults concern other sets");
    assert!(!a.clone().has_substitute(node_id(0)) && b.clone().has_substitute(node_id(1)));
    let preferred = preferred_directors_in(&fleet.state, &b.set, node_id(0));
    assert_eq!(preferred.iter().map(|it| it.id).collect::<Vec<_>>(), [node_id(1), node_id(2)]);
}

#[test]
fn holder_that_lacks_a_revision_for_ten_seconds_hands_over() {
    let mut fleet = two_sets(2);
    fleet.commit(vec![group(0, "a", &[]), group(1, "b", &[1])]);
    fleet.configure(1);
    fleet.run(9500);
    assert_eq!(fleet.holders(0), [0]);
    assert!(fleet.run(3000) <= 1);
    assert_eq!(fleet.holders(0), [1]);
}

#[test]
fn standby_keeps_its_early_takeover_when_it_applies_the_removal_of_the_holder() {
    // The revision arrives with the priority-0 advert, after it, and during the probes.
    for lag in [0, 10, 60] {
        let mut fleet = two_sets(3);
        let directors = vec!["lvs-1".into(), "lvs-2".into()];
        fleet.commit(vec![Vip { directors, ..group(0, "a", &[]) }, group(1, "b", &[])]);
        fleet.configure(0);
        let mut gap = fleet.run(lag);
        (1..3).for_each(|node| fleet.configure(node));
        gap += fleet.run(4000);
        assert!(gap <= 120, "{gap} ms with a lag of {lag} ms");
        assert_eq!(fleet.transitions(0), [(0, RELEASE), (1, CLAIM)]);
    }
}

#[test]
fn group_that_is_added_to_a_split_set_is_served() {
    let groups = |count: u8| (0..count).map(|index| group(index, "a", &[])).collect::<Vec<_>>();
    let mut fleet = Fleet::new(2, groups(2));
    fleet.has_datagrams = false;
    for node in 0..2 {
        let name = format!("group-{node}");
        fleet.send(node, Input::DownGroups([name.clone()].into()));
        fleet.nodes[node].report.fitness.groups[name].unclaimable =
            Some(NodeFault::unclassified("no carrier"));
    }
    fleet.run(8000);
    fleet.has_datagrams = true;
    fleet.run(1000);
    assert_eq!([0, 1].map(|index| fleet.holders(index)), [[1], [0]]);
    fleet.apply(groups(3));
    for _ in 0..6 {
        for node in 0..2 {
            fleet.send(node, Input::FramesReceived(["group-2".into()].into(), fleet.now));
        }
        fleet.run(1000);
    }
    assert_eq!([0, 1, 2].map(|index| fleet.holders(index).len()), [1, 1, 1]);
}

#[test]
fn strict_leader_probes_after_the_adverts_of_a_holder_without_a_lease() {
    for (priority, must_probe) in [(200, false), (199, true)] {
        let mut director = Director::standby(Policy::Strict, web());
        director.receive_advert(PEER_ADDRESS, advert(priority));
        director.elect();
        director.run(1000);
        assert_eq!(director.state(), GroupState::HoldingWithLease);
        let effects = director.take_effects();
        let mut before_claim = effects.iter().take_while(|it| **it != GroupEffect::Claim);
        assert_eq!(
            before_claim.any(|it| *it == GroupEffect::Probe(VIP)),
            must_probe,
            "priority {priority}"
        );
    }
}

#[test]
fn advert_from_before_a_failed_move_does_not_count_as_a_claim() {
    let mut fleet = two_sets(2);
    fleet.advertise(Some(1), ID, Advert { priority: 198, ..Advert::from_vip(&group(0, "a", &[])) });
    fleet.run(10);
    move_set(&mut fleet, 0, 1);
    fleet.run(2);
    fleet.nodes[1].is_running = false;
    fleet.run(1000);
    assert_eq!(move_results(&fleet), [Err(MoveError::NotClaimed)]);
    assert!(!fleet.transitions(0).contains(&(0, RELEASE)));
    assert_eq!(fleet.holders(0), [0]);
}

#[test]
fn standby_waits_for_the_promise_of_a_holder_with_a_slower_profile() {
    let mut fleet = settled(2, vec![group(0, "a", &[])]);
    fleet.restart(1);
    fleet.nodes[1].engine =
        Engine::new(LeaseConfig::new(node_id(1), Profile::Wan.timing(), 0), Mono(0));
    fleet.run(4000);
    move_set(&mut fleet, 0, 1);
    fleet.run(4000);
    assert_eq!(fleet.holders(0), [1]);
    fleet.log.clear();
    fleet.run(2000);
    fleet.nodes[1].is_running = false;
    fleet.run(700);
    assert!(!fleet.log.iter().any(|(_, it)| is_named_tenure(it)), "the standby began a takeover");
    fleet.run(3000);
    assert_eq!(fleet.holders(0), [0]);
}
