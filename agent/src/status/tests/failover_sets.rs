//! Tests of the status of a fleet in which `lvs-1` holds the default failover set, and `lvs-2` the set `db`.

use lvsmesh_core::failover::director_ranking::Programs;
use lvsmesh_core::model::{SetName, Vip};

use super::summaries::{outline, refused, states};
use super::*;
use crate::fixtures::document_with_named_set;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::member_report::SetRecord;

fn fleet_with(change: impl FnOnce(&mut Document)) -> (TestFleet, NodeResponses) {
    let mut document = document_with_named_set();
    document.fleet.no_quorum = NoQuorum::VrrpFallback;
    change(&mut document);
    let fleet = TestFleet::with_document(document);
    let mut responses = healthy_responses(&fleet);
    edit_response(&mut responses, LVS_1, |it| set_db(it, false));
    edit_response(&mut responses, LVS_2, |it| set_db(it, true));
    (fleet, responses)
}

fn db(response: &mut MemberReport) -> &mut SetRecord {
    response.set_mut(&SetName::new("db"))
}

fn set_db(response: &mut MemberReport, holding: bool) {
    db(response).is_candidate = true;
    db(response).state.is_holding = holding;
    response.served.remove(&ip(110));
    response.served.extend(holding.then(|| ip(110)));
}

/// Returns each group as `NAME HOLDER VERDICT REASON`.
fn groups(status: &StatusResponse) -> Vec<String> {
    let describe = |vip: &v1::VipStatus| {
        let reason = vip.reasons.first().map_or("", |it| it.kind.as_str());
        let words = [vip.name.as_str(), vip.holder.as_str(), vip.verdict.as_str(), reason];
        words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
    };
    status.vips.iter().map(describe).collect()
}

fn has_warning(status: &StatusResponse, text: &str) -> bool {
    status.warnings.iter().any(|line| line.contains(text))
}

#[test]
fn holder_of_a_named_set_is_healthy_without_a_lease() {
    let (fleet, mut responses) = fleet_with(|_| {});
    let failback = v1::FailbackStatus { to: "lvs-1".into(), ..v1::FailbackStatus::default() };
    edit_response(&mut responses, LVS_2, |it| {
        db(it).failback = Some(failback);
    });
    let status = build_status(&fleet, &responses);
    assert_eq!(groups(&status), ["web lvs-1 serving", "db lvs-2 serving"]);
    let headline = "serving: lvs-1 serves web (192.168.3.100); lvs-2 serves db (192.168.3.110)";
    assert_eq!(outline(&status).lines().next(), Some(headline), "{:?}", status.warnings);
    assert_eq!(states(&status), ["holder", "holder", ""]);
    let details = status
        .vips
        .iter()
        .map(|it| (it.failover_set.as_str(), it.authority.as_str(), it.failback.is_some()));
    assert_eq!(details.collect::<Vec<_>>(), [("", "lease", false), ("db", "vrrp-fallback", true)]);
}

#[test]
fn silent_holder_has_a_reason_unless_it_yields() {
    for (index, holder, group) in [(0, LVS_1, "web"), (1, LVS_2, "db")] {
        let (fleet, mut responses) = fleet_with(|_| {});
        let mut reason_after = |change: &dyn Fn(&mut MemberReport)| {
            edit_response(&mut responses, holder, change);
            build_status(&fleet, &responses).vips[index].unclaimed_reason.clone()
        };
        assert_eq!(reason_after(&|_| {}), "");
        assert_eq!(reason_after(&|it| it.served.clear()), "it has not claimed the group yet");
        assert_eq!(reason_after(&|it| it.groups[group].external_priority = Some(100)), "");
    }
}

#[test]
fn named_set_without_one_working_holder_is_not_serving() {
    let status_after = |id: NodeId, change: fn(&mut MemberReport)| {
        let (fleet, mut responses) = fleet_with(|_| {});
        edit_response(&mut responses, id, change);
        let status = build_status(&fleet, &responses);
        assert_eq!(groups(&status)[0], "web lvs-1 serving");
        assert_eq!(status.services[1].verdict, status.vips[1].verdict);
        status
    };
    assert_eq!(groups(&status_after(LVS_2, |it| set_db(it, false)))[1], "db down no-holder");

    let split = status_after(LVS_1, |it| set_db(it, true));
    assert_eq!(groups(&split)[1], "db lvs-1 unknown several-holders");
    assert!(outline(&split).contains("the fleet is split: lvs-1 and lvs-2 hold the same VIPs"));

    let failing = status_after(LVS_2, |it| {
        db(it).state.programs = Programs::Fail(fault("no primary"));
    });
    assert_eq!(groups(&failing)[1], "db lvs-2 unknown tracked-item-fails");

    let yielding = status_after(LVS_2, |it| {
        set_db(it, false);
        it.groups["db"].external_priority = Some(150);
    });
    assert_eq!(groups(&yielding)[1], "db unknown vip-silent");
    assert!(outline(&yielding).contains("another VRRP router has db"));
}

