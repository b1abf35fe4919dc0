//! Commands of the replicated state machine, and their outcomes.

mod adaptive_step;
mod audit;
mod change_confirmation;
mod drain;
mod dynamic_weight;
mod merge;
mod overrides;
mod removal;
mod route_report;
mod slow_start;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

pub use adaptive_step::AdaptiveStep;
pub use audit::AuditRecord;
pub use change_confirmation::ConfirmationUpdate;
pub use drain::{Drain, Place};
pub use dynamic_weight::DynamicWeight;
pub use merge::{LocalChange, Merge};
pub use overrides::{Override, Verdict};
pub use removal::{RemovalDrain, RemovalId};
pub use route_report::{Announcement, Export, Route, RouteReport};
pub(crate) use slow_start::FULL_WEIGHT_TENTHS;
pub use slow_start::SlowStartStep;

use crate::events::Fact;
use crate::fleet_id::FleetId;
use crate::health::Unhealthy;
use crate::model::{Document, DocumentDelta, NodeId, NodeName, RealServer, Role};
use crate::pki::ca_rotation::RotationStep;
use crate::pki::join_tokens::{MAX_TOKENS, Token, TokenRefusal};
use crate::pki::lease_keys::KeyStep;
use crate::pki::operators::{MAX_OPERATORS, Operator};

/// The payload of a log entry. Applying it is total and deterministic; see [`crate::state::State::apply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Replace the desired state. The real servers that this removes do not drain.
    Apply(Apply),
    /// Change the desired state by a delta.
    Amend(Amend),
    /// Admit a machine to the fleet, or readmit one whose disk was wiped. It gets an ID that was never used.
    Admit(Candidate),
    /// Remove a machine from the fleet.
    Remove {
        name: NodeName,
        /// Whether the node's addresses get no traffic until they are re-added to a pool. False only in
        /// entries of cluster version 2.
        vacates: bool,
    },
    /// Remove real servers that have disappeared, with their drains and overrides. Ignores directors and unknown IDs.
    Forget {
        nodes: Vec<NodeId>,
        /// The name of the joining machine that has their address, if that is the cause.
        successor: Option<NodeName>,
    },
    /// Admit a machine that presented a join token.
    Enrol(Enrol),
    /// Store a join token.
    CreateToken {
        /// The token, without its secret.
        token: Token,
        /// Creation time in Unix milliseconds by the leader's wall clock, which also determines token expiry.
        unix_ms: u64,
    },
    /// Delete a join token.
    RevokeToken { id: String },
    /// Record whether a node has configured its real server network settings.
    Ready(Readiness),
    /// Record a batch of readiness reports.
    Reports(Vec<Readiness>),
    /// Record changes in the leader's health check results.
    Health(Vec<HealthChange>),
    /// Advance the slow start of real servers.
    SlowStart(Vec<SlowStartStep>),
    /// Update dynamic weights.
    DynamicWeights(Vec<DynamicWeight>),
    /// Record a new result or status of a discovery source.
    Discovered(Discovered),
    /// End the drains of removed real servers, which then leave their pools.
    EndRemovals(Vec<RemovalId>),
    /// Drain or undrain real servers.
    Drain {
        places: Vec<Place>,
        /// `None` ends every author's drain. A reboot drain is not added beside an existing drain.
        drain: Option<Drain>,
    },
    /// End one author's drains of these places, and those for a reboot. Other authors' drains stay.
    Undrain { places: Vec<Place>, author: String },
    /// End the drains that a machine set for its reboot, because it is up again.
    Rebooted {
        /// The addresses to undrain, which must equal those of the drain command.
        places: Vec<Place>,
    },
    /// Set or remove an operator's override of real servers' health or weight.
    Override {
        places: Vec<Place>,
        /// The override to set; `None` removes it.
        value: Option<Override>,
    },
    /// Remove expired overrides.
    EndOverrides {
        /// The current time in Unix milliseconds by the leader's wall clock. Overrides that end at or before it expire.
        unix_ms: u64,
    },
    /// Advance the CA rotation by one step.
    Authority(RotationStep),
    /// Advance the lease key rotation by one step.
    LeaseKey(KeyStep),
    /// Record an operator certificate that the fleet has issued.
    AddOperator {
        operator: Operator,
        /// Issue time in Unix milliseconds by the leader's wall clock.
        unix_ms: u64,
    },
    /// Revoke an operator's certificates.
    RevokeOperator {
        /// An operator's name, or the ID of one certificate.
        which: String,
    },
    /// Change the desired state, and roll the change back unless it is confirmed.
    ///
    /// The change is committed. Trying a change before its commit (`change/preview/trying.rs`) does not use this entry.
    ApplyPending(UnconfirmedChange),
    /// Confirm or roll back the pending change, or record its remaining time.
    Confirmation {
        /// The revision that awaits confirmation.
        revision: u64,
        update: ConfirmationUpdate,
    },
    /// Record the leader's observations of the fleet.
    Observed(Vec<Fact>),
    /// Execute an operator's request, and add it to the audit log if it succeeds.
    Audited {
        record: AuditRecord,
        /// `None` if the action does not go through the log, such as a failover.
        command: Option<Box<Self>>,
    },
    /// Record how a director announces routed VIP groups.
    Routes {
        /// The reporting director.
        node: NodeId,
        /// Reports for the groups whose route has changed.
        reports: Vec<RouteReport>,
    },
    /// Drain or undrain a director. Draining moves the traffic of routed VIP groups to the other directors.
    DrainDirector {
        name: NodeName,
        /// `None` undrains.
        drain: Option<Drain>,
    },
    /// Raise the cluster version, unless it is that high already.
    Finalize {
        /// A feature level that every member supports.
        level: u32,
    },
    /// Set the fleet ID, unless it is already set.
    SetFleetId(FleetId),
    /// Apply the changes that a holder made locally without a quorum, except those superseded since.
    Merge(Merge),
    /// Record which real servers are suspect. A change without a fault clears the suspicion.
    Suspect(Vec<HealthChange>),
    /// Record the addresses that a node's machine has besides its registered ones.
    Addresses {
        node: NodeId,
        /// Replaces the node's previous report.
        addresses: BTreeSet<IpAddr>,
    },
    /// Advance `no_quorum: adaptive` towards `strict` by one step.
    Adapt(AdaptiveStep),
    /// Declare a director down, so that another node gets its vote, or end that declaration.
    SetDown { node: NodeId, is_down: bool },
}

