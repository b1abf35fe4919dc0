use std::assert_matches;

use super::*;
use crate::fixtures::TestFleet;

fn sample_drain(author: &str) -> Drain {
    Drain {
        author: author.into(),
        unix_ms: 1,
        message: "old disk".into(),
        for_reboot: false,
        closed: false,
    }
}

fn drain_request(what: &str) -> v1::DrainRequest {
    v1::DrainRequest { what: what.into(), ..v1::DrainRequest::default() }
}

fn undo(request: v1::DrainRequest) -> v1::DrainRequest {
    v1::DrainRequest { undo: true, ..request }
}

fn reboot_request(what: &str) -> v1::DrainRequest {
    v1::DrainRequest { for_reboot: true, ..drain_request(what) }
}

/// Returns the number of real servers that a request selects.
fn count_selected(state: &State, request: &v1::DrainRequest) -> Result<usize, String> {
    let places = parse_targets(state, request).map_err(|error| error.to_string())?;
    select_real_servers(state, &places, request, None)
        .map(|selected| selected.len())
        .map_err(|error| error.to_string())
}

#[test]
fn destination_names_a_real_server_that_has_port_0() {
    use lvsmesh_core::model::{Pool, RealServer};

    let mut document = crate::fixtures::reference_document();
    document.pools = vec![Pool::new("web", vec![RealServer::new([192, 0, 2, 1].into(), 0, 1)])];
    let state = TestFleet::with_document(document).state;
    assert_eq!(count_selected(&state, &drain_request("192.0.2.1:80")), Ok(1));
    assert!(count_selected(&state, &drain_request("192.0.2.1:81")).is_err());
}

#[test]
fn reported_address_follows_an_operators_drain_but_not_the_nodes_own() {
    let mut fleet = TestFleet::new();
    let registered = resolve_target(&fleet.state, "web-1").unwrap();
    let node = fleet.state.member_by_name("web-1").unwrap().id;
    let reported = Place::all_ports([198, 51, 100, 3].into());
    fleet.apply_command(Command::Addresses { node, addresses: [reported.address].into() });
    let mut places = resolve_target(&fleet.state, "web-1").unwrap();
    assert!(places.contains(&reported));
    omit_reported_addresses(&fleet.state, "web-1", &mut places);
    assert_eq!(places, registered);
    let own =
        restrict_to_own_addresses(&fleet.state, "web-1", vec![reported], DrainsByOthers::Skip, "");
    assert_matches!(own, Err(CallError::NotOwn { .. }));
}

#[test]
fn undrain_covers_an_address_that_another_member_has_reported_since_the_drain() {
    let mut fleet = TestFleet::new();
    let moving = Place::all_ports([198, 51, 100, 3].into());
    let report = |fleet: &mut TestFleet, name: &str| {
        let node = fleet.state.member_by_name(name).unwrap().id;
        fleet.apply_command(Command::Addresses { node, addresses: [moving.address].into() });
    };
    report(&mut fleet, "web-1");
    let places = resolve_target(&fleet.state, "web-1").unwrap();
    let (author, message) = (String::new(), String::new());
    let drain = Some(Drain { author, unix_ms: 0, message, for_reboot: false, closed: false });
    fleet.apply_command(Command::Drain { places, drain });
    report(&mut fleet, "lvs-2");
    assert!(resolve_target(&fleet.state, "web-1").unwrap().contains(&moving));
}

#[test]
fn repeated_drain_or_undrain_is_not_a_change() {
    let mut fleet = TestFleet::new();
    let places = resolve_target(&fleet.state, "web-1").unwrap();
    // The results for drain, undrain, and both with --for-reboot.
    let changes = |state: &State| {
        let (plain, reboot) = (drain_request("web-1"), reboot_request("web-1"));
        [plain.clone(), undo(plain), reboot.clone(), undo(reboot)].map(|request| {
            let selected = select_real_servers(state, &places, &request, None).unwrap();
            begins_or_ends_drain(state, &places, &selected, &request, None)
        })
    };
    assert_eq!(changes(&fleet.state), [true, false, true, false]);
    let drain = Some(Drain { for_reboot: true, ..sample_drain("web-1") });
    fleet.apply_command(Command::Drain { places: places.clone(), drain });
    assert_eq!(changes(&fleet.state), [true, true, false, true]);
    let drain = Some(sample_drain("ann"));
    fleet.apply_command(Command::Drain { places: places.clone(), drain });
    assert_eq!(changes(&fleet.state), [false, true, false, false]);
}