#[test]
fn lost_quorum_leaves_a_named_set_serving_unless_its_holder_is_lost() {
    let (fleet, mut responses) = fleet_with(|_| {});
    responses.insert(WEB_1, refused());
    let without = |lost: NodeId| {
        let mut responses = responses.clone();
        responses.insert(lost, refused());
        build_status(&fleet, &responses)
    };
    assert_eq!(groups(&without(LVS_1)), ["web unknown holder-unknown", "db lvs-2 serving"]);
    let status = without(LVS_2);
    assert_eq!(groups(&status)[1], "db unknown holder-unknown");
    assert!(outline(&status).contains("- the VIPs of failover set db have no reachable holder"));
}

#[test]
fn leader_of_a_fleet_with_only_named_sets_is_a_standby() {
    let (fleet, mut responses) = fleet_with(|document| {
        document.vips.remove(0);
        document.services.remove(0);
    });
    // A named set needs no Raft log.
    edit_response(&mut responses, LVS_1, |it| {
        it.log_error = Some("disk full".into());
    });
    let status = build_status(&fleet, &responses);
    assert_eq!(groups(&status), ["db lvs-2 serving"]);
    assert_eq!(states(&status), ["standby", "holder", ""]);
    assert!(!has_warning(&status, "cannot hold"), "{:?}", status.warnings);

    edit_response(&mut responses, LVS_1, |it| {
        db(it).state.ineligible = Some(fault("no primary"));
    });
    let status = build_status(&fleet, &responses);
    assert_eq!(states(&status), ["not ready", "holder", ""]);
    assert!(has_warning(&status, "director lvs-1 cannot hold failover set db: no primary"));
}

#[test]
fn group_on_another_director_is_a_waiting_move_or_a_split_set() {
    let (fleet, mut responses) = fleet_with(|document| {
        let vip = Vip::new("dns", "eth0", 53, vec![ip(111)]);
        document.vips.push(Vip { failover_set: SetName::new("db"), ..vip });
    });
    edit_response(&mut responses, LVS_1, |it| {
        it.served.insert(ip(111));
        it.groups["dns"].is_claimed = true;
        it.status.revision = 0;
    });
    let status = build_status(&fleet, &responses);
    let reason = "the move to failover set db waits for lvs-1, which has not applied revision 1";
    assert_eq!(status.vips[2].unclaimed_reason, reason);
    assert!(has_warning(&status, reason), "{:?}", status.warnings);

    edit_response(&mut responses, LVS_1, |it| db(it).state.is_holding = true);
    let status = build_status(&fleet, &responses);
    assert_eq!(groups(&status)[1..], ["db lvs-2 serving", "dns lvs-1 serving"]);
    assert!(
        has_warning(&status, "failover set db is split: lvs-1 and lvs-2"),
        "{:?}",
        status.warnings
    );
    assert!(outline(&status).starts_with("degraded"));
}

#[test]
fn director_need_not_reach_the_pools_of_a_set_that_it_may_not_hold() {
    let missed = Differing { count: 1, first: "192.168.3.3:80: refused".into() };
    let view = HealthView { probed: 2, missed, ..HealthView::default() };
    for (directors, is_reported) in [(vec![], true), (vec!["lvs-2".into()], false)] {
        let (fleet, mut responses) = fleet_with(|it| it.vips[1].directors = directors);
        edit_response(&mut responses, LVS_1, |it| {
            it.health = Some(view.clone());
            db(it).state.real_servers = view.clone();
        });
        assert_eq!(
            has_warning(&build_status(&fleet, &responses), "lvs-1 does not reach"),
            is_reported
        );
    }
}

#[test]
fn takeover_obstacle_is_the_gravest_one_of_that_group() {
    let (fleet, mut responses) = fleet_with(|_| {});
    let mut obstacle_after = |id: NodeId, change: fn(&mut MemberReport)| {
        edit_response(&mut responses, id, change);
        let mut status = build_status(&fleet, &responses);
        assert_eq!(status.vips[0].takeover_obstacle, None);
        status.vips.remove(1).takeover_obstacle.unwrap_or_default()
    };
    let exclude: fn(&mut MemberReport) = |it| db(it).state.ineligible = Some(fault("no primary"));
    assert_eq!(obstacle_after(LVS_2, |it| set_db(it, false)).kind, "");
    assert_eq!(obstacle_after(LVS_1, exclude).kind, "", "one director is enough");
    assert_eq!(
        obstacle_after(LVS_1, |it| it.groups["db"].has_local_conflict = true).kind,
        "no-adverts"
    );
    let heard = obstacle_after(LVS_2, |it| it.groups["db"].external_priority = Some(150));
    assert_eq!(heard.kind, "");
    let rejected =
        obstacle_after(LVS_2, |it| it.groups["db"].advert_rejection = Some("password".into()));
    assert_eq!(rejected.kind, "adverts-rejected");
    assert_eq!(
        obstacle_after(LVS_2, exclude).message,
        "no director can hold it: lvs-1 (no primary), lvs-2 (no primary)"
    );
}