/// A complete desired state and its author.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Apply {
    pub document: Document,
    /// The revision that the change is based on; `None` applies it unconditionally.
    pub expected_revision: Option<u64>,
    /// `operator/NAME` from a certificate, or `USER@HOST (unverified)`.
    pub author: String,
    /// The author's reason for the change; may be empty.
    pub message: String,
    /// Time of the change in Unix milliseconds by the leader's wall clock. For display only.
    pub unix_ms: u64,
}

/// A change of the desired state, expressed as a delta.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amend {
    /// The revision that the delta applies to. The change is rejected as stale unless this revision is current.
    pub base: u64,
    pub amendment: DocumentDelta,
    /// The targets whose drains and overrides end with the change: see [`crate::state::State::places_cleared_by`].
    pub cleared: Vec<Place>,
    pub drain: RemovalDrain,
    /// Who made the change; see [`Apply::author`].
    pub author: String,
    /// The author's reason for the change; may be empty.
    pub message: String,
    /// Time of the change in Unix milliseconds, for display only.
    pub unix_ms: u64,
}

/// A change of the desired state that is rolled back unless it is confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnconfirmedChange {
    pub amend: Amend,
    /// The confirmation timeout, in milliseconds.
    pub within_ms: u64,
    /// Names of the services, and of VIP groups as `vips/NAME`, that were healthy before the change. If one of them
    /// keeps failing for a grace period, the change is rolled back early.
    pub healthy_before: Vec<String>,
}

/// A machine that requests to join the fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node name from its `agent.toml` and its certificate.
    pub name: NodeName,
    /// At least one role.
    pub roles: BTreeSet<Role>,
    /// At least one address. The first is the advertised address.
    pub addresses: Vec<IpAddr>,
    /// Address of the node's gRPC server.
    pub grpc: SocketAddr,
    /// Address of the node's lease socket.
    pub lease: SocketAddr,
}

/// A join request with a join token and the machine's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enrol {
    /// ID of the join token. The leader has already verified its secret.
    pub token: String,
    pub candidate: Candidate,
    /// Digest that identifies the machine's key.
    pub key: [u8; 32],
    /// Source address of the request, if known.
    pub from: Option<IpAddr>,
    /// Time of the request in Unix milliseconds by the leader's wall clock.
    pub unix_ms: u64,
}

/// A node's report on whether its real server network settings are in place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub node: NodeId,
    /// Identifies the network settings that the report refers to: [`crate::kernel_diff::RealServerConfig::digest`].
    pub digest: u64,
    /// `None` if the settings are applied and verified; otherwise a one-line reason.
    pub fault: Option<String>,
    /// The fault, if any, of each VIP, tunnel, port, rule and route, by
    /// [key](crate::kernel_diff::RealServerConfig::items). This replaces `fault`, so that a fault affects only the
    /// services that use the item. If `None`, `fault` applies to all items.
    pub items: Option<BTreeMap<u64, Option<String>>>,
}

