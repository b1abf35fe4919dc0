//! Parsers for the product's own sentences that decisions depend on. The sentences are stored or come from other
//! versions, so their wording is fixed.
//!
//! Other code matches text too: `status` and the web UI to merge a node's warnings, `lvsctl` to word its errors, and
//! the debug bundle to redact audit entries. Search for a sentence before rewording it.

/// The message of `lvsctl vip yield`, up to the group's name.
pub const YIELD_MESSAGE: &str = "lvsctl vip yield ";
/// The message with which `lvsctl vip take` undoes a failed takeover, up to the group's name.
pub const UNDO_TAKE_MESSAGE: &str = "undo lvsctl vip take ";
/// The start of the audit log's entry for overrides that have expired.
pub const OVERRIDE_EXPIRY: &str = "end of an override: ";

/// The command in an entry of the audit log, such as `drain rs-1 --service web: new kernel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditedCommand<'a> {
    /// `drain` or `undrain`.
    pub is_drain: bool,
    pub is_failover: bool,
    /// `override --down`.
    pub(crate) forces_down: bool,
    /// The target of `node remove`.
    pub(crate) removed_node: Option<&'a str>,
    pub real_server: Option<&'a str>,
    pub service: Option<&'a str>,
}

impl<'a> AuditedCommand<'a> {
    #[must_use]
    pub fn parse(entry: &'a str) -> Self {
        let mut words = entry.split(": ").next().unwrap_or_default().split(' ');
        let verb = words.next().unwrap_or_default();
        let is_drain = matches!(verb, "drain" | "undrain");
        let real_server = words.clone().next().filter(|_| is_drain || verb == "override");
        let forces_down = verb == "override" && words.clone().any(|word| word == "--down");
        let removed_node = entry.strip_prefix("node remove ");
        let service = words.skip_while(|word| *word != "--service").nth(1);
        let is_failover = verb == "failover";
        Self { is_drain, is_failover, forces_down, removed_node, real_server, service }
    }
}

/// A fault of a node that events record, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeFault {
    Unreachable,
    Drained,
    Ineligible,
    TrackingFailed,
}

/// Returns the directors that the `reason` of an event about a holder blames, each with its fault and the details.
pub(crate) fn director_faults(reason: &str) -> impl Iterator<Item = (&str, NodeFault, &str)> {
    reason.split("; ").filter_map(|part| {
        let (statement, details) = part.split_once(": ").unwrap_or((part, ""));
        match statement.split_once(' ')? {
            (name, "is unreachable") => Some((name, NodeFault::Unreachable, details)),
            (name, "is not eligible") => Some((name, NodeFault::Ineligible, details)),
            _ => None,
        }
    })
}

/// The purpose of a revision, according to its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RevisionIntent<'a> {
    /// Returns the named VIP group to another VRRP router.
    HandBack(&'a str),
    Rollback,
    AutomaticRollback,
}

impl<'a> RevisionIntent<'a> {
    pub(crate) fn parse(message: &'a str) -> Option<Self> {
        let prefixes = [YIELD_MESSAGE, UNDO_TAKE_MESSAGE];
        if let Some(group) = prefixes.iter().find_map(|it| message.strip_prefix(it)) {
            return Some(Self::HandBack(group));
        }
        let subject = message.split(": ").next()?;
        if rollback_target(subject).is_some() {
            return Some(Self::Rollback);
        }
        rolled_back_revision(message).map(|_| Self::AutomaticRollback)
    }
}

/// Whether a revision with this message is a rollback, by an operator or by the fleet.
#[must_use]
pub fn is_rollback(message: &str) -> bool {
    matches!(
        RevisionIntent::parse(message),
        Some(RevisionIntent::Rollback | RevisionIntent::AutomaticRollback)
    )
}

/// Returns the pending revision that a revision with this message has rolled back, and the reason.
#[must_use]
pub fn rolled_back_revision(message: &str) -> Option<(u64, &str)> {
    let (subject, reason) = message.split_once(": ").unwrap_or((message, ""));
    let revision = subject.strip_circumfix("revision ", " was rolled back")?;
    Some((revision.parse().ok()?, reason))
}

/// Returns the revision in the default message of a rollback.
#[must_use]
pub(crate) fn rollback_target(message: &str) -> Option<u64> {
    message.trim_start_matches("roll").strip_prefix("back to revision ")?.parse().ok()
}
