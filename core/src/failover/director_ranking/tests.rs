use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::model::NodeId;
use crate::probes::Differing;
use crate::time::Mono;

/// Parses the fitness of a director in a fleet with groups `a` and `b`. `-a`: it cannot claim `a`; `+a` and `!a`: the
/// arbiters of `a` answer, or do not.
fn parse_fitness(spec: &str) -> Fitness {
    let mut fitness = Fitness::default();
    let differing = |count| Differing { count, first: "192.0.2.3:80: refused".into() };
    fitness.real_servers.probed = 4;
    for token in spec.split_whitespace() {
        match (token, token.split_at(1)) {
            ("fails", _) => {
                fitness.programs =
                    Programs::Fail(NodeFault::unclassified("haproxy is not running"));
            }
            ("starting", _) => fitness.programs = Programs::Unknown,
            ("misses", _) => fitness.real_servers.missed = differing(2),
            ("reaches", _) => fitness.real_servers.reached = differing(3),
            ("reaches-one", _) => fitness.real_servers.reached = differing(1),
            ("drained", _) => fitness.drained = true,
            ("lowered", _) => fitness.score.adjustment = -20,
            ("partial", _) => {
                fitness.groups["a"].incomplete = Some(NodeFault::unclassified("no IPv6"));
            }
            ("disk", _) => fitness.log = Some("no space".into()),
            (_, ("-", group)) => {
                fitness.groups[group].unclaimable = Some(NodeFault::unclassified("no carrier"));
            }
            (_, (sign, group)) => fitness.groups[group].connected = Some(sign == "+"),
        }
    }
    fitness
}

#[test]
fn rank_is_decided_by_the_most_important_differing_criterion() {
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
    for (description, holder, other, expected) in cases {
        let deficit = parse_fitness(holder).deficit(&parse_fitness(other), 2);
        assert_eq!(deficit.map(|it| it.criterion), expected, "{description}");
    }
}

#[test]
fn equally_good_directors_keep_their_order() {
    let mut directors =
        ["-b", "", "fails", " "].map(|words| (words, parse_fitness(words))).to_vec();
    rank(&mut directors, 2);
    assert_eq!(directors.iter().map(|(it, _)| *it).collect::<Vec<_>>(), ["", " ", "-b", "fails"]);
}

proptest! {
    /// A symmetric deficit would let two directors hand the VIPs back and forth forever.
    #[test]
    fn two_directors_never_rank_below_each_other(words in prop::array::uniform2(prop::sample::subsequence(
        vec!["-a", "-b", "+a", "!a", "+b", "!b", "fails", "starting", "misses", "reaches", "disk"], 0..6,
    ))) {
        let [one, other] = words.map(|words| parse_fitness(&words.join(" ")));
        prop_assert!(one.deficit(&other, 2).is_none() || other.deficit(&one, 2).is_none());
        prop_assert_eq!(one.deficit(&one, 2), None);
    }
}

/// Returns the milliseconds from `from` until the move is due, checking every 100 ms.
fn ms_until_move(damping: &mut Damping, from: u64, criterion: Criterion) -> u64 {
    let better = Some((NodeId(2), criterion));
    let at = |ms: u64| Mono((from + ms) * 1_000_000);
    let delay = (0..4000)
        .map(|step| step * 100)
        .find(|ms| damping.should_move_with(at(*ms), better, false))
        .unwrap();
    damping.released();
    delay
}

#[test]
fn each_failed_move_doubles_the_backoff() {
    let mut damping = Damping::new(Duration::from_secs(1));
    let delays = [0, 1, 2, 3, 4, 5, 6, 10]
        .map(|minute| ms_until_move(&mut damping, minute * 60_000, Criterion::Groups));
    assert_eq!(delays, [700, 2700, 4700, 8700, 16_700, 32_700, 32_700, 700]);
    assert_eq!(ms_until_move(&mut damping, 1_000_000, Criterion::Programs), 1700);
    assert_eq!(ms_until_move(&mut damping, 2_000_000, Criterion::RealServers), 60_000);
    assert_eq!(ms_until_move(&mut damping, 2_060_000, Criterion::RealServers), 300_000);
}

#[test]
fn holder_on_its_spares_waits_for_the_promise() {
    for (promise_ms, expected_ms) in [(200, 700), (1600, 1600)] {
        let mut damping = Damping::new(Duration::ZERO);
        damping.promise = Duration::from_millis(promise_ms);
        assert_eq!(ms_until_move(&mut damping, 0, Criterion::Voters), expected_ms);
    }
}

#[test]
fn only_the_wait_for_lost_paths_continues_when_a_group_fails() {
    for (first, expected_ms) in [(Criterion::Voters, 200), (Criterion::RealServers, 700)] {
        let mut damping = Damping::new(Duration::ZERO);
        assert!(!damping.should_move_with(Mono(0), Some((NodeId(2), first)), false));
        assert_eq!(ms_until_move(&mut damping, 500, Criterion::Groups), expected_ms);
    }
}

#[test]
fn transient_difference_does_not_trigger_a_move() {
    let mut damping = Damping::new(Duration::ZERO);
    for step in 0..100 {
        let better = (step % 7 != 0).then_some((NodeId(2), Criterion::Groups));
        assert!(!damping.should_move_with(Mono(step * 100_000_000), better, false), "{step}");
    }
}

#[test]
fn director_with_fewer_failing_tracked_items_ranks_higher() {
    let with_failing = |failing| Fitness {
        programs: Programs::Fail(NodeFault::unclassified("proxy")),
        score: Score { failing, ..Score::default() },
        ..Fitness::default()
    };
    assert!(with_failing(2).deficit(&with_failing(1), 1).is_some());
    assert_eq!(with_failing(1).deficit(&with_failing(2), 1), None);
    assert_eq!(with_failing(2).deficit(&with_failing(2), 1), None);
    assert_eq!(
        with_failing(2).deficit(&with_failing(0), 1),
        None,
        "a report without the number does not count"
    );
}

#[test]
fn track_weights_change_the_rank_only_when_they_overcome_a_priority_lead() {
    let with_score = |priority, adjustment| Fitness {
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
            with_score(own.0, own.1).deficit(&with_score(other.0, other.1), 1).is_some(),
            worse,
            "{own:?} {other:?}"
        );
    }
}

#[test]
fn move_delay_grows_only_when_target_keeps_recovering_from_faults() {
    let delays = |recovers: bool| {
        let mut damping = Damping::new(Duration::ZERO);
        [0, 1, 2, 3, 4].map(|minute: u64| {
            damping.confirm_move(NodeId(2));
            if recovers {
                damping.record_recovery(Mono(minute * 60_000_000_000), NodeId(2));
            }
            ms_until_move(&mut damping, minute * 60_000, Criterion::Groups)
        })
    };
    assert_eq!(delays(false), [700; 5]);
    assert_eq!(delays(true), [700, 2000, 4000, 8000, 8000]);
}
