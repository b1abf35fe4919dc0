//! Tests for two-voter fleets, stopping nodes and restored disks.

use super::*;

#[test]
fn forced_demotion_succeeds_only_if_no_other_majority_can_exist() {
    let try_exclude = |fleet: &mut Fleet| {
        let node = fleet.hosts.get_mut(&1).unwrap().node.as_mut().unwrap();
        node.exclude(NodeId(2)).unwrap().is_some()
    };
    assert!(!try_exclude(&mut Fleet::with_voters(3)));

    let mut fleet = Fleet::with_voters(2);
    fleet.elect(1);
    fleet.partitioned.insert(2);
    fleet.change_membership(1, 1, Change::Promote(NodeId(3)));
    assert!(!try_exclude(&mut fleet), "nodes 2 and 3 might be a majority");

    let mut fleet = Fleet::with_voters(2);
    fleet.elect(2);
    fleet.propose(2, 1, "a");
    fleet.deliver_all();
    fleet.partitioned.insert(2);
    assert!(try_exclude(&mut fleet));
    fleet.crash(1);
    fleet.start(1);
    fleet.elect(1);
    fleet.propose(1, 2, "b");
    assert_eq!(
        (fleet.applied_entries(1), &fleet.status(1).voters),
        (vec!["a", "b"], &node_ids(&[1]))
    );
}

fn node_mut(fleet: &mut Fleet, id: u64) -> &mut Node<MemoryStore> {
    fleet.hosts.get_mut(&id).unwrap().node.as_mut().unwrap()
}

#[test]
fn a_stopping_node_votes_but_never_campaigns() {
    let mut fleet = Fleet::with_voters(2);
    fleet.step(1, NodeInput::SetPriority(9));
    node_mut(&mut fleet, 1).stop_campaigning();
    fleet.step(1, NodeInput::Campaign);
    fleet.deliver_all();
    assert!(!fleet.status(1).leading);
    fleet.elect(2);
    fleet.hand_over(2, 1);
    fleet.deliver_all();
    assert!(!fleet.status(1).leading);
}

#[test]
fn leader_reports_follower_as_ahead_after_restart_from_old_disk_image() {
    let mut fleet = Fleet::with_voters(2);
    fleet.elect(1);
    fleet.change_membership(1, 1, Change::Demote(NodeId(2)));
    fleet.advance_ticks(30);
    let image = fleet.hosts[&1].disk.image();
    (2..9).for_each(|request| fleet.propose(1, request, "a"));
    fleet.advance_ticks(30);
    fleet.crash(1);
    fleet.hosts.get_mut(&1).unwrap().disk = image;
    fleet.start(1);
    fleet.elect(1);
    fleet.advance_ticks(30);
    assert_eq!(fleet.status(1).ahead, node_ids(&[2]));
}

#[test]
fn a_joining_node_is_catching_up_until_it_has_the_leaders_commit_index() {
    let mut fleet = Fleet::with_voters(2);
    let mut append = Message {
        from: 1,
        to: 2,
        term: 5,
        log_term: FIRST_TERM,
        index: FIRST_INDEX,
        commit: 9,
        ..Message::default()
    };
    append.set_msg_type(MessageType::MsgAppend);
    fleet.partitioned.insert(1);
    fleet.step(2, NodeInput::Message(Box::new(append)));
    assert!(node_mut(&mut fleet, 2).is_catching_up());
    fleet.advance_ticks(PEER_ACTIVE_TICKS);
    assert!(!node_mut(&mut fleet, 2).is_catching_up(), "it does not wait for a dead leader");
}

#[test]
fn change_acknowledged_under_a_declaration_is_restored_without_an_election() {
    let mut fleet = Fleet::with_voters(2);
    fleet.partitioned.insert(1);
    let effects = node_mut(&mut fleet, 2).declare_down(NodeId(1)).unwrap().unwrap();
    fleet.execute_effects(2, effects);
    fleet.elect(2);
    fleet.propose(2, 7, "a");
    assert_eq!(applied_requests(&fleet.take_effects(2)), [7]);
    fleet.crash(2);
    fleet.start(2);
    assert_eq!(fleet.applied_entries(2), ["a"]);
}
