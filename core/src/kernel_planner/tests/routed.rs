use std::sync::Arc;

use super::*;
use crate::command::{Announcement, Export, Route, RouteReport};
use crate::routed_vips::{by_seniority, is_relieved};
use crate::service_health::{Facts, Reason};

fn document(directors: &[&str]) -> Document {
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
        ..reference()
    }
}

#[test]
fn a_director_is_a_real_server_only_of_groups_that_it_does_not_announce() {
    let fleet = Fleet3::ready(document(&[]));
    let plan = place(&fleet.state, LVS_2, false);
    assert!(
        plan.real_server.addresses.is_empty()
            && plan.vips.is_empty()
            && plan.director.addresses.is_empty()
    );
    assert_eq!((plan.table.len(), fleet.table()), (1, vec![(100, vec![(3, 3)])]));
    assert!(
        fleet.told().concat().contains("lvs-2 announces VIP group `web`"),
        "{:?}",
        fleet.told()
    );

    let fleet = Fleet3::ready(document(&["lvs-1"]));
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
    assert!(place(&fleet.state, LVS_2, true).table.is_empty(), "not even as the holder");
}

#[test]
fn without_the_log_a_real_server_that_fails_keeps_its_place() {
    let mut fleet = Fleet3::ready(document(&["lvs-1"]));
    fleet.check(102, Some("refused"));
    fleet.state.detach();
    fleet.check(3, Some("refused"));
    assert_eq!(fleet.table(), [(100, vec![(3, 0)])]);
    let plan = place(&fleet.state, LVS_1, false);
    assert_eq!(plan.table.values().flat_map(|it| it.resting.values()).collect::<Vec<_>>(), [&3]);
}

#[test]
fn a_real_server_that_fails_on_one_director_has_weight_0_there_unless_min_healthy_keeps_it() {
    let weights = |document: Document, failing: &[u8]| {
        let fleet = Fleet3::ready(document);
        let mut placer = Placer::new(LVS_1);
        placer.update(&Arc::new(fleet.state.clone()), false);
        let failed = |&last: &u8| ((ip(last), 80).into(), "no route".into());
        let pool = fleet.state.document().pools[0].name.clone();
        let mut own = fleet.state;
        own.set_local_failures(Arc::new([(pool, failing.iter().map(failed).collect())].into()));
        placer.update(&Arc::new(own), false);
        let plan = placer.plan();
        plan.table
            .values()
            .flat_map(|it| it.destinations.values())
            .map(|it| it.weight)
            .collect::<Vec<_>>()
    };
    let mut routed = document(&["lvs-1"]);
    assert_eq!(weights(routed.clone(), &[3]), [0, 3]);
    routed.pools[0].min_healthy = 1;
    assert_eq!(weights(routed, &[3, 102]), [3, 0]);
    assert_eq!(weights(reference(), &[3]), [3, 3], "a held group goes by the holder's results");
}

#[test]
fn the_log_knows_who_announces_and_who_has_done_so_longest() {
    let mut fleet = Fleet3::ready(document(&[]));
    let mut report = |node, announcement, export| {
        let report = RouteReport {
            group: "web".into(),
            route: Route { announcement, export },
            reason: String::new(),
        };
        fleet.run(Command::Routes { node, reports: vec![report] });
        let (state, vip) = (&fleet.state, &fleet.state.document().vips[0]);
        (
            Facts::recorded(state).of_group("web"),
            by_seniority(state, vip).first().map(|it| it.id),
            is_relieved(state, vip, LVS_1),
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
    fleet.apply(reference());
    assert!(fleet.state.routes().recorded.is_empty());
}

#[test]
fn a_simulation_keeps_routed_groups_without_a_quorum() {
    let director = |last| candidate(&format!("lvs-{last}"), last, &[Role::Director]);
    let dead = ["lvs-11".to_owned(), "lvs-12".to_owned()].into();
    let made = crate::change_preview::simulate(
        document(&[]),
        director(11),
        vec![director(12), director(13)],
        &dead,
    );
    assert_eq!(
        (made.holder, made.routed),
        (None, [("web".to_owned(), vec!["lvs-13".to_owned()])].into())
    );
}
