mod history_size;
mod recorded_logs;
mod replay;

use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::command::{
    Amend, Apply, AuditRecord, Candidate, Command, ConfirmationUpdate, Discovered, Drain,
    DynamicWeight, Enrol, HealthChange, Outcome, Override, Place, Readiness, SlowStartStep,
    SourceStatus, UnconfirmedChange, Verdict,
};
use lvsmesh_core::events::Fact;
use lvsmesh_core::health::Unhealthy;
use lvsmesh_core::model::{Document, DocumentDelta, NodeId, Pool, PoolSource, RealServer, Role};
use lvsmesh_core::pki::ca_rotation::{Authority, RotationStep};
use lvsmesh_core::pki::join_tokens::Token;
use lvsmesh_core::pki::lease_keys::{KeyName, KeyStep};
use lvsmesh_core::pki::operators::{Operator, OperatorRole};
use lvsmesh_core::state::{Inconsistent, Parts, State};
use lvsmesh_core::version::{LEVEL, OLDEST};
use proptest::option;
use proptest::prelude::*;
use prost::Message as _;

use super::*;
use crate::convert::arbitrary;
use crate::internal::v1 as internal;

fn arb_text() -> impl Strategy<Value = String> {
    ".{0,12}"
}

fn arb_socket_addr() -> impl Strategy<Value = SocketAddr> {
    (any::<IpAddr>(), any::<u16>()).prop_map(SocketAddr::from)
}

fn arb_real_server() -> impl Strategy<Value = RealServer> {
    (any::<IpAddr>(), any::<u16>(), any::<u32>())
        .prop_map(|(address, port, weight)| RealServer::new(address, port, weight))
}

fn arb_candidate() -> impl Strategy<Value = Candidate> {
    let roles = prop_oneof![
        Just(vec![Role::Director]),
        Just(vec![Role::RealServer]),
        Just(vec![Role::Director, Role::RealServer]),
    ];
    let addresses = proptest::collection::vec(any::<IpAddr>(), 1..3);
    ("[a-c]", roles, addresses, arb_socket_addr(), arb_socket_addr()).prop_map(
        |(name, roles, addresses, grpc, lease)| Candidate {
            name,
            roles: roles.into_iter().collect(),
            addresses,
            grpc,
            lease,
        },
    )
}

fn arb_token() -> impl Strategy<Value = Token> {
    let from = option::of((any::<std::net::Ipv4Addr>(), 0..=32_u8));
    (arb_candidate(), any::<[u8; 32]>(), any::<u32>(), any::<u64>(), arb_text(), from).prop_map(
        |(candidate, hash, uses, end_ms, names, from)| Token {
            id: candidate.name,
            hash,
            roles: candidate.roles,
            uses,
            is_shared: uses % 2 == 1,
            end_ms,
            names,
            from: from.and_then(|(address, length)| format!("{address}/{length}").parse().ok()),
            author: "local/lvs-1".into(),
            is_ephemeral: false,
        },
    )
}

fn arb_authority() -> impl Strategy<Value = Authority> {
    (any::<[u8; 20]>(), arb_text()).prop_map(|(pin, certificate)| Authority { pin, certificate })
}

fn arb_rotation_step() -> impl Strategy<Value = RotationStep> {
    prop_oneof![
        (arb_authority(), arb_authority(), arb_text(), any::<u64>()).prop_map(
            |(current, next, author, unix_ms)| RotationStep::Begin {
                current,
                next,
                author,
                unix_ms
            }
        ),
        proptest::collection::btree_set(any::<u64>().prop_map(NodeId), 0..3)
            .prop_map(RotationStep::Without),
        any::<[u8; 20]>().prop_map(RotationStep::Sign),
        any::<[u8; 20]>().prop_map(RotationStep::Finish),
    ]
}

fn arb_key_step() -> impl Strategy<Value = KeyStep> {
    prop_oneof![
        (any::<u32>(), any::<[u8; 32]>())
            .prop_map(|(id, digest)| KeyStep::Offer(KeyName { id, digest })),
        any::<u32>().prop_map(KeyStep::Use),
        any::<u32>().prop_map(KeyStep::Retire),
    ]
}

fn arb_source_status() -> impl Strategy<Value = SourceStatus> {
    prop_oneof![
        Just(SourceStatus::Synced),
        arb_text().prop_map(SourceStatus::Stale),
        arb_text().prop_map(SourceStatus::Lost),
    ]
}

