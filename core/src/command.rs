//! Everything that a log entry can ask of the replicated state, and every answer.

mod audit;
mod change_confirmation;
mod drain;
mod dynamic_weight;
mod merge;
mod overrides;
mod route_report;
mod slow_start;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

pub use audit::Act;
pub use change_confirmation::Fate;
pub use drain::{Drain, Place};
pub use dynamic_weight::Rating;
pub use merge::{LocalChange, Merge};
pub use overrides::{Override, Verdict};
pub use route_report::{Announcement, Export, Route, RouteReport};
pub use slow_start::{Share, WHOLE};

use crate::document::feature_level::level;
use crate::events::Fact;
use crate::fleet_id::FleetId;
use crate::health::Unhealthy;
use crate::model::{Amendment, Document, NodeId, NodeName, RealServer, Role};
use crate::pki::ca_rotation::RotationStep;
use crate::pki::join_tokens::{MOST_TOKENS, Token, TokenRefusal};
use crate::pki::lease_keys::KeyStep;
use crate::pki::operators::{MOST_OPERATORS, Operator};
use crate::version::{Feature, OLDEST};

/// One committed wish. Applying it is total and deterministic; see [`crate::state::State::apply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Replace the desired state.
    Apply(Apply),
    /// Change the desired state, with what is new alone.
    Amend(Amend),
    /// Admit a machine to the fleet, or admit it again with an emptied disk: it gets an id that was never used.
    Admit(Candidate),
    /// Take a machine out of the fleet.
    Remove {
        /// As it was admitted.
        name: NodeName,
        /// Whether its addresses get no traffic from then on, until they are listed anew. False below cluster version 3.
        vacates: bool,
    },
    /// Let a machine in that has shown a token.
    Enrol(Enrol),
    /// Remember a token.
    CreateToken {
        /// Without its secret.
        token: Token,
        /// When, in milliseconds since 1970, by the leader's wall clock, which also says when tokens end.
        unix_ms: u64,
    },
    /// Forget a token.
    RevokeToken {
        /// The token's.
        id: String,
    },
    /// A node's agent says whether its realserver side is in place.
    Ready(Readiness),
    /// The same of several nodes.
    Reports(Vec<Readiness>),
    /// The leader's probes changed their mind.
    Health(Vec<HealthChange>),
    /// Real servers in their slow start get more of their weight.
    Shares(Vec<Share>),
    /// Checks give real servers other weights.
    Ratings(Vec<Rating>),
    /// A discovery source answered, fell silent, or came back.
    Discovered(Discovered),
    /// Real servers get no new connection, or are taken back.
    Drain {
        /// Which.
        places: Vec<Place>,
        /// `None`: they are taken back. One for a reboot leaves what is drained already as it is.
        drain: Option<Drain>,
    },
    /// A machine is up again: of these places those are taken back that were drained for a reboot.
    Rebooted {
        /// As they were drained.
        places: Vec<Place>,
    },
    /// An operator knows better than document and checks, or does not any more.
    Override {
        /// Of which real servers.
        places: Vec<Place>,
        /// `None`: what was said is taken back.
        said: Option<Override>,
    },
    /// The time of overrides is over.
    EndOverrides {
        /// Of those that end then or earlier, by the leader's wall clock, in milliseconds since 1970.
        unix_ms: u64,
    },
    /// The fleet's authority is replaced, by one step.
    Authority(RotationStep),
    /// The lease's key is replaced, by one step.
    LeaseKey(KeyStep),
    /// Take a certificate that the fleet has made for an operator.
    AddOperator {
        /// With its key.
        operator: Operator,
        /// As in [`Self::CreateToken`].
        unix_ms: u64,
    },
    /// Take the certificates of an operator no longer.
    RevokeOperator {
        /// An operator's name, or the id of one certificate.
        which: String,
    },
    /// Change the desired state, and take that back unless somebody confirms it.
    Try(Try),
    /// A change on trial is confirmed, or taken back, or has less time left.
    Trial {
        /// The revision that is on trial.
        revision: u64,
        /// What becomes of it.
        fate: Fate,
    },
    /// What the leader sees of the fleet.
    Seen(Vec<Fact>),
    /// What an operator asked for, who will be remembered if it is done.
    Asked {
        /// Who, when, from where and what.
        act: Act,
        /// `None`: it is not done by the log, as a failover.
        command: Option<Box<Self>>,
    },
    /// A director reports how it announces routed VIP groups.
    Routes {
        /// The director.
        node: NodeId,
        /// Those that have changed.
        reports: Vec<RouteReport>,
    },
    /// A director hands the traffic of routed VIP groups to the others, or takes it again.
    DrainDirector {
        /// Its name.
        name: NodeName,
        /// `None`: it is undrained.
        drain: Option<Drain>,
    },
    /// Raise the cluster version, unless it is that high already.
    Finalize {
        /// A feature level that every member reads.
        level: u32,
    },
    /// Give the fleet its ID, unless it has one.
    SetFleetId(FleetId),
    /// Apply a holder's journal, except for superseded changes.
    Merge(Merge),
}

