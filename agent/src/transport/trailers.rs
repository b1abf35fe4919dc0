//! The gRPC trailers that accompany an error's code and message, as documented in `control.proto`.

/// Trailer with a suggested fix, in UTF-8.
pub(crate) const HINT: &str = "lvsmesh-hint-bin";
/// Trailer with a machine-readable reason.
pub(crate) const REASON: &str = "lvsmesh-reason";
/// Trailer with an encoded `Faults`.
pub const FAULTS: &str = "lvsmesh-faults-bin";
/// Trailer with an encoded `HistoryResponse`.
pub(crate) const CONFLICT: &str = "lvsmesh-conflict-bin";
/// [`REASON`] value: there is no quorum.
pub const NO_QUORUM: &str = "no-quorum";
/// [`REASON`] value: the change was proposed but not confirmed, and there is no quorum. It may or may not take effect.
pub(crate) const UNCONFIRMED: &str = "unconfirmed";
/// [`REASON`] value: the change was proposed but not confirmed in time, although there is a quorum.
pub(crate) const UNCONFIRMED_YET: &str = "unconfirmed-yet";
/// [`REASON`] value: a forwarded call reached an agent that is not the leader.
pub const NOT_LEADER: &str = "not-leader";
/// [`REASON`] value: the caller or the called agent is no longer a fleet member.
pub const NO_MEMBER: &str = "no-member";
/// [`REASON`] value: the join token was rejected.
pub(crate) const TOKEN: &str = "token";
/// [`REASON`] value: the called agent's Raft log has failed, so it does not participate in Raft.
pub const NO_LOG: &str = "no-log";
/// [`REASON`] value: an agent's call reached a different node or fleet than intended.
pub(crate) const WRONG_NODE: &str = "wrong-node";
/// [`REASON`] value: the request would undo or confirm another author's work.
pub const OTHER_AUTHOR: &str = "other-author";