fn arb_operator() -> impl Strategy<Value = Operator> {
    (arb_text(), 0..4_usize, any::<[u8; 32]>(), any::<u64>(), arb_text(), any::<bool>()).prop_map(
        |(name, role, key, end_ms, author, outgoing)| {
            let role = OperatorRole::ALL[role];
            Operator {
                name,
                role,
                key,
                end_ms,
                author,
                outgoing,
                ahead_by: None,
                start_ms: None,
                pools: None,
            }
        },
    )
}

fn arb_audit_record() -> impl Strategy<Value = AuditRecord> {
    (arb_text(), arb_text(), any::<u64>(), arb_text()).prop_map(|(author, from, unix_ms, what)| {
        AuditRecord { request: from.clone(), author, from, unix_ms, what }
    })
}

fn arb_fact() -> impl Strategy<Value = Fact> {
    let node = || any::<u64>().prop_map(NodeId);
    prop_oneof![
        (node(), arb_text()).prop_map(|(node, why)| Fact::Holds { node, why }),
        arb_text().prop_map(|why| Fact::Yields { why }),
        arb_text().prop_map(|why| Fact::Unheld { why }),
        node().prop_map(Fact::Silent),
        node().prop_map(Fact::Answers),
        (node(), arb_text()).prop_map(|(node, what)| Fact::Differs { node, what }),
        node().prop_map(Fact::Agrees),
        (node(), any::<u64>(), any::<u64>(), arb_text())
            .prop_map(|(node, run, count, last)| Fact::Repaired { node, run, count, last }),
        (node(), any::<u64>(), arb_text()).prop_map(|(node, end_ms, what)| Fact::Ends {
            node,
            end_ms,
            what
        }),
        (arb_text(), any::<u64>()).prop_map(|(target, upto)| Fact::Sending { target, upto }),
        (arb_text(), any::<u64>()).prop_map(|(target, upto)| Fact::Sent { target, upto }),
        any::<[u64; 2]>().prop_map(|[since_ms, span_ms]| Fact::Regained { since_ms, span_ms }),
    ]
}

fn arb_confirmation_update() -> impl Strategy<Value = ConfirmationUpdate> {
    prop_oneof![
        any::<u64>().prop_map(ConfirmationUpdate::Left),
        arb_text().prop_map(|author| ConfirmationUpdate::Confirmed { author }),
        (arb_text(), arb_text(), any::<u64>()).prop_map(|(author, why, unix_ms)| {
            ConfirmationUpdate::TakenBack {
                author,
                why,
                unix_ms,
                drain: lvsmesh_core::command::RemovalDrain::Default,
            }
        }),
    ]
}

fn change_awaiting_confirmation(
    state: &State,
    document: &Document,
    within_ms: u64,
    healthy_service: String,
) -> UnconfirmedChange {
    let (base, amendment) = (state.revision(), DocumentDelta::between(state.document(), document));
    let (author, message) = ("operator/ann".into(), "why".into());
    UnconfirmedChange {
        amend: Amend {
            base,
            amendment,
            cleared: Vec::new(),
            drain: lvsmesh_core::command::RemovalDrain::DefaultAndPersistent,
            author,
            message,
            unix_ms: 7,
        },
        within_ms,
        healthy_before: vec![healthy_service],
    }
}

