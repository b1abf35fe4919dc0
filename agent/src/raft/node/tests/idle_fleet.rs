//! Tests of the ticks that a node sleeps through, and of the heartbeats that need no response.

use super::*;

fn idle_fleet(voters: u64) -> Fleet {
    let mut fleet = Fleet::with_voters(voters);
    fleet.elect(1);
    fleet.advance_ticks(3 * HEARTBEAT_TICKS as u64);
    for id in 1..=voters {
        fleet.take_effects(id);
    }
    fleet
}

fn count_responses(effects: &[NodeEffect]) -> usize {
    let is_response = |message: &Message| message.msg_type() == MessageType::MsgHeartbeatResponse;
    effects.iter().filter(|it| matches!(it, NodeEffect::Send(sent) if is_response(sent))).count()
}

/// Ticks node `id` until it is due, and returns the number of ticks. Only the last one may have an effect.
fn sleep_until_due(fleet: &mut Fleet, id: u64) -> u64 {
    let ticks = fleet.hosts[&id].node.as_ref().unwrap().ticks_until_due();
    let writes = fleet.hosts[&id].disk.writes();
    fleet.take_effects(id);
    for _ in 1..ticks {
        fleet.step(id, NodeInput::Tick);
    }
    assert_eq!(fleet.take_effects(id), [], "node {id} slept through an effect");
    assert_eq!(fleet.hosts[&id].disk.writes(), writes, "node {id} slept through a write");
    fleet.step(id, NodeInput::Tick);
    fleet.deliver_all();
    ticks
}

/// Lets three nodes sleep repeatedly, until at least `ticks` have passed on node 1.
fn sleep_for(fleet: &mut Fleet, ticks: u64) {
    let mut elapsed = 0;
    while elapsed < ticks {
        elapsed += sleep_until_due(fleet, 1);
        sleep_until_due(fleet, 2);
        sleep_until_due(fleet, 3);
    }
}

#[test]
fn idle_leader_wakes_only_for_heartbeats_and_followers_sleep_longer() {
    let mut fleet = idle_fleet(3);
    for _ in 0..30 {
        assert_eq!(sleep_until_due(&mut fleet, 1), HEARTBEAT_TICKS as u64);
        assert!(sleep_until_due(&mut fleet, 2) > HEARTBEAT_TICKS as u64);
    }
}

#[test]
fn no_write_timeout_or_status_change_is_slept_through() {
    let mut fleet = idle_fleet(3);
    fleet.advance_ticks(3);
    fleet.propose(1, 1, "a");
    fleet.deliver_all();
    sleep_for(&mut fleet, 30);

    fleet.partitioned.insert(3);
    fleet.propose(1, 2, "b");
    fleet.propose(1, 3, "c");
    sleep_for(&mut fleet, PEER_ACTIVE_TICKS + 30);
    assert_eq!(fleet.status(1).heard, node_ids(&[1, 2]));

    fleet.take_snapshot(1);
    fleet.partitioned.clear();
    sleep_for(&mut fleet, 30);
    assert_eq!(fleet.applied_entries(3), ["a", "b", "c"]);
    assert_eq!(fleet.status(1).heard, node_ids(&[1, 2, 3]));

    fleet.partitioned.insert(2);
    fleet.advance_ticks(3);
    fleet.hand_over(1, 2);
    sleep_for(&mut fleet, TRANSFER_TIMEOUT_TICKS as u64);
    assert_eq!(fleet.leaders(), NO_NODES);
}

#[test]
fn idle_follower_hears_every_heartbeat_and_responds_to_every_third() {
    let mut fleet = idle_fleet(2);
    fleet.advance_ticks(30 * HEARTBEAT_TICKS as u64);
    let effects = fleet.take_effects(2);
    assert_eq!(effects.iter().filter(|it| **it == NodeEffect::LeaderHeard).count(), 30);
    assert_eq!(count_responses(&effects), 10);
    assert!(!fleet.take_effects(1).iter().any(|it| matches!(it, NodeEffect::View(_))));
}

#[test]
fn lost_entry_is_sent_again_after_the_next_heartbeat() {
    let mut fleet = idle_fleet(2);
    fleet.propose(1, 1, "a");
    fleet.in_flight.clear();
    fleet.advance_ticks(HEARTBEAT_TICKS as u64);
    assert_eq!(fleet.applied_entries(2), ["a"]);
}

#[test]
fn silent_follower_times_out_within_three_heartbeats_of_the_limit() {
    for phase in 0..3 * HEARTBEAT_TICKS as u64 {
        let mut fleet = idle_fleet(2);
        fleet.advance_ticks(phase);
        fleet.partitioned.insert(2);
        fleet.advance_ticks(PEER_ACTIVE_TICKS - 3 * HEARTBEAT_TICKS as u64);
        assert!(fleet.status(1).backed, "phase {phase}");
        fleet.advance_ticks(3 * HEARTBEAT_TICKS as u64 + 1);
        assert!(!fleet.status(1).backed, "phase {phase}");
    }
}

/// Returns node 1's next heartbeat without delivering it.
fn intercept_heartbeat(fleet: &mut Fleet) -> Message {
    for _ in 0..HEARTBEAT_TICKS {
        fleet.step(1, NodeInput::Tick);
    }
    fleet.in_flight.pop_front().unwrap()
}

#[test]
fn older_leader_gets_a_response_to_every_heartbeat() {
    let mut fleet = idle_fleet(2);
    for _ in 0..6 {
        let heartbeat = Message { context: Vec::new(), ..intercept_heartbeat(&mut fleet) };
        fleet.in_flight.push_back(heartbeat);
        fleet.deliver_all();
    }
    assert_eq!(count_responses(&fleet.take_effects(2)), 6);
}

#[test]
fn older_follower_that_responds_to_every_heartbeat_stays_active() {
    let mut fleet = idle_fleet(2);
    for _ in 0..30 {
        let mut response = Message { from: 2, to: 1, ..intercept_heartbeat(&mut fleet) };
        response.set_msg_type(MessageType::MsgHeartbeatResponse);
        assert!(idle::is_unneeded_response(&response));
        fleet.step(1, NodeInput::Message(Box::new(response)));
        assert!(fleet.status(1).backed);
    }
}

#[test]
fn heartbeats_are_rare_only_while_the_lease_is_steady_and_no_log_is_behind() {
    let mut fleet = idle_fleet(2);
    let count_signs = |fleet: &mut Fleet, ticks| {
        fleet.take_effects(2);
        fleet.advance_ticks(ticks);
        fleet.take_effects(2).iter().filter(|it| **it == NodeEffect::LeaderHeard).count()
    };
    fleet.step(1, NodeInput::Steady(true));
    assert_eq!(count_signs(&mut fleet, 501), 10);
    assert_eq!(sleep_until_due(&mut fleet, 1), idle::SLOW_HEARTBEAT_TICKS);
    assert!(fleet.status(1).backed);

    fleet.propose(1, 1, "a");
    fleet.in_flight.clear();
    fleet.advance_ticks(HEARTBEAT_TICKS as u64);
    assert_eq!(fleet.applied_entries(2), ["a"]);

    fleet.advance_ticks(1);
    fleet.step(1, NodeInput::Steady(false));
    assert!(count_signs(&mut fleet, 1) > 0);
    assert_eq!(count_signs(&mut fleet, 100), 10);
}
