//! Machine-readable error details as standard `google.rpc` messages: the reason code, the affected object, the invalid
//! fields and the retry delay.

use std::collections::HashMap;
use std::time::Duration;

use lvsmesh_core::command::Rejection;
use lvsmesh_core::model::text::shorten_message;
use lvsmesh_core::pki::join_tokens::TokenRefusal;
use lvsmesh_proto::v1::Fault;
use tonic_types::{ErrorDetails, FieldViolation};

use super::CallError;

/// The `ErrorInfo` domain of all reason codes.
pub(super) const DOMAIN: &str = "lvsmesh";

/// Maximum total size of the field violations, in bytes. A separate trailer lists more of a document's errors.
const MAX_VIOLATIONS_LEN: usize = 1024;

pub(super) fn error_details(error: &CallError) -> ErrorDetails {
    let (reason, attributes) = reason_and_metadata(error);
    let mut metadata: HashMap<String, String> = attributes
        .into_iter()
        .map(|(key, value)| (key.to_owned(), shorten_message(value)))
        .collect();
    if let Some(hint) = error.hint() {
        metadata.insert("hint".to_owned(), shorten_message(hint));
    }
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    if let CallError::Field { field, reason } = error {
        details.add_bad_request_violation(*field, shorten_message(reason.clone()));
    }
    if let CallError::Document { first, .. } = error {
        details.set_bad_request(field_violations(&first.faults));
    }
    if let CallError::TooManyTries { seconds, .. } = error {
        details.set_retry_info(Some(Duration::from_secs(*seconds)));
    }
    details
}

/// Converts a document's first errors to field violations, up to [`MAX_VIOLATIONS_LEN`] bytes.
fn field_violations(faults: &[Fault]) -> Vec<FieldViolation> {
    let mut remaining_len = MAX_VIOLATIONS_LEN;
    let fits = |fault: &&Fault| {
        let size = fault.path.len() + fault.message.len() + 8;
        let fits = size <= remaining_len;
        remaining_len = remaining_len.saturating_sub(size);
        fits
    };
    let violation = |fault: &Fault| FieldViolation::new(&fault.path, &fault.message);
    faults.iter().take_while(fits).map(violation).collect()
}

