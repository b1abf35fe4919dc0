//! A real server that a change removes from a list drains before it leaves its pool.

use super::*;
use crate::command::{ConfirmationUpdate, Override, UnconfirmedChange, Verdict};
use crate::discovery::RemovalTimers;
use crate::kernel_target::{Holdings, IncrementalPlanner, explain, plan_node};
use crate::model::{Listen, Protocol};
use crate::time::{Mono, nanos};

const MINUTE: Duration = Duration::from_secs(60);

fn fleet_with(document: Document) -> Fixture {
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level: LEVEL });
    fleet.apply_command(apply_document_command(document, None));
    fleet
}

fn amend(state: &State, document: &Document, time: Option<Duration>) -> Amend {
    Amend {
        base: state.revision(),
        amendment: DocumentDelta::between(state.declared_document(), document),
        cleared: state.places_cleared_by(document, ""),
        drain: state.removal_drain(time, ""),
        author: "operator/ann".into(),
        message: String::new(),
        unix_ms: 0,
    }
}

fn commit(fleet: &mut Fixture, command: Command) {
    let outcome = fleet.apply_command(command);
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    assert_eq!(State::from_parts(fleet.state.parts()).as_ref(), Ok(&fleet.state));
}

fn change(fleet: &mut Fixture, document: &Document, time: Option<Duration>) {
    let command = Command::Amend(amend(&fleet.state, document, time));
    commit(fleet, command);
}

fn end_drains(fleet: &mut Fixture) {
    let ended = fleet.state.removals().map(Removal::id).collect();
    commit(fleet, Command::EndRemovals(ended));
}

/// Returns the servers in the table of each service, as two digits: the host and the weight.
fn tables(fleet: &Fixture) -> Vec<Vec<u32>> {
    let host = |address| (1..10).find(|it| server(*it).socket_addr() == address).unwrap();
    let services = explain(&fleet.state).into_iter();
    services
        .map(|service| {
            let serving = service.real_servers.iter().filter(|it| it.serving);
            serving.map(|it| u32::from(host(it.address)) * 10 + it.weight).collect()
        })
        .collect()
}

fn override_server_2(fleet: &mut Fixture) {
    let (author, message, verdict) = (String::new(), String::new(), Verdict::Weight(5));
    let value = Some(Override { verdict, author, unix_ms: 0, message, end_ms: None });
    commit(fleet, Command::Override { places: vec![Place::at(server(2).socket_addr())], value });
}

#[test]
fn removed_server_keeps_its_place_and_checks_but_no_weight_until_its_drain_ends() {
    let mut fleet = fleet_with(document(&[1, 2, 3]));
    override_server_2(&mut fleet);
    change(&mut fleet, &document(&[1, 3]), None);
    assert_eq!(tables(&fleet), [[11, 20, 31]]);
    assert_eq!(fleet.state.available_weight(&fleet.state.document().pools[0]), 2);

    change(&mut fleet, &document(&[1, 4]), Some(Duration::ZERO));
    assert_eq!(tables(&fleet), [[11, 20, 41]], "a later change cuts only what it removes");

    commit(&mut fleet, server_down_command(2));
    assert!(fleet.is_down(2));
    end_drains(&mut fleet);
    assert!(!fleet.is_down(2));
    assert_eq!(fleet.state.real_servers(&fleet.state.document().pools[0]).len(), 2);
}

#[test]
fn server_that_is_added_again_keeps_its_override_only_while_it_drains() {
    let mut fleet = fleet_with(document(&[1, 2]));
    override_server_2(&mut fleet);
    change(&mut fleet, &document(&[1]), None);
    let first_drain = fleet.state.removals().map(Removal::id).collect();
    change(&mut fleet, &document(&[1, 2]), None);
    assert_eq!((tables(&fleet), fleet.state.removals().count()), (vec![vec![11, 25]], 0));

    change(&mut fleet, &document(&[1]), None);
    commit(&mut fleet, Command::EndRemovals(first_drain));
    assert_eq!(tables(&fleet), [[11, 20]], "the end of the first drain does not end the second");
    end_drains(&mut fleet);
    change(&mut fleet, &document(&[1, 2]), None);
    assert_eq!(fleet.state.overrides().count(), 0);
}

