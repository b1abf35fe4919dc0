//! Tests of the checks that read only the replicated state.

use std::net::{IpAddr, SocketAddr};

use crate::command::{Apply, AuditRecord, Candidate, Command, Drain, Override, Place, Verdict};
use crate::doctor::{LongLivedCertificate, check_leftovers, former_member_hint};
use crate::events::Kind;
use crate::model::{Document, Fleet, Pool, RealServer, Role, Service, Vip};
use crate::pki::operators::{Operator, OperatorRole};
use crate::state::State;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn ip(host: u8) -> IpAddr {
    [192, 0, 2, host].into()
}

/// Returns a director with the addresses `host` and `host + 10`.
fn director(name: &str, host: u8) -> Candidate {
    Candidate {
        name: name.to_owned(),
        roles: [Role::Director].into(),
        addresses: vec![ip(host), ip(host + 10)],
        grpc: SocketAddr::new(ip(host), 7400),
        lease: SocketAddr::new(ip(host), 7401),
    }
}

fn state_after(commands: impl IntoIterator<Item = Command>) -> State {
    let mut state = State::init("blue", director("a", 1));
    for command in commands {
        state.apply(state.applied() + 1, command);
    }
    state
}

/// Gives the service `web` these real servers. Host 40 is always in another pool.
fn set_servers(hosts: &[u8]) -> Command {
    let pool = |name, hosts: &[u8]| {
        Pool::new(name, hosts.iter().map(|it| RealServer::new(ip(*it), 80, 1)).collect())
    };
    let document = Document {
        fleet: Fleet { name: "blue".into(), ..Fleet::default() },
        vips: vec![Vip::new("web", "eth0", 51, vec![ip(100)])],
        pools: vec![pool("other", &[40]), pool("web", hosts)],
        services: vec![Service::new("web", "web", 80, "web")],
    };
    let (author, message) = Default::default();
    Command::Apply(Apply { document, expected_revision: None, author, message, unix_ms: 0 })
}

fn drain(places: Vec<Place>) -> Command {
    let (author, message) = Default::default();
    Command::Drain {
        places,
        drain: Some(Drain { author, unix_ms: 0, message, for_reboot: false, closed: false }),
    }
}

#[test]
fn drain_and_override_of_a_departed_server_are_noted_and_raise_no_alert() {
    let mut places = [1, 11, 31].map(|host| Place::all_ports(ip(host))).to_vec();
    places.push(Place { service: Some("web".into()), ..Place::all_ports(ip(40)) });
    let (author, message) = Default::default();
    let said = Some(Override { verdict: Verdict::Up, author, unix_ms: 1, message, end_ms: None });
    let force_up = Command::Override { places: vec![Place::at((ip(32), 80).into())], value: said };
    let mut state = state_after([set_servers(&[1, 31, 32, 40]), drain(places), force_up]);
    let alerts =
        |state: &State| state.active_alerts().iter().filter(|it| it.kind == Kind::Drained).count();
    assert_eq!((check_leftovers(&state), alerts(&state)), (vec![], 4));

    state.apply(state.applied() + 1, set_servers(&[1]));
    let remedies: Vec<String> = check_leftovers(&state).into_iter().map(|it| it.remedy).collect();
    let expected = [
        "end it with `lvsctl undrain 192.0.2.31`",
        "end it with `lvsctl undrain 192.0.2.40 --service web`",
        "end it with `lvsctl override --clear 192.0.2.32:80`",
    ];
    assert_eq!(remedies, expected);
    assert_eq!(alerts(&state), 2);
}

#[test]
fn long_list_of_leftovers_is_cut_and_ipv6_ports_are_quoted() {
    let places = (1..=25).map(|port| Place::at(format!("[2001:db8::1]:{port}").parse().unwrap()));
    let findings = check_leftovers(&state_after([drain(places.collect())]));
    assert_eq!(findings[0].remedy, "end it with `lvsctl undrain '[2001:db8::1]:1'`");
    assert!(findings.len() == 21 && findings[20].what.ends_with(": 5"), "{findings:?}");
}

fn issue(key: u8, start_day: Option<u64>, end_day: u64) -> Command {
    let operator = Operator {
        name: "prometheus".into(),
        role: OperatorRole::Viewer,
        key: [key; 32],
        start_ms: start_day.map(|day| day * DAY_MS),
        end_ms: end_day * DAY_MS,
        author: String::new(),
        outgoing: false,
        ahead_by: None,
        pools: None,
    };
    Command::AddOperator { operator, unix_ms: 0 }
}

/// Returns the first and the last day with a warning.
fn warning_days(state: &State) -> Option<(u64, u64)> {
    let certificates = LongLivedCertificate::all(state);
    let mut days =
        (0..800).filter(|day| certificates.iter().any(|it| it.finding(day * DAY_MS).is_some()));
    days.next().zip(days.next_back())
}

#[test]
fn only_the_last_long_lived_certificate_of_an_operator_is_announced() {
    for (commands, expected) in [
        (vec![issue(1, Some(0), 366)], Some((336, 372))),
        (vec![issue(1, Some(0), 60)], Some((40, 66))),
        (vec![issue(1, Some(0), 30)], None),
        (vec![issue(2, Some(0), 366), issue(1, Some(340), 700)], Some((670, 706))),
        (vec![issue(1, None, 366)], Some((336, 372))),
    ] {
        assert_eq!(warning_days(&state_after(commands)), expected);
    }
}

#[test]
fn lifetime_of_a_certificate_from_an_earlier_release_comes_from_the_audit_log() {
    let (author, from, request) = Default::default();
    let what = "operator create prometheus --role viewer".to_owned();
    let record = AuditRecord { author, from, unix_ms: 360 * DAY_MS, what, request };
    let mut parts = state_after([issue(1, None, 366)]).parts();
    parts.audit_log = [(0, record)].into_iter().collect();
    assert_eq!(warning_days(&State::from_parts(parts).unwrap()), None);
}

#[test]
fn former_director_is_named_by_its_address_or_as_an_agent_until_it_rejoins() {
    let remove = Command::Remove { name: "b".into(), vacates: true };
    let mut state = state_after([Command::Admit(director("b", 2)), remove]);
    let is_named = |state: &State| {
        [(2, false), (9, true), (9, false), (1, true)].map(|(host, is_agent)| {
            former_member_hint(state, ip(host), is_agent)
                .is_some_and(|it| it.contains("former member b"))
        })
    };
    assert_eq!(is_named(&state), [true, true, false, false]);
    state.apply(state.applied() + 1, Command::Admit(director("b", 2)));
    assert_eq!(is_named(&state), [false; 4]);
}
