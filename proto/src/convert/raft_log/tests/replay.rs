//! Replays logs that mix every kind of entry. They use few pools, real servers and nodes, so that entries interact.

use lvsmesh_core::command::{Announcement, Export, LocalChange, Merge, Route, RouteReport};
use lvsmesh_core::fleet_id::FleetId;
use lvsmesh_core::model::TlsFiles;
use lvsmesh_core::model::WebhookFormat;
use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_core::model::{
    Check, CheckKind, Discovery, NewServers, Service, Sorry, Vip, Webhook, WebhookUrl,
};
use lvsmesh_core::state::FIRST_VERSION;
use proptest::collection::vec;
use proptest::sample::select;
use proptest::strategy::{BoxedStrategy, Union};
use proptest::test_runner::{Config, RngSeed, TestRunner};

use super::*;

const POOLS: [&str; 2] = ["a", "b"];

fn real_server_at(last_octet: u8) -> RealServer {
    RealServer::new([192, 0, 2, last_octet].into(), 80, 2)
}

/// Builds node N, which has the address of real server N.
fn sample_node(last_octet: u8) -> Candidate {
    let address = real_server_at(last_octet).socket_addr();
    let roles = [Role::Director, Role::RealServer].into();
    Candidate {
        name: format!("n{last_octet}"),
        roles,
        addresses: vec![address.ip()],
        grpc: address,
        lease: address,
    }
}

fn last_octet() -> impl Strategy<Value = u8> + Clone {
    1..4_u8
}

fn arb_servers() -> impl Strategy<Value = Vec<RealServer>> {
    proptest::sample::subsequence(
        vec![real_server_at(1), real_server_at(2), real_server_at(3)],
        0..=3,
    )
}

fn arb_pool(name: &'static str) -> impl Strategy<Value = Pool> {
    let mostly_true = || proptest::bool::weighted(0.8);
    let switches =
        (mostly_true(), mostly_true(), any::<[bool; 3]>(), proptest::bool::weighted(0.2));
    (arb_servers(), switches).prop_map(
        move |(
            servers,
            (has_check, has_slow_start, [dynamic, starts_down, has_quorum], uses_discovery),
        )| {
            let mut pool = Pool::new(name, servers);
            if uses_discovery {
                pool.source = PoolSource::Discovery(Discovery::Push);
            }
            let command = Some("probe".to_owned());
            pool.checks.extend(has_check.then(|| Check {
                command,
                dynamic,
                ..Check::new(CheckKind::Command)
            }));
            pool.slow_start = has_slow_start.then_some(Duration::from_secs(3600));
            pool.new_servers =
                if starts_down && has_check { NewServers::Down } else { NewServers::Up };
            pool.sorry = has_quorum.then_some(Sorry { pool: None, quorum: 3, hysteresis: 1 });
            pool
        },
    )
}

fn arb_document() -> impl Strategy<Value = Document> {
    let parts = (arb_pool(POOLS[0]), option::of(arb_pool(POOLS[1])), 0..3_u16, any::<bool>());
    parts.prop_map(|(first, second, services, webhook)| {
        let mut document = Document::default();
        document.fleet.name = "blue".into();
        let url = WebhookUrl::File("/etc/chat".into());
        let webhook = webhook.then_some(Webhook {
            url,
            token_file: None,
            verify: true,
            format: WebhookFormat::Json,
            tls: TlsFiles::default(),
        });
        document.fleet.notifications.webhooks.extend(webhook);
        document.vips.push(Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()]));
        document.pools = [first].into_iter().chain(second).collect();
        let service = |number| Service::new(&format!("s{number}"), "web", 80 + number, POOLS[0]);
        document.services = (0..services).map(service).collect();
        document
    })
}

fn arb_targets() -> impl Strategy<Value = Vec<Place>> {
    let place = (
        last_octet(),
        option::of(Just(80)),
        option::weighted(0.3, "s[01]"),
        option::weighted(0.3, "[ab]"),
    );
    vec(
        place.prop_map(|(last, port, service, pool)| Place {
            address: real_server_at(last).address,
            port,
            service,
            pool,
        }),
        1..3,
    )
}

fn arb_pool_member() -> impl Strategy<Value = (String, SocketAddr)> {
    (select(&POOLS[..]), last_octet())
        .prop_map(|(pool, last_octet)| (pool.to_owned(), real_server_at(last_octet).socket_addr()))
}

/// A command template that is resolved against the state in which it is proposed.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a test has few steps")]
enum Step {
    Plain(Command),
    Amend(Document),
    Try(Document),
    Trial(ConfirmationUpdate),
    Audited(AuditRecord, Box<Self>),
}

