//! Fleet events. They are numbered in Raft log order, so every node reports the same sequence.
//!
//! Most events derive from ordinary log entries, such as a health change or a drain. For conditions that only the
//! leader observes, it appends [`Fact`]s to the log. [`crate::state::Events`] stores all events.

mod integration_failures;
mod leader_observation;
mod node_monitor;
mod operator_messages;
mod outages;
mod removed_components;

use std::fmt;

pub use integration_failures::FailureTracker;
pub use leader_observation::{Fact, MonitoredComponent};
pub use node_monitor::{ClusterSample, Leadership, NodeMonitor};
pub use operator_messages::{ROLLBACK_REQUESTED, redact_operator_message};
pub use outages::{Outage, Outages, Sighting};

use crate::document::secrets::redact_urls;
use crate::model::{SetName, keyword_enum};

/// An entry in the fleet's event log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// Sequence number, starting at 1. An event that is not in the log has 0.
    pub number: u64,
    /// Time of the event by the leader's wall clock, in Unix milliseconds.
    pub unix_ms: u64,
    pub kind: Kind,
    /// Name of the affected node. For [`Kind::VipsMoved`], the new holder.
    pub node: String,
    /// For [`Kind::VipsMoved`], the name of the previous holder, if any.
    pub from: String,
    /// Name of the affected pool.
    pub pool: String,
    /// The affected real server, such as `192.0.2.3:80`. A drain of all ports has only the address.
    pub real_server: String,
    /// Name of the affected service, for a drain of a single service or a data path event.
    pub service: String,
    /// The cause or details, in one line.
    pub reason: String,
    /// For a drain, the operator who requested it.
    pub author: String,
    /// For a drain, the reason that the operator gave.
    pub message: String,
    /// The affected registry, notification target or VIP groups.
    pub target: String,
    /// For [`Kind::VipsMoved`] and [`Kind::VipsLost`] in a fleet with named failover sets: the set, which may be
    /// `default`.
    pub failover_set: String,
}

keyword_enum!(
    /// The type of an [`Event`]. The names are stable across releases.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Kind {
        /// Another director holds the VIPs.
        #[default]
        VipsMoved = "vips-moved",
        /// There is a leader, but no director can hold the VIPs.
        VipsLost = "vips-lost",
        /// A real server fails its health check, or its agent cannot apply its network settings.
        RealServerDown = "real-server-down",
        /// A real server has recovered.
        RealServerUp = "real-server-up",
        /// Real servers were drained on request, so they get no new connections.
        Drained = "drained",
        /// A drain has ended.
        Undrained = "undrained",
        /// A pool is below its quorum.
        PoolShort = "pool-short",
        /// A pool has regained its quorum.
        PoolBack = "pool-back",
        /// The agent reverted an external change to kernel state that it manages.
        DriftRepaired = "drift-repaired",
        /// The leader cannot reach a node.
        NodeLost = "node-lost",
        /// A node is reachable again.
        NodeBack = "node-back",
        /// The fleet had no quorum of voters. Recorded when the quorum returns.
        NoQuorum = "no-quorum",
        /// A node's certificate expires soon and has not been renewed.
        CertificateEnds = "certificate-ends",
        /// A change is awaiting confirmation and will be rolled back without it.
        Pending = "on-trial",
        /// An operator confirmed a change.
        Confirmed = "confirmed",
        /// A pending change was rolled back: by an operator, or because it was not confirmed or harmed the fleet's
        /// health.
        TakenBack = "taken-back",
        /// A director's health check results differ from the leader's.
        DirectorsDisagree = "directors-disagree",
        /// A director's health check results match the leader's again.
        DirectorsAgree = "directors-agree",
        /// A pool's discovery source is stale or has never responded.
        SourceFailed = "source-failed",
        /// A pool's discovery source has recovered.
        SourceBack = "source-back",
        /// Services cannot be published to a registry.
        PublishingFailed = "publishing-failed",
        /// Publishing to a registry has recovered.
        PublishingBack = "publishing-back",
        /// A mail or a webhook cannot be delivered.
        NotificationFailed = "notification-failed",
        /// Delivery to a notification target has recovered.
        NotificationBack = "notification-back",
        /// A director announces routed VIP groups with the best metric.
        RouteReady = "route-ready",
        /// A director announces routed VIP groups as a last resort.
        RouteSpare = "route-spare",
        /// A director does not announce routed VIP groups, or no BGP session exports them.
        RouteWithdrawn = "route-withdrawn",
        /// A node's replicated state or log contradicts the leader's.
        StateDiverged = "state-diverged",
        /// A diverged node matches the leader again, or was removed.
        StateRepaired = "state-repaired",
        /// A drain or override that was made without a quorum was not committed.
        LocalChangeDropped = "change-dropped",
        /// A tracked item fails on a director.
        TrackingFailed = "tracking-failed",
        /// All tracked items of a director pass again.
        TrackingRecovered = "tracking-recovered",
        /// Connections or probes to a service do not complete.
        PathFailed = "path-failed",
        /// A service no longer has failing connections or probes.
        PathRecovered = "path-recovered",
        /// A joining machine replaced the member of the same name.
        NodeReplaced = "node-replaced",
        /// A health check that a hint started has failed, so the real server gets no new connections.
        RealServerSuspect = "real-server-suspect",
        /// A suspect real server passes its health checks again.
        RealServerCleared = "real-server-cleared",
        /// Another host uses an address of a held VIP group.
        AddressConflict = "address-conflict",
        /// No other host uses the group's addresses any more.
        AddressConflictEnded = "address-conflict-ended",
        /// A director was drained on request.
        DirectorDrained = "director-drained",
        /// A director's drain has ended.
        DirectorUndrained = "director-undrained",
        /// Another machine, or none, serves a VIP group on trial.
        TrialVipMoved = "trial-vip-moved",
        /// A director sees neither a leader nor a holder. That director sends the event itself, and it is never
        /// recorded.
        HolderMissing = "holder-missing",
        /// That director sees one of them again.
        HolderMissingEnded = "holder-missing-ended",
        /// A pool's discovery source has added or removed real servers.
        ServersChanged = "servers-changed",
        /// An ephemeral node has disappeared, and is no longer a member.
        NodeForgotten = "node-forgotten",
    }
);

