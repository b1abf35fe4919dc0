//! Feature levels, which determine the data that a release can read and a fleet may use.
//!
//! Each release has a feature level. A fleet has a *cluster version*, which is the highest level that its agents write
//! to the log, to snapshots and to lease datagrams. It is part of the replicated state, and never decreases. Any
//! release of at least that level can run in the fleet.
//!
//! | level | release |
//! |---|---|
//! | 2 | 0.1.0, commit cc3fc36 |
//! | 3 | 0.1.0, commit 501dff6 |
//! | 4 | 0.2.0, commit eed41bc |
//! | 5 | 0.3.0, commit a2eefaa |
//! | 6 | 0.4.0, commit 27f876d |
//! | 7 | 0.5.0, commit dd03ea2 |
//! | 8 | 0.6.0, commit a1f3327, and 0.7.0, commit 42f0655 |
//! | 9 | 0.8.0, commit 031156e |
//! | 10 | 0.9.0 |
//!
//! [`crate::document::feature_level`] gives the levels of document keys, and [`Feature`] those of everything else.

/// The feature level of this release, and the cluster version of a fleet that it creates.
pub const LEVEL: u32 = 10;

/// The feature level of the oldest release, which every release can read.
pub const OLDEST: u32 = 2;

/// The feature level assumed for a client that does not declare one.
pub const UNDECLARED: u32 = 3;

/// A feature of the replicated state that older releases cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Document keys of level 3, and the entries for their slow starts and dynamic weights.
    Level3Keys,
    /// Drained real servers.
    Drains,
    /// Overrides of weight and health.
    Overrides,
    /// Changes that are rolled back unless they are confirmed.
    Rollback,
    /// Log entries that record their author and request ID.
    Audit,
    /// The event log.
    Events,
    /// Entries and snapshots with deltas in place of whole documents, and batched readiness reports.
    Deltas,
    /// A removed node's addresses get no traffic while pools still list them.
    Vacating,
    /// The built-in CA: join tokens, operator certificates and rotation.
    OwnCa,
    /// A new lease key after a node has left.
    LeaseKeyRotation,
    /// Document keys of level 4.
    Level4Keys,
    /// Readiness per VIP, tunnel and rule, so that a serving machine keeps its traffic while it joins.
    ItemReadiness,
    /// Instances that a discovery source reports as unhealthy.
    UnhealthyInstances,
    /// Events for failing discovery sources, registries and notification targets.
    FailureEvents,
    /// Voters probe each other's lease ports.
    LinkProbes,
    /// The operator who rotates the CA gets a certificate from the new CA.
    RenewalAtRotation,
    /// VIP groups that all directors announce, and drained directors.
    RoutedVips,
    /// A random ID for the fleet.
    FleetId,
    /// A holder's journal is committed in one entry, and newer changes take precedence over it.
    JournalMerge,
    /// Events for nodes whose replicated state differs from the leader's.
    DivergenceEvents,
    /// Expired and used join tokens are evicted to make room for new ones.
    TokenEviction,
    /// Eligibility in lease datagrams and adverts, events for tracked items, and draining of holders.
    FitnessReports,
    /// Events for the data path, and routes that are exported in one address family.
    PathReports,
    /// `expire_nodest_conn` is set by default, and discovery results name the real servers that left their source.
    ConnectionExpiry,
    /// A join that replaces a member has an event, and the replaced machine's addresses get no traffic.
    NodeReplacement,
    /// Named failover sets, their heartbeats and events, and `directors` of VIP groups that have a holder.
    FailoverSets,
    /// Hints about real servers, suspect real servers, and their events.
    Suspects,
    /// Directors confirm the holder's faults, and probe each other on the VIPs' segments.
    Confirmations,
    /// A holder's journal has discovery results.
    LocalDiscovery,
    /// Events for address conflicts.
    ConflictEvents,
    /// A join token records that it is for several machines.
    SharedTokens,
    /// Voters reach each other through spare addresses too.
    SecondPath,
    /// The record of an operator certificate has its time of issue.
    OperatorLifetimes,
    /// The event log also keeps older events that do not follow from health checks.
    OlderEvents,
    /// VIP groups on trial (`vips[].trial`).
    Trials,
    /// Events for a director's drain, and for a pending change that an operator rolls back.
    OperatorEvents,
    /// Link-local VIPs at any position of a group, and on several interfaces.
    LinkLocalGateways,
    /// `keep_prefix` and `vrrp.interface` of VIP groups, and `onlink` of their routes.
    RouterKeys,
    /// Events for the machine that serves a VIP group on trial, and none for a holder that holds nothing meanwhile.
    TrialEvents,
    /// A slow start for a real server that leaves its registry's maintenance mode.
    SlowStartAfterMaintenance,
    /// `probe: false` under `no_quorum: auto` and `vrrp-fallback`.
    UnprobedFallback,
    /// `lvsctl node down`, and its declaration in the log store.
    NodeDown,
}

impl Feature {
    /// The features up to level 5, oldest first. The length is part of the released interface.
    pub const ALL: [Self; 23] = [
        Self::Level3Keys,
        Self::Drains,
        Self::Overrides,
        Self::Rollback,
        Self::Audit,
        Self::Events,
        Self::Deltas,
        Self::Vacating,
        Self::OwnCa,
        Self::LeaseKeyRotation,
        Self::Level4Keys,
        Self::ItemReadiness,
        Self::UnhealthyInstances,
        Self::FailureEvents,
        Self::LinkProbes,
        Self::RenewalAtRotation,
        Self::RoutedVips,
        Self::FleetId,
        Self::JournalMerge,
        Self::DivergenceEvents,
        Self::TokenEviction,
        Self::FitnessReports,
        Self::PathReports,
    ];