fn arb_command() -> impl Strategy<Value = Command> {
    let fault = prop_oneof![
        Just(Unhealthy::Unprobed),
        "(its agent)?.{0,9}".prop_map(Unhealthy::Failed),
        "(its agent)?.{0,9}".prop_map(Unhealthy::FailedOnAgent),
    ];
    let change = (arb_text(), arb_socket_addr(), option::of(fault))
        .prop_map(|(pool, real_server, fault)| HealthChange { pool, real_server, fault });
    let apply =
        (arbitrary::document(), option::of(any::<u64>()), arb_text(), arb_text(), any::<u64>());
    let servers = || proptest::collection::vec(arb_real_server(), 0..4);
    let amend =
        (arbitrary::document(), arbitrary::document(), any::<u64>(), arb_text(), any::<u64>());
    let place = (any::<IpAddr>(), option::of(any::<u16>()), option::of("[a-z0-9-]{1,9}"))
        .prop_map(|(address, port, service)| Place { address, port, service, pool: None });
    let drain = (arb_text(), any::<u64>(), arb_text(), any::<[bool; 2]>()).prop_map(
        |(author, unix_ms, message, [for_reboot, closed])| Drain {
            author,
            unix_ms,
            message,
            for_reboot,
            closed,
        },
    );
    let arb_override =
        (option::of(any::<u32>()), any::<bool>(), arb_text(), option::of(any::<u64>())).prop_map(
            |(weight, up, author, end_ms)| {
                let health = if up { Verdict::Up } else { Verdict::Down };
                let verdict = weight.map_or(health, Verdict::Weight);
                Override { verdict, message: author.clone(), author, unix_ms: 7, end_ms }
            },
        );
    prop_oneof![
        proptest::collection::vec(place.clone(), 0..3)
            .prop_map(|places| Command::Rebooted { places }),
        (proptest::collection::vec(place.clone(), 0..3), option::of(arb_override))
            .prop_map(|(places, arb_override)| Command::Override { places, value: arb_override }),
        any::<u64>().prop_map(|unix_ms| Command::EndOverrides { unix_ms }),
        (any::<u64>(), arb_confirmation_update())
            .prop_map(|(revision, update)| Command::Confirmation { revision, update }),
        (arbitrary::document(), arb_text(), any::<u64>()).prop_map(
            |(document, healthy_service, within_ms)| {
                Command::ApplyPending(change_awaiting_confirmation(
                    &State::default(),
                    &document,
                    within_ms,
                    healthy_service,
                ))
            }
        ),
        arb_rotation_step().prop_map(Command::Authority),
        arb_key_step().prop_map(Command::LeaseKey),
        proptest::collection::vec(arb_fact(), 0..4).prop_map(Command::Observed),
        (proptest::collection::vec(place, 0..3), option::of(drain))
            .prop_map(|(places, drain)| Command::Drain { places, drain }),
        amend.prop_map(|(before, after, base, author, unix_ms)| {
            let (amendment, message) = (DocumentDelta::between(&before, &after), "why".to_owned());
            Command::Amend(Amend {
                base,
                amendment,
                cleared: Vec::new(),
                drain: lvsmesh_core::command::RemovalDrain::Default,
                author,
                message,
                unix_ms,
            })
        }),
        apply.prop_map(|(document, expected_revision, author, message, unix_ms)| {
            Command::Apply(Apply { document, expected_revision, author, message, unix_ms })
        }),
        arb_candidate().prop_map(Command::Admit),
        (arb_candidate(), any::<[u8; 32]>(), option::of(any::<IpAddr>()), any::<u64>()).prop_map(
            |(candidate, key, from, unix_ms)| {
                Command::Enrol(Enrol { token: "abcd".into(), candidate, key, from, unix_ms })
            }
        ),
        (arb_token(), any::<u64>())
            .prop_map(|(token, unix_ms)| Command::CreateToken { token, unix_ms }),
        arb_text().prop_map(|id| Command::RevokeToken { id }),
        (arb_operator(), any::<u64>())
            .prop_map(|(operator, unix_ms)| Command::AddOperator { operator, unix_ms }),
        arb_text().prop_map(|which| Command::RevokeOperator { which }),
        (arb_audit_record(), option::of(arb_text())).prop_map(|(act, name)| Command::Audited {
            record: act,
            command: name.map(|name| Box::new(Command::Remove { name, vacates: true })),
        }),
        arb_text().prop_map(|name| Command::Remove { name, vacates: true }),
        (any::<u64>(), any::<u64>(), option::of(arb_text())).prop_map(|(node, digest, fault)| {
            Command::Ready(Readiness { node: NodeId(node), digest, fault, items: None })
        }),
        proptest::collection::vec(change, 0..4).prop_map(Command::Health),
        (arb_text(), arb_socket_addr(), any::<Option<u32>>()).prop_map(
            |(pool, real_server, weight)| {
                Command::DynamicWeights(vec![DynamicWeight { pool, real_server, weight }])
            }
        ),
        (arb_text(), arb_socket_addr(), any::<u8>()).prop_map(|(pool, real_server, tenths)| {
            Command::SlowStart(vec![SlowStartStep { pool, real_server, tenths }])
        }),
        proptest::collection::vec(any::<u64>(), 0..4).prop_map(|nodes| {
            let report =
                |node| Readiness { node: NodeId(node), digest: node, fault: None, items: None };
            Command::Reports(nodes.into_iter().map(report).collect())
        }),
        (arb_text(), arb_source_status(), servers()).prop_map(|(pool, status, real_servers)| {
            Command::Discovered(Discovered {
                pool,
                status,
                real_servers,
                unhealthy: [].into(),
                unlisted: [].into(),
                inherited: [].into(),
                awaiting_vip: [].into(),
            })
        }),
    ]
}