/// Returns the error's stable reason code and its metadata. `control.proto` lists the codes.
fn reason_and_metadata(error: &CallError) -> (&'static str, Vec<(&'static str, String)>) {
    let node = |name: &str| vec![("node", name.to_owned())];
    match error {
        CallError::NoSuchCall { path } => ("NO_SUCH_CALL", vec![("call", path.clone())]),
        CallError::NoCertificate => ("NO_CERTIFICATE", vec![]),
        CallError::NoIdentity(_) => ("CERTIFICATE_NAMES_NOBODY", vec![]),
        CallError::Withdrawn { .. } | CallError::Expired { .. } => {
            ("CERTIFICATE_WITHDRAWN", vec![])
        }
        CallError::OtherFleet { fleet, .. } => ("OTHER_FLEET", vec![("fleet", fleet.clone())]),
        CallError::Rejected(Rejection::OtherFleet { actual, .. }) => {
            ("OTHER_FLEET", vec![("fleet", actual.clone())])
        }
        CallError::Denied { path, .. } => ("FOR_NODES_ALONE", vec![("call", path.clone())]),
        CallError::NoOperator { .. } => ("FOR_OPERATORS_ALONE", vec![]),
        CallError::Role { role, needed, .. } => {
            ("ROLE_TOO_LOW", vec![("role", role.to_string()), ("needed", needed.to_string())])
        }
        CallError::NotOwn { node: name, .. } => ("NOT_YOUR_OWN", node(name)),
        CallError::DrainedByOthers { what, .. } => {
            ("DRAINED_BY_OTHERS", vec![("real_server", what.clone())])
        }
        CallError::UndrainNeedsConsent { what, .. } => {
            ("UNDRAIN_NEEDS_CONSENT", vec![("real_server", what.clone())])
        }
        CallError::OutOfScope { pools, .. } => ("OUT_OF_SCOPE", vec![("pools", pools.clone())]),
        CallError::ChangePending { .. } => ("CHANGE_PENDING", vec![]),
        CallError::NotDirector { .. } => ("ROLE_TOO_LOW", vec![]),
        CallError::Stranger { .. } | CallError::NoMember(_) | CallError::Unidentified(_) => {
            ("NO_MEMBER", vec![])
        }
        CallError::NoAuthority | CallError::NoBuiltInCa | CallError::NoOperators => {
            ("CERTIFICATES_FROM_ELSEWHERE", vec![])
        }
        CallError::NoLeaseKey { .. } | CallError::NoAuthorityKey => ("KEY_NOT_HERE", vec![]),
        CallError::UnknownKey { .. } => ("OTHER_KEY", vec![]),
        CallError::NeedsToken => ("TOKEN_NEEDED", vec![]),
        CallError::Rejected(Rejection::Token(refusal)) => (token_refusal_reason(refusal), vec![]),
        CallError::UnknownToken { id } => ("UNKNOWN_TOKEN", vec![("token", id.clone())]),
        CallError::TooManyTries { .. } => ("TOO_MANY_TRIES", vec![]),
        CallError::TooManyWatches { .. } => ("TOO_MANY_WATCHES", vec![]),
        CallError::Rejected(Rejection::TooManyTokens) => ("TOO_MANY_TOKENS", vec![]),
        CallError::Rejected(Rejection::TooManyOperators) => ("TOO_MANY_OPERATORS", vec![]),
        CallError::Rejected(Rejection::UnknownOperator { which }) => {
            ("UNKNOWN_OPERATOR", vec![("operator", which.clone())])
        }
        CallError::NameTaken { name, .. } | CallError::ReplacementRefused { name, .. } => {
            ("NAME_TAKEN", node(name))
        }
        CallError::AddressTaken { name, .. } => ("ADDRESS_TAKEN", node(name)),
        CallError::Field { .. } => ("INVALID_FIELD", vec![]),
        CallError::Document { count, .. } => {
            ("INVALID_DOCUMENT", vec![("faults", count.to_string())])
        }
        CallError::Rejected(Rejection::Stale { expected, actual, .. }) => {
            let metadata =
                vec![("expected", expected.to_string()), ("revision", actual.to_string())];
            ("REVISION_CHANGED", metadata)
        }
        CallError::UnknownRevision { current, oldest, .. } => (
            "UNKNOWN_REVISION",
            vec![("revision", current.to_string()), ("oldest", oldest.to_string())],
        ),
        CallError::NoTrial | CallError::Rejected(Rejection::NotPending { .. }) => {
            ("NOT_ON_TRIAL", vec![])
        }
        CallError::NoQuorum { .. } => ("NO_QUORUM", vec![]),
        CallError::NotLeader => ("NOT_LEADER", vec![]),
        CallError::Unconfirmed { .. } => ("UNCONFIRMED", vec![]),
        CallError::NoAnswer => ("NO_ANSWER", vec![]),
        CallError::Stopping => ("STOPPING", vec![]),
        CallError::NoLog { .. } => ("NO_LOG", vec![]),
        CallError::UnknownNode { name } | CallError::Rejected(Rejection::UnknownNode { name }) => {
            ("UNKNOWN_NODE", node(name))
        }
        CallError::UnknownRealServer { what } => {
            ("UNKNOWN_REAL_SERVER", vec![("real_server", what.clone())])
        }
        CallError::UnknownService { service, node } => {
            ("UNKNOWN_SERVICE", vec![("service", service.clone()), ("node", node.clone())])
        }
        CallError::NotThere { .. } => ("NOT_THERE", vec![]),
        CallError::Unfit { name, .. } => ("NODE_UNFIT", node(name)),
        CallError::NoEligibleDirector { .. } => ("NOBODY_FIT", vec![]),
        CallError::NoSetHolder { .. } => ("NO_SET_HOLDER", vec![]),
        CallError::SetMoveUnconfirmed { holder, .. } => ("SET_MOVE_UNCONFIRMED", node(holder)),
        CallError::NotMoved { to, .. } => ("NOT_MOVED", node(to)),
        CallError::Needed { name, .. }
        | CallError::LastDirector { name, .. }
        | CallError::Indispensable { name, .. }
        | CallError::NotDeclaredDown { name, .. }
        | CallError::Rejected(Rejection::LastVoter { name }) => ("NODE_NEEDED", node(name)),
        CallError::TooNew { path, node, .. } => {
            ("VERSION_TOO_OLD", vec![("node", node.clone()), ("field", path.clone())])
        }
        CallError::OlderClient { .. } => ("CLIENT_TOO_OLD", Vec::new()),
        CallError::Outdated { node: name, .. } => ("VERSION_TOO_OLD", node(name)),
        CallError::Unreachable { name, .. } => ("NODE_UNREACHABLE", node(name)),
        CallError::NoIpvs { name, .. } => ("NO_IPVS", node(name)),
        CallError::NoPage { name } => {
            ("NO_PAGE", name.iter().map(|name| ("node", name.clone())).collect())
        }
        CallError::Internal { .. } => ("INTERNAL", vec![]),
        // A forwarded status already has its own details.
        CallError::Remote(_) => ("REMOTE", vec![]),
    }
}

