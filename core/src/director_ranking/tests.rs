use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::health_probes::Differing;
use crate::model::NodeId;
use crate::time::Mono;

/// In a fleet with the groups `a` and `b`. `-a`: cannot claim it; `+a`, `!a`: its arbiters answer, or not.
fn fitness(words: &str) -> Fitness {
    let mut fitness = Fitness::default();
    let differing = |count| Differing { count, first: "192.0.2.3:80: refused".into() };
    fitness.real_servers.probed = 4;
    for word in words.split_whitespace() {
        match (word, word.split_at(1)) {
            ("fails", _) => fitness.programs = Programs::Fail("haproxy is not running".into()),
            ("starting", _) => fitness.programs = Programs::Unknown,
            ("misses", _) => fitness.real_servers.missed = differing(2),
            ("reaches", _) => fitness.real_servers.reached = differing(3),
            ("reaches-one", _) => fitness.real_servers.reached = differing(1),
            ("drained", _) => fitness.drained = true,
            ("lowered", _) => fitness.score.adjustment = -20,
            ("partial", _) => fitness.incomplete = [("a".into(), "no IPv6".into())].into(),
            ("disk", _) => fitness.log = Some("no space".into()),
            (_, ("-", group)) => {
                drop(fitness.unclaimable.insert(group.into(), "no carrier".into()));
            }
            (_, (sign, group)) => drop(fitness.connected.insert(group.into(), sign == "+")),
        }
    }
    fitness
}

#[test]
fn the_first_criterion_that_differs_decides() {
    use Criterion::*;
    #[rustfmt::skip]
    let cases = [
        // why                                  holder          other           the holder is worse by
        ("no faults",                           "",             "",             None),
        ("one network is down everywhere",      "-b",           "-b",           None),
        ("each lacks another network",          "-a",           "-b",           None),
        ("the holder lacks a network",          "-b",           "",             Some(Groups)),
        ("the standby lacks one",               "",             "-b",           None),
        ("the holder is cut off",               "!a +b",        "+a +b",        Some(Groups)),
        ("the gateway is dead",                 "!a",           "!a",           None),
        ("the standby has no gateway",          "!a",           "",             None),
        ("a program fails",                     "fails",        "",             Some(Programs)),
        ("it fails everywhere",                 "fails",        "fails",        None),
        ("the standby's has no result",         "fails",        "starting",     None),
        ("the holder's has none",               "starting",     "",             None),
        ("a program outweighs one group",       "fails",        "-b",           Some(Programs)),
        ("but not all groups",                  "!a !b",        "+a +b fails",  Some(AnyGroup)),
        ("cut off from real servers",           "",             "reaches",      Some(RealServers)),
        ("from one of four",                    "",             "reaches-one",  None),
        ("groups outweigh real servers",        "",             "reaches -b",   None),
        ("weights",                             "lowered",      "",             Some(Weights)),
        ("groups outweigh weights",             "lowered",      "-b",           None),
        ("an address is missing",               "partial",      "",             Some(Groups)),
        ("a group outweighs an address",        "partial",      "-b",           None),
        ("a drain outweighs weights",           "drained",      "lowered",      Some(Drained)),
        ("only the drained one can serve",      "fails",        "drained",      Some(Programs)),
        ("a failed log",                        "disk",         "",             Some(Log)),
        ("serving outweighs the log",           "disk",         "misses",       None),
    ];
    for (why, holder, other, expected) in cases {
        let deficit = fitness(holder).deficit(&fitness(other), 2);
        assert_eq!(deficit.map(|it| it.criterion), expected, "{why}");
    }
}

#[test]
fn equally_good_directors_keep_their_order() {
    let mut directors = ["-b", "", "fails", " "].map(|words| (words, fitness(words))).to_vec();
    rank(&mut directors, 2);
    assert_eq!(directors.iter().map(|(it, _)| *it).collect::<Vec<_>>(), ["", " ", "-b", "fails"]);
}

proptest! {
    /// Otherwise two directors could hand the VIPs back and forth for ever.
    #[test]
    fn of_two_directors_at_most_one_is_worse(words in prop::array::uniform2(prop::sample::subsequence(
        vec!["-a", "-b", "+a", "!a", "+b", "!b", "fails", "starting", "misses", "reaches", "disk"], 0..6,
    ))) {
        let [one, other] = words.map(|words| fitness(&words.join(" ")));
        prop_assert!(one.deficit(&other, 2).is_none() || other.deficit(&one, 2).is_none());
        prop_assert_eq!(one.deficit(&one, 2), None);
    }
}

