//! `lvsctl status` for a pair, from the nodes' responses through the agent's summary to the text on the screen.

mod agreement;
mod grouping;

use lvsmesh_agent::transport::peer_error::{PeerError, PeerErrorKind};
use lvsmesh_core::fleet::peer_identity::Mismatch;
use lvsmesh_core::model::NodeId;
use lvsmesh_ctl::{render_node, render_status};
use lvsmesh_proto::v1::StatusResponse;
use lvsmesh_tests::pair_status::{self, causes, screen_fault};

/// Renders `status`, and asserts that it fits one screen and has `cause_count` causes.
#[track_caller]
fn screen(status: &StatusResponse, cause_count: usize) -> String {
    let screen = render_status(status, false);
    assert_eq!(screen_fault(&screen), None, "{screen}");
    assert_eq!(causes(&screen).len(), cause_count, "{screen}");
    screen
}

#[test]
fn healthy_pair() {
    insta::assert_snapshot!(screen(&pair_status::healthy(), 0), @r"
    SERVING: lvs-1 serves www (192.0.2.100)

    fleet     web
    leader    lvs-1
    revision  1
    seen by   lvs-1

    VIP  ADDRESSES    HOLDER  EPOCH   LEASE
    www  192.0.2.100  lvs-1       3  161 ms

    DIRECTOR  ADDRESS      STATE    SINCE                 TRACKED
    lvs-1     192.0.2.101  holder   2026-03-01T12:00:00Z  process haproxy: passing
    lvs-2     192.0.2.102  standby  2026-03-01T12:00:00Z  process haproxy: passing
    ");
}

#[test]
fn pair_with_a_failed_tracked_item() {
    insta::assert_snapshot!(screen(&pair_status::failed_item(), 1), @r"
    DEGRADED: lvs-2 serves www (192.0.2.100)

    WARNINGS
      tracked process haproxy fails on lvs-1: no haproxy process is running
        - a failure of lvs-2 would cause an outage
        - director lvs-1 ranks below lvs-2
        next: repair haproxy on lvs-1; the fleet then recovers by itself
        see:  lvsctl node describe lvs-1

    fleet     web
    leader    lvs-2
    revision  1
    seen by   lvs-1

    VIP  ADDRESSES    HOLDER  EPOCH   LEASE
    www  192.0.2.100  lvs-2       3  161 ms

    DIRECTOR  ADDRESS      STATE      SINCE                 TRACKED
    lvs-1     192.0.2.101  not ready  2026-03-01T13:00:00Z  process haproxy: failing
    lvs-2     192.0.2.102  holder     2026-03-01T13:00:00Z  process haproxy: passing
    ");
}

#[test]
fn pair_with_one_machine_off() {
    insta::assert_snapshot!(screen(&pair_status::one_off(), 1), @r"
    DEGRADED: lvs-2 serves www (192.0.2.100)

    WARNINGS
      node lvs-1 (192.0.2.101:7400) is unreachable: no response within 1200 ms
        - the configuration is read-only, because a change needs 2 of the 2 voters
        - lvs-2 holds the VIPs without a majority, as no_quorum: auto allows
        - there is no standby: a failure of lvs-2 would cause an outage
        next: start lvs-1 or repair the network; the fleet then recovers by itself
        see:  lvsctl doctor --local  # on lvs-1

    fleet     web
    leader    none, no quorum
    revision  1
    seen by   lvs-2

    VIP  ADDRESSES    HOLDER  EPOCH  LEASE
    www  192.0.2.100  lvs-2       3   none

    DIRECTOR  ADDRESS      STATE        SINCE                 TRACKED
    lvs-1     192.0.2.101  unreachable  -                     unknown
    lvs-2     192.0.2.102  holder       2026-03-01T13:00:00Z  process haproxy: passing
    ");
}

#[test]
fn machine_that_answers_gets_no_advice_to_repair_the_network() {
    let force = "lvsctl node remove lvs-1 --force";
    let reused = Mismatch::OtherNode { expected: NodeId(1), found: NodeId(3) };
    let message = "Connection refused (os error 111)".to_owned();
    let refused = PeerError { kind: PeerErrorKind::NoAgent, message };
    let cases: [(PeerError, &[&str]); 8] = [
        (Mismatch::OtherFleet.into(), &["lvs-agent leave", force]),
        (reused.into(), &["another node answers", force]),
        (Mismatch::Certificate(NodeId(1)).into(), &["another node answers", force]),
        (Mismatch::LaterEpoch(1).into(), &["epoch 1", "join --replace"]),
        (Mismatch::Superseded(0).into(), &["epoch 0", "join --replace"]),
        (Mismatch::Removed(NodeId(2)).into(), &["join --replace"]),
        (Mismatch::Unassigned.into(), &["join --replace"]),
        (refused, &["start the agent", force]),
    ];
    for (error, expected) in cases {
        let screen = screen(&pair_status::one_failing_with(error), 1);
        assert!(expected.iter().all(|part| screen.contains(part)), "{screen}");
        assert!(!screen.contains("repair the network"), "{screen}");
    }
}

#[test]
fn split_pair() {
    insta::assert_snapshot!(screen(&pair_status::split(), 1), @r"
    UNKNOWN: no reachable director holds www (192.0.2.100)

    WARNINGS
      the fleet is split: lvs-2 is running and sends VRRP adverts
        - node lvs-2 (192.0.2.102:7400) is unreachable: no response within 1200 ms
        - the configuration is read-only, because a change needs 2 of the 2 voters
        - a director on the other side advertises the VIPs, and probably serves them
        next: repair the network or the firewall between the nodes (TCP 7400, UDP 7401)
        see:  lvsctl status  # on lvs-2

    fleet     web
    leader    none, no quorum
    revision  1
    seen by   lvs-1

    VIP  ADDRESSES    HOLDER  EPOCH  LEASE
    www  192.0.2.100  none        0      -

    DIRECTOR  ADDRESS      STATE        SINCE                 TRACKED
    lvs-1     192.0.2.101  standby      2026-03-01T12:00:00Z  process haproxy: passing
    lvs-2     192.0.2.102  unreachable  -                     unknown
    ");
}

#[test]
fn item_that_fails_on_both_directors_is_one_cause() {
    let screen = screen(&pair_status::failed_item_on_both(), 1);
    assert!(screen.starts_with("UNKNOWN: clients may not reach www (192.0.2.100)"), "{screen}");
    assert!(
        screen.contains("outage: tracked process haproxy fails on lvs-1 and lvs-2"),
        "{screen}"
    );
    assert_eq!(screen.matches("process is running").count(), 1, "{screen}");
}

#[test]
fn wide_output_has_every_warning_and_names_the_documents_policy() {
    let status = pair_status::one_off();
    let wide = render_status(&status, true);
    assert_eq!(status.warnings.len(), 5, "{wide}");
    assert!(status.warnings.iter().all(|warning| wide.contains(warning)), "{wide}");
    assert!(wide.contains("`no_quorum: auto`") && !wide.contains("sticky"), "{wide}");
    assert!(wide.contains("converged"), "{wide}");
}

#[test]
fn node_description_has_the_state_the_tracked_items_and_the_causes() {
    let status = pair_status::failed_item();
    insta::assert_snapshot!(render_node(&status, &status.nodes[0]), @r"
    name         lvs-1
    id           1
    roles        director
    addresses    192.0.2.101
    state        not ready, since 2026-03-01T13:00:00Z
    raft         voter
    agent        0.4.0, started 2026-03-01T12:00:00Z
    revision     1, converged
    if it stops  no outage
    if it fails  no outage

    TRACKED  KIND     WEIGHT  RESULT   SINCE
    haproxy  process  -       failing  2026-03-01T13:00:00Z  no haproxy process is running

    WARNINGS
      tracked process haproxy fails on lvs-1: no haproxy process is running
        - a failure of lvs-2 would cause an outage
        - director lvs-1 ranks below lvs-2
        next: repair haproxy on lvs-1; the fleet then recovers by itself
    ");
    let holder = render_node(&status, &status.nodes[1]);
    assert!(holder.contains("holds        www") && !holder.contains("WARNINGS"), "{holder}");
    assert!(holder.contains("if it fails  outage: the standby is not ready"), "{holder}");
}

#[test]
fn own_dead_link_comes_before_the_peer_that_it_hides() {
    let screen = render_status(&pair_status::own_link_down(), false);
    assert!(causes(&screen)[0].contains("eth0 has no carrier"), "{screen}");
}

#[test]
fn item_that_passes_only_on_a_sixth_director_gets_no_advice_to_repair_the_others() {
    let screen = render_status(&pair_status::item_only_on_sixth_director(), false);
    assert!(screen.contains("next: haproxy passes on lvs-6, but only the five"), "{screen}");
    assert!(!screen.contains("repair haproxy"), "{screen}");
}

#[test]
fn exclusive_item_is_no_fault_only_while_it_passes_on_the_holder_alone() {
    for is_mandatory in [false, true] {
        let screen =
            |running| render_status(&pair_status::exclusive_item(running, is_mandatory), false);
        let intended = screen([true, false]);
        assert!(intended.starts_with("SERVING: lvs-1 serves www"), "{intended}");
        assert!(intended.contains("meant to pass on one director only"), "{intended}");

        let twice = screen([true, true]);
        assert!(twice.starts_with("DEGRADED"), "{twice}");
        assert!(twice.contains("haproxy passes on lvs-1 and lvs-2, but should"), "{twice}");

        let nowhere = screen([false, false]);
        assert!(nowhere.starts_with(if is_mandatory { "DOWN" } else { "UNKNOWN" }), "{nowhere}");
        assert!(nowhere.contains("make haproxy pass on exactly one director"), "{nowhere}");
    }
    let on_standby = render_status(&pair_status::exclusive_item([false, true], false), false);
    assert!(on_standby.starts_with("UNKNOWN") && !on_standby.contains("meant to"), "{on_standby}");
}
