mod change_confirmation;
mod cleared_drains;
mod entry_scope;
mod events;
mod removals;
mod replacement;
mod shared_fleet;
mod sources;
mod state_at_time;

mod access;

use std::assert_matches;
use std::net::IpAddr;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::command::{AuditRecord, Command, SourceStatus};
use crate::document::changes;
use crate::model::{
    Check, CheckKind, Discovery, DnsRecord, DnsSource, DocumentDelta, Fleet, RealServer, Role,
    Scheduler, Service, Vip,
};
use crate::pki::ca_rotation::{Authority, RotationStep};
use crate::pki::join_tokens::{Token, TokenRefusal};
use crate::pki::operators::{Operator, OperatorRole};

fn candidate(name: &str, last_octet: u8) -> Candidate {
    let address = IpAddr::from([192, 0, 2, last_octet]);
    Candidate {
        name: name.to_owned(),
        roles: [Role::Director].into(),
        addresses: vec![address],
        grpc: SocketAddr::new(address, 7400),
        lease: SocketAddr::new(address, 7401),
    }
}

fn server(last_octet: u8) -> RealServer {
    RealServer::new(IpAddr::from([10, 0, 0, last_octet]), 80, 1)
}

fn document(servers: &[u8]) -> Document {
    let servers = servers.iter().copied().map(server).collect();
    Document {
        fleet: Fleet { name: "blue".into(), ..Fleet::default() },
        vips: vec![Vip::new("web", "eth0", 51, vec![IpAddr::from([192, 0, 2, 100])])],
        pools: vec![Pool { checks: vec![Check::new(CheckKind::Tcp)], ..Pool::new("web", servers) }],
        services: vec![Service::new("web", "web", 80, "web")],
    }
}

fn dns_source(name: &str) -> PoolSource {
    PoolSource::Discovery(Discovery::Dns(DnsSource {
        name: name.to_owned(),
        record: DnsRecord::Srv,
        port: None,
        weight: 1,
        servers: vec![],
        interval: Duration::from_secs(5),
    }))
}

fn apply_document_command(document: Document, expected_revision: Option<u64>) -> Command {
    Command::Apply(Apply {
        document,
        expected_revision,
        author: "operator/ann".into(),
        message: "why".into(),
        unix_ms: 1_700_000_000_000,
    })
}

fn server_down_command(last_octet: u8) -> Command {
    Command::Health(vec![HealthChange {
        pool: "web".into(),
        real_server: server(last_octet).socket_addr(),
        fault: Some("connection refused".into()),
    }])
}

fn discovery_result(servers: &[u8], status: SourceStatus) -> Command {
    let real_servers = servers.iter().copied().map(server).collect();
    Command::Discovered(Discovered {
        pool: "web".into(),
        status,
        real_servers,
        unhealthy: [].into(),
        unlisted: [].into(),
        inherited: [].into(),
        awaiting_vip: BTreeSet::new(),
    })
}

type Change = fn(&mut Document);
type Corruption = fn(&mut Parts);

/// A fleet `blue` with members `a` (ID 1) and `b` (ID 2). Commands are applied at consecutive log indexes.
struct Fixture {
    state: State,
    index: u64,
}

impl Fixture {
    fn new() -> Self {
        // Start at the oldest cluster version.
        let state =
            State { cluster_version: FIRST_VERSION, ..State::init("blue", candidate("a", 1)) };
        let mut fixture = Self { state, index: 0 };
        let admitted = fixture.apply_command(Command::Admit(candidate("b", 2)));
        assert_eq!(admitted, Outcome::Admitted { id: NodeId(2) });
        fixture
    }

    fn apply_command(&mut self, command: Command) -> Outcome {
        self.index += 1;
        self.state.apply(self.index, command)
    }

    fn is_down(&self, last_octet: u8) -> bool {
        self.state.health_fault("web", server(last_octet).socket_addr()).is_some()
    }
}