/// Returns a document with a plain, a UDP, a persistent and a `dh` service.
fn with_every_kind_of_service(servers: &[u8]) -> Document {
    let mut document = document(servers);
    let [mut udp, mut persistent, mut dh] =
        ["udp", "persistent", "dh"].map(|name| Service::new(name, "web", 80, "web"));
    udp.listen = Listen::Port { protocol: Protocol::Udp, port: 80 };
    persistent.persistence.timeout = MINUTE;
    dh.scheduler = Scheduler::Dh;
    document.services.extend([udp, persistent, dh]);
    document
}

fn table_sizes(fleet: &Fixture) -> Vec<usize> {
    tables(fleet).iter().map(Vec::len).collect()
}

#[test]
fn persistent_services_drain_by_default_udp_on_request_and_dh_never() {
    for (time, expected) in [(None, [2, 1, 2, 1]), (Some(MINUTE), [2, 2, 2, 1])] {
        let mut fleet = fleet_with(with_every_kind_of_service(&[1, 2]));
        change(&mut fleet, &with_every_kind_of_service(&[1]), time);
        assert_eq!(table_sizes(&fleet), expected);
    }
}

#[test]
fn persistent_clients_leave_at_once_after_a_rollback() {
    let mut fleet = fleet_with(with_every_kind_of_service(&[1, 2]));
    let drain = fleet.state.removal_drain(None, "rollback to revision 1");
    let amend = Amend { drain, ..amend(&fleet.state, &with_every_kind_of_service(&[1]), None) };
    commit(&mut fleet, Command::Amend(amend));
    assert_eq!(table_sizes(&fleet), [2, 1, 1, 1]);
}

#[test]
fn persistent_clients_leave_at_once_if_no_check_would_notice_a_dead_server() {
    let mut unchecked = with_every_kind_of_service(&[1]);
    unchecked.pools[0].checks.clear();
    let mut fleet = fleet_with(with_every_kind_of_service(&[1, 2]));
    change(&mut fleet, &with_every_kind_of_service(&[1]), None);
    change(&mut fleet, &unchecked, None);
    assert_eq!(table_sizes(&fleet), [2, 1, 1, 1]);
}

#[test]
fn persistent_clients_leave_at_once_below_cluster_version_12() {
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Finalize { level: 11 });
    fleet.apply_command(apply_document_command(with_every_kind_of_service(&[1, 2]), None));
    change(&mut fleet, &with_every_kind_of_service(&[1]), None);
    assert_eq!(table_sizes(&fleet), [2, 1, 1, 1]);
}

#[test]
fn removed_server_that_is_switched_off_leaves_the_table_without_an_alarm() {
    let mut fleet = fleet_with(document(&[1, 2]));
    change(&mut fleet, &document(&[1]), None);
    commit(&mut fleet, server_down_command(2));
    assert_eq!(tables(&fleet), [[11]]);
    let alerts = fleet.state.active_alerts();
    let mut reported = fleet.state.events().all().chain(&alerts);
    assert!(reported.all(|event| event.kind != Kind::RealServerDown));
}

#[test]
fn server_that_can_have_no_connections_leaves_at_once() {
    let mut fleet = fleet_with(document(&[1, 2, 3]));
    commit(&mut fleet, server_down_command(2));
    change(&mut fleet, &document(&[1, 3]), None);
    assert_eq!(fleet.state.removals().count(), 0);
    change(&mut fleet, &Document { services: Vec::new(), ..document(&[1]) }, None);
    assert_eq!(fleet.state.removals().count(), 0);
}

#[test]
fn automatic_rollback_drains_the_server_that_it_removes() {
    let mut fleet = fleet_with(document(&[1]));
    let amend = amend(&fleet.state, &document(&[1, 2]), None);
    let pending = UnconfirmedChange { amend, within_ms: 1000, healthy_before: Vec::new() };
    commit(&mut fleet, Command::ApplyPending(pending));
    let (author, why, drain) = (String::new(), String::new(), RemovalDrain::Default);
    let update = ConfirmationUpdate::TakenBack { author, why, unix_ms: 0, drain };
    commit(&mut fleet, Command::Confirmation { revision: 2, update });
    assert_eq!(tables(&fleet), [[11, 20]]);
}

#[test]
fn drain_continues_when_the_pool_switches_to_discovery_and_back() {
    let mut fleet = fleet_with(document(&[1, 2]));
    change(&mut fleet, &document(&[1]), None);
    let mut discovered = document(&[]);
    discovered.pools[0].source = dns_source("web.example");
    change(&mut fleet, &discovered, None);
    assert_eq!(tables(&fleet), [[11, 20]]);
    assert_eq!(fleet.state.discovered("web").unwrap().unlisted, [server(2).socket_addr()].into());
    change(&mut fleet, &document(&[3]), None);
    assert_eq!(tables(&fleet), [[10, 20, 31]]);
}

