use std::sync::Arc;

use super::*;
use crate::command::{Announcement, Export, Route, RouteReport};
use crate::model::SetName;
use crate::routed_vips::{by_seniority, has_other_ready_director};
use crate::verdict::service_health::{Facts, Reason};

fn routed_document(directors: &[&str]) -> Document {
    let routed = Routed {
        directors: directors.iter().map(|&it| it.to_owned()).collect(),
        ..Routed::default()
    };
    Document {
        vips: vec![Vip { routed, ..Vip::new_routed("web", vec![ip(100)]) }],
        services: vec![Service {
            scheduler: Scheduler::Mh,
            ..Service::new("web", "web", 80, "web")
        }],
        ..reference_document()
    }
}

#[test]
fn director_is_not_a_real_server_for_groups_it_announces() {
    let fleet = TestFleet::with_ready_nodes(routed_document(&[]));
    let plan = plan_node(&fleet.state, LVS_2, false);
    assert!(
        plan.real_server.addresses.is_empty()
            && plan.vips.is_empty()
            && plan.director.addresses.is_empty()
    );
    assert_eq!((plan.table.len(), fleet.table()), (1, vec![(100, vec![(3, 3)])]));
    assert!(
        fleet.status_lines().concat().contains("lvs-2 announces VIP group `web`"),
        "{:?}",
        fleet.status_lines()
    );

    let fleet = TestFleet::with_ready_nodes(routed_document(&["lvs-1"]));
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
    assert!(plan_node(&fleet.state, LVS_2, true).table.is_empty(), "not even as the holder");
}

#[test]
fn failed_real_server_stays_with_weight_zero_when_director_is_cut_off_from_raft() {
    let mut fleet = TestFleet::with_ready_nodes(routed_document(&["lvs-1"]));
    fleet.report_health(102, Some("refused"));
    fleet.state.detach();
    fleet.report_health(3, Some("refused"));
    assert_eq!(fleet.table(), [(100, vec![(3, 0)])]);
    let plan = plan_node(&fleet.state, LVS_1, false);
    assert_eq!(plan.table.values().flat_map(|it| it.resting.values()).collect::<Vec<_>>(), [&3]);
}

#[test]
fn local_health_failure_sets_weight_zero_unless_kept_by_min_healthy() {
    let weights = |document: Document, failing: &[u8]| {
        let fleet = TestFleet::with_ready_nodes(document);
        let mut planner = IncrementalPlanner::new(LVS_1);
        planner.update_holding(&Arc::new(fleet.state.clone()), &Holdings::default());
        let failed = |&last: &u8| ((ip(last), 80).into(), "no route".into());
        let pool = fleet.state.document().pools[0].name.clone();
        let mut local_state = fleet.state;
        local_state
            .set_local_failures(Arc::new([(pool, failing.iter().map(failed).collect())].into()));
        planner.update_holding(&Arc::new(local_state), &Holdings::default());
        let plan = planner.plan();
        plan.table
            .values()
            .flat_map(|it| it.destinations.values())
            .map(|it| it.weight)
            .collect::<Vec<_>>()
    };
    let mut routed = routed_document(&["lvs-1"]);
    assert_eq!(weights(routed.clone(), &[3]), [0, 3]);
    routed.pools[0].min_healthy = 1;
    assert_eq!(weights(routed, &[3, 102]), [3, 0]);
    assert_eq!(
        weights(reference_document(), &[3]),
        [3, 3],
        "a held group goes by the holder's results"
    );
    let mut with_set = reference_document();
    with_set.vips[0].failover_set = SetName::new("web");
    assert_eq!(weights(with_set, &[3]), [0, 3], "the holder of a named set need not be the leader");
}

#[test]
fn routed_group_status_and_senior_director_follow_route_reports() {
    let mut fleet = TestFleet::with_ready_nodes(routed_document(&[]));
    let mut report = |node, announcement, export| {
        let report = RouteReport {
            group: "web".into(),
            route: Route { announcement, export },
            reason: String::new(),
        };
        fleet.run_command(Command::Routes { node, reports: vec![report] });
        let (state, vip) = (&fleet.state, &fleet.state.document().vips[0]);
        (
            Facts::recorded(state).of_group("web"),
            by_seniority(state, vip).first().map(|it| it.id),
            has_other_ready_director(state, vip, LVS_1),
        )
    };
    let unready = |ready| Some(Reason::DirectorsNotReady { ready, total: 2 });
    assert_eq!(report(LVS_1, Announcement::Spare, Export::Yes), (unready(0), Some(LVS_1), false));
    assert_eq!(report(LVS_2, Announcement::Ready, Export::Yes), (unready(1), Some(LVS_2), true));
    assert_eq!(report(LVS_1, Announcement::Ready, Export::Yes), (None, Some(LVS_2), true));
    assert_eq!(
        report(LVS_2, Announcement::Ready, Export::Unknown),
        (unready(1), Some(LVS_2), false)
    );
    assert_eq!(report(LVS_1, Announcement::Ready, Export::No).0, Some(Reason::AnnouncementUnknown));
    assert_eq!(report(LVS_2, Announcement::Ready, Export::No).0, Some(Reason::NotAnnounced));
    assert_eq!(State::from_parts(fleet.state.parts()).unwrap().routes(), fleet.state.routes());
    fleet.apply_document(reference_document());
    assert!(fleet.state.routes().recorded.is_empty());
}

#[test]
fn simulation_keeps_routed_groups_up_without_quorum() {
    let director = |last| candidate(&format!("lvs-{last}"), last, &[Role::Director]);
    let dead = ["lvs-11".to_owned(), "lvs-12".to_owned()].into();
    let simulation = crate::change::preview::simulate(
        routed_document(&[]),
        director(11),
        vec![director(12), director(13)],
        &dead,
    );
    assert_eq!(
        (simulation.holder, simulation.routed),
        (None, [("web".to_owned(), vec!["lvs-13".to_owned()])].into())
    );
}