#[test]
fn applied_document_becomes_next_revision() {
    let mut fleet = Fixture::new();
    assert_eq!(fleet.state.revision(), 0);

    assert_eq!(
        fleet.apply_command(apply_document_command(document(&[3]), Some(0))),
        Outcome::Applied { revision: 1 }
    );
    assert_eq!(
        fleet.apply_command(apply_document_command(document(&[3, 4]), None)),
        Outcome::Applied { revision: 2 }
    );

    assert_eq!(**fleet.state.document(), document(&[3, 4]));
    assert_eq!(*fleet.state.get_revision(1).unwrap().document, document(&[3]));
    let last = fleet.state.history().summaries().next_back().unwrap();
    assert_eq!(
        (last.revision, last.author.as_str(), last.message.as_str()),
        (2, "operator/ann", "why")
    );
    assert_eq!(last.changes, ["pools/web: real server 10.0.0.4:80 added"]);
}

#[test]
fn reapplying_current_document_is_unchanged_for_any_expected_revision() {
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3]), None));
    for expected in [None, Some(0), Some(1), Some(9)] {
        let outcome = fleet.apply_command(apply_document_command(document(&[3]), expected));
        assert_eq!(outcome, Outcome::Unchanged { revision: 1 }, "{expected:?}");
    }
    assert_eq!(fleet.state.history().summaries().count(), 1);
}

#[test]
fn stale_write_is_rejected_with_intervening_changes() {
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3]), None));
    fleet.apply_command(apply_document_command(document(&[3, 4]), Some(1)));
    fleet.apply_command(apply_document_command(document(&[4]), Some(2)));

    let Outcome::Rejected(Rejection::Stale { expected, actual, since }) =
        fleet.apply_command(apply_document_command(document(&[5]), Some(1)))
    else {
        panic!("not turned away");
    };
    assert_eq!((expected, actual), (1, 3));
    let changes: Vec<_> =
        since.iter().map(|summary| (summary.revision, &summary.changes[..])).collect();
    assert_eq!(
        changes,
        [
            (2, &["pools/web: real server 10.0.0.4:80 added".to_owned()][..]),
            (3, &["pools/web: real server 10.0.0.3:80 removed".to_owned()][..]),
        ]
    );
    assert_eq!(**fleet.state.document(), document(&[4]));
}

fn delta_command(base: u64, before: &Document, document: &Document) -> Command {
    Command::Amend(Amend {
        base,
        amendment: DocumentDelta::between(before, document),
        cleared: Vec::new(),
        drain: RemovalDrain::Cut,
        author: "operator/ann".into(),
        message: "why".into(),
        unix_ms: 1_700_000_000_000,
    })
}

#[test]
fn delta_creates_same_revision_as_full_document() {
    let (before, after) = (document(&[3, 4]), document(&[3, 5]));
    let (mut by_document, mut by_delta) = (Fixture::new(), Fixture::new());
    for fleet in [&mut by_document, &mut by_delta] {
        fleet.apply_command(apply_document_command(before.clone(), None));
        assert_eq!(fleet.state.cluster_version(), FIRST_VERSION);
    }
    assert_eq!(
        by_document.apply_command(apply_document_command(after.clone(), None)),
        Outcome::Applied { revision: 2 }
    );
    assert_eq!(
        by_delta.apply_command(delta_command(1, &before, &after)),
        Outcome::Applied { revision: 2 }
    );
    assert_eq!(by_document.state.history(), by_delta.state.history());
    assert_eq!(by_delta.state.cluster_version(), 3, "every member reads changes from now on");

    let Outcome::Rejected(Rejection::Stale { expected: 1, actual: 2, since }) =
        by_delta.apply_command(delta_command(1, &before, &document(&[9])))
    else {
        panic!("it was made against a document that is no longer in force");
    };
    assert_eq!(since.len(), 1);
    assert_eq!(
        by_delta.apply_command(delta_command(2, &after, &after)),
        Outcome::Unchanged { revision: 2 }
    );
    let unrelated = document(&[1, 2, 3, 4, 5, 6]);
    let refused = by_delta.apply_command(delta_command(2, &unrelated, &document(&[6])));
    assert_matches!(refused, Outcome::Rejected(Rejection::Stale { .. }));
}

