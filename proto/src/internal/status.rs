//! Types for the states that the gRPC API sends as text.
//!
//! Accessors return `None` for an empty field, and for a value that only a newer version knows.

use lvsmesh_core::events::Kind;
use lvsmesh_core::model::keyword_enum;
use lvsmesh_core::routed_vips::Bfd;
use lvsmesh_core::verdict::service_health::Level;

use crate::v1;

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum RaftRole {
        Voter = "voter",
        Witness = "witness",
        Learner = "learner",
        Removed = "removed",
        Copy = "copy",
        Superseded = "superseded",
    }
);

keyword_enum!(
    /// Severity of a concern, ordered most severe first.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Severity {
        /// Clients are not served.
        Outage = "outage",
        #[default]
        Trouble = "trouble",
        /// The fleet works, but possibly not as expected.
        Note = "note",
    }
);

keyword_enum!(
    /// What a cause in the status is about.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum CauseKind {
        Unreachable = "unreachable",
        /// An unreachable node is still running.
        Split = "split",
        SeveralHolders = "several-holders",
        BrokenLinks = "broken-links",
        TrackedItem = "tracked-item",
        Drained = "drained",
        NodeFault = "node-fault",
        RealServers = "real-servers",
        RecentChange = "recent-change",
        Other = "other",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum RealServerState {
        Serving = "serves",
        Drained = "drains",
        Down = "down",
        Idle = "idle",
        Standby = "stands-by",
        Suspect = "suspect",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum DirectorState {
        Holder = "holder",
        Standby = "standby",
        NotReady = "not ready",
        Drained = "drained",
        Unreachable = "unreachable",
    }
);

keyword_enum!(
    /// How much of the holder's connections a standby has, ordered from best to worst.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum CopyState {
        Complete = "complete",
        Copying = "copying",
        /// It cannot get them, although nothing is wrong.
        Unavailable = "unavailable",
        Incomplete = "incomplete",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum TrackResult {
        Passing = "passing",
        Failing = "failing",
        Pending = "pending",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum SyncState {
        Synced = "synced",
        Stale = "stale",
        Lost = "lost",
        Paused = "paused",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum HopResult {
        Passed = "ok",
        Failed = "failed",
        Unknown = "unknown",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum FailbackCondition {
        Eligible = "fit",
        DelayElapsed = "time",
        ConnectionsSynced = "connections",
        OperatorResumes = "operator",
        BackoffElapsed = "pause",
        MoveFinished = "move",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum CertificateSource {
        BuiltInCa = "fleet",
        Files = "files",
        Disabled = "none",
    }
);

keyword_enum!(
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum RotationPhase {
        Trust = "trust",
        Sign = "sign",
    }
);

/// `VipStatus.authority` of a holder with a lease. Other values name a `no_quorum` policy.
pub const LEASE_AUTHORITY: &str = "lease";

/// `Summary.state` of a fleet without VIP groups. Other values name a [`Level`].
pub const EMPTY_FLEET_STATE: &str = "empty";

impl RaftRole {
    #[must_use]
    pub const fn is_former_member(self) -> bool {
        matches!(self, Self::Removed | Self::Copy | Self::Superseded)
    }
}

impl v1::NodeStatus {
    #[must_use]
    pub fn copy_state(&self) -> Option<CopyState> {
        CopyState::named(&self.connections.as_ref()?.state)
    }

    #[must_use]
    pub fn raft_role(&self) -> Option<RaftRole> {
        RaftRole::named(&self.raft)
    }

    #[must_use]
    pub fn is_director(&self) -> bool {
        self.roles.iter().any(|role| role == "director")
    }

    #[must_use]
    pub fn director_state(&self) -> Option<DirectorState> {
        DirectorState::named(&self.state)
    }
}

impl DirectorState {
    /// Returns the state of a director that is not the holder. Every view uses this order of precedence.
    #[must_use]
    pub fn of_non_holder(node: &v1::NodeStatus, is_drained: bool, is_ready: bool) -> Self {
        match () {
            () if !node.reachable => Self::Unreachable,
            () if is_drained => Self::Drained,
            () if is_ready && node.raft_role() != Some(RaftRole::Learner) => Self::Standby,
            () => Self::NotReady,
        }
    }
}

impl v1::TrackedItem {
    #[must_use]
    pub fn outcome(&self) -> Option<TrackResult> {
        TrackResult::named(&self.result)
    }
}

impl v1::Cause {
    #[must_use]
    pub fn severity(&self) -> Option<Severity> {
        Severity::named(&self.weight)
    }
}

impl v1::VipStatus {
    #[must_use]
    pub fn level(&self) -> Option<Level> {
        Level::named(&self.verdict)
    }

    #[must_use]
    pub fn has_lease(&self) -> bool {
        self.authority == LEASE_AUTHORITY
    }

    /// Whether the fleet should serve the group, but no director does.
    #[must_use]
    pub const fn lacks_holder(&self) -> bool {
        self.holder.is_empty() && self.trial.is_none()
    }

    /// Whether the group is in a named failover set, which is healthy without a lease.
    #[must_use]
    pub fn is_in_named_set(&self) -> bool {
        !self.failover_set.is_empty()
    }
}

impl v1::ServiceStatus {
    #[must_use]
    pub fn level(&self) -> Option<Level> {
        Level::named(&self.verdict)
    }
}

impl v1::BgpSession {
    #[must_use]
    pub fn bfd_state(&self) -> Option<Bfd> {
        [Bfd::Off, Bfd::Down, Bfd::Up].into_iter().find(|state| state.name() == self.bfd)
    }
}

impl v1::Event {
    #[must_use]
    pub fn event_kind(&self) -> Option<Kind> {
        Kind::named(&self.kind)
    }
}

impl v1::Concern {
    #[must_use]
    pub fn severity(&self) -> Option<Severity> {
        Severity::named(&self.weight)
    }
}

impl v1::RealServerStatus {
    #[must_use]
    pub fn serving_state(&self) -> Option<RealServerState> {
        RealServerState::named(&self.state)
    }
}

impl v1::PoolStatus {
    #[must_use]
    pub fn sync_state(&self) -> Option<SyncState> {
        SyncState::named(&self.state)
    }
}

impl v1::ProbedHop {
    #[must_use]
    pub fn outcome(&self) -> Option<HopResult> {
        HopResult::named(&self.result)
    }
}

impl v1::FailbackStatus {
    #[must_use]
    pub fn awaited_condition(&self) -> Option<FailbackCondition> {
        FailbackCondition::named(&self.waits_for)
    }
}

impl v1::ListCertificatesResponse {
    #[must_use]
    pub fn source(&self) -> Option<CertificateSource> {
        CertificateSource::named(&self.made_by)
    }
}

impl v1::Rotation {
    #[must_use]
    pub fn phase(&self) -> Option<RotationPhase> {
        RotationPhase::named(&self.step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_strings_parse_to_enums_or_to_none_when_unknown() {
        let raft_role =
            |text: &str| v1::NodeStatus { raft: text.into(), ..Default::default() }.raft_role();
        assert_eq!(raft_role("witness"), Some(RaftRole::Witness));
        assert_eq!((raft_role(""), raft_role("observer")), (None, None));
        let level =
            |text: &str| v1::VipStatus { verdict: text.into(), ..Default::default() }.level();
        assert_eq!(
            (level("down"), level("unknown"), level("")),
            (Some(Level::Down), Some(Level::Unknown), None)
        );
        assert_eq!(RealServerState::named("stands-by"), Some(RealServerState::Standby));
    }
}
