mod replay;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use lvsmesh_core::command::{
    Amend, Apply, AuditRecord, Candidate, Command, ConfirmationUpdate, Discovered, Drain,
    DynamicWeight, Enrol, HealthChange, Outcome, Override, Place, Readiness, RevisionSummary,
    SlowStartStep, SourceStatus, TentativeChange, Verdict,
};
use lvsmesh_core::events::Fact;
use lvsmesh_core::health::Unhealthy;
use lvsmesh_core::model::{
    Document, DocumentDelta, NodeId, Pool, PoolSource, RealServer, Role, Service,
};
use lvsmesh_core::pki::ca_rotation::{Authority, RotationStep};
use lvsmesh_core::pki::join_tokens::Token;
use lvsmesh_core::pki::lease_keys::{KeyName, KeyStep};
use lvsmesh_core::pki::operators::{Operator, OperatorRole};
use lvsmesh_core::state::{History, Inconsistent, Parts, Revision, State};
use lvsmesh_core::version::LEVEL;
use proptest::option;
use proptest::prelude::*;
use prost::Message as _;

use super::snapshot::{HISTORY_BYTES, documents, remembered};
use super::*;
use crate::convert::arbitrary;
use crate::internal::v1 as internal;

fn text() -> impl Strategy<Value = String> {
    ".{0,12}"
}

fn socket() -> impl Strategy<Value = SocketAddr> {
    (any::<IpAddr>(), any::<u16>()).prop_map(SocketAddr::from)
}

fn real_server() -> impl Strategy<Value = RealServer> {
    (any::<IpAddr>(), any::<u16>(), any::<u32>())
        .prop_map(|(address, port, weight)| RealServer::new(address, port, weight))
}

fn candidate() -> impl Strategy<Value = Candidate> {
    let roles = prop_oneof![
        Just(vec![Role::Director]),
        Just(vec![Role::RealServer]),
        Just(vec![Role::Director, Role::RealServer]),
    ];
    let addresses = proptest::collection::vec(any::<IpAddr>(), 1..3);
    ("[a-c]", roles, addresses, socket(), socket()).prop_map(
        |(name, roles, addresses, grpc, lease)| Candidate {
            name,
            roles: roles.into_iter().collect(),
            addresses,
            grpc,
            lease,
        },
    )
}

fn token() -> impl Strategy<Value = Token> {
    let from = option::of((any::<std::net::Ipv4Addr>(), 0..=32_u8));
    (candidate(), any::<[u8; 32]>(), any::<u32>(), any::<u64>(), text(), from).prop_map(
        |(like, hash, uses, end_ms, names, from)| Token {
            id: like.name,
            hash,
            roles: like.roles,
            uses,
            end_ms,
            names,
            from: from.and_then(|(address, length)| format!("{address}/{length}").parse().ok()),
            author: "local/lvs-1".into(),
        },
    )
}

fn authority() -> impl Strategy<Value = Authority> {
    (any::<[u8; 20]>(), text()).prop_map(|(pin, certificate)| Authority { pin, certificate })
}

