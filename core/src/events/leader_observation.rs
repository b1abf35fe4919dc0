//! Observations that the leader appends to the log, for events that no other log entry implies.

use super::{Event, Kind};
use crate::model::{NodeId, SetName};

/// A condition that the leader observes and the log does not otherwise record. Facts describe state, not changes, so
/// they are idempotent: a known fact creates no event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// `node` holds the default failover set.
    Holds {
        node: NodeId,
        /// Why the VIPs moved, as far as the new holder can determine. May be empty.
        why: String,
    },
    /// The holder is about to relinquish the VIPs.
    Yields {
        /// The reason, in one line.
        why: String,
    },
    /// No director holds the default failover set.
    Unheld {
        /// Why no director can hold the VIPs, in one line.
        why: String,
    },
    /// The node is unreachable.
    Silent(NodeId),
    /// The node is reachable.
    Answers(NodeId),
    /// A director's health check results differ from the leader's.
    Differs {
        node: NodeId,
        /// One-line description of the difference.
        what: String,
    },
    /// The director's health check results match the leader's.
    Agrees(NodeId),
    /// A node has reverted drift.
    Repaired {
        node: NodeId,
        /// Identifies the agent's process run. `count` restarts with each run.
        run: u64,
        /// Number of reverted changes in this run.
        count: u64,
        /// One-line description of the last reverted change.
        last: String,
    },
    /// A node's certificate expires soon.
    Ends {
        node: NodeId,
        /// Expiry time in Unix milliseconds.
        end_ms: u64,
        /// One-line description of the expiry.
        what: String,
    },
    /// The fleet has regained its quorum of voters.
    Regained {
        /// When the quorum was lost, in Unix milliseconds.
        since_ms: u64,
        /// Duration of the quorum loss.
        span_ms: u64,
    },
    /// A [`MonitoredComponent`] is failing.
    Fails {
        partner: MonitoredComponent,
        /// The error, in one line.
        why: String,
    },
    /// The component has recovered. Below cluster version 12, it may also have been removed.
    Works(MonitoredComponent),
    /// The fleet no longer has the failing component.
    Removed(MonitoredComponent),
    /// A notification is about to be sent. Records its event range, so that a new leader resends exactly the same
    /// message if this leader fails.
    Sending {
        /// The target's name in [`crate::model::Notifications::targets`].
        target: String,
        /// Number of the message's last event.
        upto: u64,
    },
    /// The notification announced by [`Self::Sending`] was delivered.
    Sent { target: String, upto: u64 },
    /// `node` holds a named failover set.
    HoldsSet {
        set: SetName,
        node: NodeId,
        /// Why the set moved. May be empty.
        why: String,
    },
    /// No reachable director holds a named failover set.
    SetUnheld {
        set: SetName,
        /// Why no director holds it, in one line.
        why: String,
    },
    /// Another program serves a VIP group on trial.
    TrialServed {
        group: String,
        /// The machine's node name, or else its IP or MAC address. Empty if nobody serves the group.
        by: String,
    },
}

/// A component whose failure and recovery are recorded as events.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MonitoredComponent {
    /// The discovery source of the named pool.
    Source(String),
    /// A registry in `fleet.publish`.
    Registry(String),
    /// A target in `fleet.notifications`, with its name [redacted](crate::model::redacted).
    Target(String),
    /// The named node's copy of the replicated state.
    Replica(String),
    /// The tracked items of the named director.
    Tracked(String),
    /// The data path of the named service.
    Path(String),
    /// The addresses of the named VIP group, which no other host may use.
    Addresses(String),
}

impl MonitoredComponent {
    /// Returns the failure event if `failure` is set, or else the recovery event.
    pub(crate) fn into_event(self, failure: Option<String>) -> Event {
        let event = |failed: Kind, recovered: Kind| match failure {
            Some(reason) => Event { reason, ..Event::new(failed) },
            None => Event::new(recovered),
        };
        match self {
            Self::Path(service) => {
                Event { service, ..event(Kind::PathFailed, Kind::PathRecovered) }
            }
            Self::Tracked(node) => {
                Event { node, ..event(Kind::TrackingFailed, Kind::TrackingRecovered) }
            }
            Self::Replica(node) => {
                Event { node, ..event(Kind::StateDiverged, Kind::StateRepaired) }
            }
            Self::Source(pool) => Event { pool, ..event(Kind::SourceFailed, Kind::SourceBack) },
            Self::Registry(target) => {
                Event { target, ..event(Kind::PublishingFailed, Kind::PublishingBack) }
            }
            Self::Addresses(target) => {
                Event { target, ..event(Kind::AddressConflict, Kind::AddressConflictEnded) }
            }
            Self::Target(target) => {
                Event { target, ..event(Kind::NotificationFailed, Kind::NotificationBack) }
            }
        }
    }
}