/// Generates a state by applying commands, including observations for every object in its document.
fn arb_state() -> impl Strategy<Value = State> {
    let documents = proptest::collection::vec(arbitrary::document(), 0..4);
    let candidates = proptest::collection::vec(arb_candidate(), 1..4);
    let observed =
        (arb_text(), proptest::collection::vec(arb_real_server(), 1..3), arb_source_status());
    let facts = proptest::collection::vec(arb_fact(), 0..4);
    (documents, candidates, observed, facts).prop_map(|(documents, candidates, observed, facts)| {
        let mut candidates = candidates.into_iter();
        let mut state = State::init("blue", candidates.next().unwrap());
        let mut index = 0;
        let mut apply = |state: &mut State, command| {
            index += 1;
            state.apply(index, command)
        };
        let token = Token {
            id: "abcd".into(),
            hash: [7; 32],
            roles: [Role::Director].into(),
            uses: 1,
            is_shared: false,
            end_ms: 1,
            names: String::new(),
            from: None,
            author: String::new(),
            is_ephemeral: false,
        };
        apply(&mut state, Command::CreateToken { token, unix_ms: 0 });
        let operator = Operator {
            name: "ada".into(),
            role: OperatorRole::Editor,
            key: [5; 32],
            end_ms: 9,
            author: "local/a".into(),
            outgoing: false,
            ahead_by: None,
            start_ms: None,
            pools: None,
        };
        apply(&mut state, Command::AddOperator { operator, unix_ms: 0 });
        for candidate in candidates {
            let enrol = Enrol {
                token: "abcd".into(),
                candidate: candidate.clone(),
                key: [3; 32],
                from: None,
                unix_ms: 0,
            };
            if matches!(apply(&mut state, Command::Enrol(enrol)), Outcome::Rejected(_)) {
                apply(&mut state, Command::Admit(candidate));
            }
        }
        for (unix_ms, mut document) in (0..).zip(documents) {
            document.fleet.name = "blue".into();
            let (author, message) = ("operator/ann".into(), "why".into());
            let unconfirmed_document = document.clone();
            let command = if unix_ms == 1 {
                let (base, amendment) =
                    (state.revision(), DocumentDelta::between(state.document(), &document));
                let (act_author, from) = ("local/a".into(), "192.0.2.7".into());
                let act = AuditRecord {
                    author: act_author,
                    from,
                    unix_ms: 7,
                    what: "failover".into(),
                    request: "x".into(),
                };
                apply(&mut state, Command::Audited { record: act.clone(), command: None });
                let amend = Amend {
                    base,
                    amendment,
                    cleared: Vec::new(),
                    drain: lvsmesh_core::command::RemovalDrain::Default,
                    author,
                    message,
                    unix_ms,
                };
                // Use a new request ID, because the same ID would be deduplicated.
                let act = AuditRecord { request: "y".into(), ..act };
                Command::Audited { record: act, command: Some(Box::new(Command::Amend(amend))) }
            } else {
                let expected_revision = None;
                Command::Apply(Apply { document, expected_revision, author, message, unix_ms })
            };
            let command = match unix_ms {
                2 => Command::ApplyPending(change_awaiting_confirmation(
                    &state,
                    &unconfirmed_document,
                    300_000,
                    "web".into(),
                )),
                _ => command,
            };
            let outcome = apply(&mut state, command);
            let changed = matches!(outcome, Outcome::Applied { .. } | Outcome::Unchanged { .. });
            assert!(changed, "{outcome:?}");
        }
        let (fault, discovered_servers, status) = observed;
        let (author, message) = (fault.clone(), fault.clone());
        let drain = Drain { author, unix_ms: 7, message, for_reboot: true, closed: false };
        let places = discovered_servers.iter().zip([None, Some(80)]);
        let places = places
            .map(|(real, port)| Place { port, service: None, ..Place::all_ports(real.address) })
            .collect();
        apply(&mut state, Command::Drain { places, drain: Some(drain) });
        let places = discovered_servers.iter().map(|real| Place::all_ports(real.address)).collect();
        let verdict = Verdict::Weight(7);
        let (author, message) = (fault.clone(), fault.clone());
        let weight_override = Override { verdict, author, unix_ms: 7, message, end_ms: Some(9) };
        apply(&mut state, Command::Override { places, value: Some(weight_override) });
        let ca_with_pin = |number| Authority { pin: [number; 20], certificate: fault.clone() };
        let (current, next, author) = (ca_with_pin(1), ca_with_pin(2), fault.clone());
        let key = KeyName { id: 2, digest: [2; 32] };
        let rotation_steps = [
            RotationStep::Begin { current, next, author, unix_ms: 7 },
            RotationStep::Sign([2; 20]),
        ];
        let key_steps =
            [KeyStep::Offer(key), KeyStep::Use(2), KeyStep::Retire(2), KeyStep::Offer(key)];
        for rotation_step in rotation_steps.into_iter().take(discovered_servers.len()) {
            apply(&mut state, Command::Authority(rotation_step));
        }
        for step in key_steps.into_iter().take(discovered_servers.len() * 2) {
            apply(&mut state, Command::LeaseKey(step));
        }
        let members: Vec<_> = state.members().map(|member| member.id).collect();
        for node in members {
            let ready = Readiness { node, digest: node.0, fault: Some(fault.clone()), items: None };
            apply(&mut state, Command::Ready(ready));
        }
        let all_facts = facts.into_iter().chain([
            Fact::Holds { node: NodeId(1), why: String::new() },
            Fact::Silent(NodeId(1)),
            Fact::Repaired { node: NodeId(1), run: 7, count: 2, last: fault.clone() },
            Fact::Ends { node: NodeId(1), end_ms: 9, what: fault.clone() },
            Fact::Differs { node: NodeId(1), what: fault.clone() },
        ]);
        apply(&mut state, Command::Observed(all_facts.collect()));
        for pool in state.document().pools.clone() {
            let listed = match pool.source {
                PoolSource::Listed(listed) => listed,
                PoolSource::Discovery(_) => discovered_servers.clone(),
            };
            let discovered = Discovered {
                pool: pool.name.clone(),
                status: status.clone(),
                real_servers: discovered_servers.clone(),
                unhealthy: [].into(),
                unlisted: [].into(),
                inherited: [].into(),
                awaiting_vip: [].into(),
            };
            apply(&mut state, Command::Discovered(discovered));
            let down = listed.iter().map(|server| HealthChange {
                pool: pool.name.clone(),
                real_server: server.socket_addr(),
                fault: Some(fault.clone().into()),
            });
            let down: Vec<HealthChange> = down.collect();
            // One real server recovers, which begins a slow start if its pool has one configured.
            let up = down.first().map(|it| HealthChange { fault: None, ..it.clone() });
            apply(&mut state, Command::Health(down));
            apply(&mut state, Command::Health(up.into_iter().collect()));
        }
        state
    })
}