fn turn() -> impl Strategy<Value = RotationStep> {
    prop_oneof![
        (authority(), authority(), text(), any::<u64>()).prop_map(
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

fn key_step() -> impl Strategy<Value = KeyStep> {
    prop_oneof![
        (any::<u32>(), any::<[u8; 32]>())
            .prop_map(|(id, digest)| KeyStep::Offer(KeyName { id, digest })),
        any::<u32>().prop_map(KeyStep::Use),
        any::<u32>().prop_map(KeyStep::Retire),
    ]
}

fn status() -> impl Strategy<Value = SourceStatus> {
    prop_oneof![
        Just(SourceStatus::Synced),
        text().prop_map(SourceStatus::Stale),
        text().prop_map(SourceStatus::Lost),
    ]
}

fn operator() -> impl Strategy<Value = Operator> {
    (text(), 0..4_usize, any::<[u8; 32]>(), any::<u64>(), text(), any::<bool>()).prop_map(
        |(name, role, key, end_ms, author, outgoing)| {
            let role = OperatorRole::ALL[role];
            Operator { name, role, key, end_ms, author, outgoing, ahead_by: None }
        },
    )
}

fn act() -> impl Strategy<Value = AuditRecord> {
    (text(), text(), any::<u64>(), text()).prop_map(|(author, from, unix_ms, what)| AuditRecord {
        request: from.clone(),
        author,
        from,
        unix_ms,
        what,
    })
}

fn fact() -> impl Strategy<Value = Fact> {
    let node = || any::<u64>().prop_map(NodeId);
    prop_oneof![
        (node(), text()).prop_map(|(node, why)| Fact::Holds { node, why }),
        text().prop_map(|why| Fact::Yields { why }),
        text().prop_map(|why| Fact::Unheld { why }),
        node().prop_map(Fact::Silent),
        node().prop_map(Fact::Answers),
        (node(), text()).prop_map(|(node, what)| Fact::Differs { node, what }),
        node().prop_map(Fact::Agrees),
        (node(), any::<u64>(), any::<u64>(), text())
            .prop_map(|(node, run, count, last)| Fact::Repaired { node, run, count, last }),
        (node(), any::<u64>(), text()).prop_map(|(node, end_ms, what)| Fact::Ends {
            node,
            end_ms,
            what
        }),
        (text(), any::<u64>()).prop_map(|(target, upto)| Fact::Sending { target, upto }),
        (text(), any::<u64>()).prop_map(|(target, upto)| Fact::Sent { target, upto }),
        any::<[u64; 2]>().prop_map(|[since_ms, span_ms]| Fact::Regained { since_ms, span_ms }),
    ]
}

fn fate() -> impl Strategy<Value = ConfirmationUpdate> {
    prop_oneof![
        any::<u64>().prop_map(ConfirmationUpdate::Left),
        text().prop_map(|author| ConfirmationUpdate::Confirmed { author }),
        (text(), text(), any::<u64>()).prop_map(|(author, why, unix_ms)| {
            ConfirmationUpdate::TakenBack { author, why, unix_ms }
        }),
    ]
}

fn attempt(state: &State, document: &Document, within_ms: u64, well: String) -> TentativeChange {
    let (base, amendment) = (state.revision(), DocumentDelta::between(state.document(), document));
    let (author, message) = ("operator/ann".into(), "why".into());
    TentativeChange {
        amend: Amend { base, amendment, author, message, unix_ms: 7 },
        within_ms,
        well: vec![well],
    }
}

fn command() -> impl Strategy<Value = Command> {
    let fault = prop_oneof![
        Just(Unhealthy::Unprobed),
        "(its agent)?.{0,9}".prop_map(Unhealthy::Failed),
        "(its agent)?.{0,9}".prop_map(Unhealthy::FailedOnAgent),
    ];
    let change = (text(), socket(), option::of(fault))
        .prop_map(|(pool, real_server, fault)| HealthChange { pool, real_server, fault });
    let apply = (arbitrary::document(), option::of(any::<u64>()), text(), text(), any::<u64>());
    let servers = || proptest::collection::vec(real_server(), 0..4);
    let amend = (arbitrary::document(), arbitrary::document(), any::<u64>(), text(), any::<u64>());
    let place = (any::<IpAddr>(), option::of(any::<u16>()), option::of("[a-z0-9-]{1,9}"))
        .prop_map(|(address, port, service)| Place { address, port, service });
    let drain = (text(), any::<u64>(), text(), any::<bool>()).prop_map(
        |(author, unix_ms, message, for_reboot)| Drain { author, unix_ms, message, for_reboot },
    );
    let said = (option::of(any::<u32>()), any::<bool>(), text(), option::of(any::<u64>()))
        .prop_map(|(weight, up, author, end_ms)| {
            let health = if up { Verdict::Up } else { Verdict::Down };
            let verdict = weight.map_or(health, Verdict::Weight);
            Override { verdict, message: author.clone(), author, unix_ms: 7, end_ms }
        });
    prop_oneof![
        proptest::collection::vec(place.clone(), 0..3)
            .prop_map(|places| Command::Rebooted { places }),
        (proptest::collection::vec(place.clone(), 0..3), option::of(said))
            .prop_map(|(places, said)| Command::Override { places, said }),
        any::<u64>().prop_map(|unix_ms| Command::EndOverrides { unix_ms }),
        (any::<u64>(), fate()).prop_map(|(revision, fate)| Command::Trial { revision, fate }),
        (arbitrary::document(), text(), any::<u64>()).prop_map(|(document, well, within_ms)| {
            Command::Try(attempt(&State::default(), &document, within_ms, well))
        }),
        turn().prop_map(Command::Authority),
        key_step().prop_map(Command::LeaseKey),
        proptest::collection::vec(fact(), 0..4).prop_map(Command::Seen),
        (proptest::collection::vec(place, 0..3), option::of(drain))
            .prop_map(|(places, drain)| Command::Drain { places, drain }),
        amend.prop_map(|(before, after, base, author, unix_ms)| {
            let (amendment, message) = (DocumentDelta::between(&before, &after), "why".to_owned());
            Command::Amend(Amend { base, amendment, author, message, unix_ms })
        }),
        apply.prop_map(|(document, expected_revision, author, message, unix_ms)| {
            Command::Apply(Apply { document, expected_revision, author, message, unix_ms })
        }),
        candidate().prop_map(Command::Admit),
        (candidate(), any::<[u8; 32]>(), option::of(any::<IpAddr>()), any::<u64>()).prop_map(
            |(candidate, key, from, unix_ms)| {
                Command::Enrol(Enrol { token: "abcd".into(), candidate, key, from, unix_ms })
            }
        ),
        (token(), any::<u64>())
            .prop_map(|(token, unix_ms)| Command::CreateToken { token, unix_ms }),
        text().prop_map(|id| Command::RevokeToken { id }),
        (operator(), any::<u64>())
            .prop_map(|(operator, unix_ms)| Command::AddOperator { operator, unix_ms }),
        text().prop_map(|which| Command::RevokeOperator { which }),
        (act(), option::of(text())).prop_map(|(act, name)| Command::Asked {
            act,
            command: name.map(|name| Box::new(Command::Remove { name, vacates: true })),
        }),
        text().prop_map(|name| Command::Remove { name, vacates: true }),
        (any::<u64>(), any::<u64>(), option::of(text())).prop_map(|(node, digest, fault)| {
            Command::Ready(Readiness { node: NodeId(node), digest, fault, items: None })
        }),
        proptest::collection::vec(change, 0..4).prop_map(Command::Health),
        (text(), socket(), any::<Option<u32>>()).prop_map(|(pool, real_server, weight)| {
            Command::Ratings(vec![DynamicWeight { pool, real_server, weight }])
        }),
        (text(), socket(), any::<u8>()).prop_map(|(pool, real_server, tenths)| {
            Command::Shares(vec![SlowStartStep { pool, real_server, tenths }])
        }),
        proptest::collection::vec(any::<u64>(), 0..4).prop_map(|nodes| {
            let report =
                |node| Readiness { node: NodeId(node), digest: node, fault: None, items: None };
            Command::Reports(nodes.into_iter().map(report).collect())
        }),
        (text(), status(), servers()).prop_map(|(pool, status, real_servers)| {
            Command::Discovered(Discovered { pool, status, real_servers, unhealthy: [].into() })
        }),
    ]
}

/// A state that commands led to, with observations about everything that its document has.
fn state() -> impl Strategy<Value = State> {
    let documents = proptest::collection::vec(arbitrary::document(), 0..4);
    let candidates = proptest::collection::vec(candidate(), 1..4);
    let observed = (text(), proptest::collection::vec(real_server(), 1..3), status());
    let facts = proptest::collection::vec(fact(), 0..4);
    (documents, candidates, observed, facts).prop_map(|(documents, candidates, observed, facts)| {
        let mut candidates = candidates.into_iter();
        let mut state = State::init("blue", candidates.next().unwrap());
        let mut index = 0;
        let mut run = |state: &mut State, command| {
            index += 1;
            state.apply(index, command)
        };
        let token = Token {
            id: "abcd".into(),
            hash: [7; 32],
            roles: [Role::Director].into(),
            uses: 1,
            end_ms: 1,
            names: String::new(),
            from: None,
            author: String::new(),
        };
        run(&mut state, Command::CreateToken { token, unix_ms: 0 });
        let operator = Operator {
            name: "ada".into(),
            role: OperatorRole::Editor,
            key: [5; 32],
            end_ms: 9,
            author: "local/a".into(),
            outgoing: false,
            ahead_by: None,
        };
        run(&mut state, Command::AddOperator { operator, unix_ms: 0 });
        for candidate in candidates {
            let enrol = Enrol {
                token: "abcd".into(),
                candidate: candidate.clone(),
                key: [3; 32],
                from: None,
                unix_ms: 0,
            };
            if matches!(run(&mut state, Command::Enrol(enrol)), Outcome::Rejected(_)) {
                run(&mut state, Command::Admit(candidate));
            }
        }
        for (unix_ms, mut document) in (0..).zip(documents) {
            document.fleet.name = "blue".into();
            let (author, message) = ("operator/ann".into(), "why".into());
            let document_on_trial = document.clone();
            let command = if unix_ms == 1 {
                let (base, amendment) =
                    (state.revision(), DocumentDelta::between(state.document(), &document));
                let (by, from) = ("local/a".into(), "192.0.2.7".into());
                let act = AuditRecord {
                    author: by,
                    from,
                    unix_ms: 7,
                    what: "failover".into(),
                    request: "x".into(),
                };
                run(&mut state, Command::Asked { act: act.clone(), command: None });
                let amend = Amend { base, amendment, author, message, unix_ms };
                // The same request again would be made once.
                let act = AuditRecord { request: "y".into(), ..act };
                Command::Asked { act, command: Some(Box::new(Command::Amend(amend))) }
            } else {
                let expected_revision = None;
                Command::Apply(Apply { document, expected_revision, author, message, unix_ms })
            };
            let command = match unix_ms {
                2 => Command::Try(attempt(&state, &document_on_trial, 300_000, "web".into())),
                _ => command,
            };
            let outcome = run(&mut state, command);
            let changed = matches!(outcome, Outcome::Applied { .. } | Outcome::Unchanged { .. });
            assert!(changed, "{outcome:?}");
        }
        let (fault, found, status) = observed;
        let (author, message) = (fault.clone(), fault.clone());
        let drain = Drain { author, unix_ms: 7, message, for_reboot: true };
        let places = found.iter().zip([None, Some(80)]);
        let places = places
            .map(|(real, port)| Place { port, service: None, ..Place::all_ports(real.address) })
            .collect();
        run(&mut state, Command::Drain { places, drain: Some(drain) });
        let places = found.iter().map(|real| Place::all_ports(real.address)).collect();
        let verdict = Verdict::Weight(7);
        let (author, message) = (fault.clone(), fault.clone());
        let said = Override { verdict, author, unix_ms: 7, message, end_ms: Some(9) };
        run(&mut state, Command::Override { places, said: Some(said) });
        let named = |number| Authority { pin: [number; 20], certificate: fault.clone() };
        let (current, next, author) = (named(1), named(2), fault.clone());
        let key = KeyName { id: 2, digest: [2; 32] };
        let turns = [
            RotationStep::Begin { current, next, author, unix_ms: 7 },
            RotationStep::Sign([2; 20]),
        ];
        let steps = [KeyStep::Offer(key), KeyStep::Use(2), KeyStep::Retire(2), KeyStep::Offer(key)];
        for turn in turns.into_iter().take(found.len()) {
            run(&mut state, Command::Authority(turn));
        }
        for step in steps.into_iter().take(found.len() * 2) {
            run(&mut state, Command::LeaseKey(step));
        }
        let members: Vec<_> = state.members().map(|member| member.id).collect();
        for node in members {
            let ready = Readiness { node, digest: node.0, fault: Some(fault.clone()), items: None };
            run(&mut state, Command::Ready(ready));
        }
        let seen = facts.into_iter().chain([
            Fact::Holds { node: NodeId(1), why: String::new() },
            Fact::Silent(NodeId(1)),
            Fact::Repaired { node: NodeId(1), run: 7, count: 2, last: fault.clone() },
            Fact::Ends { node: NodeId(1), end_ms: 9, what: fault.clone() },
            Fact::Differs { node: NodeId(1), what: fault.clone() },
        ]);
        run(&mut state, Command::Seen(seen.collect()));
        for pool in state.document().pools.clone() {
            let listed = match pool.source {
                PoolSource::Listed(listed) => listed,
                PoolSource::Discovery(_) => found.clone(),
            };
            let discovered = Discovered {
                pool: pool.name.clone(),
                status: status.clone(),
                real_servers: found.clone(),
                unhealthy: [].into(),
            };
            run(&mut state, Command::Discovered(discovered));
            let down = listed.iter().map(|server| HealthChange {
                pool: pool.name.clone(),
                real_server: server.socket_addr(),
                fault: Some(fault.clone().into()),
            });
            let down: Vec<HealthChange> = down.collect();
            // One is back, and starts slowly if its pool asks for it.
            let up = down.first().map(|it| HealthChange { fault: None, ..it.clone() });
            run(&mut state, Command::Health(down));
            run(&mut state, Command::Health(up.into_iter().collect()));
        }
        state
    })
}

proptest! {
    #[test]
    fn an_entry_survives_the_log(
        command in command(), traceparent in text(), proposer: u64, request: u64, unix_ms: u64,
    ) {
        let bytes = encode_entry_at(unix_ms, &command, &traceparent, proposer, request);
        let entry = Entry { command, traceparent, proposer, request, unix_ms };
        prop_assert_eq!(decode_entry(&bytes), Ok(entry));
    }

    #[test]
    fn a_state_survives_a_snapshot(state in state()) {
        // `snapshot save` of 0.2.0 rejects anything newer.
        prop_assert_eq!(internal::Snapshot::decode(&*encode_snapshot_at(4, &state)).unwrap().level, 4);
        prop_assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state));
    }

    #[test]
    fn no_bytes_bring_a_decoder_down(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        // Whatever is read can be written and read again.
        if let Ok(entry) = decode_entry(&bytes) {
            let Entry { command, traceparent, proposer, request, unix_ms } = &entry;
            let again = encode_entry_at(*unix_ms, command, traceparent, *proposer, *request);
            prop_assert_eq!(decode_entry(&again), Ok(entry));
        }
        if let Ok(state) = decode_snapshot(&bytes) {
            prop_assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state));
        }
    }
}

