//! The overview of the groups, and groups that rest, compared with visiting each group.

use proptest::prelude::*;

use super::*;
use crate::failover::SetConfig;

const GROUP_COUNT: u8 = 20;

/// Every test of a [`Director`] runs this after each step.
pub(super) fn assert_overview_matches_the_groups(engine: &Engine, now: Mono) {
    let overview = engine.groups.overview();
    let set = overview.default_set;
    let any = |is_true: &dyn Fn(&Group) -> bool| engine.default_groups().any(is_true);
    assert_eq!(overview.deadline, engine.groups().filter_map(Group::deadline).min());
    assert_eq!(
        overview.holds_named_set,
        engine.groups().any(|it| !it.is_in_default_set() && it.counts_as_held())
    );
    assert_eq!(set.is_held_without_lease, any(&Group::is_held_without_lease));
    assert_eq!(set.is_probing, any(&|it| it.state() == GroupState::Probing));
    assert_eq!(set.is_about_to_claim, any(&Group::is_about_to_claim));
    // The overview outlives the step, so it must also be right at other times.
    for at in [now.before(Duration::from_secs(1)), now, now.after(Duration::from_secs(3))] {
        let has_rival = any(&|it| it.rival(at).is_some());
        let is_listening = any(&|it| it.listens_for_rivals_until().is_some_and(|end| at < end));
        assert_eq!(set.has_rival(at), has_rival);
        assert_eq!(set.may_have_other_unleased_holder(at), has_rival || is_listening);
    }
}