proptest! {
    #[test]
    fn log_entry_round_trips(
        command in arb_command(), traceparent in arb_text(), proposer: u64, request: u64, unix_ms: u64,
    ) {
        let bytes = encode_entry_at(unix_ms, &command, &traceparent, proposer, request);
        let entry = Entry { command, traceparent, proposer, request, unix_ms };
        prop_assert_eq!(decode_entry(&bytes), Ok(entry));
    }

    #[test]
    fn snapshot_round_trips(state in arb_state()) {
        prop_assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state));
    }

    #[test]
    fn decoders_do_not_panic_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        // Anything that decodes must also round-trip.
        if let Ok(entry) = decode_entry(&bytes) {
            let Entry { command, traceparent, proposer, request, unix_ms } = &entry;
            let reencoded = encode_entry_at(*unix_ms, command, traceparent, *proposer, *request);
            prop_assert_eq!(decode_entry(&reencoded), Ok(entry));
        }
        if let Ok(state) = decode_snapshot(&bytes) {
            prop_assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state));
        }
    }
}

#[test]
fn entry_without_known_command_is_rejected() {
    for bytes in [&b""[..], b"\x08\x01"] {
        assert!(decode_entry(bytes).is_err(), "{bytes:?}");
    }
    // Field number 200 is not assigned to any command.
    let newer = [0xc2, 0x0c, 0x00];
    assert_eq!(decode_entry(&newer), Err(DecodeError::Missing { field: "entry.command" }));
}

