//! Controllers: background tasks that each watch one condition and act on it. Their decision logic is in `core`.
//!
//! | runs on | tasks |
//! |---|---|
//! | the leader | [`membership`], [`cluster_event_recorder`], [`auto_rollback`], [`override_expiry`] |
//! | the holder of each failover set | [`failback`], [`director_ranking`], [`failover_trace`] |
//! | directors | [`uplinks`], [`hash_scheduler_sync`] |
//! | every node | [`election_priority`], [`real_server_readiness`], [`failover_readiness`], [`local_journal_commit`] |
//! | every node, from cluster version 11 | [`address_report`] |
//!
//! [`vip_handover`] performs a planned failover: for an operator, for [`failback`] and [`director_ranking`], and when
//! the holder's agent stops.

pub(crate) mod address_report;
pub(crate) mod auto_rollback;
pub(crate) mod cluster_event_recorder;
pub(crate) mod director_ranking;
pub(crate) mod divergence;
pub mod election_priority;
pub(crate) mod failback;
pub(crate) mod failover_readiness;
pub(crate) mod failover_trace;
pub(crate) mod hash_scheduler_sync;
pub(crate) mod local_journal_commit;
pub(crate) mod mandatory_tracking;
pub(crate) mod membership;
pub(crate) mod override_expiry;
pub(crate) mod peer_paths;
pub(crate) mod real_server_readiness;
pub(crate) mod release_trace;
pub(crate) mod routing_rollback;
pub(crate) mod set_authority;
pub(crate) mod slow_first_entry;
pub(crate) mod sole_voter_consent;
pub(crate) mod trial_observer;
pub(crate) mod uplinks;
pub(crate) mod vip_handover;