impl Kind {
    /// Whether notifications are sent for this kind. Suspects and routine scaling need nobody's attention.
    #[must_use]
    pub const fn is_notified(self) -> bool {
        !matches!(
            self,
            Self::RealServerSuspect
                | Self::RealServerCleared
                | Self::ServersChanged
                | Self::NodeForgotten
        )
    }
}

impl Event {
    /// Creates an event of `kind` with all other fields empty.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        Self { kind, ..Self::default() }
    }

    /// Returns the failover set whose holder the event is about, if any.
    pub(crate) fn holder_set(&self) -> Option<SetName> {
        matches!(self.kind, Kind::VipsMoved | Kind::VipsLost)
            .then(|| SetName::new(&self.failover_set))
    }
}

impl fmt::Display for Event {
    /// Formats the event in one line, without number and time: `real server 192.0.2.3:80 of pool web is down:
    /// connection refused`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&format!("real server {}", self.real_server), "is"))
    }
}

impl Event {
    /// Returns the event's `reason` or `target` without secrets. A stored event may have the whole URL of a registry.
    #[must_use]
    pub fn shown_text(&self, text: &str) -> String {
        let names_registry =
            matches!(self.kind, Kind::SourceFailed | Kind::PublishingFailed | Kind::PublishingBack);
        if names_registry { redact_urls(text) } else { text.to_owned() }
    }

