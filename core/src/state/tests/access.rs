//! Tokens, operators and the audit log.

use std::assert_matches;

use super::*;
use crate::command::Enrol;

fn token(id: &str, uses: u32, end_ms: u64) -> Token {
    Token {
        id: id.into(),
        hash: [7; 32],
        roles: [Role::Director].into(),
        uses,
        is_shared: false,
        end_ms,
        names: String::new(),
        from: None,
        author: "local/a".into(),
        is_ephemeral: false,
    }
}

#[test]
fn single_use_token_admits_one_node_whose_key_is_kept_until_removal() {
    let token = token("abcd", 1, 1000);
    let mut state = State::init("blue", candidate("a", 1));
    let enrol = |name, unix_ms| {
        let token = "abcd".to_owned();
        Command::Enrol(Enrol {
            token,
            candidate: candidate(name, 2),
            key: [3; 32],
            from: None,
            unix_ms,
        })
    };
    let refused = |refusal| Outcome::Rejected(Rejection::Token(refusal));
    let id = || "abcd".to_owned();
    assert_eq!(state.apply(1, enrol("b", 0)), refused(TokenRefusal::Unknown { id: id() }));
    assert_eq!(state.apply(2, Command::CreateToken { token, unix_ms: 0 }), Outcome::Noted);
    assert_eq!(state.apply(3, enrol("b", 1000)), refused(TokenRefusal::Ended { id: id() }));
    assert_eq!(state.members().len(), 1);
    assert_eq!(state.apply(4, enrol("b", 999)), Outcome::Admitted { id: NodeId(2) });
    assert_eq!(state.apply(5, enrol("c", 999)), refused(TokenRefusal::UsedUp { id: id() }));
    assert_eq!(state.join_tokens().key(NodeId(2)), Some(&[3; 32]));
    assert_eq!(State::from_parts(state.parts()), Ok(state.clone()));

    state.apply(6, Command::Remove { name: "b".into(), vacates: true });
    assert_eq!(state.join_tokens().key(NodeId(2)), None, "whoever has the key is nobody");
    assert_eq!(state.apply(7, Command::RevokeToken { id: id() }), Outcome::Noted);
    let again = state.apply(8, Command::RevokeToken { id: id() });
    assert_eq!(again, refused(TokenRefusal::Unknown { id: id() }));
}

#[test]
fn request_with_id_is_executed_once() {
    let request_command = |author: &str, request: &str, servers: &[u8]| Command::Audited {
        record: AuditRecord {
            author: author.into(),
            from: String::new(),
            unix_ms: 5,
            what: String::new(),
            request: request.into(),
        },
        command: Some(Box::new(apply_document_command(document(servers), None))),
    };
    let mut fleet = Fixture::new();
    let applied = |revision| Outcome::Applied { revision };
    assert_eq!(fleet.apply_command(request_command("ada", "x", &[3])), applied(1));
    assert_eq!(fleet.apply_command(request_command("bob", "x", &[4])), applied(2), "another one's");
    // Without the request ID, this retry would undo the intervening change.
    assert_eq!(fleet.apply_command(request_command("ada", "x", &[3])), applied(1));
    assert_eq!(**fleet.state.document(), document(&[4]));
    fleet.state = State::from_parts(fleet.state.parts()).unwrap();
    assert_eq!(
        fleet.apply_command(request_command("ada", "x", &[3])),
        applied(1),
        "snapshots know it"
    );
    assert_eq!(fleet.apply_command(request_command("ada", "", &[3])), applied(3));
    assert_eq!(
        fleet.apply_command(request_command("ada", "", &[3])),
        Outcome::Unchanged { revision: 3 }
    );
    for name in 0..300 {
        fleet.apply_command(request_command("ada", &name.to_string(), &[3]));
    }
    assert_eq!(fleet.state.idempotency_cache().all().len(), 256);
}

