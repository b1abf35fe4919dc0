//! Converts a [`CallError`] to a gRPC status with a code, a message, details and trailers.

use lvsmesh_core::command::Rejection;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::text::shorten_message;
use lvsmesh_proto::v1;
use prost::Message;
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic_types::StatusExt as _;

use super::CallError;
use super::details::error_details;
use crate::transport::trailers::{CONFLICT, FAULTS, HINT, REASON};

impl From<CallError> for Status {
    fn from(error: CallError) -> Self {
        if let CallError::Remote(status) = error {
            return *status;
        }
        let details = error_details(&error);
        let message = shorten_message(chain(&error));
        let mut status = Self::with_error_details(error.code(), message, details);
        let trailers = status.metadata_mut();
        if let Some(hint) = error.hint().map(shorten_message) {
            trailers.insert_bin(HINT, MetadataValue::from_bytes(hint.as_bytes()));
        }
        if let Some(reason) = error.reason() {
            trailers.insert(REASON, MetadataValue::from_static(reason));
        }
        if let CallError::Document { first, count } = &error {
            let faults = truncate_faults(&first.faults, *count);
            trailers.insert_bin(FAULTS, MetadataValue::from_bytes(&faults.encode_to_vec()));
        }
        if let CallError::Rejected(Rejection::Stale { since, .. }) = &error {
            let revisions = since.iter().map(Into::into).collect();
            let history = v1::HistoryResponse { revisions, ..v1::HistoryResponse::default() };
            let conflict = truncate_history(history.redacted());
            trailers.insert_bin(CONFLICT, MetadataValue::from_bytes(&conflict.encode_to_vec()));
        }
        status
    }
}

/// Maximum size of a trailer in bytes, before base64 adds a third. Clients based on gRPC's C core, such as Python's,
/// accept only 8 KiB for all headers of a response.
const MAX_TRAILER_LEN: usize = 3 * 1024;

/// Room in a trailer for the entry that counts the omitted faults.
const OMISSION_LEN: usize = 64;

/// Returns how many of `items`, from the first, fit into `max_len` bytes as a repeated field.
fn count_fitting<'a>(
    items: impl Iterator<Item = &'a (impl Message + 'a)>,
    max_len: usize,
) -> usize {
    let mut total_len = 0;
    let fits = |item_len: &usize| {
        total_len += 1 + prost::length_delimiter_len(*item_len) + item_len;
        total_len <= max_len
    };
    items.map(Message::encoded_len).take_while(fits).count()
}

/// Keeps the newest revisions that fit a trailer.
fn truncate_history(mut history: v1::HistoryResponse) -> v1::HistoryResponse {
    let kept = count_fitting(history.revisions.iter().rev(), MAX_TRAILER_LEN);
    history.revisions.drain(..history.revisions.len() - kept);
    history
}