#[test]
fn a_snapshot_leaves_out_the_oldest_revisions_that_do_not_fit() {
    let mut document = Document::default();
    document.fleet.name = "blue".into();
    let document = Arc::new(document);
    let revision = |number: u64| {
        let summary = RevisionSummary {
            revision: number,
            author: String::new(),
            from: String::new(),
            message: "x".repeat(1000),
            unix_ms: 0,
            changes: vec![],
        };
        Revision { summary, document: Arc::clone(&document) }
    };
    let history = |from| History::from_revisions((from..12).map(revision).collect()).unwrap();
    let all = remembered(documents(&history(7)), HISTORY_BYTES).0;
    assert_eq!(all.len(), 5);
    let size = |kept: &[internal::StoredRevision]| -> usize {
        kept.iter().map(internal::StoredRevision::encoded_len).sum()
    };
    for (most, expected) in [(size(&all), 5), (size(&all) - 1, 4), (size(&all[3..]), 2), (0, 1)] {
        let kept = remembered(documents(&history(7)), most).0;
        assert_eq!(kept, all[5 - expected..], "{most} bytes");
    }

    for version in 2..=LEVEL {
        let parts = Parts { history: history(10), version, ..Parts::default() };
        let state = State::from_parts(parts).unwrap();
        assert_eq!(decode_snapshot(&encode_snapshot(&state)), Ok(state), "it begins anywhere");
    }
}