#[test]
fn invalid_candidate_is_rejected_with_field_name() {
    type Corrupt = fn(&mut internal::Candidate);
    let valid = internal::Candidate {
        name: "lvs-1".into(),
        director: true,
        real_server: false,
        addresses: vec!["192.0.2.1".into()],
        grpc: "192.0.2.1:7400".into(),
        lease: "192.0.2.1:7401".into(),
    };
    assert!(Candidate::try_from(&valid).is_ok());
    #[rustfmt::skip]
    let cases: [(Corrupt, &str); 6] = [
        (|c| c.name = "LVS 1".into(),           r#"candidate.name: "LVS 1" is not a name of 1 to 63 characters of a-z, 0-9 and `-`"#),
        (|c| c.director = false,                "candidate.director: is missing, or of a kind that this version does not know"),
        (|c| c.addresses.clear(),               "candidate.addresses: is missing, or of a kind that this version does not know"),
        (|c| c.addresses[0] = "x".into(),       r#"candidate.addresses: "x" is not an IP address"#),
        (|c| c.grpc = "192.0.2.1".into(),       r#"candidate.grpc: "192.0.2.1" is not an IP address with a port"#),
        (|c| c.lease.clear(),                   r#"candidate.lease: "" is not an IP address with a port"#),
    ];
    for (corrupt, expected) in cases {
        let mut candidate = valid.clone();
        corrupt(&mut candidate);
        assert_eq!(Candidate::try_from(&candidate).unwrap_err().to_string(), expected);
    }
}

#[test]
fn snapshot_with_mismatched_revision_is_rejected() {
    let candidate = Candidate {
        name: "a".into(),
        roles: [Role::Director].into(),
        addresses: vec![IpAddr::from([192, 0, 2, 1])],
        grpc: SocketAddr::from(([192, 0, 2, 1], 7400)),
        lease: SocketAddr::from(([192, 0, 2, 1], 7401)),
    };
    let state = State::init("blue", candidate);
    let mut wire = internal::Snapshot::decode(&*encode_snapshot(&state)).unwrap();
    assert_eq!(decode_snapshot(&wire.encode_to_vec()), Ok(state));
    wire.revision = 3;
    let gap = Inconsistent::History { expected: 3, found: 0 };
    assert_eq!(decode_snapshot(&wire.encode_to_vec()), Err(gap.into()));
}

/// Found by `fuzz/run 120 snapshot`.
#[test]
fn snapshot_with_delta_history_decodes_to_at_least_cluster_version_3() {
    let mut state =
        State::from_parts(Parts { fleet: "blue".into(), next_id: 1, ..Parts::default() }).unwrap();
    for index in 1..=3 {
        let pools = vec![Pool::new(&format!("pool-{index}"), vec![])];
        let mut document = Document { pools, ..Document::default() };
        document.fleet.name = "blue".to_owned();
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        state.apply(index, Command::Apply(apply));
    }
    let state = State::from_parts(Parts { version: 3, ..state.parts() }).unwrap();
    let mut wire = internal::Snapshot::decode(&*encode_snapshot(&state)).unwrap();
    assert!(wire.history[0].change.is_some());
    wire.amended = false;
    assert_eq!(decode_snapshot(&wire.encode_to_vec()), Ok(state));
}

#[test]
fn entries_and_snapshots_of_newer_feature_level_are_rejected() {
    let command = Command::Remove { name: "web-1".into(), vacates: false };
    let mut entry = internal::LogEntry::decode(&*encode_entry(&command, "", 1, 1)).unwrap();
    assert_eq!(entry.level, OLDEST, "the previous release reads it, and no older one");
    for (level, expected) in [(LEVEL, None), (LEVEL + 1, Some(LEVEL + 1))] {
        entry.level = level;
        let error = decode_entry(&entry.encode_to_vec()).err();
        assert_eq!(error, expected.map(|needed| DecodeError::TooNew { needed }));
    }
    let mut snapshot = internal::Snapshot::decode(&*encode_snapshot(&State::default())).unwrap();
    assert_eq!(snapshot.level, OLDEST);
    snapshot.level = LEVEL + 1;
    let error = decode_snapshot(&snapshot.encode_to_vec()).unwrap_err();
    assert_eq!(error, DecodeError::TooNew { needed: LEVEL + 1 });
}