/// Keeps the first of a document's `count` errors that fit a trailer, and appends the number of omitted ones.
fn truncate_faults(first: &[v1::Fault], count: usize) -> v1::Faults {
    if count_fitting(first.iter(), MAX_TRAILER_LEN) == count {
        return v1::Faults { faults: first.to_vec() };
    }
    let kept = count_fitting(first.iter(), MAX_TRAILER_LEN - OMISSION_LEN);
    let mut faults = first[..kept].to_vec();
    faults.push(v1::Fault {
        path: String::new(),
        message: format!("and {} more", count - kept),
        hint: "fix these first".to_owned(),
    });
    v1::Faults { faults }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::RevisionSummary;

    use tonic::Code;

    use super::*;
    use crate::transport::channels::reason;
    use crate::transport::trailers::NO_QUORUM;

    fn sample_revision(revision: u64) -> RevisionSummary {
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
    fn revision_conflict_trailer_lists_the_intervening_revisions() {
        let since = vec![sample_revision(4), sample_revision(5)];
        let stale = Rejection::Stale { expected: 3, actual: 5, since };
        let status = Status::from(CallError::from(stale));

        assert_eq!(status.code(), Code::Aborted);
        let trailer = status.metadata().get_bin(CONFLICT).unwrap().to_bytes().unwrap();
        let history = v1::HistoryResponse::decode(trailer).unwrap();
        assert_eq!(history.revisions, [(&sample_revision(4)).into(), (&sample_revision(5)).into()]);
        assert!(status.metadata().get_bin(HINT).is_some());
    }

    #[test]
    fn oversized_conflict_trailer_keeps_newest_revisions() {
        let since = (1..=200).map(sample_revision).collect();
        let stale = Rejection::Stale { expected: 0, actual: 200, since };
        let status = Status::from(CallError::from(stale));

        let trailer = status.metadata().get_bin(CONFLICT).unwrap().to_bytes().unwrap();
        assert!(trailer.len() <= 8 * 1024, "{}", trailer.len());
        let history = v1::HistoryResponse::decode(trailer).unwrap();
        assert_eq!(history.revisions.last(), Some(&(&sample_revision(200)).into()));
    }

    #[test]
    fn oversized_error_list_keeps_first_errors_and_counts_the_rest() {
        let fault = |n: usize| v1::Fault {
            path: format!("services[{n}].scheduler"),
            message: "unknown scheduler `wlcc`".into(),
            hint: "did you mean `wlc`?".into(),
        };
        let faults = v1::Faults { faults: (0..1000).map(fault).collect() };
        let status = Status::from(CallError::Document { first: faults, count: 1000 });

        let trailer = status.metadata().get_bin(FAULTS).unwrap().to_bytes().unwrap();
        assert!(trailer.len() <= MAX_TRAILER_LEN, "{}", trailer.len());
        let decoded = v1::Faults::decode(trailer).unwrap().faults;
        assert_eq!(decoded[0], fault(0));
        assert_eq!(
            decoded.last().unwrap().message,
            format!("and {} more", 1000 - (decoded.len() - 1))
        );
        assert_eq!(status.message(), "the document has 1000 errors");
    }

    #[test]
    fn trailer_accounts_for_every_error_at_any_size() {
        for message_len in (0..400).chain([3060, 3070, 100_000]) {
            for (known, count) in [(1, 1), (10, 10), (10, 11), (100, usize::MAX)] {
                let fault = v1::Fault { message: "x".repeat(message_len), ..v1::Fault::default() };
                let trailer = truncate_faults(&vec![fault.clone(); known], count);
                assert!(trailer.encoded_len() <= MAX_TRAILER_LEN);
                let kept = trailer.faults.iter().filter(|it| **it == fault).count();
                let omission = trailer.faults.get(kept).map(|it| it.message.clone());
                assert_eq!(omission, (kept < count).then(|| format!("and {} more", count - kept)));
            }
        }
    }

    #[test]
    fn error_that_quotes_a_long_value_is_shortened() {
        let long = "x".repeat(1 << 20);
        let errors = [
            CallError::UnknownNode { name: long.clone() },
            CallError::Field { field: "pool", reason: long.clone() },
            CallError::NotThere { what: String::new(), hint: long },
        ];
        for error in errors {
            let response: http::Response<()> = Status::from(error).into_http();
            let header_len: usize = response.headers().values().map(|value| value.len()).sum();
            assert!(header_len < 8 * 1024, "{header_len}");
        }
    }

    #[test]
    fn reason_trailer_is_set_for_no_quorum_error_but_not_for_stopping_error() {
        let status = Status::from(CallError::NoQuorum { waited_ms: 5000 });
        assert_eq!((status.code(), reason(&status)), (Code::Unavailable, Some(NO_QUORUM)));
        let status = Status::from(CallError::Stopping);
        assert_eq!((status.code(), reason(&status)), (Code::Unavailable, None));
    }

    #[test]
    fn remote_status_is_forwarded_unchanged() {
        let original = Status::from(CallError::NoQuorum { waited_ms: 1 });
        let forwarded = Status::from(CallError::Remote(Box::new(original.clone())));
        assert_eq!(forwarded.code(), original.code());
        assert_eq!(forwarded.message(), original.message());
        assert_eq!(reason(&forwarded), Some(NO_QUORUM));
    }
}
