//! Command errors, with their hints and exit codes.

use lvsmesh_core::document::Fault;
use lvsmesh_proto::v1;

use tonic::{Code, Status};

use crate::render::{abridged, counted, time};

/// Exit codes, for scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Success, or nothing to do.
    Success,
    Failed,
    Usage,
    ChangesPending,
    /// The fleet has reduced capacity or redundancy.
    Degraded,
    NotFound,
    /// The revision changed concurrently.
    Conflict,
    /// No majority of voters can be reached.
    NoQuorum,
    /// A timeout, or a change whose outcome is unknown.
    TimedOut,
    /// Authentication or authorization failed.
    Denied,
}

impl Exit {
    /// Returns the process exit code. Code 7 is unused.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::ChangesPending | Self::Degraded => 3,
            Self::NotFound => 4,
            Self::Conflict => 5,
            Self::NoQuorum => 6,
            Self::TimedOut => 8,
            Self::Denied => 9,
        }
    }
}

/// The error of a failed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit_code: Exit,
    /// One line, with causes appended after colons.
    pub(crate) message: String,
    /// Additional lines, printed indented below the message.
    pub(crate) details: Vec<String>,
    /// A suggested fix.
    pub(crate) hint: Option<String>,
    /// Whether the result was lost on its way, so that a prompt retry may get it.
    pub(crate) is_response_lost: bool,
    /// Whether the request was refused, without any effect, because the fleet has no quorum.
    pub(crate) lacks_quorum: bool,
    /// Whether the request was refused, because it would undo or confirm another author's work.
    pub(crate) concerns_other_author: bool,
}

impl Failure {
    pub(crate) fn new(exit_code: Exit, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            exit_code,
            message,
            details: Vec::new(),
            hint: None,
            is_response_lost: false,
            lacks_quorum: false,
            concerns_other_author: false,
        }
    }

    /// Builds the error for a change that is not attempted because the fleet has no quorum.
    pub(crate) fn no_quorum(message: &str) -> Self {
        Self { lacks_quorum: true, ..Self::new(Exit::NoQuorum, message) }
    }

    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self::new(Exit::Failed, message)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    pub(crate) fn with_details(self, details: Vec<String>) -> Self {
        Self { details, ..self }
    }

    pub(crate) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Builds the error for an invalid document, whether lvsctl or an agent found the faults.
    pub(crate) fn from_faults(name: &str, faults: &[Fault]) -> Self {
        /// Maximum number of document faults listed. More usually share one cause in the program that generated the
        /// document.
        const MAX_SHOWN_FAULTS: usize = 50;
        let message = format!("{name} has {}; nothing was changed", counted(faults.len(), "error"));
        Self::failed(message).with_details(abridged(faults, MAX_SHOWN_FAULTS))
    }

    /// Converts a gRPC error status, including lvsmesh's trailers.
    pub(crate) fn from_status(status: &Status) -> Self {
        if let Some(faults) = decode_trailer::<v1::Faults>(status, "lvsmesh-faults-bin") {
            let decode = |v1::Fault { path, message, hint }| {
                let hint = (!hint.is_empty()).then_some(hint);
                Fault { path, message, hint }
            };
            let faults: Vec<Fault> = faults.faults.into_iter().map(decode).collect();
            return Self::from_faults("the document", &faults);
        }

        let no_quorum = is_no_quorum_error(status) || reason_code(status) == Some("unconfirmed");
        let exit = match status.code() {
            _ if tls_error_message(status).is_some() => Exit::Denied,
            Code::Aborted => Exit::Conflict,
            Code::NotFound => Exit::NotFound,
            Code::Unauthenticated | Code::PermissionDenied => Exit::Denied,
            // tonic reports a client-side timeout as `Cancelled`.
            Code::Cancelled | Code::DeadlineExceeded => Exit::TimedOut,
            Code::Unavailable if no_quorum => Exit::NoQuorum,
            Code::Ok
            | Code::Unknown
            | Code::InvalidArgument
            | Code::AlreadyExists
            | Code::ResourceExhausted
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss => Exit::Failed,
        };
        let mut message = status.message().to_owned();
        if message.is_empty() {
            message = status.code().description().to_owned();
        }
        for (field, option) in
            [("lifetime_ms:", "--for:"), ("confirm_within_ms:", "--confirm-within:")]
        {
            if let Some(reason) = message.strip_prefix(field) {
                message = format!("invalid {option}{reason}");
            }
        }
        if no_quorum && !message.contains("no quorum") {
            message = format!("no quorum: {message}");
        }
        // Only client-side errors have a source.
        if let Some(source) = error_source(status) {
            let cause = format_error_chain(source);
            if !message.contains(&cause) {
                message =
                    if cause.contains(&message) { cause } else { format!("{message}: {cause}") };
            }
        }
        let conflict = decode_trailer::<v1::HistoryResponse>(status, "lvsmesh-conflict-bin");
        let hint = text_trailer(status, "lvsmesh-hint-bin").or_else(|| default_hint(exit));
        let is_response_lost = is_response_lost(status);
        let details = conflict.map_or_default(describe_conflicting_revisions);
        let lacks_quorum = exit == Exit::NoQuorum && is_no_quorum_error(status);
        let concerns_other_author = reason_code(status) == Some("other-author");
        Self {
            details,
            hint,
            is_response_lost,
            lacks_quorum,
            concerns_other_author,
            ..Self::new(exit, message)
        }
    }

    /// Formats the failure for standard error: `error: …`, the details, a blank line, and `hint: …`.
    pub(crate) fn render(&self) -> String {
        let mut text = format!("error: {}\n", self.message);
        for detail in &self.details {
            text += &format!("  {detail}\n");
        }
        if let Some(hint) = &self.hint {
            text += &format!("\nhint: {hint}\n");
        }
        text
    }
}