    /// Formats the event, with `servers` and `is` as the subject and the verb of a change in health.
    pub(crate) fn describe(&self, servers: &str, is: &str) -> String {
        let Self { kind, node, from, pool, real_server, service, reason, target, .. } = self;
        let (reason, target) = (self.shown_text(reason), self.shown_text(target));
        let reason_suffix = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        let service_suffix =
            if service.is_empty() { String::new() } else { format!(" of service {service}") };
        let pool_suffix = if pool.is_empty() { String::new() } else { format!(" in pool {pool}") };
        let vips = || match self.failover_set.as_str() {
            "" => "the VIPs".to_owned(),
            set => format!("failover set {set}"),
        };
        let text = match kind {
            Kind::VipsMoved if from.is_empty() => format!("{node} holds {}{reason_suffix}", vips()),
            Kind::VipsMoved if from == node => {
                format!("{node} holds {} again{reason_suffix}", vips())
            }
            Kind::VipsMoved => format!("{} moved from {from} to {node}{reason_suffix}", vips()),
            // A director that is cut off from the leader can still hold a named set.
            Kind::VipsLost if !SetName::new(&self.failover_set).is_default() => {
                format!("no reachable director holds {}{reason_suffix}", vips())
            }
            Kind::VipsLost => format!("no director holds {}{reason_suffix}", vips()),
            Kind::RealServerDown if real_server.is_empty() => {
                format!("{node} is not ready as a real server{reason_suffix}")
            }
            Kind::RealServerUp if real_server.is_empty() => {
                format!("{node} is ready as a real server again")
            }
            Kind::RealServerDown => {
                format!("{servers} of pool {pool} {is} down{reason_suffix}")
            }
            Kind::RealServerUp => format!("{servers} of pool {pool} {is} up"),
            Kind::RealServerSuspect => {
                format!("real server {real_server} of pool {pool} is suspect{reason_suffix}")
            }
            Kind::RealServerCleared => {
                format!("real server {real_server} of pool {pool} is no longer suspect")
            }
            Kind::Drained => {
                format!("real server {real_server}{service_suffix}{pool_suffix} is {reason}")
            }
            Kind::Undrained => {
                format!(
                    "real server {real_server}{service_suffix}{pool_suffix} is no longer drained"
                )
            }
            Kind::DirectorDrained => format!("director {node} is {reason}"),
            Kind::DirectorUndrained => format!("director {node} is no longer drained"),
            Kind::TrialVipMoved if node.is_empty() => {
                format!("nobody serves VIP group {target}, which is on trial")
            }
            Kind::TrialVipMoved if from.is_empty() => {
                format!("{node} serves VIP group {target}, which is on trial")
            }
            Kind::TrialVipMoved => {
                format!("VIP group {target}, which is on trial, moved from {from} to {node}")
            }
            Kind::HolderMissing => {
                format!("{node} sees no leader, and no holder of VIP group {target}{reason_suffix}")
            }
            Kind::HolderMissingEnded => format!("VIP group {target}: {node} {reason}"),
            Kind::PoolShort => format!("pool {pool} is below its quorum{reason_suffix}"),
            Kind::PoolBack => format!("pool {pool} has recovered"),
            Kind::DriftRepaired => {
                format!("{node}: reverted external kernel changes{reason_suffix}")
            }
            Kind::NodeLost => format!("node {node} is unreachable"),
            Kind::NodeBack => format!("node {node} is reachable again"),
            Kind::NodeReplaced => format!("node {node} was replaced{reason_suffix}"),
            Kind::NodeForgotten => format!("ephemeral node {node} was forgotten{reason_suffix}"),
            Kind::ServersChanged => format!("discovery for pool {pool} has {reason}"),
            Kind::NoQuorum => format!("quorum was lost {reason}"),
            Kind::CertificateEnds => format!("{node}: {reason}"),
            Kind::Pending | Kind::Confirmed | Kind::TakenBack => reason.clone(),
            Kind::SourceFailed => format!("discovery for pool {pool} is failing{reason_suffix}"),
            Kind::SourceBack => format!("discovery for pool {pool} has recovered"),
            Kind::PublishingFailed => format!("publishing to {target} is failing{reason_suffix}"),
            Kind::PublishingBack => format!("publishing to {target} has recovered"),
            Kind::NotificationFailed => {
                format!("notifications to {target} are failing{reason_suffix}")
            }
            Kind::NotificationBack => format!("notifications to {target} have recovered"),
            Kind::RouteReady => format!("director {node} is ready for VIP group {target}"),
            Kind::RouteSpare => {
                format!("director {node} is spare for VIP group {target}{reason_suffix}")
            }
            Kind::RouteWithdrawn => {
                format!("director {node} does not announce VIP group {target}{reason_suffix}")
            }
            Kind::StateDiverged => {
                format!("node {node} has diverged from the leader{reason_suffix}")
            }
            Kind::StateRepaired => format!("node {node} no longer diverges from the leader"),
            Kind::LocalChangeDropped => format!(
                "an uncommitted change to real server {real_server}{service_suffix} was dropped{reason_suffix}"
            ),
            Kind::AddressConflict => format!("VIP group {target}{reason_suffix}"),
            Kind::AddressConflictEnded => {
                format!("VIP group {target} no longer has an address conflict")
            }
            Kind::PathFailed => format!("service {service}{reason_suffix}"),
            Kind::PathRecovered => {
                format!("service {service} no longer has failing connections or probes")
            }
            Kind::TrackingFailed => format!("director {node}{reason_suffix}"),
            Kind::TrackingRecovered => format!("the tracked items of director {node} pass again"),
            Kind::DirectorsDisagree => format!("director {node} {reason}"),
            Kind::DirectorsAgree => {
                format!("director {node} reaches the same real servers as the leader again")
            }
        };
        let text = self.describe_removal().unwrap_or(text);
        // Text from health checks and operators may contain control characters.
        text.replace(char::is_control, " ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_is_displayed_in_one_line() {
        let event = |kind, [node, from, pool, real_server, reason]: [&str; 5]| Event {
            number: 1,
            unix_ms: 0,
            kind,
            node: node.into(),
            from: from.into(),
            pool: pool.into(),
            real_server: real_server.into(),
            service: String::new(),
            reason: reason.into(),
            ..Event::default()
        };
        #[rustfmt::skip]
        let cases = [
            (Kind::VipsMoved,       ["b", "", "", "", ""],                      "b holds the VIPs"),
            (Kind::VipsMoved,       ["b", "b", "", "", ""],                     "b holds the VIPs again"),
            (Kind::VipsMoved,       ["b", "a", "", "", "a is unreachable"],    "the VIPs moved from a to b: a is unreachable"),
            (Kind::VipsLost,        ["", "", "", "", "a: no carrier"],          "no director holds the VIPs: a: no carrier"),
            (Kind::RealServerDown,  ["", "", "web", "192.0.2.3:80", "refused"], "real server 192.0.2.3:80 of pool web is down: refused"),
            (Kind::RealServerDown,  ["w", "", "", "", "no lo"],                 "w is not ready as a real server: no lo"),
            (Kind::RealServerUp,    ["", "", "web", "192.0.2.3:80", ""],        "real server 192.0.2.3:80 of pool web is up"),
            (Kind::RealServerUp,    ["w", "", "", "", ""],                      "w is ready as a real server again"),
            (Kind::Drained,         ["", "", "", "192.0.2.3", "drained by operator/ann"], "real server 192.0.2.3 is drained by operator/ann"),
            (Kind::Undrained,       ["", "", "", "192.0.2.3", ""],              "real server 192.0.2.3 is no longer drained"),
            (Kind::PoolShort,       ["", "", "web", "", "nothing is up"],       "pool web is below its quorum: nothing is up"),
            (Kind::PoolBack,        ["", "", "web", "", ""],                    "pool web has recovered"),
            (Kind::DriftRepaired,   ["a", "", "", "", "2 times"],               "a: reverted external kernel changes: 2 times"),
            (Kind::NodeLost,        ["a", "", "", "", ""],                      "node a is unreachable"),
            (Kind::NodeBack,        ["a", "", "", "", ""],                      "node a is reachable again"),
            (Kind::NodeReplaced,    ["a", "", "", "", ""],                      "node a was replaced"),
            (Kind::NoQuorum,        ["", "", "", "", "for 9s"],                 "quorum was lost for 9s"),
 (Kind::TakenBack,       ["", "", "", "", "revision 7 was rolled back: why"], "revision 7 was rolled back: why"),
            (Kind::CertificateEnds, ["a", "", "", "", "tls.cert\x1b[2J\nends"],  "a: tls.cert [2J ends"),
            (Kind::DirectorsDisagree, ["a", "", "", "", "reaches more"],        "director a reaches more"),
            (Kind::DirectorsAgree,  ["a", "", "", "", ""],                      "director a reaches the same real servers as the leader again"),
        ];
        for (kind, fields, expected) in cases {
            assert_eq!(event(kind, fields).to_string(), expected);
            assert_eq!(Kind::named(kind.name()), Some(kind));
        }
        assert_eq!(Kind::named("dance"), None);
        let service_drain = Event {
            service: "web".into(),
            ..event(Kind::Drained, ["", "", "", "192.0.2.3", "drained by operator/ann"])
        };
        let expected = "real server 192.0.2.3 of service web is drained by operator/ann";
        assert_eq!(service_drain.to_string(), expected);
    }
}