impl Command {
    /// The feature level that a node needs to apply the command like every other node.
    #[must_use]
    pub fn level(&self) -> u32 {
        let delta = |amend: &Amend| level(&amend.amendment.new).max(Feature::Deltas.level());
        match self {
            Self::Discovered(found) if !found.unhealthy.is_empty() => {
                Feature::UnhealthyInstances.level()
            }
            Self::AddOperator { operator, .. } if operator.ahead_by.is_some() => {
                Feature::RenewalAtRotation.level()
            }
            Self::Admit(_)
            | Self::Remove { vacates: false, .. }
            | Self::Health(_)
            | Self::Discovered(_) => OLDEST,
            Self::Apply(apply) => level(&apply.document),
            Self::Amend(amend) => delta(amend),
            Self::Try(tried) => delta(&tried.amend).max(Feature::Rollback.level()),
            Self::Trial { .. } => Feature::Rollback.level(),
            Self::Remove { vacates: true, .. } => Feature::Vacating.level(),
            Self::Drain { .. } | Self::Rebooted { .. } => Feature::Drains.level(),
            Self::Shares(_) | Self::Ratings(_) => Feature::Level3Keys.level(),
            Self::Override { .. } | Self::EndOverrides { .. } => Feature::Overrides.level(),
            Self::Ready(report) => report.level(),
            Self::Reports(reports) => {
                reports.iter().map(Readiness::level).fold(Feature::Deltas.level(), u32::max)
            }
            Self::LeaseKey(_) => Feature::LeaseKeyRotation.level(),
            Self::Enrol(_)
            | Self::CreateToken { .. }
            | Self::RevokeToken { .. }
            | Self::AddOperator { .. }
            | Self::RevokeOperator { .. }
            | Self::Authority(_) => Feature::OwnCa.level(),
            Self::Seen(facts) => {
                facts.iter().map(Fact::level).fold(Feature::Events.level(), u32::max)
            }
            Self::Asked { command, .. } => {
                command.as_deref().map_or(OLDEST, Self::level).max(Feature::Audit.level())
            }
            Self::Routes { .. } | Self::DrainDirector { .. } => Feature::RoutedVips.level(),
            Self::Finalize { level } => *level,
            Self::SetFleetId(_) => Feature::FleetId.level(),
            Self::Merge(merge) => merge
                .changes
                .iter()
                .map(|it| it.command.level())
                .fold(Feature::JournalMerge.level(), u32::max),
        }
    }

    /// Whether a fleet of that cluster version may write the command to its log.
    #[must_use]
    pub fn is_allowed_at(&self, cluster_version: u32) -> bool {
        let inner = if let Self::Asked { command: Some(inner), .. } = self { inner } else { self };
        matches!(inner, Self::Finalize { .. }) || self.level() <= cluster_version
    }
}

/// A desired state and who wants it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Apply {
    /// The whole desired state.
    pub document: Document,
    /// The revision that the change was made against; `None` applies to whatever is there.
    pub expected_revision: Option<u64>,
    /// Who: `operator/NAME` from a certificate, or `USER@HOST (unverified)`.
    pub author: String,
    /// Why, in the author's words; may be empty.
    pub message: String,
    /// When, by the leader's wall clock, in milliseconds since 1970; for people, never for decisions.
    pub unix_ms: u64,
}

/// A change of the desired state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amend {
    /// The revision whose document is changed. If another one is in force by then, the change is refused as stale.
    pub base: u64,
    /// What the new document has and that one has not.
    pub amendment: Amendment,
    /// As in [`Apply`].
    pub author: String,
    /// As in [`Apply`].
    pub message: String,
    /// As in [`Apply`].
    pub unix_ms: u64,
}

/// A change of the desired state that somebody has to confirm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Try {
    /// The change.
    pub amend: Amend,
    /// How long there is to confirm it, in milliseconds.
    pub within_ms: u64,
    /// Names of services that had enough real servers before. If one of them has too little for some time, the change is taken back at once.
    /// VIP groups that are served stand here as `vips/NAME`.
    pub well: Vec<String>,
}

/// A machine that asks to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// From its `agent.toml` and its certificate.
    pub name: NodeName,
    /// At least one.
    pub roles: BTreeSet<Role>,
    /// At least one; the first is the one that it advertises.
    pub addresses: Vec<IpAddr>,
    /// Where its gRPC server listens.
    pub grpc: SocketAddr,
    /// Where its lease socket listens.
    pub lease: SocketAddr,
}

/// A machine that has shown a token and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enrol {
    /// Id of the token, whose secret the leader has checked.
    pub token: String,
    /// The machine.
    pub candidate: Candidate,
    /// What its key is known by.
    pub key: [u8; 32],
    /// Where it asked from, if that is known.
    pub from: Option<IpAddr>,
    /// When, in milliseconds since 1970, by the leader's wall clock.
    pub unix_ms: u64,
}

