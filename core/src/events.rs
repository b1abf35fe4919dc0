//! What happened to the fleet, told alike by every node: in the log's order, each event with a number.
//!
//! Most events follow from what the log decides anyway: a real server that is down, a drain. The others are about what only the leader sees, and it
//! puts [`Fact`]s into the log for them. [`crate::state::Events`] remembers them all.

mod integration_failures;
mod leader_observation;
mod node_monitor;

use std::fmt;

pub use integration_failures::Partners;
pub use leader_observation::{Fact, Partner};
pub use node_monitor::{Leads, Look, NodeMonitor};

// Paths of earlier releases.
#[doc(hidden)]
pub use crate::notify::batching::{BatchAction as Turn, BatchTiming as Patience, Batcher};

/// One thing that happened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// One more than that of the event before; the first has 1.
    pub number: u64,
    /// When, by the leader's wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// What.
    pub kind: Kind,
    /// Name of the node that it is about; of VIPs that moved, the one that holds them now.
    pub node: String,
    /// Of VIPs that moved: the node that held them before, if one did.
    pub from: String,
    /// Name of the pool that it is about.
    pub pool: String,
    /// `192.0.2.3:80`; of a drain, `192.0.2.3` for all ports.
    pub real_server: String,
    /// Of a drain for one service alone: its name.
    pub service: String,
    /// Why, or what exactly, in one line.
    pub reason: String,
    /// Of a drain: who asked for it.
    pub author: String,
    /// Of a drain: its author's reason.
    pub message: String,
    /// The registry, the notification target or the routed VIP groups that it is about.
    pub target: String,
}

/// Kinds of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Another director holds the VIPs.
    #[default]
    VipsMoved,
    /// There is a leader, and no director can hold the VIPs.
    VipsLost,
    /// A real server fails its check, or its node cannot set up its side.
    RealServerDown,
    /// It does no longer.
    RealServerUp,
    /// Real servers get no new connection, because somebody wants it so.
    Drained,
    /// They are taken back.
    Undrained,
    /// Less of a pool is up than it needs.
    PoolShort,
    /// Enough is up again.
    PoolBack,
    /// Others changed what is lvsmesh's in a kernel, and that was undone.
    DriftRepaired,
    /// A node does not answer the leader.
    NodeLost,
    /// It answers again.
    NodeBack,
    /// There was no majority of voters; told when there is one again.
    NoQuorum,
    /// A node's certificate ends soon, and nobody has renewed it.
    CertificateEnds,
    /// A change will be taken back unless somebody confirms it.
    OnTrial,
    /// Somebody has confirmed it.
    Confirmed,
    /// Nobody has, or the fleet fared ill with it.
    TakenBack,
    /// A director reaches other real servers than the leader.
    DirectorsDisagree,
    /// It reaches the same again.
    DirectorsAgree,
    /// A pool's discovery source is stale, or has never answered.
    SourceFailed,
    /// It answers again.
    SourceBack,
    /// Services cannot be published to a registry.
    PublishingFailed,
    /// They can again.
    PublishingBack,
    /// A mail or a webhook cannot be delivered.
    NotificationFailed,
    /// It can again.
    NotificationBack,
    /// A director announces routed VIP groups with the best metric.
    RouteReady,
    /// It announces them as a last resort.
    RouteSpare,
    /// It does not announce them, or no BGP session exports them.
    RouteWithdrawn,
    /// A node's replicated state or log contradicts the leader's.
    StateDiverged,
    /// It no longer does, or the node was removed.
    StateRepaired,
    /// A drain or override that was made without a quorum was not committed.
    LocalChangeDropped,
    /// A tracked item fails on a director.
    TrackingFailed,
    /// All of them pass again.
    TrackingRecovered,
    /// Connections or probes to a service do not complete.
    PathFailed,
    /// There is no such evidence any more.
    PathRecovered,
}

impl Kind {
    /// All of them.
    pub const ALL: [Self; 34] = [
        Self::VipsMoved,
        Self::VipsLost,
        Self::RealServerDown,
        Self::RealServerUp,
        Self::Drained,
        Self::Undrained,
        Self::PoolShort,
        Self::PoolBack,
        Self::DriftRepaired,
        Self::NodeLost,
        Self::NodeBack,
        Self::NoQuorum,
        Self::CertificateEnds,
        Self::OnTrial,
        Self::Confirmed,
        Self::TakenBack,
        Self::DirectorsDisagree,
        Self::DirectorsAgree,
        Self::SourceFailed,
        Self::SourceBack,
        Self::PublishingFailed,
        Self::PublishingBack,
        Self::NotificationFailed,
        Self::NotificationBack,
        Self::RouteReady,
        Self::RouteSpare,
        Self::RouteWithdrawn,
        Self::StateDiverged,
        Self::StateRepaired,
        Self::LocalChangeDropped,
        Self::TrackingFailed,
        Self::TrackingRecovered,
        Self::PathFailed,
        Self::PathRecovered,
    ];