/// Milliseconds from `from` until the move, with a look every 100 ms.
fn delay(damping: &mut Damping, from: u64, criterion: Criterion) -> u64 {
    let better = Some((NodeId(2), criterion));
    let at = |ms: u64| Mono((from + ms) * 1_000_000);
    let delay = (0..4000).map(|look| look * 100).find(|ms| damping.look(at(*ms), better)).unwrap();
    damping.released();
    delay
}

#[test]
fn each_failed_move_delays_the_next_attempt_longer() {
    let mut damping = Damping::new(Duration::from_secs(1));
    let delays = [0, 1, 2, 3, 4, 5, 6, 10]
        .map(|minute| delay(&mut damping, minute * 60_000, Criterion::Groups));
    assert_eq!(delays, [700, 2700, 4700, 8700, 16_700, 32_700, 32_700, 700]);
    assert_eq!(delay(&mut damping, 1_000_000, Criterion::Programs), 1700);
    assert_eq!(delay(&mut damping, 2_000_000, Criterion::RealServers), 60_000);
    assert_eq!(delay(&mut damping, 2_060_000, Criterion::RealServers), 300_000);
}

#[test]
fn a_difference_that_does_not_last_moves_nothing() {
    let mut damping = Damping::new(Duration::ZERO);
    for look in 0..100 {
        let better = (look % 7 != 0).then_some((NodeId(2), Criterion::Groups));
        assert!(!damping.look(Mono(look * 100_000_000), better), "{look}");
    }
}

#[test]
fn a_better_director_succeeds_only_if_it_and_a_majority_can_write_their_logs() {
    let holder = Fitness { programs: Programs::Fail("haproxy".into()), ..Fitness::default() };
    let succeeds = |log: Option<&str>, majority| {
        let other = Fitness { log: log.map(str::to_owned), ..Fitness::default() };
        successor(&holder, vec![((), other)], 1, majority, Policy::Strict).is_some()
    };
    assert!(succeeds(None, true));
    assert!(!succeeds(None, false));
    assert!(!succeeds(Some("the disk is full"), true));
}

#[test]
fn without_an_election_only_vrrp_fallback_moves_a_group_that_the_holder_cannot_serve() {
    let unclaimable = [("web".to_owned(), "no carrier".to_owned())].into();
    let cut_off = Fitness { unclaimable, ..Fitness::default() };
    let failing = Fitness { programs: Programs::Fail("haproxy".into()), ..Fitness::default() };
    let moves = |holder, groups, policy| {
        successor(holder, vec![((), Fitness::default())], groups, false, policy).is_some()
    };
    assert!(moves(&cut_off, 1, Policy::Vrrp) && moves(&cut_off, 2, Policy::Vrrp));
    assert!(!moves(&cut_off, 2, Policy::Sticky));
    let connected = [("mail".to_owned(), false)].into();
    let without_gateway = Fitness { connected, ..cut_off.clone() };
    assert!(!moves(&without_gateway, 2, Policy::Vrrp), "nobody could hold its other group");
    assert!(!moves(&failing, 2, Policy::Vrrp), "it would take the VIPs again without a lease");
}

#[test]
fn the_director_on_which_fewer_programs_fail_is_better() {
    let with = |failing| Fitness {
        programs: Programs::Fail("proxy".into()),
        score: Score { failing, ..Score::default() },
        ..Fitness::default()
    };
    assert!(with(2).deficit(&with(1), 1).is_some());
    assert_eq!(with(1).deficit(&with(2), 1), None);
    assert_eq!(with(2).deficit(&with(2), 1), None);
    assert_eq!(with(2).deficit(&with(0), 1), None, "an older agent does not count");
}

#[test]
fn weights_must_outweigh_a_lead_in_priority() {
    let with = |priority, adjustment| Fitness {
        score: Score { priority, adjustment, ..Score::default() },
        ..Fitness::default()
    };
    for (own, other, worse) in [
        ((Some(101), 0), (Some(100), 2), true),
        ((Some(150), -20), (Some(100), 0), false),
        ((Some(110), -10), (Some(100), 0), false),
        ((Some(100), 0), (Some(150), 0), false),
        ((None, -1), (None, 0), true),
    ] {
        assert_eq!(
            with(own.0, own.1).deficit(&with(other.0, other.1), 1).is_some(),
            worse,
            "{own:?} {other:?}"
        );
    }
}

#[test]
fn damping_delays_only_the_return_to_a_recovered_director() {
    let delays = |recovers: bool| {
        let mut damping = Damping::new(Duration::ZERO);
        [0, 1, 2, 3, 4].map(|minute: u64| {
            damping.arrived(NodeId(2));
            if recovers {
                damping.recovered(Mono(minute * 60_000_000_000), NodeId(2));
            }
            delay(&mut damping, minute * 60_000, Criterion::Groups)
        })
    };
    assert_eq!(delays(false), [700; 5]);
    assert_eq!(delays(true), [700, 2000, 4000, 8000, 8000]);
}