#[test]
fn node_keeps_the_vip_while_it_drains_and_plans_follow_the_end_of_the_drain() {
    let mut fleet = fleet_with(document(&[1, 2, 3]));
    let (roles, addresses) = ([Role::RealServer].into(), vec![server(2).address]);
    commit(&mut fleet, Command::Admit(Candidate { roles, addresses, ..candidate("rs", 3) }));
    let vip_count =
        |fleet: &Fixture| plan_node(&fleet.state, NodeId(3), false).real_server.addresses.len();
    let mut planner = IncrementalPlanner::new(NodeId(1));
    let mut check_plan = |fleet: &Fixture| {
        let holdings = Holdings::all_or_nothing(fleet.state.document(), true);
        planner.update_holding(&Arc::new(fleet.state.clone()), &holdings);
        assert_eq!(*planner.plan(), plan_node(&fleet.state, NodeId(1), true));
    };
    change(&mut fleet, &document(&[1]), None);
    check_plan(&fleet);
    assert_eq!(vip_count(&fleet), 1);
    end_drains(&mut fleet);
    check_plan(&fleet);
    assert_eq!(vip_count(&fleet), 0);
}

#[test]
fn drain_ends_with_the_removal_of_its_node() {
    let mut fleet = fleet_with(document(&[1, 2]));
    let (roles, addresses) = ([Role::RealServer].into(), vec![server(2).address]);
    commit(&mut fleet, Command::Admit(Candidate { roles, addresses, ..candidate("rs", 3) }));
    change(&mut fleet, &document(&[1]), None);
    commit(&mut fleet, Command::Remove { name: "rs".into(), vacates: true });
    assert_eq!(fleet.state.removals().count(), 0);
    assert!(!fleet.state.has_left(server(2).address));
}

#[test]
fn drain_ends_when_the_server_is_known_to_be_idle_or_its_time_is_up() {
    let mut fleet = fleet_with(document(&[1, 2]));
    change(&mut fleet, &document(&[1]), Some(MINUTE));
    let (idle, busy) = (BTreeSet::new(), BTreeSet::from([server(2).socket_addr()]));
    let ends_after = |counted: &str, in_use| {
        let mut timers = RemovalTimers::default();
        (0..100).find(|seconds| {
            let now = Mono(nanos(Duration::from_secs(*seconds)));
            !timers.evaluate(&fleet.state, &[counted].into(), in_use, now).0.is_empty()
        })
    };
    assert_eq!(ends_after("web", Some(&idle)), Some(2));
    assert_eq!(ends_after("web", Some(&busy)), Some(60));
    assert_eq!(ends_after("web", None), Some(60));
    assert_eq!(ends_after("other", Some(&idle)), Some(60));
}

#[test]
fn removed_server_hashes_with_its_last_weight() {
    let with_weights = |hosts: &[u8]| {
        let mut document = document(&[]);
        let weighted = |host: &u8| RealServer { weight: (*host).into(), ..server(*host) };
        document.pools[0].source = PoolSource::Listed(hosts.iter().map(weighted).collect());
        document.services[0].scheduler = Scheduler::Mh;
        document
    };
    let mut fleet = fleet_with(with_weights(&[1, 2, 3]));
    change(&mut fleet, &with_weights(&[2, 3]), None);
    change(&mut fleet, &with_weights(&[3]), None);
    let table = plan_node(&fleet.state, NodeId(1), true).table;
    assert!(table.values().flat_map(|it| it.resting.values()).eq(&[1, 2]), "{table:?}");
}

#[test]
fn server_whose_port_changes_to_0_and_back_is_not_removed_and_keeps_its_override() {
    let mut fleet = fleet_with(document(&[1, 2]));
    override_server_2(&mut fleet);
    let mut shared = document(&[]);
    shared.pools[0].source =
        PoolSource::Listed([1, 2].map(|it| RealServer { port: 0, ..server(it) }).into());
    for document in [shared, document(&[1, 2])] {
        change(&mut fleet, &document, None);
        let servers = fleet.state.real_servers(&fleet.state.document().pools[0]);
        let weights: Vec<u32> =
            servers.iter().map(|it| fleet.state.weight_after_overrides("web", it, None)).collect();
        assert_eq!((weights, fleet.state.overrides().count()), (vec![1, 5], 1));
    }
}