impl Step {
    fn into_command(self, state: &State) -> Command {
        match self {
            Self::Plain(command) => command,
            Self::Amend(document) => Command::Amend(
                change_awaiting_confirmation(state, &document, 0, String::new()).amend,
            ),
            Self::Try(document) => Command::ApplyPending(change_awaiting_confirmation(
                state,
                &document,
                1000,
                "s0".into(),
            )),
            Self::Trial(update) => Command::Confirmation { revision: state.revision(), update },
            Self::Audited(act, step) => {
                Command::Audited { record: act, command: Some(Box::new(step.into_command(state))) }
            }
        }
    }
}

fn real_server_commands() -> Vec<BoxedStrategy<Command>> {
    let fault = option::of(select(vec![
        Unhealthy::from("refused"),
        Unhealthy::FailedOnAgent("refused".into()),
    ]));
    let health = (arb_pool_member(), fault).prop_map(|((pool, real_server), fault)| HealthChange {
        pool,
        real_server,
        fault,
    });
    let author = || select(&["ada: ops", "local/n1", "local/n2"][..]).prop_map(str::to_owned);
    let drain = (author(), any::<bool>()).prop_map(|(author, for_reboot)| Drain {
        author,
        unix_ms: 1,
        message: "new: kernel".into(),
        for_reboot,
        closed: false,
    });
    let verdict = select(vec![
        Verdict::Up,
        Verdict::Up,
        Verdict::Down,
        Verdict::Weight(0),
        Verdict::Weight(5),
    ]);
    let arb_override = (verdict, option::of(0..3_u64)).prop_map(|(verdict, end_ms)| Override {
        verdict,
        author: "ada".into(),
        unix_ms: 1,
        message: String::new(),
        end_ms,
    });
    let whole_address = last_octet()
        .prop_map(|last_octet| vec![Place::all_ports(real_server_at(last_octet).address)]);
    vec![
        vec(health, 0..5).prop_map(Command::Health).boxed(),
        (0..9_u128).prop_map(|id| Command::SetFleetId(FleetId::for_upgraded_fleet(id))).boxed(),
        (0..3_u64, 1..9_u64, 0..60_u64, last_octet(), option::of(drain.clone()))
            .prop_map(|(journal, number, base, last_octet, drain)| {
                let command = Command::Drain {
                    places: vec![Place::all_ports(real_server_at(last_octet).address)],
                    drain,
                };
                Command::Merge(Merge {
                    journal,
                    changes: vec![LocalChange { number, base, unix_ms: 3, command }],
                })
            })
            .boxed(),
        (1..5_u8, option::of(drain.clone()))
            .prop_map(|(id, drain)| Command::DrainDirector { name: sample_node(id).name, drain })
            .boxed(),
        (1..5_u64, select(&Announcement::ALL[..]), select(&Export::ALL[..]))
            .prop_map(|(id, announcement, export)| {
                let report = RouteReport {
                    group: "routed".into(),
                    route: Route { announcement, export },
                    reason: "why".into(),
                };
                Command::Routes { node: NodeId(id), reports: vec![report] }
            })
            .boxed(),
        (arb_targets(), option::of(drain))
            .prop_map(|(places, drain)| Command::Drain { places, drain })
            .boxed(),
        arb_targets().prop_map(|places| Command::Rebooted { places }).boxed(),
        (arb_targets(), author())
            .prop_map(|(places, author)| Command::Undrain { places, author })
            .boxed(),
        (vec((1..8_u64).prop_map(NodeId), 0..3), option::of("n[12]"))
            .prop_map(|(nodes, successor)| Command::Forget { nodes, successor })
            .boxed(),
        last_octet()
            .prop_map(|last_octet| {
                Command::Admit(Candidate {
                    roles: [Role::RealServer].into(),
                    ..sample_node(last_octet)
                })
            })
            .boxed(),
        (whole_address, option::weighted(0.8, arb_override))
            .prop_map(|(places, arb_override)| Command::Override { places, value: arb_override })
            .boxed(),
        (0..3_u64).prop_map(|unix_ms| Command::EndOverrides { unix_ms }).boxed(),
        (arb_pool_member(), 0..12_u8)
            .prop_map(|((pool, real_server), tenths)| {
                Command::SlowStart(vec![SlowStartStep { pool, real_server, tenths }])
            })
            .boxed(),
        (arb_pool_member(), option::weighted(0.8, Just("refused".into())))
            .prop_map(|((pool, real_server), fault)| {
                Command::Suspect(vec![HealthChange { pool, real_server, fault }])
            })
            .boxed(),
        (arb_pool_member(), option::of(0..4_u32))
            .prop_map(|((pool, real_server), weight)| {
                Command::DynamicWeights(vec![DynamicWeight { pool, real_server, weight }])
            })
            .boxed(),
        (arb_pool_member(), arb_source_status(), arb_servers())
            .prop_map(|((pool, _), status, real_servers)| {
                Command::Discovered(Discovered {
                    pool,
                    status,
                    awaiting_vip: real_servers
                        .iter()
                        .skip(2)
                        .map(RealServer::socket_addr)
                        .collect(),
                    real_servers,
                    unhealthy: [].into(),
                    unlisted: [].into(),
                    inherited: [].into(),
                })
            })
            .boxed(),
        (1..5_u64, vec(last_octet(), 0..3))
            .prop_map(|(id, hosts)| {
                let addresses = hosts.into_iter().map(|it| real_server_at(it).address).collect();
                Command::Addresses { node: NodeId(id), addresses }
            })
            .boxed(),
        last_octet().prop_map(|last_octet| Command::Admit(sample_node(last_octet))).boxed(),
        (last_octet(), proptest::bool::weighted(0.8))
            .prop_map(|(last_octet, vacates)| Command::Remove {
                name: sample_node(last_octet).name,
                vacates,
            })
            .boxed(),
    ]
}

