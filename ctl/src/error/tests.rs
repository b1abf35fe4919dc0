use tonic::metadata::{MetadataMap, MetadataValue};

use prost::Message as _;

use super::*;

fn status_with_trailers(code: Code, message: &str, trailers: &[(&'static str, Vec<u8>)]) -> Status {
    let mut metadata = MetadataMap::new();
    for (name, value) in trailers {
        if name.ends_with("-bin") {
            metadata.insert_bin(*name, MetadataValue::from_bytes(value));
        } else {
            metadata.insert(*name, MetadataValue::try_from(value.as_slice()).unwrap());
        }
    }
    Status::with_metadata(code, message, metadata)
}

#[test]
fn grpc_codes_map_to_exit_codes() {
    let no_quorum: &[(&'static str, Vec<u8>)] = &[("lvsmesh-reason", b"no-quorum".to_vec())];
    let unconfirmed: &[(&'static str, Vec<u8>)] = &[("lvsmesh-reason", b"unconfirmed".to_vec())];
    #[rustfmt::skip]
    let cases = [
        (status_with_trailers(Code::NotFound, "node `x` not found", &[]),           4),
        (status_with_trailers(Code::Aborted, "moved on", &[]),                        5),
        (status_with_trailers(Code::Unavailable, "no quorum: waited", no_quorum),     6),
        (status_with_trailers(Code::Unavailable, "may or may not be", unconfirmed),   6),
        (status_with_trailers(Code::Unavailable, "the agent is stopping", &[]),       1),
        (status_with_trailers(Code::DeadlineExceeded, "too slow", &[]),               8),
        (status_with_trailers(Code::Cancelled, "Timeout expired", &[]),               8),
        (status_with_trailers(Code::Unauthenticated, "a client certificate is required", &[]), 9),
        (status_with_trailers(Code::PermissionDenied, "not you", &[]),                9),
        (status_with_trailers(Code::FailedPrecondition, "no director", &[]),          1),
        (status_with_trailers(Code::Internal, "", &[]),                               1),
    ];
    for (status, exit) in cases {
        assert_eq!(Failure::from_status(&status).exit_code.code(), exit, "{status:?}");
    }
}

#[test]
fn rejected_document_lists_every_fault_with_its_path() {
    let fault = |path: &str, message: &str, hint: &str| v1::Fault {
        path: path.into(),
        message: message.into(),
        hint: hint.into(),
    };
    let faults = v1::Faults {
        faults: vec![
            fault("services[0].scheduler", "no scheduler \"wlcc\"", "did you mean \"wlc\"?"),
            fault("vips[0].vrrp.vrid", "0 is below the limit of 1", ""),
        ],
    };
    let status = status_with_trailers(
        Code::InvalidArgument,
        "the document has 2 errors",
        &[("lvsmesh-faults-bin", faults.encode_to_vec())],
    );
    insta::assert_snapshot!(Failure::from_status(&status).render(), @r#"
    error: the document has 2 errors; nothing was changed
      services[0].scheduler: no scheduler "wlcc"; did you mean "wlc"?
      vips[0].vrrp.vrid: 0 is below the limit of 1
    "#);
}

#[test]
fn fault_list_is_truncated_after_50() {
    let fault = |index| Fault { path: format!("pools[{index}]"), message: "x".into(), hint: None };
    let faults: Vec<Fault> = (0..9000).map(fault).collect();
    let failure = Failure::from_faults("lvs.yaml", &faults);
    assert_eq!(failure.message, "lvs.yaml has 9000 errors; nothing was changed");
    assert_eq!(failure.details.len(), 51);
    assert_eq!(failure.details[50], "and 8950 more");
}

#[test]
fn conflict_error_lists_newer_revisions_and_hint() {
    let revision = |revision, author: &str, message: &str, changes: &[&str]| v1::Revision {
        revision,
        author: author.into(),
        unix_ms: 1_709_210_096_789,
        message: message.into(),
        changes: changes.iter().map(|&change| change.to_owned()).collect(),
        from: String::new(),
    };
    let newer = v1::HistoryResponse {
        stale: false,
        acts: vec![],
        revisions: vec![
            revision(9, "operator/bob", "", &["pools/web: added"]),
            revision(8, "operator/ann", "rotate", &["services/web: scheduler wlc -> rr"]),
        ],
    };
    let status = status_with_trailers(
        Code::Aborted,
        "the document is at revision 9, but the change is based on revision 7",
        &[("lvsmesh-conflict-bin", newer.encode_to_vec())],
    );
    insta::assert_snapshot!(Failure::from_status(&status).render(), @r"
    error: the document is at revision 9, but the change is based on revision 7
      revision 8 by operator/ann at 2024-02-29T12:34:56Z: rotate
        services/web: scheduler wlc -> rr
      revision 9 by operator/bob at 2024-02-29T12:34:56Z
        pools/web: added

    hint: run `lvsctl get`, redo the edit on the current document, and pass its revision with --expected-revision
    ");
}

#[test]
fn agent_hint_overrides_default_hint() {
    let with_hint = status_with_trailers(
        Code::Unavailable,
        "the leader is gone",
        &[
            ("lvsmesh-reason", b"no-quorum".to_vec()),
            ("lvsmesh-hint-bin", "ring Ann".as_bytes().to_vec()),
        ],
    );
    insta::assert_snapshot!(Failure::from_status(&with_hint).render(), @r"
    error: no quorum: the leader is gone

    hint: ring Ann
    ");
}

#[test]
fn error_chain_includes_each_cause_once() {
    #[derive(Debug, thiserror::Error)]
    #[error("transport error")]
    struct Outer(#[source] std::io::Error);

    let inner = rustls::Error::General("wrong certificate".into());
    let error = Outer(std::io::Error::other(inner));
    assert_eq!(format_error_chain(&error), "transport error: unexpected error: wrong certificate");
    assert_eq!(tls_error_message(&error).as_deref(), Some("unexpected error: wrong certificate"));
    let version_1 = "invalid peer certificate: Other(OtherError(UnsupportedCertVersion))";
    let version_1 = Outer(std::io::Error::other(rustls::Error::General(version_1.into())));
    let message = tls_error_message(&version_1).unwrap();
    assert!(message.starts_with("the certificate is X.509 version 1: issue it"), "{message}");
    let refused = Outer(std::io::Error::from(std::io::ErrorKind::ConnectionRefused));
    assert_eq!(format_error_chain(&refused), "transport error: connection refused");
    assert_eq!(tls_error_message(&refused), None);
    let closed = Outer(std::io::Error::from_raw_os_error(104));
    let message = format_error_chain(&closed);
    assert_eq!(message, "transport error: the agent closed the connection; it may be overloaded");
}

#[test]
fn broken_pipe_alone_is_no_sign_of_missing_tls() {
    let closed = status_with_trailers(Code::Unknown, "stream closed because of a broken pipe", &[]);
    assert_eq!(Failure::from_status(&closed).hint, None);
}
