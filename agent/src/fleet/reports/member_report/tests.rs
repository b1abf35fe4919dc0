use lvsmesh_core::failover::director_ranking::{Programs, Score, item_fault};
use lvsmesh_core::node_fault::{FaultId, FaultKind};
use lvsmesh_core::probes::Differing;
use lvsmesh_proto::internal::v1::SelfResponse;

use super::previous_release::is_same_fault;
use super::*;

fn no_carrier(group: &str) -> NodeFault {
    node_fault!(NoCarrier(group, "eth0"), "vips/{group}: interface eth0 has no carrier")
}

/// Returns a report in which each field of a group and of a set is used.
fn report_with_all_records() -> MemberReport {
    let text = |text: &str| Some(text.to_owned());
    let mut report = MemberReport {
        warnings: vec![item_fault("proxy", "it is down"), no_carrier("web")],
        served: ["192.0.2.1".parse().unwrap()].into(),
        unleased: Some(Unleased::Vrrp),
        log_error: text("disk full"),
        is_drained: true,
        reaches_voters: Some(false),
        ..MemberReport::default()
    };
    report.groups["web"] = GroupRecord {
        fitness: GroupFitness {
            unclaimable: Some(no_carrier("web")),
            incomplete: Some(node_fault!(AddressRejected("web"), "no IPv6")),
            connected: Some(false),
            reaches_members: Some(true),
            has_clients: true,
        },
        blocked: text("blocked"),
        moving_to: Some(SetName::new("db")),
        unserved_address: text("unserved"),
        address_conflict: text("conflict"),
        unconfirmed: text("unconfirmed"),
        external_priority: Some(150),
        advert_rejection: text("rejected"),
        route: Some(Box::default()),
        ..GroupRecord::default()
    };
    report.groups["a"].is_claimed = true;
    report.groups["b"].is_gated = true;
    report.groups["c"].has_local_conflict = true;
    report.groups["d"].view.is_unadvertised = true;
    report.groups["e"].view.awaits_first_probe = true;
    report.groups["f"].view.awaits_first_advert = true;
    report.groups["g"].view.is_learning = true;
    let servers = [
        TrialServer::NotSeen,
        TrialServer::Router("192.0.2.9".into()),
        TrialServer::Host("02:00:00:00:00:09".into()),
        TrialServer::Unserved,
        TrialServer::Unknown("no socket".into()),
    ];
    for (name, server) in ["h", "i", "j", "k", "l"].into_iter().zip(servers) {
        report.groups[name].trial =
            Some(Box::new(TrialRecord { server, obstacle: Some(no_carrier(name)) }));
    }
    let missed = Differing { count: 1, first: "refused".into() };
    let state = SetReport {
        ineligible: Some(node_fault!(Stopping, "its agent is stopping")),
        is_holding: true,
        is_partial: true,
        programs: Programs::Fail(item_fault("proxy", "it is down")),
        score: Score {
            failing: 1,
            priority: Some(90),
            adjustment: -5,
            lowered: Some(item_fault("cache", "cold")),
        },
        real_servers: HealthView { probed: 2, missed, ..HealthView::default() },
        ..SetReport::default()
    };
    let record = SetRecord {
        is_candidate: true,
        state,
        has_own_results: true,
        failback: Some(v1::FailbackStatus::default()),
        failing_script: Some(item_fault("notify.script.dns", "exit status: 1")),
        is_untracked: true,
    };
    for name in ["default", "db"] {
        report.sets.insert(SetName::new(name), record.clone());
    }
    let mut candidate = |name: &str, state: SetReport| {
        let set = report.set_mut(&SetName::new(name));
        set.is_candidate = true;
        set.state = state;
    };
    candidate("interim", SetReport { is_interim: true, ..SetReport::default() });
    candidate("lowered", SetReport { is_lowered: true, ..SetReport::default() });
    candidate("outdated", SetReport { is_outdated: true, ..SetReport::default() });
    candidate("pending", SetReport { programs: Programs::Unknown, ..SetReport::default() });
    report.set_mut(&SetName::new("forbidden")).has_own_results = true;
    report
}

fn sent_by_previous_release(report: MemberReport) -> MemberReport {
    SelfResponse { faults: Vec::new(), ..report.into() }.into()
}

#[test]
fn report_round_trips() {
    let report = report_with_all_records();
    assert_eq!(MemberReport::from(SelfResponse::from(report.clone())), report);
}

#[test]
fn report_of_the_previous_release_has_the_same_sentences_in_the_same_places() {
    // That release names only the log if there are both faults.
    let report = MemberReport { log_error: None, ..report_with_all_records() };
    let without_ids = |report: MemberReport| {
        let mut message = SelfResponse::from(report);
        for fault in &mut message.faults {
            fault.kind.clear();
            fault.subjects.clear();
        }
        message
    };
    let older = sent_by_previous_release(report.clone());
    assert_eq!(older.tracking_failure(&SetName::DEFAULT).unwrap().tracked_item(), Some("proxy"));
    assert_eq!(without_ids(older), without_ids(report));
}

#[test]
fn fault_of_all_groups_is_recognised_in_a_report_of_the_previous_release() {
    let mut report = MemberReport::default();
    let faults = ["db", "web"].map(|group| {
        report.groups[group].fitness.unclaimable = Some(no_carrier(group));
        no_carrier(group)
    });
    let subjects = faults.iter().map(|it| it.id.to_string()).collect();
    let id = FaultId { kind: FaultKind::NoGroupClaimable, subjects };
    let summary = NodeFault { sentence: sentences(&faults).join("; "), id };
    report.set_mut(&SetName::DEFAULT).state.ineligible = Some(summary.clone());

    let older = sent_by_previous_release(report);
    let older_summary = older.ineligibility(&SetName::DEFAULT).unwrap();
    assert!(older_summary.covers(older.unclaimable("web").unwrap()));
    assert!(is_same_fault(&older_summary, &summary));
    assert!(!is_same_fault(&older_summary, &faults[0]));
}

#[test]
fn fault_of_a_later_release_keeps_its_sentence() {
    let mut message = SelfResponse::from(MemberReport {
        warnings: vec![no_carrier("web")],
        ..MemberReport::default()
    });
    message.faults[0].kind = "not-invented-yet".into();
    assert_eq!(
        MemberReport::from(message).warnings,
        [NodeFault::unclassified(no_carrier("web").sentence)]
    );
}
