//! Tests when a director confirms a holder's fault. `tests/sim/world/confirmations.rs` tests the resulting moves.

use std::net::IpAddr;

use super::*;
use crate::failover::{
    Inquiries, Inquiry, ItemInquiries, ItemRecord, Neighbours, Question, Subject, Uplink,
};

const SECOND: Duration = Duration::from_secs(1);
/// `track.interval` and the promise.
const TIMING: (Duration, Duration) = (SECOND, Duration::from_millis(600));

/// Returns an item with an interval of 1 s and `fall = 2`, whose checks began at these times and passed or not.
fn item(name: &str, checks: &[(u64, bool)]) -> (String, ItemRecord) {
    let mut record = ItemRecord::default();
    for &(ms, has_passed) in checks {
        record.record((at_ms(ms), at_ms(ms + 50)), has_passed, SECOND, 2);
    }
    (name.to_owned(), record)
}

#[test]
fn item_is_confirmed_by_a_later_check_without_a_recent_failure() {
    let (name, mut failed) = item("proxy", &[(9_990, false)]);
    failed.worsened_at = Some(at_ms(10_000));
    let ask = |ms| {
        ItemInquiries::default().step(
            at_ms(ms),
            TIMING,
            &[(name.clone(), failed)].into(),
            &Inquiries::new(),
        )
    };
    assert_eq!(ask(12_000), Inquiry::default(), "the timer has expired");
    let others = Inquiries::from([(HOLDER, ask(10_000))]);
    let confirms = |items: &[(String, ItemRecord)]| {
        let (mut inquiries, items) = (ItemInquiries::default(), items.iter().cloned().collect());
        inquiries.step(at_ms(10_000), TIMING, &items, &others);
        !inquiries.step(at_ms(11_000), TIMING, &items, &others).confirmed.is_empty()
    };
    assert!(confirms(&[
        item("proxy", &[(5_000, false), (10_010, true)]),
        item("slow", &[(1, true)])
    ]));
    assert!(!confirms(&[item("proxy", &[(9_990, true)])]), "it began before the question");
    assert!(!confirms(&[item("proxy", &[(10_010, false), (10_500, true)])]), "both restart");
    assert!(
        !confirms(&[item("proxy", &[(9_000, false), (10_010, true)])]),
        "a shared fault has just ended"
    );
    assert!(confirms(&[item("other", &[(10_010, true)])]));
    assert!(!confirms(&[item("other", &[(10_010, true)]), item("slow", &[(1, true)])]));
}

#[test]
fn tracked_interface_is_asked_about_only_when_it_has_been_down_for_a_promise() {
    let asks = |checks: &[(u64, bool)]| {
        let (name, mut link) = item("eth1", checks);
        (link.is_link, link.worsened_at) = (true, Some(at_ms(50)));
        let items = [(name, link)].into();
        !ItemInquiries::default().step(at_ms(900), TIMING, &items, &[].into()).questions.is_empty()
    };
    assert!(asks(&[(0, false), (700, false)]));
    assert!(!asks(&[(0, false), (500, false)]));
    assert!(!asks(&[(0, false), (700, true)]), "it only waits for `rise`");
}

#[test]
fn holder_moves_at_once_only_if_the_successor_confirms_every_failing_item() {
    let moves_at_ms = |confirmed: &[u64]| {
        let question = |hash: &u64| Question { subject: Subject::Item(*hash), since: at_ms(0) };
        let mut view = pair_view(TRACK_FAILING, HEALTHY);
        view.nodes.get_mut(&HOLDER).unwrap().inquiry.questions =
            [1, 2].iter().map(question).collect();
        view.nodes.get_mut(&STANDBY).unwrap().inquiry.confirmed =
            confirmed.iter().map(|it| (HOLDER, question(it))).collect();
        first_matching_decision_ms(&view, |decision| decision.start.is_some())
    };
    assert_eq!([&[1, 2][..], &[1], &[]].map(moves_at_ms), [Some(0), Some(1700), Some(1700)]);
}

const GATEWAY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 254));
const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

/// Runs an uplink until `end_ms`. Its neighbours reply as `before` until 2 s, and then as `after`. The `others` apply from
/// then on. Returns it, and the number of its probes.
fn run_uplink(
    (before, after): (&[IpAddr], &[IpAddr]),
    others: &Inquiries,
    packets_per_ms: u64,
    end_ms: u64,
) -> (Uplink, usize) {
    let mut uplink = Uplink::default();
    uplink.neighbours = Neighbours {
        own: Some(OWN),
        references: [GATEWAY].into(),
        has_gateway: true,
        directors: [PEER].into(),
    };
    let (mut replies, mut probes, none) = (&[][..], 0, Inquiries::new());
    for ms in (0..end_ms).step_by(10) {
        uplink.record_replies(at_ms(ms), std::mem::take(&mut replies).iter().copied());
        let (repliers, others) = if ms < 2000 { (before, &none) } else { (after, others) };
        if uplink.step((at_ms(ms), ms % 400 == 0), (STANDBY, others), || ms * packets_per_ms) {
            (replies, probes) = (repliers, probes + 1);
        }
    }
    (uplink, probes)
}