#[test]
fn future_expected_revision_is_rejected_as_stale() {
    let mut fleet = Fixture::new();
    let stale = Rejection::Stale { expected: 4, actual: 0, since: vec![] };
    assert_eq!(
        fleet.apply_command(apply_document_command(document(&[3]), Some(4))),
        Outcome::Rejected(stale)
    );
}

#[test]
fn document_for_another_fleet_is_rejected() {
    let mut fleet = Fixture::new();
    let mut other = document(&[3]);
    other.fleet.name = "green".into();
    let refused = Rejection::OtherFleet { actual: "blue".into(), given: "green".into() };
    assert_eq!(
        fleet.apply_command(apply_document_command(other, None)),
        Outcome::Rejected(refused)
    );
    assert_eq!(fleet.state.revision(), 0);
}

#[test]
fn history_keeps_last_200_revisions() {
    let mut fleet = Fixture::new();
    for revision in 1..=u64::try_from(MAX_REVISIONS).unwrap() + 5 {
        let mut changed = document(&[3]);
        changed.pools[0].min_healthy = u32::try_from(revision).unwrap();
        assert_eq!(
            fleet.apply_command(apply_document_command(changed, None)),
            Outcome::Applied { revision }
        );
    }
    assert_eq!(fleet.state.history().summaries().count(), MAX_REVISIONS);
    assert_eq!(fleet.state.history().summaries().next().unwrap().revision, 6);
    assert_eq!(fleet.state.get_revision(6).unwrap().document.pools[0].min_healthy, 6);
    assert!(fleet.state.get_revision(5).is_none());
    assert_eq!(fleet.state.revision(), 205);
}

#[test]
fn rejoining_node_gets_unused_id() {
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Ready(Readiness {
        node: NodeId(2),
        digest: 7,
        fault: None,
        items: None,
    }));
    assert!(fleet.state.readiness(NodeId(2)).is_some());

    let mut rejoining = candidate("b", 9);
    rejoining.roles = [Role::RealServer].into();
    assert_eq!(fleet.apply_command(Command::Admit(rejoining)), Outcome::Admitted { id: NodeId(3) });

    assert!(fleet.state.member(NodeId(2)).is_none());
    assert!(fleet.state.readiness(NodeId(2)).is_none());
    let member = fleet.state.member_by_name("b").unwrap();
    assert_eq!((member.id, member.is_director()), (NodeId(3), false));

    fleet.apply_command(Command::Remove { name: "b".into(), vacates: true });
    assert_eq!(
        fleet.apply_command(Command::Admit(candidate("c", 3))),
        Outcome::Admitted { id: NodeId(4) }
    );
}

#[test]
fn node_is_removed_with_its_readiness_unless_it_is_the_last_voter() {
    let mut fleet = Fixture::new();
    fleet.apply_command(Command::Ready(Readiness {
        node: NodeId(1),
        digest: 7,
        fault: None,
        items: None,
    }));

    let unknown = Rejection::UnknownNode { name: "z".into() };
    assert_eq!(
        fleet.apply_command(Command::Remove { name: "z".into(), vacates: true }),
        Outcome::Rejected(unknown)
    );
    assert_eq!(
        fleet.apply_command(Command::Remove { name: "a".into(), vacates: true }),
        Outcome::Removed { id: NodeId(1) }
    );
    assert!(fleet.state.readiness(NodeId(1)).is_none());
    let last = Rejection::LastVoter { name: "b".into() };
    assert_eq!(
        fleet.apply_command(Command::Remove { name: "b".into(), vacates: true }),
        Outcome::Rejected(last)
    );
    assert_eq!(fleet.state.members().len(), 1);

    fleet.apply_command(Command::Ready(Readiness {
        node: NodeId(1),
        digest: 8,
        fault: None,
        items: None,
    }));
    assert!(fleet.state.readiness(NodeId(1)).is_none(), "a removed node has nothing to say");
    let departed = fleet.state.former_members().map(|member| member.id).collect::<Vec<_>>();
    assert_eq!(departed, [NodeId(1)], "it must be reached until it is told");
}