    /// The word for it, which stays.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::VipsMoved => "vips-moved",
            Self::VipsLost => "vips-lost",
            Self::RealServerDown => "real-server-down",
            Self::RealServerUp => "real-server-up",
            Self::Drained => "drained",
            Self::Undrained => "undrained",
            Self::PoolShort => "pool-short",
            Self::PoolBack => "pool-back",
            Self::DriftRepaired => "drift-repaired",
            Self::NodeLost => "node-lost",
            Self::NodeBack => "node-back",
            Self::NoQuorum => "no-quorum",
            Self::CertificateEnds => "certificate-ends",
            Self::OnTrial => "on-trial",
            Self::Confirmed => "confirmed",
            Self::TakenBack => "taken-back",
            Self::DirectorsDisagree => "directors-disagree",
            Self::DirectorsAgree => "directors-agree",
            Self::SourceFailed => "source-failed",
            Self::SourceBack => "source-back",
            Self::PublishingFailed => "publishing-failed",
            Self::PublishingBack => "publishing-back",
            Self::NotificationFailed => "notification-failed",
            Self::NotificationBack => "notification-back",
            Self::RouteReady => "route-ready",
            Self::RouteSpare => "route-spare",
            Self::RouteWithdrawn => "route-withdrawn",
            Self::StateDiverged => "state-diverged",
            Self::StateRepaired => "state-repaired",
            Self::LocalChangeDropped => "change-dropped",
            Self::TrackingFailed => "tracking-failed",
            Self::TrackingRecovered => "tracking-recovered",
            Self::PathFailed => "path-failed",
            Self::PathRecovered => "path-recovered",
        }
    }

    /// The kind with that word.
    #[must_use]
    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == word)
    }
}

impl Event {
    /// Of that kind, about nothing yet.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        Self { kind, ..Self::default() }
    }
}

impl fmt::Display for Event {
    /// In one line, without number and time: `real server 192.0.2.3:80 of pool web is down: connection refused`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, node, from, pool, real_server, service, reason, target, .. } = self;
        let because = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        let alone =
            if service.is_empty() { String::new() } else { format!(" of service {service}") };
        let text = match kind {
            Kind::VipsMoved if from.is_empty() => format!("{node} holds the VIPs{because}"),
            Kind::VipsMoved if from == node => format!("{node} holds the VIPs again{because}"),
            Kind::VipsMoved => format!("the VIPs moved from {from} to {node}{because}"),
            Kind::VipsLost => format!("no director holds the VIPs{because}"),
            Kind::RealServerDown if real_server.is_empty() => {
                format!("{node} is not ready as a real server{because}")
            }
            Kind::RealServerUp if real_server.is_empty() => {
                format!("{node} is ready as a real server again")
            }
            Kind::RealServerDown => {
                format!("real server {real_server} of pool {pool} is down{because}")
            }
            Kind::RealServerUp => format!("real server {real_server} of pool {pool} is up"),
            Kind::Drained => format!("real server {real_server}{alone} is {reason}"),
            Kind::Undrained => format!("real server {real_server}{alone} is no longer drained"),
            Kind::PoolShort => format!("pool {pool} is below its quorum{because}"),
            Kind::PoolBack => format!("pool {pool} has recovered"),
            Kind::DriftRepaired => format!("{node}: reverted external kernel changes{because}"),
            Kind::NodeLost => format!("node {node} is unreachable"),
            Kind::NodeBack => format!("node {node} is reachable again"),
            Kind::NoQuorum => format!("quorum was lost {reason}"),
            Kind::CertificateEnds => format!("{node}: {reason}"),
            Kind::OnTrial | Kind::Confirmed | Kind::TakenBack => reason.clone(),
            Kind::SourceFailed => format!("discovery for pool {pool} is failing{because}"),
            Kind::SourceBack => format!("discovery for pool {pool} has recovered"),
            Kind::PublishingFailed => format!("publishing to {target} is failing{because}"),
            Kind::PublishingBack => format!("publishing to {target} has recovered"),
            Kind::NotificationFailed => format!("notifications to {target} are failing{because}"),
            Kind::NotificationBack => format!("notifications to {target} have recovered"),
            Kind::RouteReady => format!("director {node} is ready for VIP group {target}"),
            Kind::RouteSpare => format!("director {node} is spare for VIP group {target}{because}"),
            Kind::RouteWithdrawn => {
                format!("director {node} does not announce VIP group {target}{because}")
            }
            Kind::StateDiverged => format!("node {node} has diverged from the leader{because}"),
            Kind::StateRepaired => format!("node {node} no longer diverges from the leader"),
            Kind::LocalChangeDropped => format!(
                "an uncommitted change to real server {real_server}{alone} was dropped{because}"
            ),
            Kind::PathFailed => format!("service {service}{because}"),
            Kind::PathRecovered => {
                format!("service {service} no longer has failing connections or probes")
            }
            Kind::TrackingFailed => format!("director {node}{because}"),
            Kind::TrackingRecovered => format!("the tracked items of director {node} pass again"),
            Kind::DirectorsDisagree => format!("director {node} {reason}"),
            Kind::DirectorsAgree => {
                format!("director {node} reaches the same real servers as the leader again")
            }
        };
        // What checks and people say may have anything in it.
        let plain = text.chars().map(|c| if c.is_control() { ' ' } else { c });
        f.write_str(&plain.collect::<String>())
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {Batcher as Rhythm, NodeMonitor as Lookout};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_says_what_happened_in_one_line() {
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
        let alone = Event {
            service: "web".into(),
            ..event(Kind::Drained, ["", "", "", "192.0.2.3", "drained by operator/ann"])
        };
        let expected = "real server 192.0.2.3 of service web is drained by operator/ann";
        assert_eq!(alone.to_string(), expected);
    }
}