#[test]
fn only_successful_requests_are_audited() {
    let record = |what: &str| AuditRecord {
        author: "operator/ada".into(),
        from: "192.0.2.7".into(),
        unix_ms: 5,
        what: what.into(),
        request: String::new(),
    };
    let audited = |what: &str, command: Option<Command>| Command::Audited {
        record: record(what),
        command: command.map(Box::new),
    };
    let mut fleet = Fixture::new();
    let remove_unknown = Command::Remove { name: "z".into(), vacates: true };
    let outcome = fleet.apply_command(audited("node remove z", Some(remove_unknown)));
    assert_matches!(outcome, Outcome::Rejected(Rejection::UnknownNode { .. }));
    fleet.apply_command(audited("failover to a", None));
    fleet.apply_command(apply_document_command(document(&[3]), None));
    let again = || audited("", Some(apply_document_command(document(&[4]), None)));
    assert_eq!(fleet.apply_command(again()), Outcome::Applied { revision: 2 });
    assert_eq!(fleet.apply_command(again()), Outcome::Unchanged { revision: 2 });

    let state = fleet.state;
    let records: Vec<_> = state.audit_log().all().collect();
    assert_eq!(records, [&(0, record("failover to a"))]);
    let from: Vec<_> = state.history().summaries().map(|summary| summary.from.as_str()).collect();
    assert_eq!(from, ["", "192.0.2.7"]);
    assert_eq!(state.cluster_version(), 3, "no version gets this that does not read it");
    let again = State::from_parts(state.parts()).unwrap();
    assert_eq!((again.audit_log(), again.history()), (state.audit_log(), state.history()));
}

#[test]
fn audit_log_keeps_last_200_changes() {
    let mut fleet = Fixture::new();
    for number in 1..=201 {
        let act = AuditRecord {
            author: "operator/ada".into(),
            from: String::new(),
            unix_ms: number,
            what: "failover to a".into(),
            request: String::new(),
        };
        fleet.apply_command(Command::Audited { record: act, command: None });
    }
    let times = fleet.state.audit_log().all().map(|(_, record)| record.unix_ms);
    assert_eq!(Vec::from_iter(times), Vec::from_iter(2..=201));
}

#[test]
fn operator_certificates_are_dropped_when_their_ca_is_retired() {
    let mut fleet = Fixture::new();
    let operator = |name: &str, key| Command::AddOperator {
        operator: Operator {
            name: name.into(),
            role: OperatorRole::Editor,
            key: [key; 32],
            end_ms: u64::MAX,
            author: String::new(),
            outgoing: false,
            ahead_by: None,
            start_ms: None,
            pools: None,
        },
        unix_ms: 0,
    };
    let authority = |number| Authority { pin: [number; 20], certificate: String::new() };
    let begin = RotationStep::Begin {
        current: authority(1),
        next: authority(2),
        author: String::new(),
        unix_ms: 0,
    };
    fleet.apply_command(operator("ada", 1));
    fleet.apply_command(Command::Authority(begin));
    fleet.apply_command(operator("bob", 2));
    fleet.apply_command(Command::Authority(RotationStep::Sign([2; 20])));
    fleet.apply_command(operator("eve", 3));
    let names = |fleet: &Fixture| -> Vec<(String, bool)> {
        fleet.state.operators().all().map(|entry| (entry.name.clone(), entry.outgoing)).collect()
    };
    let all = [("ada".into(), true), ("bob".into(), true), ("eve".into(), false)];
    assert_eq!(names(&fleet), all);
    fleet.apply_command(Command::Authority(RotationStep::Finish([2; 20])));
    assert_eq!(names(&fleet), all[2..]);
}

#[test]
fn expired_or_used_tokens_make_room_for_new_ones_when_cluster_version_is_5() {
    for (version, uses, end_ms, accepted) in
        [(5, 1, 9, true), (5, 0, 99, true), (5, 1, 99, false), (4, 1, 9, false)]
    {
        let mut state =
            State::from_parts(Parts { version, ..State::init("blue", candidate("a", 1)).parts() })
                .unwrap();
        let mut create = |index: u64| {
            let token = token(&index.to_string(), uses, end_ms);
            state.apply(index, Command::CreateToken { token, unix_ms: 10 }) == Outcome::Noted
        };
        assert!((1..=100).all(&mut create));
        assert_eq!(create(101), accepted);
    }
}

#[test]
fn token_for_several_machines_is_marked_at_its_first_use_from_version_7() {
    for (version, uses, expected) in [(7, 2, true), (7, 1, false), (6, 2, false)] {
        let parts = Parts { version, ..State::init("blue", candidate("a", 1)).parts() };
        let mut state = State::from_parts(parts).unwrap();
        state.apply(1, Command::CreateToken { token: token("abcd", uses, 1000), unix_ms: 0 });
        let (token, candidate) = ("abcd".to_owned(), candidate("b", 2));
        state.apply(
            2,
            Command::Enrol(Enrol { token, candidate, key: [3; 32], from: None, unix_ms: 0 }),
        );
        assert_eq!(state.join_tokens().token("abcd").unwrap().is_shared, expected);
    }
}