/// A thousand services, each with ten real servers, and the weight of one of them.
fn large(weight: u32) -> Document {
    let servers = |weight| {
        let server = |last| {
            let weight = if last == 5 { weight } else { 1 };
            RealServer::new(IpAddr::from([10, 0, 0, last]), 80, weight)
        };
        (1..=10).map(server).collect()
    };
    let weight = |pool| if pool == 500 { weight } else { 1 };
    let pool = |number| Pool::new(&format!("s{number}"), servers(weight(number)));
    let service = |number| Service::new(&format!("s{number}"), "web", 80, &format!("s{number}"));
    let mut document = Document {
        pools: (0..1000).map(pool).collect(),
        services: (0..1000).map(service).collect(),
        ..Document::default()
    };
    document.fleet.name = "blue".into();
    document
}

#[test]
fn two_hundred_weights_take_the_room_of_weights() {
    let candidate = Candidate {
        name: "a".into(),
        roles: [Role::Director].into(),
        addresses: vec![IpAddr::from([192, 0, 2, 1])],
        grpc: SocketAddr::from(([192, 0, 2, 1], 7400)),
        lease: SocketAddr::from(([192, 0, 2, 1], 7401)),
    };
    let mut state = State::init("blue", candidate);
    let (author, message) = (String::new(), String::new());
    let document = large(1);
    let first = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
    let whole = encode_entry(&Command::Apply(first.clone()), "", 1, 1).len();
    state.apply(1, Command::Apply(first));
    for change in 1..=200 {
        let amendment = DocumentDelta::between(state.document(), &large(1 + change));
        let (author, message) = ("operator/ann".into(), "a little more".into());
        let base = state.revision();
        let amend = Command::Amend(Amend { base, amendment, author, message, unix_ms: 0 });
        let entry = encode_entry(&amend, "", 1, 1);
        assert!(entry.len() < 200, "{} bytes for a weight", entry.len());
        let outcome = state.apply(1 + u64::from(change), amend);
        assert_eq!(outcome, Outcome::Applied { revision: 1 + u64::from(change) });
    }
    let snapshot = encode_snapshot(&state);
    assert!(snapshot.len() < whole + 200 * 300, "{} bytes, {whole} for one", snapshot.len());
    assert_eq!(state.get_revision(151).unwrap().document.pools, large(151).pools);
    assert_eq!(decode_snapshot(&snapshot), Ok(state));
}