#[test]
fn removed_node_gets_no_traffic_until_it_is_readded_to_a_pool_or_rejoins() {
    let has_left = |fleet: &Fixture| fleet.state.has_left(server(3).address);
    let remove = |vacates| Command::Remove { name: "web".into(), vacates };
    let admit = || {
        let addresses = vec![server(3).address];
        let roles = [Role::RealServer].into();
        Command::Admit(Candidate { roles, addresses, ..candidate("web", 3) })
    };
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3, 4]), None));
    fleet.apply_command(admit());
    fleet.apply_command(remove(false));
    assert!(!has_left(&fleet), "a stored entry without the flag keeps its meaning");

    fleet.apply_command(admit());
    fleet.apply_command(remove(true));
    assert!(has_left(&fleet));
    fleet.apply_command(apply_document_command(document(&[3]), None));
    assert!(has_left(&fleet), "another change says nothing about it");
    fleet.apply_command(apply_document_command(document(&[4]), None));
    fleet.apply_command(apply_document_command(document(&[3]), None));
    assert!(!has_left(&fleet), "whoever lists it anew wants it without an agent");

    fleet.apply_command(admit());
    fleet.apply_command(remove(true));
    fleet.apply_command(admit());
    assert!(!has_left(&fleet), "it is back");
}

#[test]
fn health_faults_are_pruned_when_document_changes() {
    #[rustfmt::skip]
    let cases: [(&str, Change, bool); 6] = [
        // case                         change                                              .3 still down
        ("something else changed",      |d| d.pools[0].min_healthy = 1,                     true),
        ("a weight changed",            |d| d.pools[0].source = PoolSource::Listed(
                                            vec![RealServer { weight: 9, ..server(3) }]),   true),
        ("the real server left",        |d| d.pools[0].source = PoolSource::Listed(
                                            vec![server(4)]),                               false),
        ("the pool left",               |d| { d.pools.clear(); d.services.clear(); },       false),
        ("the pool has another name",   |d| d.pools[0].name = "new".into(),                 false),
        ("nobody probes any more",      |d| d.pools[0].checks.clear(),                      false),
    ];
    for (case, change, still_down) in cases {
        let mut fleet = Fixture::new();
        fleet.apply_command(apply_document_command(document(&[3, 4]), None));
        fleet.apply_command(server_down_command(3));
        assert!(fleet.is_down(3), "{case}: setup");
        let mut changed = document(&[3, 4]);
        change(&mut changed);
        fleet.apply_command(apply_document_command(changed, None));
        assert_eq!(fleet.is_down(3), still_down, "{case}");
        fleet.apply_command(apply_document_command(document(&[3, 4]), None));
        assert_eq!(fleet.is_down(3), still_down, "{case}: coming back revives nothing");
    }
}

#[test]
fn health_results_for_unchecked_servers_are_ignored() {
    let mut fleet = Fixture::new();
    fleet.apply_command(server_down_command(3));
    assert!(!fleet.is_down(3), "no document yet");
    fleet.apply_command(apply_document_command(document(&[3]), None));
    fleet.apply_command(server_down_command(4));
    assert!(!fleet.is_down(4), "not in the pool");
    fleet.apply_command(server_down_command(3));
    assert!(fleet.is_down(3));
    let up = HealthChange { pool: "web".into(), real_server: server(3).socket_addr(), fault: None };
    fleet.apply_command(Command::Health(vec![up]));
    assert!(!fleet.is_down(3));
}

