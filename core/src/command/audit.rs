//! Audit records.

/// A record of an operator's action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditRecord {
    /// The operator, in the same format as a revision's author.
    pub author: String,
    /// The client's address; may be empty.
    pub from: String,
    /// Time of the action in Unix milliseconds.
    pub unix_ms: u64,
    /// The action as an `lvsctl` command, such as `drain rs-1: new kernel`. Empty for a new revision, because the
    /// history records its changes.
    pub what: String,
    /// The client's idempotency key, or empty. A request with the same key is not executed twice.
    pub request: String,
}
