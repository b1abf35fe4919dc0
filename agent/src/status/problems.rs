//! The fleet's problems, and two of the three forms in which the status lists them: plain lines, and concerns with a
//! command that shows details. [`super::causes`] derives the third.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::SocketAddr;

use lvsmesh_core::failover::Outage;
use lvsmesh_core::model::SetName;
use lvsmesh_core::node_fault::{FaultId, NodeFault};
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

/// What a problem is about.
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
        fault: NodeFault,
    },
    /// The `effect` of a fault that the node reports.
    Fault {
        node: String,
        fault: NodeFault,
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
    OtherRouter {
        group: String,
        has_holder: bool,
    },
    /// A VIP group is held without a lease.
    NoLease {
        holder: String,
    },
    /// A node other than the holder has an address of the VIP group.
    AlsoOn {
        group: String,
        set: SetName,
        node: String,
    },
    /// A failure of one of `nodes` would take VIPs of `set` down.
    SinglePoint {
        set: SetName,
        nodes: String,
        outage: Outage,
    },
    /// A real server should get traffic and does not, or the reverse.
    RealServer {
        address: SocketAddr,
        node: Option<String>,
        fault: RealServerFault,
    },
    /// Several real servers of a service have the same fault.
    RealServers,
    /// A weakness of the fleet's design, rather than something that has failed.
    Advice,
    Other,
}

impl Topic {
    pub(super) fn fault(node: &str, fault: &NodeFault, effect: String) -> Self {
        Self::Fault { node: node.to_owned(), fault: fault.clone(), effect }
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
            Self::RealServer { node, .. } => node.as_deref(),
            Self::NoQuorum
            | Self::Election
            | Self::NeedsLeader
            | Self::BrokenLink { .. }
            | Self::NoHolder { .. }
            | Self::OtherRouter { .. }
            | Self::RealServers
            | Self::Advice
            | Self::SinglePoint { .. }
            | Self::Other => None,
        }
    }

    /// Whether the problem appears among the lines and the concerns, and not only among the causes.
    const fn is_listed(&self) -> bool {
        !matches!(
            self,
            Self::Drained(_) | Self::Advice | Self::OtherRouter { has_holder: true, .. }
        )
    }

    /// Names the machine of a real server: by its node, or else by its IP address.
    fn machine(&self) -> Option<String> {
        let Self::RealServer { address, node, .. } = self else { return None };
        Some(node.clone().unwrap_or_else(|| address.ip().to_string()))
    }

    const fn real_server_fault(&self) -> Option<&RealServerFault> {
        if let Self::RealServer { fault, .. } = self { Some(fault) } else { None }
    }
}

/// What is wrong with a real server. Real servers with equal faults are reported together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RealServerFault {
    pub(super) service: String,
    pub(super) is_sorry_server: bool,
    pub(super) effect: TrafficEffect,
    pub(super) reason: String,
}

/// How a real server's fault affects its traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TrafficEffect {
    NoTraffic,
    NoNewConnections,
    KeptInService,
}

impl TrafficEffect {
    /// Returns the words between `gets` and the reason.
    pub(super) const fn phrase(self) -> &'static str {
        match self {
            Self::NoTraffic => "no traffic:",
            Self::NoNewConnections => "no new connections:",
            Self::KeptInService => "traffic although",
        }
    }
}

/// Something that an operator should know about the fleet.
#[derive(Clone, Debug)]
pub(super) struct Problem {
    pub(super) severity: Severity,
    /// What the operator can run next.
    pub(super) command: String,
    pub(super) line: String,
    pub(super) topic: Topic,
    /// Whether the problem concerns a VIP group on trial, or one of its services.
    pub(super) is_about_trial: bool,
    /// The node's fault with whose sentence `line` ends.
    pub(super) quote: Option<FaultId>,
}

impl Problem {
    pub(super) fn new(severity: Severity, command: impl Into<String>, line: String) -> Self {
        let command = command.into();
        Self { severity, command, line, topic: Topic::Other, is_about_trial: false, quote: None }
    }

    pub(super) fn trouble(command: impl Into<String>, line: String) -> Self {
        Self::new(Severity::Trouble, command, line)
    }

    pub(super) fn note(command: impl Into<String>, line: String) -> Self {
        Self::new(Severity::Note, command, line)
    }

    /// Creates a problem of `node`, which `lvsctl doctor` examines.
    pub(super) fn of_node(severity: Severity, node: &str, line: String) -> Self {
        Self::new(severity, format!("lvsctl doctor {node}"), line)
            .about(Topic::Node(node.to_owned()))
    }

    /// Creates the problem that a `fault` of `node` has `effect`.
    pub(super) fn of_fault(
        severity: Severity,
        node: &str,
        fault: &NodeFault,
        effect: String,
    ) -> Self {
        let problem = Self::of_node(severity, node, format!("{effect}: {fault}"));
        Self { quote: Some(fault.id.clone()), ..problem }.about(Topic::fault(node, fault, effect))
    }

