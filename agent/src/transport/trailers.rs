//! What an error carries across gRPC beside its code and its line: the trailers that `control.proto` promises.

/// Trailer: what to do about it, UTF-8.
pub const HINT: &str = "lvsmesh-hint-bin";
/// Trailer: one of a few words that programs may act on.
pub const REASON: &str = "lvsmesh-reason";
/// Trailer: an encoded `Faults`.
pub const FAULTS: &str = "lvsmesh-faults-bin";
/// Trailer: an encoded `HistoryResponse`.
pub const CONFLICT: &str = "lvsmesh-conflict-bin";
/// The value of [`REASON`] when no majority of voters can be reached.
pub const NO_QUORUM: &str = "no-quorum";
/// The value of [`REASON`] when a change was proposed but not confirmed, and no majority can be reached: it may or may not be made.
pub const UNCONFIRMED: &str = "unconfirmed";
/// As [`UNCONFIRMED`], while a majority can be reached.
pub const UNCONFIRMED_YET: &str = "unconfirmed-yet";
/// The value of [`REASON`] when a call that was passed on reached an agent that does not lead.
pub const NOT_LEADER: &str = "not-leader";
/// The value of [`REASON`] when the caller, or the agent that was asked, is no longer a member of the fleet.
pub const NO_MEMBER: &str = "no-member";
/// The value of [`REASON`] when a token does not let a machine in.
pub const TOKEN: &str = "token";
/// The value of [`REASON`] when the log of the agent that was asked has failed, and it takes no part.
pub const NO_LOG: &str = "no-log";
/// The value of [`REASON`] when an agent's call reached another node or fleet than it was meant for.
pub(crate) const WRONG_NODE: &str = "wrong-node";