fn fleet_commands() -> Vec<BoxedStrategy<Command>> {
    let id = || (1..8_u64).prop_map(NodeId);
    let ready = || {
        (
            id(),
            option::of(arb_text()),
            option::of(proptest::collection::btree_map(0..3_u64, option::of(arb_text()), 0..3)),
        )
            .prop_map(|(node, fault, items)| Readiness { node, digest: 1, fault, items })
    };
    let delivery_progress = || (Just("/etc/chat".to_owned()), 0..9_u64);
    let facts = prop_oneof![
        arb_fact(),
        id().prop_map(|node| Fact::Holds { node, why: String::new() }),
        id().prop_map(Fact::Silent),
        id().prop_map(|node| Fact::Differs { node, what: String::new() }),
        id().prop_map(|node| Fact::Repaired { node, run: 1, count: 2, last: String::new() }),
        id().prop_map(|node| Fact::Ends { node, end_ms: 3, what: String::new() }),
        delivery_progress().prop_map(|(target, upto)| Fact::Sending { target, upto }),
        delivery_progress().prop_map(|(target, upto)| Fact::Sent { target, upto }),
    ];
    let ca = |pin| Authority { pin: [pin; 20], certificate: "pem".into() };
    let rotation_steps = vec![
        RotationStep::Begin { current: ca(1), next: ca(2), author: "ada".into(), unix_ms: 1 },
        RotationStep::Without([NodeId(2)].into()),
        RotationStep::Sign([2; 20]),
        RotationStep::Finish([2; 20]),
    ];
    let key_steps = vec![
        KeyStep::Offer(KeyName { id: 2, digest: [2; 32] }),
        KeyStep::Use(2),
        KeyStep::Retire(2),
    ];
    let unrestricted = |token| Token {
        id: "t".into(),
        roles: sample_node(1).roles,
        end_ms: 9,
        names: String::new(),
        from: None,
        ..token
    };
    let enrol = |last_octet| Enrol {
        token: "t".into(),
        candidate: sample_node(last_octet),
        key: [last_octet; 32],
        from: None,
        unix_ms: 0,
    };
    let apply = |document| Apply {
        document,
        expected_revision: None,
        author: "ada".into(),
        message: String::new(),
        unix_ms: 1,
    };
    vec![
        arb_document().prop_map(move |document| Command::Apply(apply(document))).boxed(),
        ready().prop_map(Command::Ready).boxed(),
        vec(ready(), 0..3).prop_map(Command::Reports).boxed(),
        vec(facts, 0..3).prop_map(Command::Observed).boxed(),
        select(rotation_steps).prop_map(Command::Authority).boxed(),
        select(key_steps).prop_map(Command::LeaseKey).boxed(),
        arb_token()
            .prop_map(move |token| Command::CreateToken { token: unrestricted(token), unix_ms: 0 })
            .boxed(),
        Just(Command::RevokeToken { id: "t".into() }).boxed(),
        last_octet().prop_map(move |last_octet| Command::Enrol(enrol(last_octet))).boxed(),
        arb_operator()
            .prop_map(|it| Command::AddOperator {
                operator: Operator { name: "ada".into(), ..it },
                unix_ms: 0,
            })
            .boxed(),
        Just(Command::RevokeOperator { which: "ada".into() }).boxed(),
        Just(Command::Finalize { level: LEVEL }).boxed(),
        (1..6_u64)
            .prop_map(|revision| {
                let (pool, real_server) = ("web".into(), ([10, 0, 0, 1], 80).into());
                Command::EndRemovals(vec![lvsmesh_core::command::RemovalId {
                    pool,
                    real_server,
                    revision,
                }])
            })
            .boxed(),
        (1..6_u64, any::<bool>())
            .prop_map(|(id, is_down)| Command::SetDown { node: NodeId(id), is_down })
            .boxed(),
        (0..3_usize, 1..20_u64)
            .prop_map(|(kind, since)| {
                use lvsmesh_core::command::AdaptiveStep::{Barrier, Commit, Confirm};
                Command::Adapt([Commit, Barrier { since }, Confirm { since }][kind])
            })
            .boxed(),
    ]
}

