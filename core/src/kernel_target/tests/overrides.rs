//! Tests that overrides replace the document's weight and the health check result, and nothing else.

use super::*;

const OVERRIDE_SUFFIX: &str = "operator/ann until 1970-01-01T02:00:00Z: trial";

/// Case name, setup action, override, expected table and expected status.
type Case<'a> = (&'a str, FleetAction, Verdict, &'a [(u8, u32)], String);

#[test]
fn override_replaces_weight_or_health_but_not_drain_or_readiness() {
    let unhealthy: FleetAction = |fleet| fleet.report_health(3, Some("refused"));
    let unready: FleetAction =
        |fleet| fleet.report_readiness(WEB_1, Some("VIP 192.168.3.100 not on lo"));
    let drained: FleetAction = |fleet| fleet.drain(3);
    let healthy: FleetAction = |_| {};
    #[rustfmt::skip]
    let cases: [Case<'_>; 9] = [
        ("another weight",                  healthy,    Verdict::Weight(5), &[(3, 5), (102, 3)], format!("true weight 5, set by {OVERRIDE_SUFFIX}")),
        ("no new connections",              healthy,    Verdict::Weight(0), &[(3, 0), (102, 3)], format!("true weight 0, set by {OVERRIDE_SUFFIX}")),
        ("the check counts all the same",   unhealthy,   Verdict::Weight(5), &[(102, 3)],         "false health check failed: refused".into()),
        ("a wrong check",                   unhealthy,   Verdict::Up,        &[(3, 3), (102, 3)], format!("true forced up by {OVERRIDE_SUFFIX}")),
        ("what the check does not see",     healthy,    Verdict::Down,      &[(102, 3)],         format!("false forced down by {OVERRIDE_SUFFIX}")),
        ("what both see",                   unhealthy,   Verdict::Down,      &[(102, 3)],         format!("false forced down by {OVERRIDE_SUFFIX}")),
        ("no VIP, no answers",              unready, Verdict::Up,        &[(102, 3)],         "false web-1: VIP 192.168.3.100 not on lo".into()),
        ("a drain comes first",             drained, Verdict::Weight(5), &[(3, 0), (102, 3)], "true drained by operator/ann: new kernel".into()),
        ("a drain of what is up",           drained, Verdict::Up,        &[(3, 0), (102, 3)], "true drained by operator/ann: new kernel".into()),
    ];
    for (case, setup, verdict, table, reason) in cases {
        let mut fleet = TestFleet::with_ready_nodes(reference_document());
        setup(&mut fleet);
        let before = fleet.table();
        fleet.set_override(3, Some(verdict));
        weight_explanations::assert_explanations_match_plan(&fleet.state, false);
        assert_eq!(fleet.table(), [(100, table.to_vec())], "{case}");
        let view = explain(&fleet.state).remove(0).real_servers.remove(0);
        assert_eq!(format!("{} {}", view.serving, view.reason.unwrap()), reason, "{case}");
        fleet.set_override(3, None);
        assert_eq!(fleet.table(), before, "{case}: taken back");
    }
}

#[test]
fn override_is_removed_when_expiry_command_reaches_its_deadline() {
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    fleet.set_override(3, Some(Verdict::Weight(5)));
    fleet.run_command(Command::EndOverrides { unix_ms: 7_199_999 });
    assert_eq!(fleet.state.overrides().count(), 1);
    fleet.run_command(Command::EndOverrides { unix_ms: 7_200_000 });
    assert_eq!(fleet.state.overrides().count(), 0);
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
}

#[test]
fn min_healthy_does_not_keep_forced_down_real_server() {
    let mut document = reference_document();
    document.pools[0].min_healthy = 2;
    let mut fleet = TestFleet::with_ready_nodes(document);
    fleet.report_health(102, Some("refused"));
    fleet.set_override(3, Some(Verdict::Down));
    assert_eq!(fleet.table(), [(100, vec![(102, 3)])]);
}

#[test]
fn overrides_count_toward_pool_quorum() {
    let mut document = reference_document();
    document.pools[0].sorry = Some(Sorry { quorum: 5, hysteresis: 1, ..Sorry::new("spare") });
    document.pools.push(pool("spare", &[real_server_at(20, 1)]));
    let mut fleet = TestFleet::with_ready_nodes(document);
    #[rustfmt::skip]
    let cases = [
        (Verdict::Down,      &[(20, 1), (102, 0)][..]),
        (Verdict::Weight(2), &[(3, 0), (20, 1), (102, 0)]),
        (Verdict::Weight(3), &[(3, 3), (102, 3)]),
    ];
    for (verdict, table) in cases {
        fleet.set_override(3, Some(verdict));
        assert_eq!(fleet.table(), [(100, table.to_vec())], "{verdict:?}");
    }
}
