//! What an operator says counts in place of the document and the check, and of nothing else.

use super::*;

const UNTIL: &str = "operator/ann until 1970-01-01T02:00:00Z: trial";

/// Why, what happens first, what is said then, and what the table and the status have.
type Case<'a> = (&'a str, Happen, Verdict, &'a [(u8, u32)], String);

#[test]
fn an_operator_knows_better_than_document_and_check() {
    let fails: Happen = |fleet| fleet.check(3, Some("refused"));
    let unready: Happen = |fleet| fleet.confirm(WEB_1, Some("VIP 192.168.3.100 not on lo"));
    let drained: Happen = |fleet| fleet.drain(3, true);
    let well: Happen = |_| {};
    #[rustfmt::skip]
    let cases: [Case<'_>; 9] = [
        ("another weight",                  well,    Verdict::Weight(5), &[(3, 5), (102, 3)], format!("true weight 5, set by {UNTIL}")),
        ("no new connections",              well,    Verdict::Weight(0), &[(3, 0), (102, 3)], format!("true weight 0, set by {UNTIL}")),
        ("the check counts all the same",   fails,   Verdict::Weight(5), &[(102, 3)],         "false health check failed: refused".into()),
        ("a wrong check",                   fails,   Verdict::Up,        &[(3, 3), (102, 3)], format!("true forced up by {UNTIL}")),
        ("what the check does not see",     well,    Verdict::Down,      &[(102, 3)],         format!("false forced down by {UNTIL}")),
        ("what both see",                   fails,   Verdict::Down,      &[(102, 3)],         format!("false forced down by {UNTIL}")),
        ("no VIP, no answers",              unready, Verdict::Up,        &[(102, 3)],         "false web-1: VIP 192.168.3.100 not on lo".into()),
        ("a drain comes first",             drained, Verdict::Weight(5), &[(3, 0), (102, 3)], "true drained by operator/ann: new kernel".into()),
        ("a drain of what is up",           drained, Verdict::Up,        &[(3, 0), (102, 3)], "true drained by operator/ann: new kernel".into()),
    ];
    for (why, happen, verdict, table, reason) in cases {
        let mut fleet = Fleet3::ready(reference());
        happen(&mut fleet);
        let before = fleet.table();
        fleet.overrule(3, Some(verdict));
        chain::agree(&fleet.state, false);
        assert_eq!(fleet.table(), [(100, table.to_vec())], "{why}");
        let view = explain(&fleet.state).remove(0).real_servers.remove(0);
        assert_eq!(format!("{} {}", view.serving, view.reason.unwrap()), reason, "{why}");
        fleet.overrule(3, None);
        assert_eq!(fleet.table(), before, "{why}: taken back");
    }
}

#[test]
fn the_log_says_when_an_override_ends() {
    let mut fleet = Fleet3::ready(reference());
    fleet.overrule(3, Some(Verdict::Weight(5)));
    fleet.run(Command::EndOverrides { unix_ms: 7_199_999 });
    assert_eq!(fleet.state.overrides().count(), 1);
    fleet.run(Command::EndOverrides { unix_ms: 7_200_000 });
    assert_eq!(fleet.state.overrides().count(), 0);
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
}

#[test]
fn min_healthy_does_not_keep_what_an_operator_holds_down() {
    let mut document = reference();
    document.pools[0].min_healthy = 2;
    let mut fleet = Fleet3::ready(document);
    fleet.check(102, Some("refused"));
    fleet.overrule(3, Some(Verdict::Down));
    assert_eq!(fleet.table(), [(100, vec![(102, 3)])]);
}

#[test]
fn an_operators_word_counts_for_a_quorum() {
    let mut document = reference();
    document.pools[0].sorry = Some(Sorry { quorum: 5, hysteresis: 1, ..Sorry::new("spare") });
    document.pools.push(pool("spare", &[rs(20, 1)]));
    let mut fleet = Fleet3::ready(document);
    #[rustfmt::skip]
    let cases = [
        (Verdict::Down,      &[(20, 1), (102, 0)][..]),
        (Verdict::Weight(2), &[(3, 0), (20, 1), (102, 0)]),
        (Verdict::Weight(3), &[(3, 3), (102, 3)]),
    ];
    for (verdict, table) in cases {
        fleet.overrule(3, Some(verdict));
        assert_eq!(fleet.table(), [(100, table.to_vec())], "{verdict:?}");
    }
}