fn token_refusal_reason(refusal: &TokenRefusal) -> &'static str {
    let unknown = matches!(refusal, TokenRefusal::Unknown { .. } | TokenRefusal::Secret { .. });
    if unknown { "UNKNOWN_TOKEN" } else { "TOKEN_REFUSED" }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tonic::{Code, Status};
    use tonic_types::StatusExt as _;

    use super::*;

    #[test]
    fn details_contain_reason_metadata_violations_and_retry_delay() {
        let status = Status::from(CallError::invalid_field("message", "too long"));
        assert_eq!((status.code(), status.message()), (Code::InvalidArgument, "message: too long"));
        let details = status.get_error_details();
        let info = details.error_info().unwrap();
        assert_eq!((info.reason.as_str(), info.domain.as_str()), ("INVALID_FIELD", "lvsmesh"));
        let fields = &details.bad_request().unwrap().field_violations;
        let violations: Vec<_> =
            fields.iter().map(|it| (it.field.as_str(), it.description.as_str())).collect();
        assert_eq!(violations, [("message", "too long")]);

        let status = Status::from(CallError::UnknownNode { name: "lvs-9".into() });
        let details = status.get_error_details();
        let info = details.error_info().unwrap();
        assert_eq!(
            (info.reason.as_str(), info.metadata["node"].as_str()),
            ("UNKNOWN_NODE", "lvs-9")
        );
        assert!(info.metadata["hint"].contains("lvsctl node list"));
        assert!(details.bad_request().is_none());

        let source_address = std::net::IpAddr::from([192, 0, 2, 7]);
        let status = Status::from(CallError::TooManyTries { source_address, seconds: 9 });
        let details = status.get_error_details();
        assert_eq!(details.retry_info().unwrap().retry_delay, Some(Duration::from_secs(9)));
    }

    #[test]
    fn control_proto_lists_every_reason_code() {
        let quoted_reasons = |text: &str, quote: char| -> BTreeSet<String> {
            let words = text.split(quote).skip(1).step_by(2);
            let is_reason_code = |word: &&str| {
                word.len() > 3 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_')
            };
            words.filter(is_reason_code).map(str::to_owned).collect()
        };
        let source = include_str!("details.rs");
        let source = source.split("#[cfg(test)]").next().unwrap().replace("REMOTE", "");
        let protos = include_str!("../../../../../proto/lvsmesh/v1/control.proto");
        let head = protos.split("service Control {").next().unwrap();
        let (in_source, in_proto) = (quoted_reasons(&source, '"'), quoted_reasons(head, '`'));
        assert!(in_source.len() > 30, "{in_source:?}");
        assert_eq!(in_source, in_proto);
    }
}
