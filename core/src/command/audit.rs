//! What operators do, and who, when and from where.

/// Something that an operator did to the fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Act {
    /// As a revision's author.
    pub author: String,
    /// From which address; may be empty.
    pub from: String,
    /// When, in milliseconds since 1970.
    pub unix_ms: u64,
    /// As the command of `lvsctl` that does it: `drain rs-1: new kernel`. Of a new revision nothing: its history has what changed.
    pub what: String,
    /// The name that whoever asked has given the request; empty: none. Under the same name it is not done twice.
    pub request: String,
}