#[test]
fn discovery_result_is_stale_when_query_changes_and_dropped_when_source_is_removed() {
    let document_with_dns = |name: &str| {
        let mut document = document(&[]);
        document.pools[0].source = dns_source(name);
        document
    };
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3]), None));
    fleet.apply_command(discovery_result(&[3], SourceStatus::Synced));
    assert!(fleet.state.discovered("web").is_none(), "a listed pool has no source");

    fleet.apply_command(apply_document_command(document_with_dns("one"), None));
    fleet.apply_command(discovery_result(&[3, 4], SourceStatus::Synced));
    fleet.apply_command(server_down_command(3));
    fleet.apply_command(server_down_command(4));
    fleet.apply_command(discovery_result(&[4], SourceStatus::Synced));
    assert!(!fleet.is_down(3), "gone from the source");
    assert!(fleet.is_down(4));

    fleet.apply_command(apply_document_command(document_with_dns("two"), None));
    let kept = fleet.state.discovered("web").unwrap();
    assert_eq!(kept.real_servers, [server(4)], "the last good set stands");
    assert_matches!(kept.status, SourceStatus::Stale(_));
    assert!(fleet.is_down(4));

    fleet.apply_command(apply_document_command(document(&[4]), None));
    assert!(fleet.state.discovered("web").is_none());
}

#[test]
fn servers_are_inherited_after_each_change_of_the_source_and_after_no_other() {
    let with_dns = |name: &str| {
        let mut document = document(&[]);
        document.pools[0].source = dns_source(name);
        document
    };
    let inherited = |fleet: &Fixture| fleet.state.discovered("web").unwrap().inherited.clone();
    let mut fleet = Fixture::new();
    fleet.state.raise_cluster_version(LEVEL);
    fleet.apply_command(apply_document_command(document(&[3]), None));
    fleet.apply_command(apply_document_command(with_dns("one"), None));
    assert_eq!(inherited(&fleet), [server(3).socket_addr()].into());

    fleet.apply_command(discovery_result(&[4], SourceStatus::Synced));
    let mut without_services = with_dns("one");
    without_services.services.clear();
    fleet.apply_command(apply_document_command(without_services, None));
    assert_eq!(inherited(&fleet), [].into());

    fleet.apply_command(apply_document_command(with_dns("two"), None));
    assert_eq!(inherited(&fleet), [server(4).socket_addr()].into());
    fleet.apply_command(discovery_result(&[5], SourceStatus::Synced));
    fleet.apply_command(apply_document_command(with_dns("one"), None));
    assert_eq!(inherited(&fleet), [server(5).socket_addr()].into(), "a rollback is a change too");
}

#[test]
fn empty_discovery_result_is_dropped_when_query_changes() {
    let mut with_dns = document(&[]);
    with_dns.pools[0].source = dns_source("one");
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(with_dns.clone(), None));
    fleet.apply_command(discovery_result(&[], SourceStatus::Lost("no such name".into())));
    with_dns.pools[0].min_healthy = 1;
    fleet.apply_command(apply_document_command(with_dns.clone(), None));
    assert!(fleet.state.discovered("web").is_some(), "the same question");
    with_dns.pools[0].source = dns_source("two");
    fleet.apply_command(apply_document_command(with_dns, None));
    assert!(fleet.state.discovered("web").is_none());
}

