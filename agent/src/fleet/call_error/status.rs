//! The error as a gRPC status: code, line, details and trailers.

use lvsmesh_core::command::Rejection;
use lvsmesh_kernel::chain;
use lvsmesh_proto::v1;
use prost::Message;
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic_types::StatusExt as _;

use super::CallError;
use super::details::details;
use crate::transport::trailers::{CONFLICT, FAULTS, HINT, REASON};

impl From<CallError> for Status {
    fn from(error: CallError) -> Self {
        if let CallError::Remote(status) = error {
            return *status;
        }
        let details = details(&error);
        let mut status = Self::with_error_details(error.code(), chain(&error), details);
        let trailers = status.metadata_mut();
        if let Some(hint) = error.hint() {
            trailers.insert_bin(HINT, MetadataValue::from_bytes(hint.as_bytes()));
        }
        if let Some(reason) = error.reason() {
            trailers.insert(REASON, MetadataValue::from_static(reason));
        }
        if let CallError::Document(faults) = &error {
            let faults = first_fitting(faults.clone());
            trailers.insert_bin(FAULTS, MetadataValue::from_bytes(&faults.encode_to_vec()));
        }
        if let CallError::Rejected(Rejection::Stale { since, .. }) = &error {
            let revisions = since.iter().map(Into::into).collect();
            let conflict =
                fitting(v1::HistoryResponse { revisions, ..v1::HistoryResponse::default() });
            trailers.insert_bin(CONFLICT, MetadataValue::from_bytes(&conflict.encode_to_vec()));
        }
        status
    }
}

/// Bytes of the longest trailer, which base64 makes a third longer. Clients on gRPC's C core, Python's among them, take 8 KiB for all headers of an answer.
const TRAILER_LIMIT: usize = 3 * 1024;

/// Drops the oldest revisions until the rest fits a trailer.
fn fitting(mut history: v1::HistoryResponse) -> v1::HistoryResponse {
    while history.encoded_len() > TRAILER_LIMIT && !history.revisions.is_empty() {
        history.revisions.remove(0);
    }
    history
}

/// Keeps the first faults that fit a trailer, and says how many there are beyond.
fn first_fitting(mut faults: v1::Faults) -> v1::Faults {
    let total = faults.faults.len();
    while faults.encoded_len() > TRAILER_LIMIT {
        // The last place is for the line that says what is missing.
        faults.faults.truncate(faults.faults.len().saturating_sub(2));
        faults.faults.push(v1::Fault {
            path: String::new(),
            message: format!("and {} more", total - faults.faults.len()),
            hint: "fix these first".to_owned(),
        });
    }
    faults
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::RevisionSummary;

    use tonic::Code;

    use super::*;
    use crate::transport::channels::reason;
    use crate::transport::trailers::NO_QUORUM;

    fn summary(revision: u64) -> RevisionSummary {
        RevisionSummary {
            revision,
            author: "operator/ada".into(),
            from: "192.0.2.7".into(),
            unix_ms: 1_700_000_000_000,
            message: String::new(),
            changes: vec!["services/web: scheduler wlc -> rr".into()],
        }
    }

    #[test]
    fn a_conflict_says_who_changed_what() {
        let since = vec![summary(4), summary(5)];
        let stale = Rejection::Stale { expected: 3, actual: 5, since };
        let status = Status::from(CallError::from(stale));

        assert_eq!(status.code(), Code::Aborted);
        let trailer = status.metadata().get_bin(CONFLICT).unwrap().to_bytes().unwrap();
        let history = v1::HistoryResponse::decode(trailer).unwrap();
        assert_eq!(history.revisions, [(&summary(4)).into(), (&summary(5)).into()]);
        assert!(status.metadata().get_bin(HINT).is_some());
    }

    #[test]
    fn a_long_conflict_keeps_its_newest_revisions() {
        let since = (1..=200).map(summary).collect();
        let stale = Rejection::Stale { expected: 0, actual: 200, since };
        let status = Status::from(CallError::from(stale));

        let trailer = status.metadata().get_bin(CONFLICT).unwrap().to_bytes().unwrap();
        assert!(trailer.len() <= 8 * 1024, "{}", trailer.len());
        let history = v1::HistoryResponse::decode(trailer).unwrap();
        assert_eq!(history.revisions.last(), Some(&(&summary(200)).into()));
    }

    #[test]
    fn of_very_many_faults_the_first_are_told_and_the_rest_counted() {
        let fault = |n: usize| v1::Fault {
            path: format!("services[{n}].scheduler"),
            message: "unknown scheduler `wlcc`".into(),
            hint: "did you mean `wlc`?".into(),
        };
        let faults = v1::Faults { faults: (0..1000).map(fault).collect() };
        let status = Status::from(CallError::Document(faults));

        let trailer = status.metadata().get_bin(FAULTS).unwrap().to_bytes().unwrap();
        assert!(trailer.len() <= TRAILER_LIMIT, "{}", trailer.len());
        let told = v1::Faults::decode(trailer).unwrap().faults;
        assert_eq!(told[0], fault(0));
        assert_eq!(told.last().unwrap().message, format!("and {} more", 1000 - (told.len() - 1)));
        assert_eq!(status.message(), "the document has 1000 errors");
    }

    #[test]
    fn a_lost_quorum_is_told_from_other_unavailability() {
        let status = Status::from(CallError::NoQuorum { waited_ms: 5000 });
        assert_eq!((status.code(), reason(&status)), (Code::Unavailable, Some(NO_QUORUM)));
        let status = Status::from(CallError::Stopping);
        assert_eq!((status.code(), reason(&status)), (Code::Unavailable, None));
    }

    #[test]
    fn another_agents_refusal_is_passed_on_whole() {
        let first = Status::from(CallError::NoQuorum { waited_ms: 1 });
        let passed_on = Status::from(CallError::Remote(Box::new(first.clone())));
        assert_eq!(passed_on.code(), first.code());
        assert_eq!(passed_on.message(), first.message());
        assert_eq!(reason(&passed_on), Some(NO_QUORUM));
    }
}