#[test]
fn an_entry_without_a_command_that_is_known_is_an_error() {
    for bytes in [&b""[..], b"\x08\x01"] {
        assert!(decode_entry(bytes).is_err(), "{bytes:?}");
    }
    // Field 200, which no command has.
    let newer = [0xc2, 0x0c, 0x00];
    assert_eq!(decode_entry(&newer), Err(DecodeError::Missing { field: "entry.command" }));
}

#[test]
fn a_candidate_is_refused_with_the_field_named() {
    type Damage = fn(&mut internal::Candidate);
    let good = internal::Candidate {
        name: "lvs-1".into(),
        director: true,
        real_server: false,
        addresses: vec!["192.0.2.1".into()],
        grpc: "192.0.2.1:7400".into(),
        lease: "192.0.2.1:7401".into(),
    };
    assert!(Candidate::try_from(&good).is_ok());
    #[rustfmt::skip]
    let cases: [(Damage, &str); 6] = [
        (|c| c.name = "LVS 1".into(),           r#"candidate.name: "LVS 1" is not a name of 1 to 63 characters of a-z, 0-9 and `-`"#),
        (|c| c.director = false,                "candidate.director: is missing, or of a kind that this version does not know"),
        (|c| c.addresses.clear(),               "candidate.addresses: is missing, or of a kind that this version does not know"),
        (|c| c.addresses[0] = "x".into(),       r#"candidate.addresses: "x" is not an IP address"#),
        (|c| c.grpc = "192.0.2.1".into(),       r#"candidate.grpc: "192.0.2.1" is not an IP address with a port"#),
        (|c| c.lease.clear(),                   r#"candidate.lease: "" is not an IP address with a port"#),
    ];
    for (damage, expected) in cases {
        let mut candidate = good.clone();
        damage(&mut candidate);
        assert_eq!(Candidate::try_from(&candidate).unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_snapshot_whose_parts_do_not_fit_is_refused() {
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
fn a_history_of_deltas_implies_the_cluster_version_that_writes_them() {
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
fn what_was_written_for_newer_versions_is_not_half_understood() {
    let command = Command::Remove { name: "web-1".into(), vacates: false };
    let mut entry = internal::LogEntry::decode(&*encode_entry(&command, "", 1, 1)).unwrap();
    assert_eq!(entry.level, 0, "every version reads it");
    for (level, expected) in [(LEVEL, None), (LEVEL + 1, Some(LEVEL + 1))] {
        entry.level = level;
        let refused = decode_entry(&entry.encode_to_vec()).err();
        assert_eq!(refused, expected.map(|needed| DecodeError::TooNew { needed }));
    }
    let mut snapshot = internal::Snapshot::decode(&*encode_snapshot(&State::default())).unwrap();
    assert_eq!(snapshot.level, 0);
    snapshot.level = LEVEL + 1;
    let refused = decode_snapshot(&snapshot.encode_to_vec()).unwrap_err();
    assert_eq!(refused, DecodeError::TooNew { needed: LEVEL + 1 });
}

#[test]
fn an_entry_says_which_level_its_words_need() {
    let mut document = Document::default();
    let written = |document: &Document| {
        let command = Command::Apply(Apply {
            document: document.clone(),
            expected_revision: None,
            author: String::new(),
            message: String::new(),
            unix_ms: 0,
        });
        internal::LogEntry::decode(&*encode_entry(&command, "", 1, 1)).unwrap().level
    };
    assert_eq!(written(&document), 0);
    let slow_start = Some(std::time::Duration::from_secs(30));
    document.pools.push(Pool { slow_start, ..Pool::new("web", vec![]) });
    assert_eq!(written(&document), 3);
}

#[test]
fn changes_of_one_weight_cost_what_they_change_and_not_the_document() {
    let pool = |index: usize| {
        let servers = (1..=10).map(|port| RealServer::new([10, 0, 0, 1].into(), port, 1)).collect();
        Pool::new(&format!("pool-{index}"), servers)
    };
    let service = |index: usize| {
        let name = format!("pool-{index}");
        Service::new(&name, "web", u16::try_from(index + 1).unwrap(), &name)
    };
    let mut document = Document {
        pools: (0..1000).map(pool).collect(),
        services: (0..1000).map(service).collect(),
        ..Document::default()
    };
    document.fleet.name = "blue".into();
    let at = SocketAddr::from(([192, 0, 2, 1], 7400));
    let first = Candidate {
        name: "a".into(),
        roles: [Role::Director].into(),
        addresses: vec![at.ip()],
        grpc: at,
        lease: at,
    };
    let mut state = State::init("blue", first);
    // Returns the size of the entry.
    let run = |state: &mut State, command: Command| {
        let size = encode_entry(&command, "", 1, 1).len();
        state.apply(state.applied() + 1, command);
        size
    };
    let (author, message) = (String::from("operator/ann"), String::new());
    let whole = run(
        &mut state,
        Command::Apply(Apply {
            document: document.clone(),
            expected_revision: None,
            author: author.clone(),
            message: message.clone(),
            unix_ms: 0,
        }),
    );
    let before = encode_snapshot(&state).len();
    let mut changes = 0;
    for index in 0..200 {
        let mut next = document.clone();
        let PoolSource::Listed(listed) = &mut next.pools[index].source else { unreachable!() };
        listed[3].weight = 7;
        let amendment = DocumentDelta::between(&document, &next);
        let (base, author, message) = (state.revision(), author.clone(), message.clone());
        let amend = Amend { base, amendment, author, message, unix_ms: 0 };
        changes += run(&mut state, Command::Amend(amend));
        document = next;
    }
    assert_eq!((state.revision(), &**state.document()), (201, &document));
    let after = encode_snapshot(&state).len();
    assert!(changes < whole && after < before + changes, "{changes} {whole} {before} {after}");
}
