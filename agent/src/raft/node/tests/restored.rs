//! Pairs, stopping nodes and restored disks.

use super::*;

#[test]
fn one_of_two_voters_goes_on_alone_only_if_no_other_majority_can_exist() {
    let excludes = |fleet: &mut Fleet| {
        let node = fleet.hosts.get_mut(&1).unwrap().node.as_mut().unwrap();
        node.exclude(NodeId(2)).unwrap().is_some()
    };
    assert!(!excludes(&mut Fleet::voters(3)));

    let mut fleet = Fleet::voters(2);
    fleet.elect(1);
    fleet.cut.insert(2);
    fleet.change(1, 1, Change::Promote(NodeId(3)));
    assert!(!excludes(&mut fleet), "nodes 2 and 3 might be a majority");

    let mut fleet = Fleet::voters(2);
    fleet.elect(2);
    fleet.propose(2, 1, "a");
    fleet.settle();
    fleet.cut.insert(2);
    assert!(excludes(&mut fleet));
    fleet.crash(1);
    fleet.start(1);
    fleet.elect(1);
    fleet.propose(1, 2, "b");
    assert_eq!((fleet.state(1), &fleet.view(1).voters), (vec!["a", "b"], &ids(&[1])));
}

fn node(fleet: &mut Fleet, id: u64) -> &mut Node<MemoryStore> {
    fleet.hosts.get_mut(&id).unwrap().node.as_mut().unwrap()
}

#[test]
fn a_stopping_node_votes_but_never_campaigns() {
    let mut fleet = Fleet::voters(2);
    fleet.step(1, NodeInput::SetPriority(9));
    node(&mut fleet, 1).stop_campaigning();
    fleet.step(1, NodeInput::Campaign);
    fleet.settle();
    assert!(!fleet.view(1).leading);
    fleet.elect(2);
    fleet.hand_over(2, 1);
    fleet.settle();
    assert!(!fleet.view(1).leading);
}

#[test]
fn a_leader_reports_a_follower_that_is_ahead() {
    let mut fleet = Fleet::voters(2);
    fleet.elect(1);
    fleet.change(1, 1, Change::Demote(NodeId(2)));
    fleet.pass_time(30);
    let image = fleet.hosts[&1].disk.image();
    (2..9).for_each(|request| fleet.propose(1, request, "a"));
    fleet.pass_time(30);
    fleet.crash(1);
    fleet.hosts.get_mut(&1).unwrap().disk = image;
    fleet.start(1);
    fleet.elect(1);
    fleet.pass_time(30);
    assert_eq!(fleet.view(1).ahead, ids(&[2]));
}

#[test]
fn a_joining_node_is_catching_up_until_it_has_the_leaders_commit_index() {
    let mut fleet = Fleet::voters(2);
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
    fleet.cut.insert(1);
    fleet.step(2, NodeInput::Message(Box::new(append)));
    assert!(node(&mut fleet, 2).is_catching_up());
    fleet.pass_time(BACKED_TICKS);
    assert!(!node(&mut fleet, 2).is_catching_up(), "it does not wait for a dead leader");
}