#[test]
fn change_summary_names_object_with_old_and_new_value() {
    let old = document(&[3]);
    #[rustfmt::skip]
    let cases: [(Change, &[&str]); 13] = [
        (|_| {}, &[]),
        (|d| d.services[0].scheduler = Scheduler::Rr, &["services/web: scheduler wlc -> rr"]),
        (|d| d.services[0].persistence.timeout = Duration::from_secs(50), &["services/web: persistence 0s -> 50s"]),
        (|d| d.services.clear(), &["services/web: removed"]),
        (|d| d.services.push(Service::new("new", "web", 81, "web")), &["services/new: added"]),
        (|d| d.vips[0].preference = vec!["a".into()], &["vips/web: preference [] -> [a]"]),
        (|d| d.vips[0].addresses = vec![IpAddr::from([192, 0, 2, 101])],
            &["vips/web: address 192.0.2.100 removed; address 192.0.2.101 added"]),
        (|d| d.vips[0].vrrp.auth = Some(crate::model::Auth::Pass("secret".into())), &["vips/web: vrrp.auth added"]),
        (|d| d.pools[0].checks.clear(), &["pools/web: check tcp -> none"]),
        (|d| d.pools[0].checks[0].port = Some(81), &["pools/web: check.port none -> 81"]),
        (|d| d.pools[0].source = PoolSource::Listed(vec![RealServer { weight: 3, ..server(3) }]),
            &["pools/web: real server 10.0.0.3:80 weight 1 -> 3"]),
        (|d| d.pools[0].source = dns_source("_web._tcp.example."),
            &["pools/web: source 1 listed real servers -> dns srv _web._tcp.example. every 5s"]),
        (|d| { d.fleet.name = "green".into(); d.vips[0].vrrp.vrid = 52; d.pools[0].min_healthy = 1; },
            &["fleet: name blue -> green", "vips/web: vrrp.vrid 51 -> 52", "pools/web: min_healthy 0 -> 1"]),
    ];
    for (change, expected) in cases {
        let mut new = old.clone();
        change(&mut new);
        assert_eq!(changes(&old, &new), expected);
    }
}

#[test]
fn reordering_is_reported_as_change() {
    assert_eq!(
        changes(&document(&[3, 4]), &document(&[4, 3])),
        ["pools/web: real server order changed"]
    );
    let mut two = document(&[3]);
    two.services.push(Service::new("new", "web", 81, "web"));
    let mut swapped = two.clone();
    swapped.services.reverse();
    assert_eq!(changes(&two, &swapped), ["services: order changed"]);
}

#[test]
fn snapshot_restore_fails_on_invalid_members_but_not_on_reports_of_unknown_objects() {
    let mut fleet = Fixture::new();
    fleet.apply_command(apply_document_command(document(&[3]), None));
    fleet.apply_command(apply_document_command(document(&[3, 4]), None));
    fleet.apply_command(server_down_command(3));
    let good = fleet.state.parts();
    assert_eq!(State::from_parts(good.clone()).as_ref(), Ok(&fleet.state));

    #[rustfmt::skip]
    let cases: [(&str, Corruption); 4] = [
        ("an id that was not given",    |p| p.next_id = 2),
        ("id 0",                        |p| p.members[0].id = NodeId(0)),
        ("a name twice",                |p| p.members[1].name = "a".into()),
        ("a departed member",           |p| p.former_members.push(p.members[0].clone())),
    ];
    for (case, corrupt) in cases {
        let mut parts = good.clone();
        corrupt(&mut parts);
        assert!(State::from_parts(parts).is_err(), "{case}");
    }
    #[rustfmt::skip]
    let cases: [(&str, Corruption); 3] = [
        ("readiness of a stranger",     |p| p.readiness.push(Readiness { node: NodeId(7), digest: 0, fault: None, items: None })),
        ("health of a stranger",        |p| p.health.push(HealthChange { pool: "other".into(), ..p.health[0].clone() })),
        ("a source for a listed pool",  |p| p.discovered.push(Discovered {
                                            pool: "web".into(), status: SourceStatus::Synced, real_servers: vec![], unhealthy: [].into(),
                                            unlisted: [].into(), inherited: [].into(), awaiting_vip: BTreeSet::new() })),
    ];
    for (case, corrupt) in cases {
        let mut parts = good.clone();
        corrupt(&mut parts);
        assert_eq!(State::from_parts(parts).as_ref(), Ok(&fleet.state), "{case}");
    }
}