/// What a node says about its realserver side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whose side it is.
    pub node: NodeId,
    /// [`crate::plan::RealServerSide::digest`] of the plan that the report is about.
    pub digest: u64,
    /// `None`: in place and read back. Otherwise why not, in one line.
    pub fault: Option<String>,
    /// The same for each VIP, tunnel, port, rule and route of the side, by its [key](crate::plan::RealServerSide::items). From cluster version 4 on,
    /// these decide: a service needs only its own items. `None`: the side counts as a whole.
    pub items: Option<BTreeMap<u64, Option<String>>>,
}

impl Readiness {
    /// Stands in for the first report of a machine that was serving when it joined.
    #[must_use]
    pub const fn adopted(node: NodeId) -> Self {
        Self { node, digest: 0, fault: None, items: None }
    }

    /// Whether it is [`Self::adopted`].
    #[must_use]
    pub fn is_adopted(&self) -> bool {
        *self == Self::adopted(self.node)
    }

    fn level(&self) -> u32 {
        if self.items.is_some() { Feature::ItemReadiness.level() } else { OLDEST }
    }
}

/// One real server went up or down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthChange {
    /// Name of the pool whose check it is: the same real server may fail that of one pool and pass another's.
    pub pool: String,
    /// As the pool lists it, whatever port the check probes.
    pub real_server: SocketAddr,
    /// `None`: up.
    pub fault: Option<Unhealthy>,
}

/// What a pool's source says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovered {
    /// Name of the pool that asks the source.
    pub pool: String,
    /// How current the set is.
    pub status: SourceStatus,
    /// The last good set, sorted by address and port; never empty unless the source has never answered.
    pub real_servers: Vec<RealServer>,
    /// Those of them that the source reports as unhealthy: they are down.
    pub unhealthy: BTreeSet<SocketAddr>,
}

/// How current a source's set is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceStatus {
    /// The set is the source's last answer.
    Synced,
    /// The source failed or answered empty; the last good set stands. Why, in one line.
    Stale(String),
    /// The source has never answered since the pool asked for it. Why, in one line.
    Lost(String),
}

/// What applying a command did; the same on every node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The document is the fleet's new desired state.
    Applied {
        /// One more than that of the document before it.
        revision: u64,
    },
    /// The document is the one already in force.
    Unchanged {
        /// The current revision.
        revision: u64,
    },
    /// The machine is a member.
    Admitted {
        /// Its id.
        id: NodeId,
    },
    /// The machine is no longer a member.
    Removed {
        /// The id it had.
        id: NodeId,
    },
    /// An observation was recorded, or was already known.
    Noted,
    /// Nothing changed, on any node.
    Rejected(Rejection),
}

/// Why an entry that every node agreed on changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The desired state moved on since the author read it.
    #[error("the document is at revision {actual}, but the change is based on revision {expected}")]
    Stale {
        /// What the author expected.
        expected: u64,
        /// What is there.
        actual: u64,
        /// What happened in between, oldest first; at most the last 200 revisions are remembered.
        since: Vec<RevisionSummary>,
    },
    /// The document names another fleet.
    #[error("fleet.name: this fleet is `{actual}`, the document is for `{given}`")]
    OtherFleet {
        /// Name of this fleet.
        actual: String,
        /// Name that the document has.
        given: String,
    },
    /// No such member.
    #[error("node `{name}` not found")]
    UnknownNode {
        /// The name asked for.
        name: String,
    },
    /// The token does not let the machine in.
    #[error(transparent)]
    Token(#[from] TokenRefusal),
    /// No certificate of that name or id is on record.
    #[error("no operator has the name or ID `{which}`")]
    UnknownOperator {
        /// As asked for.
        which: String,
    },
    /// No room for another one.
    #[error("the limit of {MOST_OPERATORS} operator certificates is reached")]
    TooManyOperators,
    /// No room for another token.
    #[error("the limit of {MOST_TOKENS} join tokens is reached")]
    TooManyTokens,
    /// Somebody has confirmed it before, or it was taken back, or it never was on trial.
    #[error("revision {revision} is not awaiting confirmation")]
    NotOnTrial {
        /// As asked for.
        revision: u64,
    },
    /// It is the only voter.
    #[error("node `{name}` is the fleet's last voter and cannot be removed")]
    LastVoter {
        /// Of the node that was to go.
        name: String,
    },
}

/// One line of the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionSummary {
    /// Number, from 1.
    pub revision: u64,
    /// As in [`Apply::author`].
    pub author: String,
    /// As in [`Act::from`].
    pub from: String,
    /// When, in milliseconds since 1970.
    pub unix_ms: u64,
    /// As in [`Apply::message`].
    pub message: String,
    /// What changed, one line an object: `services/web: scheduler wlc -> rr`.
    pub changes: Vec<String>,
}