fn arb_step() -> impl Strategy<Value = Step> {
    let step = prop_oneof![
        20 => Union::new(real_server_commands()).prop_map(Step::Plain),
        8 => Union::new(fleet_commands()).prop_map(Step::Plain),
        2 => arb_document().prop_map(Step::Amend),
        1 => arb_document().prop_map(Step::Try),
        1 => arb_confirmation_update().prop_map(Step::Trial),
    ];
    (option::weighted(0.2, arb_audit_record()), step).prop_map(|(act, step)| match act {
        Some(act) => Step::Audited(act, Box::new(step)),
        None => step,
    })
}

/// Numbers each kind of command. A new kind fails to compile until it is listed here, and fails the test until it is
/// generated.
const fn command_kind_index(command: &Command) -> usize {
    match command {
        Command::Apply(_) => 0,
        Command::Amend(_) => 1,
        Command::Admit(_) => 2,
        Command::Remove { .. } => 3,
        Command::Enrol(_) => 4,
        Command::CreateToken { .. } => 5,
        Command::RevokeToken { .. } => 6,
        Command::Ready(_) => 7,
        Command::Reports(_) => 8,
        Command::Health(_) => 9,
        Command::SlowStart(_) => 10,
        Command::DynamicWeights(_) => 11,
        Command::Discovered(_) => 12,
        Command::Drain { .. } => 13,
        Command::Rebooted { .. } => 14,
        Command::Override { .. } => 15,
        Command::EndOverrides { .. } => 16,
        Command::Authority(_) => 17,
        Command::LeaseKey(_) => 18,
        Command::AddOperator { .. } => 19,
        Command::RevokeOperator { .. } => 20,
        Command::ApplyPending(_) => 21,
        Command::Confirmation { .. } => 22,
        Command::Observed(_) => 23,
        Command::Audited { .. } => 24,
        Command::Routes { .. } => 25,
        Command::DrainDirector { .. } => 26,
        Command::SetFleetId(_) => 27,
        Command::Merge(_) => 28,
        Command::Suspect(_) => 29,
        Command::Addresses { .. } => 30,
        Command::Adapt(_) => 31,
        Command::SetDown { .. } => 32,
        Command::EndRemovals(_) => 33,
        Command::Undrain { .. } => 34,
        Command::Forget { .. } => 35,
        Command::Finalize { .. } => COMMAND_KINDS - 1,
    }
}

const COMMAND_KINDS: usize = 37;

fn three_node_fleet(version: u32) -> State {
    let mut state = State::init("blue", sample_node(1));
    state.apply(1, Command::Admit(sample_node(2)));
    state.apply(2, Command::Admit(sample_node(3)));
    State::from_parts(Parts { version, ..state.parts() }).unwrap()
}

#[test]
fn snapshot_round_trips_after_every_entry_of_mixed_log() {
    let seen_kinds = std::cell::RefCell::new(BTreeSet::new());
    let mut config = Config { failure_persistence: None, ..Config::default() };
    if config.rng_seed == RngSeed::Random {
        config.rng_seed = RngSeed::Fixed(28);
    }
    let logs = (FIRST_VERSION..=LEVEL, arb_document(), vec(arb_step(), 40..80));
    let result = TestRunner::new(config).run(&logs, |(version, first, steps)| {
        let mut state = three_node_fleet(version);
        for step in [Step::Amend(first)].into_iter().chain(steps) {
            let command = step.into_command(&state);
            seen_kinds.borrow_mut().insert(command_kind_index(&command));
            let entry = decode_entry(&encode_entry(&command, "", 1, 1)).unwrap();
            prop_assert_eq!(&entry.command, &command);
            state.apply_at(state.applied() + 1, 7, command);
            prop_assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state.clone()));
        }
        Ok(())
    });
    result.unwrap();
    assert_eq!(seen_kinds.into_inner(), (0..COMMAND_KINDS).collect());
}