    pub(super) fn about(self, topic: Topic) -> Self {
        Self { topic, ..self }
    }

    pub(super) fn about_trial(self, is_about_trial: bool) -> Self {
        Self { is_about_trial, ..self }
    }
}

/// Returns the lines in the order of `problems`. A real server appears once, even if several services share its pool.
pub(super) fn lines(problems: &[Problem]) -> Vec<String> {
    let mut real_servers = BTreeSet::new();
    let mut lines: Vec<String> = problems
        .iter()
        .filter(|it| it.topic.is_listed())
        .filter(|it| it.topic.real_server_fault().is_none() || real_servers.insert(&it.line))
        .map(|it| it.line.clone())
        .collect();
    lines.dedup();
    lines
}

/// Merges the problems of real servers, as the concerns and causes show them: into one for each fault that several
/// machines of a service have, and the others into one for each machine.
pub(super) fn merge_real_servers(problems: &[Problem]) -> Vec<Problem> {
    merge_by_machine(&merge_by_service(problems))
}

fn merge_by_service(problems: &[Problem]) -> Vec<Problem> {
    fn pool(problem: &Problem) -> Option<(&str, bool)> {
        problem.topic.real_server_fault().map(|it| (it.service.as_str(), it.is_sorry_server))
    }
    let mut merged = Vec::new();
    for run in problems.chunk_by(|a, b| pool(a).is_some() && pool(a) == pool(b)) {
        let mut by_fault = BTreeMap::<_, Vec<&Problem>>::new();
        for problem in run {
            by_fault.entry(problem.topic.real_server_fault()).or_default().push(problem);
        }
        for (fault, alike) in by_fault {
            let machine = alike[0].topic.machine();
            let has_several_machines = alike.iter().any(|it| it.topic.machine() != machine);
            let Some(RealServerFault { service, effect, reason, .. }) =
                fault.filter(|_| has_several_machines)
            else {
                merged.extend(alike.into_iter().cloned());
                continue;
            };
            let (count, effect) = (alike.len(), effect.phrase());
            let line = format!("{count} real servers of service {service} get {effect} {reason}");
            let problem = Problem::trouble(format!("lvsctl explain {service}"), line);
            merged.push(problem.about(Topic::RealServers).about_trial(alike[0].is_about_trial));
        }
    }
    merged
}

fn merge_by_machine(problems: &[Problem]) -> Vec<Problem> {
    let mut groups: Vec<Vec<&Problem>> = Vec::new();
    let mut positions = BTreeMap::new();
    for problem in problems {
        let key = problem.topic.machine().zip(problem.topic.real_server_fault());
        let position = key.map(|(machine, fault)| {
            let key = (machine, fault.effect, problem.is_about_trial);
            *positions.entry(key).or_insert(groups.len())
        });
        match position.and_then(|position| groups.get_mut(position)) {
            Some(group) => group.push(problem),
            None => groups.push(vec![problem]),
        }
    }
    let merge = |group: &Vec<&Problem>| match machine_line(group) {
        Some(line) => Problem { line, ..group[0].clone() },
        None => group[0].clone(),
    };
    groups.iter().map(merge).collect()
}

/// Describes the problems of one machine, if they concern several of its real servers. The status of each service has
/// all the reasons.
fn machine_line(problems: &[&Problem]) -> Option<String> {
    let (mut addresses, mut reasons) = (BTreeSet::new(), BTreeSet::new());
    for problem in problems {
        let Topic::RealServer { address, fault, .. } = &problem.topic else { return None };
        addresses.insert(address);
        reasons.insert(&fault.reason);
    }
    let first = &problems.first()?.topic;
    let (machine, fault) = first.machine().zip(first.real_server_fault())?;
    let (count, effect, reason) = (addresses.len(), fault.effect.phrase(), &fault.reason);
    let others = if reasons.len() > 1 { ", among other reasons" } else { "" };
    (count > 1).then(|| format!("{count} real servers on {machine} get {effect} {reason}{others}"))
}