fn any_command() -> impl Strategy<Value = Command> {
    let name = || prop_oneof![Just("a"), Just("b"), Just("c")];
    let servers = || proptest::collection::vec(1u8..5, 0..3);
    let documents = (
        servers(),
        0u32..3,
        any::<bool>(),
        proptest::option::of(prop_oneof![Just("one"), Just("two")]),
    )
        .prop_map(|(servers, min_healthy, checked, source)| {
            let mut document = document(&servers);
            document.pools[0].min_healthy = min_healthy;
            if !checked {
                document.pools[0].checks.clear();
            }
            if let Some(name) = source {
                document.pools[0].source = dns_source(name);
            }
            document
        });
    prop_oneof![
        4 => (documents.clone(), proptest::option::of(0u64..6)).prop_map(|(d, expected)| apply_document_command(d, expected)),
        2 => (0u64..4, documents.clone(), documents).prop_map(|(base, d, next)| delta_command(base, &d, &next)),
        2 => (name(), 1u8..9).prop_map(|(name, last)| Command::Admit(candidate(name, last))),
        2 => name().prop_map(|name| Command::Remove { name: name.into(), vacates: true }),
        1 => (1u64..9, any::<u64>()).prop_map(|(node, digest)| {
            Command::Ready(Readiness { node: NodeId(node), digest, fault: None, items: None })
        }),
        2 => (1u8..5).prop_map(server_down_command),
        2 => servers().prop_map(|servers| discovery_result(&servers, SourceStatus::Synced)),
    ]
}

proptest! {
    #[test]
    fn apply_is_deterministic_and_revisions_only_rise(
        commands in proptest::collection::vec(any_command(), 0..60),
    ) {
        let mut state = State::init("blue", candidate("a", 1));
        let mut replica = state.clone();
        let mut highest_id = NodeId(1);
        for (index, command) in (1u64..).zip(commands) {
            let (revision, before) = (state.revision(), Arc::clone(state.document()));
            let outcome = state.apply(index, command.clone());
            prop_assert_eq!(&outcome, &replica.apply(index, command));
            prop_assert_eq!(&state, &replica);

            match outcome {
                Outcome::Applied { revision: next } => {
                    prop_assert_eq!(next, revision + 1);
                    let line = &state.get_revision(next).unwrap().summary.changes;
                    prop_assert!(!line.is_empty(), "a revision that says nothing");
                }
                Outcome::Admitted { id } => {
                    prop_assert!(id > highest_id);
                    highest_id = id;
                }
                Outcome::Unchanged { .. } | Outcome::Removed { .. } | Outcome::Noted | Outcome::Rejected(_) => {
                    prop_assert_eq!(&before, state.document());
                    prop_assert_eq!(revision, state.revision());
                }
            }
            prop_assert!(state.members().len() > 0);
            prop_assert_eq!(State::from_parts(state.parts()), Ok(state.clone()), "parts lose something");
        }
    }
}

#[test]
fn discovered_server_is_down_until_probed_and_survives_snapshot() {
    let mut fleet = Fixture::new();
    let mut with_dns = document(&[]);
    with_dns.pools[0].source = dns_source("web.example");
    with_dns.pools[0].new_servers = crate::model::NewServers::Down;
    fleet.apply_command(apply_document_command(with_dns, None));
    let discover = |last_octets: &[u8]| {
        Command::Discovered(Discovered {
            pool: "web".into(),
            status: SourceStatus::Synced,
            real_servers: last_octets.iter().map(|&last| server(last)).collect(),
            unhealthy: [].into(),
            unlisted: [].into(),
            inherited: [].into(),
            awaiting_vip: BTreeSet::new(),
        })
    };
    fleet.apply_command(discover(&[3]));
    assert!(fleet.is_down(3), "nobody has probed it");
    let up = HealthChange { pool: "web".into(), real_server: server(3).socket_addr(), fault: None };
    fleet.apply_command(Command::Health(vec![up]));
    fleet.apply_command(discover(&[3, 4]));
    assert_eq!((fleet.is_down(3), fleet.is_down(4)), (false, true));
    let restored = State::from_parts(fleet.state.parts()).unwrap();
    assert_eq!(restored, fleet.state);
}