/// Builds a state in which an unhealthy real server is forced up and begins a slow start, and its node is then removed.
fn state_with_node_removed_during_slow_start() -> State {
    let mut pool = Pool::new("a", vec![real_server_at(3)]);
    pool.checks.push(Check::new(CheckKind::Tcp));
    pool.slow_start = Some(Duration::from_secs(3600));
    let mut document = Document { pools: vec![pool], ..Document::default() };
    document.fleet.name = "blue".into();
    let (pool, real_server) = ("a".to_owned(), real_server_at(3).socket_addr());
    let (author, message) = (String::new(), String::new());
    let up = Override { verdict: Verdict::Up, author, unix_ms: 0, message, end_ms: None };
    let mut state = three_node_fleet(3);
    for command in [
        Step::Amend(document).into_command(&state),
        Command::Health(vec![HealthChange { pool, real_server, fault: Some("refused".into()) }]),
        Command::Override {
            places: vec![Place::all_ports(real_server_at(3).address)],
            value: Some(up),
        },
    ] {
        state.apply(state.applied() + 1, command);
    }
    assert_eq!(state.slow_starts().count(), 1);
    state.apply(state.applied() + 1, Command::Remove { name: sample_node(3).name, vacates: true });
    state
}

#[test]
fn stale_slow_start_in_previous_release_snapshot_is_dropped() {
    let state = state_with_node_removed_during_slow_start();
    let mut snapshot = internal::Snapshot::decode(&*encode_snapshot(&state)).unwrap();
    let share =
        SlowStartStep { pool: "a".into(), real_server: real_server_at(3).socket_addr(), tenths: 1 };
    snapshot.slow_starts = vec![(&share).into()];
    assert_eq!(decode_snapshot(&snapshot.encode_to_vec()), Ok(state));
}

#[test]
fn state_hash_differs_only_for_changed_part_and_not_for_event_text() {
    let state = state_with_node_removed_during_slow_start();
    let differing_parts = |change: fn(&mut internal::Snapshot)| {
        let mut snapshot = internal::Snapshot::decode(&*encode_snapshot(&state)).unwrap();
        change(&mut snapshot);
        let other = hash_state(&decode_snapshot(&snapshot.encode_to_vec()).unwrap());
        let parts = hash_state(&state).into_iter().zip(other);
        parts
            .filter(|(original, other)| original != other)
            .map(|((name, _), _)| name)
            .collect::<Vec<_>>()
    };
    assert_eq!(differing_parts(|it| it.removed_addresses.clear()), ["removed real servers"]);
    assert_eq!(differing_parts(|it| it.health.clear()), ["health"]);
    assert_eq!(differing_parts(|it| it.events[0].reason = "in other words".into()), [""; 0]);
}

#[test]
fn fault_and_event_text_of_feature_level_3_decodes_to_typed_fields() {
    let decode_fault = |fault: &str| {
        let (real_server, fault) = ("192.0.2.3:80".to_owned(), Some(fault.to_owned()));
        let wire = internal::HealthChange { real_server, fault, ..Default::default() };
        let change = HealthChange::try_from(wire.clone()).unwrap();
        assert_eq!(internal::HealthChange::from(&change), wire, "written as level 3 wrote it");
        change.fault.unwrap()
    };
    assert_eq!(decode_fault("no check has passed yet"), Unhealthy::Unprobed);
    assert_matches!(decode_fault("http: its agent: refused"), Unhealthy::FailedOnAgent(_));
    assert_matches!(decode_fault("refused (4 probes in a row)"), Unhealthy::Failed(_));

    let mut snapshot = internal::Snapshot::decode(&*encode_snapshot(&three_node_fleet(3))).unwrap();
    let (kind, reason) = ("drained".into(), "drained by operator/ada: kernel: 6.1".into());
    snapshot.events = vec![crate::v1::Event { number: 1, kind, reason, ..Default::default() }];
    snapshot.reported = Some(internal::ReportedState { last: 1, ..Default::default() });
    let state = decode_snapshot(&snapshot.encode_to_vec()).unwrap();
    let event = state.events().all().next().unwrap();
    assert_eq!((&*event.author, &*event.message), ("operator/ada", "kernel: 6.1"));
}