fn numbered_group(index: u8, set: &str) -> (GroupId, Vip) {
    let vip = Vip::new(&format!("group-{index}"), "eth0", 51 + index, vec![ip(110 + index)]);
    (GroupId(index.into()), Vip { failover_set: SetName::new(set), ..vip })
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Run { ms: u64 },
    Pause { ms: u64 },
    Elect { is_leader: bool },
    PeerUp(bool),
    Policy(Policy),
    SetGroup { index: u8, set: &'static str },
    RemoveGroup { index: u8 },
    Advert { index: u8, source: IpAddr, priority: u8 },
    LeaderHeard,
    Hold,
    Suspend,
}

fn any_action() -> impl Strategy<Value = Action> {
    use prop::sample::select;
    let index = || 0..GROUP_COUNT;
    let sender = (select(vec![PEER_ADDRESS, FOREIGN_ADDRESS]), select(vec![0_u8, 1, 50, 254]));
    prop_oneof![
        6 => (1..2500_u64).prop_map(|ms| Action::Run { ms }),
        1 => (1..4000_u64).prop_map(|ms| Action::Pause { ms }),
        2 => prop::bool::weighted(0.7).prop_map(|is_leader| Action::Elect { is_leader }),
        2 => any::<bool>().prop_map(Action::PeerUp),
        1 => select(vec![Policy::Strict, Policy::Sticky, Policy::Vrrp]).prop_map(Action::Policy),
        2 => (index(), select(vec!["default", "db"]))
            .prop_map(|(index, set)| Action::SetGroup { index, set }),
        1 => index().prop_map(|index| Action::RemoveGroup { index }),
        4 => (index(), sender)
            .prop_map(|(index, (source, priority))| Action::Advert { index, source, priority }),
        2 => Just(Action::LeaderHeard),
        4 => Just(Action::Hold),
        1 => Just(Action::Suspend),
    ]
}

fn perform(director: &mut Director, action: Action, term: u64) {
    match action {
        Action::Run { ms } => director.run(ms),
        Action::Pause { ms } => director.pause(ms),
        Action::Elect { is_leader } => {
            let leader = Some(if is_leader { NodeId(1) } else { PEER });
            let view = RaftView { term, leader, settled: is_leader };
            director.send(Input::Lease(lease::Input::Raft(view)));
        }
        Action::PeerUp(is_up) => director.is_peer_up = is_up,
        Action::Policy(policy) => {
            let other_directors = [PEER].into();
            director.send(Input::NoQuorumPolicy { policy, rank: 0, other_directors });
        }
        Action::SetGroup { index, set } => {
            let (id, vip) = numbered_group(index, set);
            director.set_group(id, vip);
        }
        Action::RemoveGroup { index } => director.send(Input::RemoveGroup(GroupId(index.into()))),
        Action::Advert { index, source, priority } => {
            let (id, vip) = numbered_group(index, "default");
            let advert = Advert { priority, ..Advert::from_vip(&vip) };
            let packet = ReceivedAdvert {
                source,
                destination: GROUP.into(),
                ttl: TTL,
                marked: source == PEER_ADDRESS,
                decoded: Ok(Received { advert, checksum: Checksum::Pseudo, hmac: false }),
            };
            director.send(Input::Packet(id, Packet::Advert(packet)));
        }
        Action::LeaderHeard => director.send(Input::Lease(lease::Input::LeaderHeard)),
        Action::Hold => send_hold(director, term),
        Action::Suspend => director.send(Input::Suspended),
    }
}

fn send_hold(director: &mut Director, term: u64) {
    let message = Message::Hold {
        group: 0,
        epoch: term,
        term,
        seq: director.now.0,
        stamp: director.now,
        promise: Duration::from_millis(200),
        hint: None,
    };
    director.send(Input::Lease(lease::Input::Datagram { from: PEER, message }));
}

fn director_with_groups(policy: Policy, count: u8) -> Director {
    let mut director = Director::without_groups(policy);
    let config = SetConfig { rank: 0, other_directors: [PEER].into(), is_eligible: true };
    director.send(Input::NamedSets([(SetName::new("db"), config)].into()));
    for index in 0..count {
        let (id, vip) = numbered_group(index, "default");
        director.set_group(id, vip);
    }
    director
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn resting_groups_behave_like_those_that_get_every_tick(
        count in 0..=GROUP_COUNT,
        policy in prop::sample::select(vec![Policy::Strict, Policy::Vrrp]),
        actions in prop::collection::vec(any_action(), 1..40),
    ) {
        let [mut resting, mut busy] = [(); 2].map(|()| director_with_groups(policy, count));
        busy.lets_groups_rest = false;
        for (term, action) in (1..).zip(actions) {
            perform(&mut resting, action, term);
            perform(&mut busy, action, term);
            prop_assert_eq!(std::mem::take(&mut resting.effects), std::mem::take(&mut busy.effects));
            prop_assert_eq!(resting.engine.deadline(), busy.engine.deadline());
        }
        let [resting, busy] = [resting, busy].map(|mut director| {
            Vec::from_iter(director.engine.groups.iter_mut().map(|(_, it)| it.fallback().clone()))
        });
        prop_assert_eq!(resting, busy);
    }
}

#[test]
fn holder_at_rest_works_only_on_the_groups_that_are_due() {
    for policy in [Policy::Strict, Policy::Vrrp] {
        let mut director = director_with_groups(policy, GROUP_COUNT);
        director.elect();
        director.run(6000);
        assert!(director.engine.groups().all(|it| it.state() == GroupState::HoldingWithLease));
        let mut beats = 0;
        for _ in 0..100 {
            director.now = director.engine.deadline().max(director.now);
            let due = director.engine.groups.due(director.now, ID).count();
            director.step(Input::Timer { polled_at: director.now });
            assert!(director.engine.groups.count_resting() + due >= GROUP_COUNT.into());
            beats += usize::from(due == 0);
        }
        assert!(beats > 0);
    }
}

#[test]
fn heartbeat_wakes_no_resting_group_of_a_standby() {
    let mut director = director_with_groups(Policy::Strict, GROUP_COUNT);
    director.run(3000);
    director.step(Input::Timer { polled_at: director.now });
    send_hold(&mut director, 1);
    assert!(director.engine.lease().promise().is_some());
    director.step(Input::Lease(lease::Input::LeaderHeard));
    assert_eq!(director.engine.groups.count_resting(), GROUP_COUNT.into());
}