/// Returns the concerns for the result of [`merge_real_servers`], worst first. Omits a problem that adds nothing to an
/// earlier one with the same command: it has the same line, or is a node's own warning that the earlier one quotes.
pub(super) fn concerns(problems: &[Problem]) -> Vec<v1::Concern> {
    let mut distinct = Vec::<&Problem>::new();
    let (mut lines, mut quotes) = (HashSet::new(), HashSet::new());
    for problem in problems.iter().filter(|it| it.topic.is_listed()) {
        let Problem { command, line, topic, quote, .. } = problem;
        let is_quoted = matches!(topic, Topic::Reported { node, fault }
            if quotes.contains(&(command, (node.as_str(), &fault.id))));
        if !is_quoted && lines.insert((command, line)) {
            quotes.extend(topic.node().zip(quote.as_ref()).map(|quoted| (command, quoted)));
            distinct.push(problem);
        }
    }
    distinct.sort_by_key(|problem| problem.severity);
    let concern = |problem: &Problem| v1::Concern {
        weight: problem.severity.name().to_owned(),
        what: problem.line.clone(),
        command: problem.command.clone(),
    };
    distinct.into_iter().map(concern).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn concern_lines(problems: &[Problem]) -> Vec<String> {
        concerns(&merge_real_servers(problems)).into_iter().map(|it| it.what).collect()
    }

    #[test]
    fn concerns_are_merged_only_if_they_have_the_same_subject() {
        let timed_out = |pool| Problem::trouble("", format!("pool {pool}: timed out"));
        let mut problems = Vec::from(["a", "b", "a"].map(timed_out));
        let effect = "lvs-10 cannot hold".to_owned();
        let fault = lvsmesh_core::node_fault!(NoCarrier, "no carrier");
        problems.push(Problem::of_fault(Severity::Trouble, "lvs-10", &fault, effect));
        for node in ["lvs-1", "lvs-10"] {
            let topic = Topic::Reported { node: node.into(), fault: fault.clone() };
            problems.push(
                Problem::trouble("lvsctl doctor lvs-10", format!("{node}: no carrier"))
                    .about(topic),
            );
        }
        assert_eq!(
            concern_lines(&problems),
            [
                "pool a: timed out",
                "pool b: timed out",
                "lvs-10 cannot hold: no carrier",
                "lvs-1: no carrier"
            ]
        );
    }

    #[test]
    fn real_server_has_one_line_and_is_merged_within_each_pool_of_a_service() {
        let down = |(service, is_sorry_server, server, reason): (&str, bool, &str, &str)| {
            let (service, reason) = (service.to_owned(), reason.to_owned());
            let problem = Problem::trouble(&service, format!("{server} {reason}"));
            let effect = TrafficEffect::NoTraffic;
            let fault = RealServerFault { service, is_sorry_server, effect, reason };
            let address = ([192, 0, 2, server.as_bytes()[0]], 80).into();
            problem.about(Topic::RealServer { address, node: None, fault })
        };
        let problems = [
            ("web", false, "a", "timed out"),
            ("web", false, "b", "refused"),
            ("web", false, "c", "timed out"),
            ("tls", false, "a", "timed out"),
            ("tls", true, "d", "timed out"),
        ]
        .map(down);
        assert_eq!(lines(&problems), ["a timed out", "b refused", "c timed out", "d timed out"]);
        let merged = "2 real servers of service web get no traffic: timed out";
        assert_eq!(concern_lines(&problems), ["b refused", merged, "a timed out", "d timed out"]);
    }

    #[test]
    fn machine_has_one_concern_however_many_pools_list_it() {
        let down = |(service, address, node, reason): (&str, &str, Option<&str>, &str)| {
            let (service, reason) = (service.to_owned(), reason.to_owned());
            let problem = Problem::trouble(&service, format!("{address} {reason}"));
            let effect = TrafficEffect::NoTraffic;
            let fault = RealServerFault { service, is_sorry_server: false, effect, reason };
            let (address, node) = (address.parse().unwrap(), node.map(ToOwned::to_owned));
            problem.about(Topic::RealServer { address, node, fault })
        };
        let problems = [
            ("web", "192.0.2.3:80", Some("web-1"), "timed out"),
            ("web", "[2001:db8::3]:80", Some("web-1"), "timed out"),
            ("dns", "192.0.2.3:53", Some("web-1"), "no route"),
            ("smtp", "192.0.2.4:25", None, "refused"),
            ("imap", "192.0.2.4:143", None, "refused"),
            ("http", "192.0.2.5:0", None, "refused"),
            ("https", "192.0.2.5:0", None, "refused"),
        ]
        .map(down);
        assert_eq!(
            concern_lines(&problems),
            [
                "3 real servers on web-1 get no traffic: timed out, among other reasons",
                "2 real servers on 192.0.2.4 get no traffic: refused",
                "192.0.2.5:0 refused"
            ]
        );
        assert_eq!(merge_real_servers(&problems)[0].topic.node(), Some("web-1"));
    }

    #[test]
    fn advice_and_intended_states_are_neither_lines_nor_concerns() {
        let other_router = |has_holder| Topic::OtherRouter { group: "web".into(), has_holder };
        for (topic, count) in [
            (Topic::Advice, 0),
            (Topic::Drained("lvs-1".into()), 0),
            (other_router(true), 0),
            (other_router(false), 1),
        ] {
            let problems = [Problem::note("", String::new()).about(topic)];
            assert_eq!((lines(&problems).len(), concerns(&problems).len()), (count, count));
        }
    }
}
