//! What the leader puts into the log for events that do not follow from it otherwise.

use super::{Event, Kind};
use crate::model::NodeId;
use crate::version::Feature;

/// Something that the leader sees and the log does not say otherwise. It is about how things are, not about a change: what is known already makes no event,
/// so that it can be said twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// That node holds the VIPs.
    Holds {
        /// Which.
        node: NodeId,
        /// Why they moved there, as far as the new holder can tell; may be empty.
        why: String,
    },
    /// The holder is about to give the VIPs away, and this is why.
    Yields {
        /// In one line.
        why: String,
    },
    /// No director holds the VIPs.
    Unheld {
        /// Why none can, in one line.
        why: String,
    },
    /// That node does not answer.
    Silent(NodeId),
    /// That node answers.
    Answers(NodeId),
    /// That director finds other real servers well than the leader does.
    Differs {
        /// Which.
        node: NodeId,
        /// In one line.
        what: String,
    },
    /// It finds the same.
    Agrees(NodeId),
    /// A node has undone changes that others made.
    Repaired {
        /// Which.
        node: NodeId,
        /// Which run of its agent; it counts anew in each.
        run: u64,
        /// How many, in that run.
        count: u64,
        /// The last one, in one line.
        last: String,
    },
    /// A node's certificate ends soon.
    Ends {
        /// Which node's.
        node: NodeId,
        /// When, in milliseconds since 1970.
        end_ms: u64,
        /// In one line.
        what: String,
    },
    /// There is a majority of voters, and there was none before.
    Regained {
        /// From when on there was none, in milliseconds since 1970.
        since_ms: u64,
        /// For how long.
        span_ms: u64,
    },
    /// A [`Partner`] fails.
    Fails {
        /// What.
        partner: Partner,
        /// In one line.
        why: String,
    },
    /// It works again, or the document no longer names it.
    Works(Partner),
    /// A message is about to be sent to a target. It keeps what it has until it has arrived, so that a leader that dies over it has it repeated, and nothing
    /// else told twice.
    Sending {
        /// As [`crate::model::Notifications::targets`] has it.
        target: String,
        /// Number of its last event.
        upto: u64,
    },
    /// It has arrived.
    Sent {
        /// As in [`Self::Sending`].
        target: String,
        /// As in [`Self::Sending`].
        upto: u64,
    },
}

impl Fact {
    /// The feature level that reads it.
    pub(crate) const fn level(&self) -> u32 {
        let (Self::Fails { partner, .. } | Self::Works(partner)) = self else {
            return Feature::Events.level();
        };
        partner.level()
    }
}

/// Something whose failure and recovery are events.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Partner {
    /// The discovery source of that pool.
    Source(String),
    /// That registry of `fleet.publish`.
    Registry(String),
    /// That target of `fleet.notifications`, [redacted](crate::model::redacted).
    Target(String),
    /// That node's copy of the replicated state.
    Replica(String),
    /// The tracked items of that director.
    Tracked(String),
    /// The data path of that service.
    Path(String),
}

impl Partner {
    /// The feature level that reads it.
    pub(crate) const fn level(&self) -> u32 {
        match self {
            Self::Source(_) | Self::Registry(_) | Self::Target(_) => Feature::FailureEvents.level(),
            Self::Path(_) => Feature::PathReports.level(),
            Self::Tracked(_) => Feature::FitnessReports.level(),
            Self::Replica(_) => Feature::DivergenceEvents.level(),
        }
    }

    /// That it fails for that reason, or works again.
    pub(crate) fn event(self, why: Option<String>) -> Event {
        let (kinds, pool, target) = match self {
            Self::Path(service) => {
                let kind = if why.is_some() { Kind::PathFailed } else { Kind::PathRecovered };
                return Event { service, reason: why.unwrap_or_default(), ..Event::new(kind) };
            }
            Self::Tracked(node) => {
                let kind =
                    if why.is_some() { Kind::TrackingFailed } else { Kind::TrackingRecovered };
                return Event { node, reason: why.unwrap_or_default(), ..Event::new(kind) };
            }
            Self::Replica(node) => {
                let kind = if why.is_some() { Kind::StateDiverged } else { Kind::StateRepaired };
                return Event { node, reason: why.unwrap_or_default(), ..Event::new(kind) };
            }
            Self::Source(pool) => ([Kind::SourceFailed, Kind::SourceBack], pool, String::new()),
            Self::Registry(place) => {
                ([Kind::PublishingFailed, Kind::PublishingBack], String::new(), place)
            }
            Self::Target(name) => {
                ([Kind::NotificationFailed, Kind::NotificationBack], String::new(), name)
            }
        };
        let kind = kinds[usize::from(why.is_none())];
        Event { pool, target, reason: why.unwrap_or_default(), ..Event::new(kind) }
    }
}
