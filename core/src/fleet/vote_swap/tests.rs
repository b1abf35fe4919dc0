use super::*;
use crate::command::Command;
use crate::failover::policy;
use crate::fleet::test_fleet::{TestFleet, candidate, document, ids};
use crate::membership::{Change, UnavailableMembers, next_change};
use crate::model::NoQuorum;

/// Takes the leader's steps, and asserts that none changes the policy in force.
fn settle(fleet: &mut TestFleet) {
    let in_force = policy(&fleet.state, &fleet.voters);
    loop {
        let down = fleet.state.down_directors().clone();
        let unavailable = UnavailableMembers { down, ..UnavailableMembers::default() };
        if let Some(node) = returned_director(&fleet.state, fleet.config()) {
            fleet.commit(Command::SetDown { node, is_down: false });
            continue;
        }
        match next_change(fleet.state.members(), fleet.config(), &unavailable) {
            None => return,
            Some(Change::Promote(id)) => {
                assert!(fleet.learners.remove(&id) && fleet.voters.insert(id));
            }
            Some(Change::Demote(id)) => {
                assert!(fleet.voters.remove(&id) && fleet.learners.insert(id));
            }
            Some(Change::Remove(id)) => assert!(fleet.voters.remove(&id)),
            Some(other) => panic!("{other}"),
        }
        assert_eq!(policy(&fleet.state, &fleet.voters), in_force);
    }
}

fn declare_down(fleet: &mut TestFleet, id: u64) -> Result<(), Obstacle> {
    let node = NodeId(id);
    fleet.heard.remove(&node);
    check(&fleet.state, &fleet.voters, &fleet.heard, fleet.state.member(node).unwrap())?;
    fleet.commit(Command::SetDown { node, is_down: true });
    settle(fleet);
    Ok(())
}

#[test]
fn vote_moves_away_and_back_without_changing_the_policy() {
    for (roles, meanwhile) in [("ddrr", [1, 3, 4]), ("dddr", [1, 3, 4]), ("dddd", [1, 3, 4])] {
        let mut fleet = TestFleet::new(roles, NoQuorum::Auto);
        let (voters, in_force) = (fleet.voters.clone(), policy(&fleet.state, &fleet.voters));
        declare_down(&mut fleet, 2).unwrap();
        assert_eq!(fleet.voters, ids(&meanwhile), "{roles}");
        fleet.heard.insert(NodeId(2));
        settle(&mut fleet);
        assert_eq!((&fleet.voters, policy(&fleet.state, &fleet.voters)), (&voters, in_force));
        assert!(fleet.state.down_directors().is_empty());
    }
}

#[test]
fn director_that_lags_gets_no_vote() {
    let mut fleet = TestFleet::new("ddrr", NoQuorum::Strict);
    declare_down(&mut fleet, 2).unwrap();
    fleet.heard.insert(NodeId(2));
    fleet.matched.insert(NodeId(2), 0);
    settle(&mut fleet);
    assert_eq!(fleet.voters, ids(&[1, 3, 4]));
}

#[test]
fn removing_the_substitute_leaves_no_sole_voter() {
    let mut fleet = TestFleet::new("ddrr", NoQuorum::Strict);
    declare_down(&mut fleet, 2).unwrap();
    fleet.remove("n4");
    settle(&mut fleet);
    assert_eq!(fleet.voters, ids(&[1, 3]));
}

#[test]
fn declaration_ends_with_the_membership() {
    let mut fleet = TestFleet::new("ddrr", NoQuorum::Strict);
    declare_down(&mut fleet, 2).unwrap();
    fleet.commit(Command::Admit(candidate(2, 'd')));
    fleet.commit(Command::SetDown { node: NodeId(2), is_down: true });
    assert!(fleet.state.down_directors().is_empty());
}

#[test]
fn swap_is_refused_unless_it_helps() {
    let new = |roles| TestFleet::new(roles, NoQuorum::Auto);
    assert_eq!(declare_down(&mut new("ddrr"), 3), Err(Obstacle::NoDirector));
    assert_eq!(declare_down(&mut new("dddddd"), 6), Err(Obstacle::NoVote));
    assert_eq!(declare_down(&mut new("ddr"), 2), Err(Obstacle::NoSubstitute));
    assert_eq!(declare_down(&mut new("drrr"), 1), Err(Obstacle::LastDirector));

    let mut fleet = new("ddrr");
    let director = fleet.state.member(NodeId(2)).unwrap();
    assert_eq!(
        check(&fleet.state, &fleet.voters, &fleet.heard, director),
        Err(Obstacle::Reachable)
    );
    fleet.heard.remove(&NodeId(4));
    assert_eq!(declare_down(&mut fleet, 2), Err(Obstacle::NoSubstitute));

    let (mut fleet, mut with_set) = (new("ddrr"), document(NoQuorum::Auto));
    with_set.vips[0].failover_set = SetName::new("db");
    with_set.vips[0].directors = vec!["n2".into()];
    fleet.apply(with_set);
    assert_eq!(declare_down(&mut fleet, 2), Err(Obstacle::LastOfSet(SetName::new("db"))));
}