#[test]
fn director_asks_and_probes_faster_only_when_all_neighbours_fall_silent() {
    let run = |repliers, packets_per_ms| {
        let (uplink, probes) = run_uplink(repliers, &Inquiries::new(), packets_per_ms, 2790);
        (uplink.inquiry().questions.len(), probes - 7, uplink.is_connected())
    };
    assert_eq!(run((&[GATEWAY, PEER], &[]), 0), (1, 3, Some(true)));
    assert_eq!(
        run((&[GATEWAY, PEER], &[PEER]), 0),
        (0, 0, Some(true)),
        "only the gateway is silent"
    );
    assert_eq!(
        run((&[GATEWAY, PEER], &[GATEWAY]), 0),
        (0, 0, Some(true)),
        "only the peer is silent"
    );
    assert_eq!(run((&[GATEWAY], &[]), 0), (0, 0, Some(true)), "nobody could confirm it");
    assert_eq!(run((&[GATEWAY, PEER], &[]), 5).0, 0, "the interface is congested");
}

#[test]
fn director_is_disconnected_after_three_rounds_or_a_confirmation() {
    let question = Question { subject: Subject::Uplink(OWN), since: at_ms(2000) };
    let confirming = Inquiries::from([(
        HOLDER,
        Inquiry { confirmed: [(STANDBY, question)].into(), ..Inquiry::default() },
    )]);
    let is_connected =
        |others, end_ms| run_uplink((&[GATEWAY, PEER], &[]), others, 0, end_ms).0.is_connected();
    let none = Inquiries::new();
    let results =
        [is_connected(&none, 3200), is_connected(&none, 3210), is_connected(&confirming, 2050)];
    assert_eq!(results, [Some(true), Some(false), Some(false)]);
}

#[test]
fn cut_is_confirmed_by_a_director_that_reaches_the_gateway_and_no_longer_the_holder() {
    let question = Question { subject: Subject::Uplink(PEER), since: at_ms(7) };
    let others =
        Inquiries::from([(HOLDER, Inquiry { questions: [question].into(), ..Inquiry::default() })]);
    let confirms = |repliers, end_ms| {
        !run_uplink(repliers, &others, 0, end_ms).0.inquiry().confirmed.is_empty()
    };
    assert!(confirms((&[GATEWAY, PEER], &[GATEWAY]), 2130));
    assert!(!confirms((&[GATEWAY, PEER], &[GATEWAY]), 2120), "too early");
    assert!(!confirms((&[GATEWAY, PEER], &[GATEWAY, PEER]), 3000));
    assert!(!confirms((&[GATEWAY, PEER], &[]), 3000), "both are cut off");
    assert!(!confirms((&[GATEWAY], &[GATEWAY]), 3000), "the switch isolates their ports");

    // Both are cut off, and this director's port returns first.
    let (mut uplink, _) = run_uplink((&[GATEWAY, PEER], &[]), &others, 0, 2410);
    uplink.record_replies(at_ms(2410), [GATEWAY]);
    assert_eq!(uplink.inquiry().confirmed, [].into());
}

#[test]
fn members_count_for_the_ranking_only_where_they_answer_the_successor() {
    const CUT_OFF: Fault = |node| node.fitness.groups["web"].reaches_members = Some(false);
    const ANSWERED: Fault = |node| node.fitness.groups["web"].reaches_members = Some(true);
    let moves = |view| {
        first_matching_decision_ms(&view, |it| it.start.is_some() || it.posture.is_lowered())
            .is_some()
    };
    assert_eq!(
        [ANSWERED, CUT_OFF, HEALTHY].map(|standby| moves(pair_view(CUT_OFF, standby))),
        [true, false, false]
    );
    let view = pair_view(ANSWERED, CUT_OFF);
    let outage =
        view.outage_with_successor(&view.nodes[&STANDBY], &view.nodes[&HOLDER], Loss::Stop);
    assert_eq!(outage, Some(Outage::Unserved("web".into())));
}

#[test]
fn holder_with_clients_stays_although_the_members_are_silent_and_must_not_stop() {
    let view = pair_view(
        |node| {
            node.fitness.groups["web"].reaches_members = Some(false);
            node.fitness.groups["web"].has_clients = true;
        },
        |node| node.fitness.groups["web"].reaches_members = Some(true),
    );
    assert_eq!(
        first_matching_decision_ms(&view, |it| it.start.is_some() || it.posture.is_lowered()),
        None
    );
    assert_eq!(view.outage(HOLDER, Loss::Stop), Some(Outage::Unserved("web".into())));
}

#[test]
fn witness_is_asked_only_while_the_directors_are_silent_and_their_return_is_reported() {
    let (mut uplink, witness) = (Uplink::default(), GATEWAY);
    uplink.neighbours = Neighbours {
        own: Some(OWN),
        references: [PEER, witness].into(),
        has_gateway: false,
        directors: [PEER].into(),
    };
    let peer = [true, false, true, false, false, false, false, true];
    let rounds = (1..).zip(peer).map(|(round, is_peer_up)| {
        uplink.step((at_ms(400 * round), true), (HOLDER, &Inquiries::new()), || 0);
        let targets = uplink.targets();
        let repliers = targets.iter().copied().filter(|it| is_peer_up || *it != PEER);
        uplink.record_replies(at_ms(400 * round + 1), repliers);
        assert_eq!(uplink.is_connected(), Some(true));
        (targets.len(), uplink.take_returned_director())
    });
    let (targets, returns): (Vec<usize>, Vec<bool>) = rounds.unzip();
    assert_eq!(targets, [1, 1, 2, 1, 2, 2, 2, 2]);
    assert_eq!(returns.iter().position(|it| *it), Some(7), "one lost reply is no return");
}
