//! Collects the fleet's problems in three forms: plain lines; concerns, each with a command that shows details; and
//! warnings with a topic, from which causes are derived.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::failover::Outage;
use lvsmesh_core::kernel_planner::RealServerView;
use lvsmesh_core::model::SetName;
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

/// What a warning is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    /// The node does not respond.
    Unreachable(String),
    /// The unreachable node is still running.
    SignOfLife(String),
    /// A problem of the node. If the node is unreachable, the problem follows from that.
    Node(String),
    /// The responding node's machine lacks its registered address.
    LostAddress {
        node: String,
        next_step: String,
    },
    /// The node's own warning.
    Reported {
        node: String,
        reason: String,
    },
    /// The `effect` of a fault that the node reports as `reason`.
    Fault {
        node: String,
        reason: String,
        effect: String,
    },
    /// The director is drained.
    Drained(String),
    DrainEffect {
        node: String,
        effect: String,
    },
    /// Traffic to `port` does not pass between two reachable voters.
    BrokenLink {
        nodes: [String; 2],
        port: String,
    },
    /// A majority of the voters is unreachable.
    NoQuorum,
    /// A majority of the voters is reachable, but has no leader.
    Election,
    /// Something is paused until there is a leader.
    NeedsLeader,
    /// No reachable director holds a VIP group.
    NoHolder {
        set: SetName,
        is_advertised: bool,
    },
    /// The fleet leaves the VIP group to another VRRP router.
    OtherRouter(String),
    /// A VIP group is held without a lease.
    NoLease {
        holder: String,
    },
    /// A node other than the holder has an address of the VIP group.
    AlsoOn {
        group: String,
        node: String,
    },
    /// A failure of one of `nodes` would take VIPs of `set` down.
    SinglePoint {
        set: SetName,
        nodes: String,
        outage: Outage,
    },
    Other,
}

impl Topic {
    pub(super) fn fault(node: &str, reason: &str, effect: String) -> Self {
        Self::Fault { node: node.to_owned(), reason: reason.to_owned(), effect }
    }

    /// Returns the name of the affected node, if there is exactly one.
    pub(super) fn node(&self) -> Option<&str> {
        match self {
            Self::Unreachable(node)
            | Self::SignOfLife(node)
            | Self::Node(node)
            | Self::Drained(node)
            | Self::DrainEffect { node, .. }
            | Self::LostAddress { node, .. }
            | Self::Reported { node, .. }
            | Self::Fault { node, .. }
            | Self::NoLease { holder: node }
            | Self::AlsoOn { node, .. } => Some(node),
            Self::NoQuorum
            | Self::Election
            | Self::NeedsLeader
            | Self::BrokenLink { .. }
            | Self::NoHolder { .. }
            | Self::OtherRouter(_)
            | Self::SinglePoint { .. }
            | Self::Other => None,
        }
    }
}

/// How serious a warning is, and what the operator can run next.
#[derive(Clone, Debug)]
pub(super) struct Assessment {
    severity: Severity,
    command: String,
    is_about_trial: bool,
}

impl Assessment {
    pub(super) fn new(severity: Severity, command: impl Into<String>) -> Self {
        Self { severity, command: command.into(), is_about_trial: false }
    }

    pub(super) fn outage(command: impl Into<String>) -> Self {
        Self::new(Severity::Outage, command)
    }

    pub(super) fn trouble(command: impl Into<String>) -> Self {
        Self::new(Severity::Trouble, command)
    }

    pub(super) fn note(command: impl Into<String>) -> Self {
        Self::new(Severity::Note, command)
    }

    /// Says whether the warning concerns a VIP group on trial, or one of its services.
    pub(super) fn about_trial(self, is_about_trial: bool) -> Self {
        Self { is_about_trial, ..self }
    }
}

/// A concern with its topic. Unlike concerns, warnings include those that repeat another one.
#[derive(Clone, Debug)]
pub(super) struct Warning {
    pub(super) severity: Severity,
    pub(super) line: String,
    pub(super) command: String,
    pub(super) topic: Topic,
    /// Whether the warning concerns a VIP group on trial, or one of its services.
    pub(super) is_about_trial: bool,
}

impl Warning {
    fn new(assessment: &Assessment, topic: Topic, line: String) -> Self {
        let Assessment { severity, command, is_about_trial } = assessment.clone();
        Self { severity, line, command, topic, is_about_trial }
    }
}

/// Accumulates warnings.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    lines: Vec<String>,
    /// Lines already added about real servers, to avoid duplicates when several services share a pool.
    real_server_lines: BTreeSet<String>,
    concerns: Vec<Warning>,
    warnings: Vec<Warning>,
}

impl Warnings {
    pub(super) fn push(&mut self, assessment: &Assessment, line: String) {
        self.push_about(assessment, Topic::Other, line);
    }

    pub(super) fn push_about(&mut self, assessment: &Assessment, topic: Topic, line: String) {
        self.add_concern(Warning::new(assessment, topic, line.clone()));
        self.lines.push(line);
    }

    /// Adds a warning that appears among the causes, but not among the lines and the concerns.
    pub(super) fn push_cause_only(&mut self, assessment: &Assessment, topic: Topic, line: String) {
        self.warnings.push(Warning::new(assessment, topic, line));
    }

    pub(super) fn extend(
        &mut self,
        assessment: &Assessment,
        lines: impl IntoIterator<Item = String>,
    ) {
        lines.into_iter().for_each(|line| self.push(assessment, line));
    }