/// Describes the revisions made since the one that a rejected change was based on.
fn describe_conflicting_revisions(history: v1::HistoryResponse) -> Vec<String> {
    let mut revisions = history.revisions;
    revisions.sort_by_key(|revision| revision.revision);
    let mut lines = Vec::new();
    for revision in revisions {
        let v1::Revision { revision, author, unix_ms, message, changes, from: _ } = revision;
        let message = if message.is_empty() { String::new() } else { format!(": {message}") };
        lines.push(format!("revision {revision} by {author} at {}{message}", time(unix_ms)));
        lines.extend(changes.into_iter().map(|change| format!("  {change}")));
    }
    lines
}

fn default_hint(exit: Exit) -> Option<String> {
    match exit {
        Exit::Conflict => Some(
            "run `lvsctl get`, redo the edit on the current document, and pass its revision with --expected-revision".into(),
        ),
        Exit::NoQuorum => Some(
            "`lvsctl status` shows which nodes are reachable; nothing can be changed until a majority of voters is back".into(),
        ),
        Exit::Denied => Some("--ca, --cert and --key must be an operator certificate of this fleet".into()),
        Exit::TimedOut => Some("--timeout sets how long to wait".into()),
        Exit::Success
        | Exit::Failed
        | Exit::Usage
        | Exit::ChangesPending
        | Exit::Degraded
        | Exit::NotFound => None,
    }
}

/// Whether the agent reports that it has no quorum, in which case nothing was changed.
pub(crate) fn is_no_quorum_error(status: &Status) -> bool {
    reason_code(status) == Some("no-quorum")
}

fn is_response_lost(status: &Status) -> bool {
    let is_transport_error = error_source(status).is_some() && tls_error_message(status).is_none();
    is_transport_error || reason_code(status) == Some("unconfirmed-yet")
}

/// Whether a change that has failed with this status may take effect all the same.
pub(crate) fn is_outcome_unknown(status: &Status) -> bool {
    // An agent's own timeout has a hint, and its message says what is known.
    let is_timeout = matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded)
        && text_trailer(status, "lvsmesh-hint-bin").is_none();
    is_timeout || is_response_lost(status) || reason_code(status) == Some("unconfirmed")
}

/// Whether the agent rejected the request, without forwarding it, because it is not a member or its Raft log failed.
pub(crate) fn is_inactive_member_error(status: &Status) -> bool {
    matches!(reason_code(status), Some("no-member" | "no-log"))
}

fn reason_code(status: &Status) -> Option<&str> {
    status.metadata().get("lvsmesh-reason")?.to_str().ok()
}

fn decode_trailer<M: prost::Message + Default>(status: &Status, name: &'static str) -> Option<M> {
    let bytes = status.metadata().get_bin(name)?.to_bytes().ok()?;
    M::decode(bytes).ok()
}

fn text_trailer(status: &Status, name: &'static str) -> Option<String> {
    let bytes = status.metadata().get_bin(name)?.to_bytes().ok()?;
    String::from_utf8(bytes.to_vec()).ok().filter(|text| !text.is_empty())
}

/// Replaces OS and TLS library messages for a connection closed by the peer with a clearer one.
fn reword_connection_closed(cause: String) -> String {
    let closed_markers =
        ["tls handshake eof", "(os error 32)", "(os error 104)", "TLS close_notify"];
    if closed_markers.iter().any(|marker| cause.contains(marker)) {
        return "the agent closed the connection; it may be overloaded".to_owned();
    }
    cause
}

/// Joins an error and its sources, as in `transport error: connection refused`. Omits a source whose text is already
/// included.
pub(crate) fn format_error_chain(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = reword_connection_closed(error.to_string());
    let mut next = error_source(error);
    while let Some(error) = next {
        let cause = reword_connection_closed(error.to_string());
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
        next = error_source(error);
    }
    text
}

/// Error for an X.509 version 1 certificate, which `openssl x509 -req` creates if no extensions are given. The identity
/// is stored in an extension.
const X509_V1_ERROR: &str =
    "the certificate is X.509 version 1: issue it as version 3, with extensions";

/// Returns the TLS handshake error or fatal alert that caused `error`, if any.
pub(crate) fn tls_error_message(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<rustls::Error>() {
            let message = error.to_string();
            let is_version_1 = message.contains("UnsupportedCertVersion");
            return Some(if is_version_1 { X509_V1_ERROR.to_owned() } else { message });
        }
        // h2 keeps only the text of an I/O error. In TLS 1.3, a server rejects a client certificate after the handshake
        // has completed.
        let text = error.to_string();
        if let Some(start) = text.find("received fatal alert") {
            let alert = &text[start..];
            let explanation = match alert.contains("UnknownCA") {
                true => ": this certificate is not signed by the fleet's CA",
                false => "",
            };
            return Some(format!("{alert}{explanation}"));
        }
        next = error_source(error);
    }
    None
}

/// Returns the cause of `error`. Unwraps I/O errors, because `io::Error::source` skips the wrapped error.
fn error_source<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> Option<&'a (dyn std::error::Error + 'static)> {
    match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        Some(inner) => Some(inner),
        None => error.source(),
    }
}

#[cfg(test)]
mod tests;
