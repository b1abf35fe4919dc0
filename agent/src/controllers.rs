//! Background tasks that each watch one thing and act on it. Their decisions are in `core`.
//!
//! | runs on | tasks |
//! |---|---|
//! | the leader | [`membership`], [`event_monitor`], [`auto_rollback`], [`override_expiry`] |
//! | the holder | [`failback`], [`ranking`], [`failover_trace`] |
//! | directors | [`uplinks`], [`hash_order`] |
//! | every node | [`election_priority`], [`readiness`], [`failover_readiness`], [`local_changes`] |
//!
//! [`handover`] is a planned failover: for an operator, for [`failback`] and [`ranking`], and when the holder's agent stops.

pub mod auto_rollback;
pub mod election_priority;
pub mod event_monitor;
pub mod failback;
pub mod failover_readiness;
pub mod failover_trace;
pub mod handover;
pub mod hash_order;
pub mod local_changes;
pub mod membership;
pub mod override_expiry;
pub mod ranking;
pub mod readiness;
pub mod uplinks;