    /// Adds warnings about real servers that should get traffic and do not, or that get traffic although they should
    /// not. A service's real servers with the same fault form one concern.
    pub(super) fn add_real_server_warnings<'a>(
        &mut self,
        service: &str,
        is_on_trial: bool,
        real_servers: impl Iterator<Item = &'a RealServerView>,
    ) {
        let mut by_fault: BTreeMap<(TrafficEffect, String), Vec<RealServerProblem>> =
            BTreeMap::new();
        for found in real_servers.filter_map(RealServerProblem::from_view) {
            let line = found.to_string();
            if self.real_server_lines.insert(line.clone()) {
                self.lines.push(line);
            }
            let key = (found.effect, found.reason.clone());
            by_fault.entry(key).or_default().push(found);
        }
        for ((effect, reason), found) in by_fault {
            let (message, command) = match found.as_slice() {
                [only] => {
                    (only.to_string(), format!("lvsctl explain {service} {}", only.view.address))
                }
                several => (
                    format!(
                        "{} real servers of service {service} {} {reason}",
                        several.len(),
                        effect.plural_phrase()
                    ),
                    format!("lvsctl explain {service}"),
                ),
            };
            let node = found[0].view.node.clone().filter(|_| found.len() == 1);
            let topic = node.map_or(Topic::Other, Topic::Node);
            let assessment = Assessment::trouble(command).about_trial(is_on_trial);
            self.add_concern(Warning::new(&assessment, topic, message));
        }
    }

    fn add_concern(&mut self, warning: Warning) {
        // A node's own report adds nothing to a warning about that node that ends with it, such as why it cannot hold.
        let includes_report = |other: &Warning| {
            matches!(&warning.topic, Topic::Reported { node, reason }
                if other.topic.node() == Some(node) && other.line.ends_with(&format!(": {reason}")))
        };
        let is_duplicate = self.concerns.iter().any(|other| {
            other.command == warning.command
                && (other.line == warning.line || includes_report(other))
        });
        if !is_duplicate {
            self.concerns.push(warning.clone());
        }
        self.warnings.push(warning);
    }

    /// Returns the warnings in insertion order.
    pub(super) fn with_topics(&self) -> &[Warning] {
        &self.warnings
    }

    /// Returns the lines in insertion order, and the concerns sorted by severity.
    pub(super) fn finish(mut self) -> (Vec<String>, Vec<v1::Concern>) {
        self.lines.dedup();
        self.concerns.sort_by_key(|concern| concern.severity);
        let concerns =
            self.concerns.into_iter().map(|Warning { severity, line, command, .. }| v1::Concern {
                weight: severity.name().to_owned(),
                what: line,
                command,
            });
        (self.lines, concerns.collect())
    }
}

/// How a real server's fault affects its traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TrafficEffect {
    NoTraffic,
    NoNewConnections,
    KeptInService,
}

impl TrafficEffect {
    const fn singular_phrase(self) -> &'static str {
        match self {
            Self::NoTraffic => "gets no traffic:",
            Self::NoNewConnections => "gets no new connections:",
            Self::KeptInService => "gets traffic although",
        }
    }

    const fn plural_phrase(self) -> &'static str {
        match self {
            Self::NoTraffic => "get no traffic:",
            Self::NoNewConnections => "get no new connections:",
            Self::KeptInService => "get traffic although",
        }
    }
}

struct RealServerProblem<'a> {
    view: &'a RealServerView,
    effect: TrafficEffect,
    /// The reason, without the prefix that names the node.
    reason: String,
}

impl<'a> RealServerProblem<'a> {
    fn from_view(view: &'a RealServerView) -> Option<Self> {
        // No warning if an operator intends this state, or the real server has just recovered. Its own status line
        // shows that.
        if view.meant || (view.serving && !view.failing && !view.suspect) {
            return None;
        }
        let reason = view.reason.as_deref()?;
        let prefix = view.node.as_ref().map(|node| format!("{node}: ")).unwrap_or_default();
        let effect = match (view.serving, view.weight) {
            (true, 0) => TrafficEffect::NoNewConnections,
            (true, _) => TrafficEffect::KeptInService,
            (false, _) => TrafficEffect::NoTraffic,
        };
        let reason = reason.strip_prefix(&prefix).unwrap_or(reason).to_owned();
        Some(Self { view, effect, reason })
    }
}

impl std::fmt::Display for RealServerProblem<'_> {
    /// Example: `real server 192.168.3.102:80 (lvs-2) gets no traffic: VIP 192.168.3.100 is not on lo`
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { view, effect, reason } = self;
        let node = view.node.as_ref().map(|node| format!(" ({node})")).unwrap_or_default();
        write!(f, "real server {}{node} {} {reason}", view.address, effect.singular_phrase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concerns_are_merged_only_if_they_have_the_same_subject() {
        let mut warnings = Warnings::default();
        let assessment = Assessment::trouble("");
        warnings.extend(&assessment, ["a", "b", "a"].map(|pool| format!("pool {pool}: timed out")));
        let fault = Topic::fault("lvs-10", "no carrier", String::new());
        warnings.push_about(&assessment, fault, "lvs-10 cannot hold: no carrier".into());
        for node in ["lvs-1", "lvs-10"] {
            let topic = Topic::Reported { node: node.into(), reason: "no carrier".into() };
            warnings.push_about(&assessment, topic, format!("{node}: no carrier"));
        }
        let concerns: Vec<String> = warnings.finish().1.into_iter().map(|it| it.what).collect();
        assert_eq!(
            concerns,
            [
                "pool a: timed out",
                "pool b: timed out",
                "lvs-10 cannot hold: no carrier",
                "lvs-1: no carrier"
            ]
        );
    }
}