impl Readiness {
    /// Returns a provisional "ready" report for a real server that already had traffic when its agent joined.
    #[must_use]
    pub const fn adopted(node: NodeId) -> Self {
        Self { node, digest: 0, fault: None, items: None }
    }

    /// Whether this is the provisional report of [`Self::adopted`], not one that the node sent.
    #[must_use]
    pub fn is_adopted(&self) -> bool {
        *self == Self::adopted(self.node)
    }
}

/// One real server went up or down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthChange {
    /// Name of the pool. Health is per pool: a real server may fail one pool's checks and pass another's.
    pub pool: String,
    /// The address as listed in the pool, regardless of the probed port.
    pub real_server: SocketAddr,
    /// Why the real server is down; `None` if it is up.
    pub fault: Option<Unhealthy>,
}

/// The latest result of a pool's discovery source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovered {
    pub pool: String,
    pub status: SourceStatus,
    /// The last good result, sorted by address and port. Empty only if the source has never responded.
    pub real_servers: Vec<RealServer>,
    /// The real servers that the source reports as unhealthy. They count as down.
    pub unhealthy: BTreeSet<SocketAddr>,
    /// The real servers that the source no longer lists, or lists in maintenance mode. They stay with weight 0 while
    /// their connections drain.
    pub unlisted: BTreeSet<SocketAddr>,
    /// The real servers of an earlier source or static list that the current source has never listed.
    ///
    /// Stored snapshots may lack this field, so replicas may differ in it. Only proposals may depend on it, and never
    /// the outcome of an entry.
    pub inherited: BTreeSet<SocketAddr>,
    /// The new real servers that have not accepted a connection at the VIP yet, although serving ones do.
    pub awaiting_vip: BTreeSet<SocketAddr>,
}

impl Discovered {
    /// Returns the real servers that the source lists, without those that only drain.
    #[must_use]
    pub fn listed(&self) -> BTreeSet<SocketAddr> {
        let all = self.real_servers.iter().map(RealServer::socket_addr);
        all.filter(|address| !self.unlisted.contains(address)).collect()
    }
}

/// Whether a discovery result is up to date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceStatus {
    /// The result is the source's latest response.
    Synced,
    /// The source failed or returned an empty result, so the last good result is kept. Contains a one-line reason.
    Stale(String),
    /// The source has never responded for this pool. Contains a one-line reason.
    Lost(String),
}

/// The result of applying a command, identical on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The document is the fleet's new desired state.
    Applied {
        /// The new revision, which is the previous one plus 1.
        revision: u64,
    },
    /// The document equals the current one.
    Unchanged {
        /// The current revision.
        revision: u64,
    },
    Admitted {
        id: NodeId,
    },
    Removed {
        id: NodeId,
    },
    /// The command succeeded, or had already taken effect, and has no result.
    Noted,
    /// The command changed nothing on any node.
    Rejected(Rejection),
}

/// The reason why a committed command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The desired state has changed since the author read it.
    #[error("the document is at revision {actual}, but the change is based on revision {expected}")]
    Stale {
        expected: u64,
        actual: u64,
        /// The intervening revisions, oldest first. The history keeps at most 200.
        since: Vec<RevisionSummary>,
    },
    /// The document names another fleet.
    #[error("fleet.name: this fleet is `{actual}`, the document is for `{given}`")]
    OtherFleet {
        /// Name of this fleet.
        actual: String,
        /// The fleet name in the document.
        given: String,
    },
    #[error("node `{name}` not found")]
    UnknownNode { name: String },
    /// The join token was not accepted.
    #[error(transparent)]
    Token(#[from] TokenRefusal),
    #[error("no operator has the name or ID `{which}`")]
    UnknownOperator {
        /// The requested operator name or certificate ID.
        which: String,
    },
    #[error("the limit of {MAX_OPERATORS} operator certificates is reached")]
    TooManyOperators,
    #[error("the limit of {MAX_TOKENS} join tokens is reached")]
    TooManyTokens,
    /// The revision was already confirmed or rolled back, or never awaited confirmation.
    #[error("revision {revision} is not awaiting confirmation")]
    NotPending { revision: u64 },
    #[error("node `{name}` is the fleet's last voter and cannot be removed")]
    LastVoter { name: String },
}

/// Metadata of one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionSummary {
    /// The revision number, starting at 1.
    pub revision: u64,
    /// Who made the change; see [`Apply::author`].
    pub author: String,
    /// The client's address; may be empty.
    pub from: String,
    /// Time of the change in Unix milliseconds.
    pub unix_ms: u64,
    /// The author's reason for the change; may be empty.
    pub message: String,
    /// One line per changed object, such as `services/web: scheduler wlc -> rr`.
    pub changes: Vec<String>,
}