    /// Returns the minimum cluster version that the feature requires.
    #[must_use]
    pub const fn level(self) -> u32 {
        match self {
            Self::Level3Keys
            | Self::Drains
            | Self::Overrides
            | Self::Rollback
            | Self::Audit
            | Self::Events
            | Self::Deltas
            | Self::Vacating
            | Self::OwnCa
            | Self::LeaseKeyRotation => 3,
            Self::Level4Keys
            | Self::ItemReadiness
            | Self::UnhealthyInstances
            | Self::FailureEvents
            | Self::LinkProbes
            | Self::RenewalAtRotation
            | Self::RoutedVips => 4,
            Self::FleetId
            | Self::JournalMerge
            | Self::DivergenceEvents
            | Self::TokenEviction
            | Self::FitnessReports
            | Self::PathReports => 5,
            Self::ConnectionExpiry | Self::NodeReplacement | Self::FailoverSets => 6,
            Self::Suspects
            | Self::Confirmations
            | Self::LocalDiscovery
            | Self::ConflictEvents
            | Self::SharedTokens => 7,
            Self::SecondPath | Self::OlderEvents | Self::OperatorLifetimes => 8,
            Self::Trials | Self::OperatorEvents | Self::LinkLocalGateways => 9,
            Self::RouterKeys
            | Self::TrialEvents
            | Self::SlowStartAfterMaintenance
            | Self::UnprobedFallback
            | Self::NodeDown => 10,
        }
    }

    /// Describes the feature for `lvsctl upgrade status`. Returns `None` if only a new fleet can have it.
    #[must_use]
    pub const fn benefit(self) -> Option<&'static str> {
        Some(match self {
            Self::Level3Keys => {
                "health checks other than TCP, sorry servers, slow start, notifications, publishing, more discovery sources"
            }
            Self::Drains => "lvsctl drain",
            Self::Overrides => "lvsctl override",
            Self::Rollback => "lvsctl apply --confirm-within",
            Self::Audit => "the audit log in lvsctl history, and safe retries of changes",
            Self::Events => "lvsctl events",
            Self::Deltas => "smaller log entries and snapshots",
            Self::Vacating => "lvsctl node remove stops traffic to the node",
            Self::OwnCa => return None,
            Self::FleetId => "a fleet ID that distinguishes fleets of the same name",
            Self::JournalMerge => "drains and overrides made without a quorum lose to newer ones",
            Self::DivergenceEvents => "events for nodes whose replicated state differs",
            Self::TokenEviction => "expired and used join tokens do not count towards the limit",
            Self::PathReports => {
                "events for failing data paths; BGP export for each address family"
            }
            Self::ConnectionExpiry => {
                "removing a real server resets its connections (expire_nodest_conn); \
                 persistent clients leave a real server that left its discovery source"
            }
            Self::NodeReplacement => {
                "an event when a join replaces a node, and no traffic for the replaced machine"
            }
            Self::FailoverSets => {
                "VIP groups that fail over independently (failover_set, directors)"
            }
            Self::Suspects => "a crashed real server gets no new connections within a second",
            Self::Confirmations => "faster failover after a failed tracked item or a cut network",
            Self::LocalDiscovery => "discovery continues without a quorum",
            Self::ConflictEvents => "events for address conflicts",
            Self::SharedTokens => "the last use of a token for several machines replaces no node",
            Self::OperatorLifetimes => {
                "expiry warnings tell short-lived operator certificates from others"
            }
            Self::SecondPath => {
                "voters also reach each other on the VIPs' networks, so the management network may fail"
            }
            Self::OlderEvents => "health events no longer push failovers out of lvsctl events",
            Self::Trials => "VIP groups that the fleet only watches (trial)",
            Self::LinkLocalGateways => {
                "link-local VIPs alone, beside IPv4, and on several interfaces"
            }
            Self::TrialEvents => "events for failovers of another VRRP router during a trial",
            Self::UnprobedFallback => {
                "probe: false in a pair, for networks that answer every ARP request"
            }
            Self::NodeDown => "lvsctl node down, to change a pair while one director is down",
            Self::RouterKeys => {
                "VIPs that keep their prefix, adverts on another link, and routes with onlink"
            }
            Self::SlowStartAfterMaintenance => "slow start after Consul's maintenance mode",
            Self::OperatorEvents => {
                "events for drained directors, and for `lvsctl rollback` of a pending change"
            }
            Self::FitnessReports => {
                "failover without gRPC or a disk; drain --director for all VIP groups"
            }
            Self::LeaseKeyRotation => "rotation of the lease key when a node is removed",
            Self::Level4Keys => {
                "url_file and format of webhooks; ca_file, cert_file and key_file for HTTPS; routes, rules, prefix lengths and virtual MACs of VIP groups; health checks for individual real servers"
            }
            Self::UnhealthyInstances => {
                "instances that a registry reports as unhealthy count as down"
            }
            Self::FailureEvents => "events for failing discovery, publishing and notifications",
            Self::RoutedVips => "attach: routed, and lvsctl drain --director",
            Self::RenewalAtRotation => {
                "lvsctl ca rotate renews the certificate of the operator who runs it"
            }
            Self::LinkProbes => {
                "`lvsctl status` checks that voters can reach each other's lease port"
            }
            Self::ItemReadiness => {
                "per-service readiness, and real servers keep their traffic while joining the fleet"
            }
        })
    }
}