#[test]
fn named_director_is_described_with_its_pool_membership_and_drain() {
    let mut fleet = TestFleet::new();
    let drain = Some(sample_drain("ann"));
    fleet.apply_command(Command::DrainDirector { name: "lvs-1".into(), drain });
    let describe = |name: &str| {
        let places = resolve_target(&fleet.state, name).unwrap();
        named_director(&fleet.state, name, &places).map(|it| (it.in_pool, it.drained))
    };
    assert_eq!(describe("lvs-1"), Some((false, true)));
    assert_eq!(describe("lvs-2"), Some((true, false)));
    assert_eq!(describe("web-1"), None);
}

#[test]
fn node_name_resolves_to_its_addresses() {
    let mut fleet = TestFleet::new();
    let member = fleet.state.member_by_name("web-1").unwrap().clone();
    let place = Place::all_ports(member.addresses[0]);
    let expected = std::slice::from_ref(&place);
    assert_eq!(resolve_target(&fleet.state, "web-1").unwrap(), expected);
    assert_eq!(resolve_target(&fleet.state, &member.addresses[0].to_string()).unwrap(), expected);
    let with_port = resolve_target(&fleet.state, "192.0.2.9:80").unwrap();
    assert_eq!(with_port[0].port, Some(80));
    let unknown = resolve_target(&fleet.state, "web-9").unwrap_err();
    assert_eq!(unknown.to_string(), "node `web-9` not found");

    assert_eq!(count_selected(&fleet.state, &drain_request("web-1")), Ok(1));
    let unknown = count_selected(&fleet.state, &drain_request("192.0.2.9:80")).unwrap_err();
    assert_eq!(unknown, "real server 192.0.2.9:80 is not in any pool");
    assert_eq!(
        count_selected(&fleet.state, &undo(drain_request("web-1"))),
        Ok(0),
        "it is not drained"
    );
    let drain = Some(sample_drain("ann"));
    fleet.apply_command(Command::Drain { places: vec![place], drain });
    assert_eq!(count_selected(&fleet.state, &undo(drain_request("web-1"))), Ok(1));
    let port = count_selected(&fleet.state, &undo(drain_request("192.168.3.3:80"))).unwrap_err();
    assert_eq!(
        port,
        "192.168.3.3:80 is not drained individually; the drain applies to every real server at its IP address"
    );
}

#[test]
fn per_service_undrain_fails_when_server_is_drained_for_all_services() {
    let mut fleet = TestFleet::new();
    let service_request = |service: &str| {
        let service = service.to_owned();
        v1::DrainRequest { service, message: "trial".into(), ..drain_request("web-1") }
    };
    assert_eq!(audit_description(&service_request("web")), "drain web-1 --service web: trial");
    assert_eq!(audit_description(&undo(service_request("web"))), "undrain web-1 --service web");
    assert_eq!(count_selected(&fleet.state, &service_request("web")), Ok(1));
    assert_eq!(
        count_selected(&fleet.state, &service_request("wbe")),
        Err("service `wbe` not found".into())
    );
    let elsewhere = v1::DrainRequest { what: "lvs-1".into(), ..service_request("web") };
    let refused = "service `web` has no real server lvs-1".to_owned();
    assert_eq!(count_selected(&fleet.state, &elsewhere), Err(refused));
    let reboot = v1::DrainRequest { for_reboot: true, ..service_request("web") };
    assert!(count_selected(&fleet.state, &reboot).unwrap_err().starts_with("service: "));

    let web_only = parse_targets(&fleet.state, &service_request("web")).unwrap();
    let all = resolve_target(&fleet.state, "web-1").unwrap();
    let drained_for_all_error =
        "web-1 is drained for all services, not only for service web".to_owned();
    #[rustfmt::skip]
    let cases = [
        // drained              undrain for web     undrain for all
        (vec![],                Ok(0),              Ok(0)),
        (vec![&web_only],          Ok(1),              Ok(1)),
        (vec![&all],            Err(drained_for_all_error.clone()), Ok(1)),
        (vec![&web_only, &all],    Err(drained_for_all_error),       Ok(1)),
    ];
    for (drained, for_web, for_all) in cases {
        fleet.apply_command(Command::Drain { places: all.clone(), drain: None });
        for places in &drained {
            let drain = Some(sample_drain("ann"));
            fleet.apply_command(Command::Drain { places: (*places).clone(), drain });
        }
        assert_eq!(
            count_selected(&fleet.state, &undo(service_request("web"))),
            for_web,
            "{drained:?}"
        );
        assert_eq!(
            count_selected(&fleet.state, &undo(service_request(""))),
            for_all,
            "{drained:?}"
        );
    }
}

#[test]
fn undrain_after_reboot_is_noop_unless_node_was_drained_for_reboot() {
    let mut fleet = TestFleet::new();
    assert_eq!(count_selected(&fleet.state, &reboot_request("lvs-1")), Ok(0));
    let is_noop = |state: &State, request: v1::DrainRequest| {
        let places = resolve_target(state, "web-1").unwrap();
        is_reboot_noop(
            state,
            &places,
            &select_real_servers(state, &places, &request, None).unwrap(),
            request.undo,
        )
    };
    assert!(!is_noop(&fleet.state, reboot_request("web-1")));
    assert!(is_noop(&fleet.state, undo(reboot_request("web-1"))), "nothing was drained");
    let places = resolve_target(&fleet.state, "web-1").unwrap();
    for (author, for_reboot) in [("operator/ann", false), ("local/web-1", true)] {
        let places = places.clone();
        fleet.apply_command(Command::Drain { places: places.clone(), drain: None });
        fleet.apply_command(Command::Drain {
            places,
            drain: Some(Drain { for_reboot, ..sample_drain(author) }),
        });
        assert_eq!(is_noop(&fleet.state, undo(reboot_request("web-1"))), !for_reboot, "{author}");
        let expected = usize::from(for_reboot);
        assert_eq!(
            count_selected(&fleet.state, &undo(reboot_request("web-1"))),
            Ok(expected),
            "{author}"
        );
    }
}

#[test]
fn node_can_drain_only_itself_and_undrain_only_its_own_drains() {
    let mut fleet = TestFleet::new();
    let restrict = |state: &State, what: &str, drains_by_others| {
        restrict_to_own_addresses(
            state,
            "web-1",
            resolve_target(state, what).unwrap(),
            drains_by_others,
            "local/web-1",
        )
        .map(|places| places.len())
        .map_err(|error| error.to_string())
    };
    assert_eq!(restrict(&fleet.state, "web-1", DrainsByOthers::Skip), Ok(1));
    let refused = restrict(&fleet.state, "lvs-2", DrainsByOthers::Skip).unwrap_err();
    assert_eq!(
        refused,
        "node `web-1` may change only its own real servers, and 192.168.3.102 is not one of them"
    );
    for (author, can_undrain) in [("local/web-1", true), ("operator/ann", false)] {
        let places = resolve_target(&fleet.state, "web-1").unwrap();
        fleet.apply_command(Command::Drain { places, drain: Some(sample_drain(author)) });
        assert_eq!(
            restrict(&fleet.state, "web-1", DrainsByOthers::Reject).is_ok(),
            can_undrain,
            "{author}"
        );
    }
    assert_eq!(restrict(&fleet.state, "web-1", DrainsByOthers::Skip), Ok(0), "it stays ann's");
    assert_eq!(
        restrict(&fleet.state, "192.168.3.3", DrainsByOthers::Reject).unwrap_err(),
        "192.168.3.3 was drained by operator/ann: old disk"
    );
}
