//! Groups the fleet's problems by their cause.
//!
//! Every problem ends up in exactly one cause: as its description, as a consequence, or as a restatement that is left
//! out. A problem whose cause is not known becomes a cause itself.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::failover::{Outage, policy};
use lvsmesh_core::membership::MAX_VOTING_DIRECTORS;
use lvsmesh_core::model::{AllowedDirectors, NodeId, SetName};
use lvsmesh_core::node_fault::{FaultKind, NodeFault};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Facts;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_proto::internal::status::{CauseKind, DirectorState, Severity, TrackResult};
use lvsmesh_proto::v1;

use super::expired_certificates::has_expired_certificate;
use super::lost_quorum::recovery_step;
use super::problems::{Problem, Topic};
use super::sole_voter::waiting_directors_warning;
use super::summary::join_names;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::member_report::previous_release::is_same_fault;
use crate::fleet::reports::node_status::{NodeError, NodeResponses};
use crate::fleet::sets::set_holders::GroupReports;
use crate::raft::RaftStatus;
use crate::transport::peer_error::PeerErrorKind;

/// The facts from which problems and their causes are derived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Evidence<'a> {
    pub(super) state: &'a State,
    pub(super) raft: &'a RaftStatus,
    pub(super) responses: &'a NodeResponses,
    pub(super) reports: &'a GroupReports<'a>,
    pub(super) allowed_directors: &'a AllowedDirectors<'a>,
    /// The result of [`competing_holders`].
    pub(super) competing_holders: &'a [String],
    pub(super) has_named_sets: bool,
    pub(super) facts: &'a Facts,
    pub(super) status: &'a v1::StatusResponse,
    /// The node whose disk was probably restored, which it cannot report itself.
    pub(super) restored_disk: Option<&'a (NodeId, NodeFault)>,
    /// Whether traffic does not pass between two reachable voters.
    pub(super) has_broken_link: bool,
}

/// Identifies a cause. Problems with equal roots are reported together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Root {
    /// All unreachable voters and directors, because only together they cost the quorum; or one other node.
    Unreachable(Vec<String>),
    /// Several directors hold the same VIP group.
    SeveralHolders,
    /// A tracked item fails, on any number of nodes.
    TrackedItem { kind: String, name: String },
    /// All broken links between reachable voters, because only together they cost the quorum.
    BrokenLinks,
    /// A director is drained.
    Drained(String),
    /// Any other fault of one node, or of several directors, as the first of them reports it.
    Fault { nodes: Vec<String>, fault: NodeFault },
    /// A problem that stands alone.
    Line(String),
}

/// A problem's cause, and the consequence that it adds there, if any.
type Attribution = (Root, Option<String>);

/// The problems that share a root, each with its consequence.
type Symptoms<'a> = Vec<(&'a Problem, Option<String>)>;

impl Evidence<'_> {
    /// Returns the causes of `problems`, worst first.
    pub(super) fn causes(&self, problems: &[Problem]) -> Vec<v1::Cause> {
        let mut by_root = BTreeMap::<Root, (usize, Symptoms<'_>)>::new();
        for (position, problem) in problems.iter().enumerate() {
            let (root, consequence) =
                self.attribute(problem).unwrap_or_else(|| (Root::Line(problem.line.clone()), None));
            let (_, symptoms) = by_root.entry(root).or_insert((position, Vec::new()));
            symptoms.push((problem, consequence));
        }
        let mut causes = Vec::new();
        for (root, (position, mut symptoms)) in by_root {
            symptoms.sort_by_key(|(problem, _)| self.severity(problem));
            let (severity, position) = match self.is_own_dead_link(&root) {
                true => (Severity::Outage, None),
                false => (self.severity(symptoms[0].0), Some(position)),
            };
            let weight = severity.name().to_owned();
            let is_trial = symptoms.iter().all(|(problem, _)| problem.is_about_trial);
            let planned =
                (is_trial || matches!(root, Root::Drained(_))) && severity != Severity::Outage;
            let cause = v1::Cause { weight, planned, ..self.describe(&root, &symptoms) };
            causes.push(((severity, position), cause));
        }
        causes.sort_by_key(|(order, _)| *order);
        causes.into_iter().map(|(_, cause)| cause).collect()
    }

    /// Whether `root` is a fault of the answering node's own interface, which may be why it reaches no other node.
    fn is_own_dead_link(&self, root: &Root) -> bool {
        let (own, Root::Fault { fault, .. }) = (&self.status.answered_by, root) else {
            return false;
        };
        self.status.nodes.len() > 1
            && self.status.nodes.iter().all(|node| node.reachable == (node.name == *own))
            && self.response(own).is_some_and(|it| {
                it.ineligibility(&SetName::DEFAULT).is_some_and(|own| is_same_fault(&own, fault))
                    && !it.can_claim_all_groups()
            })
    }

    /// Whether the document could be the cause of one of the worst `problems`.
    pub(super) fn may_be_misconfigured(&self, problems: &[Problem]) -> bool {
        let worst = problems.iter().map(|problem| self.severity(problem)).min();
        problems
            .iter()
            .filter(|problem| Some(self.severity(problem)) == worst)
            .any(|problem| matches!(self.attribute(problem), None | Some((Root::Fault { .. }, _))))
    }

    /// Returns the name of the tracked item whose failure causes `problem`, if one does.
    pub(super) fn failing_item(&self, problem: &Problem) -> Option<String> {
        let (Root::TrackedItem { name, .. }, _) = self.attribute(problem)? else { return None };
        Some(name)
    }

    fn severity(&self, problem: &Problem) -> Severity {
        if self.is_held_across_split(problem) { Severity::Trouble } else { problem.severity }
    }

    /// Whether `problem` is about a group that a running but unreachable director advertises. Adverts alone are no
    /// evidence, because those of a crashed director count for some seconds.
    fn is_held_across_split(&self, problem: &Problem) -> bool {
        matches!(problem.topic, Topic::NoHolder { is_advertised: true, .. })
            && self.status.nodes.iter().any(|node| !node.sign_of_life.is_empty())
    }

    /// Returns the cause of `problem`, or `None` if it stands alone.
    fn attribute(&self, problem: &Problem) -> Option<Attribution> {
        let whole_line = || Some(problem.line.clone());
        match &problem.topic {
            Topic::Other
            | Topic::Advice
            | Topic::RealServers
            | Topic::LostAddress { .. }
            | Topic::OtherRouter { .. } => None,
            Topic::Unreachable(node) | Topic::SignOfLife(node) => {
                Some((self.unreachable(node)?, None))
            }
            Topic::Node(_) | Topic::RealServer { .. } => {
                Some((self.unreachable(problem.topic.node()?)?, whole_line()))
            }
            Topic::Drained(node) => {
                let holds = self.node(node)?.director_state() == Some(DirectorState::Holder);
                let effect = "it still holds VIPs, until another director is ready to take them";
                Some((Root::Drained(node.clone()), holds.then(|| effect.to_owned())))
            }
            Topic::DrainEffect { node, effect } => {
                Some((Root::Drained(node.clone()), Some(effect.clone())))
            }
            Topic::BrokenLink { .. } => Some((Root::BrokenLinks, None)),
            Topic::Election => Some(match self.lost_peers() {
                Some(root) => (root, whole_line()),
                None => {
                    let effect =
                        "the configuration is read-only, because no leader keeps a majority";
                    (self.broken_links()?, Some(effect.to_owned()))
                }
            }),
            Topic::NeedsLeader => Some((self.lost_majority()?, whole_line())),
            Topic::NoQuorum => {
                let voters = self.raft.voters.len();
                let effect = format!(
                    "the configuration is read-only, because a change needs {} of the {voters} voters",
                    voters / 2 + 1
                );
                Some((self.lost_peers()?, Some(effect)))
            }
            Topic::NoHolder { set, .. } => self.attribute_missing_holder(problem, set),
            Topic::NoLease { holder } => {
                let effect = format!(
                    "{holder} holds {} without a majority, as no_quorum: {} allows",
                    self.vips_of(&SetName::DEFAULT),
                    self.state.document().fleet.no_quorum.name()
                );
                Some((self.lost_majority()?, Some(effect)))
            }
            Topic::AlsoOn { group, set, node } => {
                self.response(node).filter(|response| response.holds(set))?;
                let effect = format!("two machines may answer for VIP group {group}");
                Some((self.several_holders()?, Some(effect)))
            }
            Topic::SinglePoint { set, nodes, outage } => {
                self.attribute_single_point(set, nodes, outage)
            }
            Topic::Reported { node, fault } => {
                let is_uncommitted = fault.id.kind == FaultKind::Uncommitted;
                Some(match self.lost_majority().filter(|_| is_uncommitted) {
                    // Health checks, drains and overrides affect only services.
                    Some(root) => (root, whole_line().filter(|_| !self.status.services.is_empty())),
                    None => (self.fault(node, fault), None),
                })
            }
            Topic::Fault { node, fault, effect } => {
                Some((self.fault(node, fault), Some(effect.clone())))
            }
        }
    }

    fn attribute_missing_holder(&self, problem: &Problem, set: &SetName) -> Option<Attribution> {
        let lacks_quorum = !self.status.quorum && set.is_default();
        let vips = self.vips_of(set);
        let lost = if lacks_quorum { self.lost_peers() } else { self.lost_directors(set) };
        let Some(root) = lost else {
            let link = self.broken_links().filter(|_| set.is_default());
            let root = self.ineligible_director(set).or(link)?;
            return Some((root, Some(format!("{vips} have no holder"))));
        };
        let effect = if self.is_held_across_split(problem) {
            format!("a director on the other side advertises {vips}, and probably serves them")
        } else if lacks_quorum && policy(self.state, &self.raft.voters) == Policy::Strict {
            format!(
                "{vips} have no reachable holder, because no_quorum: {} requires a majority",
                self.state.no_quorum().name()
            )
        } else {
            format!("{vips} have no reachable holder")
        };
        Some((root, Some(effect)))
    }

    fn attribute_single_point(
        &self,
        set: &SetName,
        nodes: &str,
        outage: &Outage,
    ) -> Option<Attribution> {
        let mut effect = format!("a failure of {nodes} would cause an outage");
        if self.has_named_sets {
            effect += &format!(" of failover set {set}");
        }
        let mut standbys =
            self.directors(set).into_iter().filter(|(_, response)| !response.holds(set));
        let root = match outage {
            Outage::NoSuccessor => {
                let root = self.lost_directors(set).or_else(|| self.ineligible_director(set))?;
                return Some((root, Some(format!("there is no standby: {effect}"))));
            }
            Outage::NoMajority => self.lost_peers().or_else(|| self.broken_links()),
            Outage::SecondHolder => self.several_holders(),
            Outage::Unfit(fault) => standbys
                .find(|(_, response)| response.warnings.iter().any(|it| it.id == fault.id))
                .map(|(node, _)| self.fault(&node.name, fault)),
            Outage::Unserved(group) => standbys.find_map(|(node, response)| {
                Some(self.fault(&node.name, response.unclaimable(group)?))
            }),
            Outage::Electing
            | Outage::Untested(_)
            | Outage::WaitingToVote
            | Outage::HandingOver => None,
        };
        Some((root?, Some(effect)))
    }

    fn node(&self, name: &str) -> Option<&v1::NodeStatus> {
        self.status.nodes.iter().find(|node| node.name == name)
    }

    fn response(&self, name: &str) -> Option<&MemberReport> {
        self.responses.get(&NodeId(self.node(name)?.id))?.as_ref().ok()
    }

    fn may_hold(&self, node: &v1::NodeStatus, set: &SetName) -> bool {
        self.state
            .member(NodeId(node.id))
            .is_some_and(|it| self.allowed_directors.may_hold(set, it))
    }

    /// Returns the reachable directors that may hold `set`.
    pub(super) fn directors(&self, set: &SetName) -> Vec<(&v1::NodeStatus, &MemberReport)> {
        let directors = self.status.nodes.iter().filter(|node| self.may_hold(node, set));
        directors.filter_map(|node| Some((node, self.response(&node.name)?))).collect()
    }

    /// Whether a failover depends on `node`.
    fn is_peer(&self, node: &v1::NodeStatus) -> bool {
        node.is_director() || self.raft.voters.contains(&NodeId(node.id))
    }

    fn unreachable(&self, name: &str) -> Option<Root> {
        let node = self.node(name).filter(|node| !node.reachable)?;
        if self.is_peer(node) {
            self.lost_peers()
        } else {
            Some(Root::Unreachable(vec![node.name.clone()]))
        }
    }

    fn lost_peers(&self) -> Option<Root> {
        let lost = self.status.nodes.iter().filter(|node| !node.reachable && self.is_peer(node));
        let names: Vec<String> = lost.map(|node| node.name.clone()).collect();
        (!names.is_empty()).then_some(Root::Unreachable(names))
    }

    /// Like [`Self::lost_peers`], but only if one of them may hold `set`.
    fn lost_directors(&self, set: &SetName) -> Option<Root> {
        let is_lost_director = |node: &v1::NodeStatus| !node.reachable && self.may_hold(node, set);
        self.lost_peers().filter(|_| self.status.nodes.iter().any(is_lost_director))
    }

    /// Returns why a holder is cut off from the majority, if that is known.
    fn lost_majority(&self) -> Option<Root> {
        let lost = self.lost_peers().filter(|_| !self.status.quorum);
        lost.or_else(|| self.several_holders()).or_else(|| self.broken_links())
    }

    fn broken_links(&self) -> Option<Root> {
        self.has_broken_link.then_some(Root::BrokenLinks)
    }

    /// Returns the subject of a sentence about the VIPs of `set`, which is named only if there are several sets.
    pub(super) fn vips_of(&self, set: &SetName) -> String {
        if self.has_named_sets {
            format!("the VIPs of failover set {set}")
        } else {
            "the VIPs".to_owned()
        }
    }

    fn several_holders(&self) -> Option<Root> {
        (!self.competing_holders.is_empty()).then_some(Root::SeveralHolders)
    }

    fn ineligible_director(&self, set: &SetName) -> Option<Root> {
        let mut directors = self.directors(set).into_iter();
        directors.find_map(|(node, response)| {
            Some(self.fault(&node.name, &response.ineligibility(set)?))
        })
    }

    /// Returns the faults that the status lists as warnings of a node.
    pub(super) fn warnings(&self, id: NodeId) -> impl Iterator<Item = &NodeFault> {
        let reported = self.reports.of_node(id).into_iter().flat_map(|it| &it.warnings);
        reported.chain(self.restored_disk.filter(|(node, _)| *node == id).map(|(_, fault)| fault))
    }

    /// Returns the root of a `fault` of node `name`.
    fn fault(&self, name: &str, fault: &NodeFault) -> Root {
        let is_failing = |item: &&v1::TrackedItem| fault.tracked_item() == Some(&item.name);
        if let Some(item) = self.node(name).and_then(|node| node.tracked.iter().find(is_failing)) {
            return Root::TrackedItem { kind: item.kind.clone(), name: item.name.clone() };
        }
        let ineligibility = |name: &str| self.response(name)?.ineligibility(&SetName::DEFAULT);
        // A director that can claim no VIP group has one fault that covers those of the groups.
        let fault =
            ineligibility(name).filter(|it| it.covers(fault)).unwrap_or_else(|| fault.clone());
        let same_fault_on = |node: &v1::NodeStatus| match ineligibility(&node.name) {
            Some(own) if is_same_fault(&own, &fault) => Some(own),
            Some(own) if own.covers(&fault) => None,
            Some(_) | None => {
                self.warnings(NodeId(node.id)).find(|it| is_same_fault(it, &fault)).cloned()
            }
        };
        let directors = self.status.nodes.iter().filter(|node| node.is_director());
        let (nodes, faults): (Vec<String>, Vec<NodeFault>) =
            directors.filter_map(|node| Some((node.name.clone(), same_fault_on(node)?))).unzip();
        match faults.into_iter().next().filter(|_| nodes.iter().any(|node| node == name)) {
            Some(first) => Root::Fault { nodes, fault: first },
            None => Root::Fault { nodes: vec![name.to_owned()], fault },
        }
    }

    /// Builds a cause, except for its weight. `symptoms` is not empty, and sorted by severity.
    fn describe(&self, root: &Root, symptoms: &Symptoms<'_>) -> v1::Cause {
        let mut cause = match root {
            Root::Unreachable(names) => self.describe_unreachable(names, symptoms),
            Root::SeveralHolders => self.describe_several_holders(),
            Root::TrackedItem { kind, name } => {
                self.describe_tracked_item(kind, name, self.severity(symptoms[0].0))
            }
            Root::BrokenLinks => describe_broken_links(symptoms),
            Root::Drained(_) => describe_drain(symptoms),
            Root::Fault { nodes, fault } if symptoms.len() > 1 => v1::Cause {
                what: format!("{}: {fault}", join_names(nodes)),
                command: match nodes.as_slice() {
                    [node] => format!("lvsctl doctor {node}"),
                    _ => "lvsctl doctor --all".to_owned(),
                },
                nodes: nodes.clone(),
                ..cause_of_kind(CauseKind::NodeFault)
            },
            Root::Fault { .. } => return describe_problem(CauseKind::NodeFault, symptoms[0].0),
            Root::Line(_) => {
                let (problem, _) = symptoms[0];
                let is_about_servers =
                    matches!(problem.topic, Topic::RealServer { .. } | Topic::RealServers);
                let kind = if is_about_servers { CauseKind::RealServers } else { CauseKind::Other };
                return describe_problem(kind, problem);
            }
        };
        let mut listed: BTreeSet<&String> = cause.consequences.iter().collect();
        let consequences = symptoms.iter().filter_map(|(_, consequence)| consequence.as_ref());
        let added: Vec<String> = consequences.filter(|it| listed.insert(*it)).cloned().collect();
        cause.consequences.extend(added);
        cause
    }

    fn describe_unreachable(&self, names: &[String], symptoms: &Symptoms<'_>) -> v1::Cause {
        let (mut errors, mut details) = (Vec::new(), Vec::new());
        let (mut identity_step, mut restart_step) = (None, None);
        let own = &self.status.answered_by;
        let is_own_certificate_expired =
            has_expired_certificate(self.state, self.responses, self.raft.id);
        for (problem, _) in symptoms {
            let Topic::Unreachable(name) = &problem.topic else { continue };
            let Some(member) = self.state.member_by_name(name) else { continue };
            // No member can then be added or removed without this node, except by force.
            let is_half_of_pair =
                self.raft.voters.len() == 2 && self.raft.voters.contains(&member.id);
            let force = if is_half_of_pair { " --force" } else { "" };
            let remove = format!("lvsctl node remove {name}{force}");
            let error = self.responses.get(&member.id).and_then(|it| it.as_ref().err());
            let message = error.map_or_default(ToString::to_string);
            let (diagnosis, step) = match error.and_then(NodeError::kind) {
                // This node cannot tell which of the two is outside the fleet. Removed voters can have a quorum too.
                Some(PeerErrorKind::UnknownCa) => {
                    details
                        .push(format!("{own} may have been removed, or have missed a CA rotation"));
                    let step = format!(
                        "run lvsctl history on {name}. If it has this fleet's revisions, stop the agent on {own} and \
                         run lvs-agent leave on {own}; if it shows a new fleet, see docs/recovery.md"
                    );
                    ("it has another CA", step)
                }
                Some(PeerErrorKind::ExpiredCertificate) if !is_own_certificate_expired => {
                    ("its certificate has expired", renewal_step(name))
                }
                Some(PeerErrorKind::ExpiredCertificate) => (
                    "the certificates of both nodes have expired",
                    renewal_step(&format!("{own} and {name}")),
                ),
                // The peer's TLS alert may be lost when it closes the connection.
                None if is_own_certificate_expired => {
                    details.push(message);
                    ("this node's certificate has expired", renewal_step(own))
                }
                Some(PeerErrorKind::OtherFleet) => {
                    let detail = format!("{name} can join again only after {remove}");
                    details.extend(is_half_of_pair.then_some(detail));
                    let repair = "stop its agent, run lvs-agent leave, and join it";
                    let step = format!("if lvs-agent init ran on {name} again, {repair}");
                    ("it seems to belong to another fleet", step)
                }
                Some(PeerErrorKind::OtherNode) => {
                    let detail = format!(
                        "{own} may have been removed: first run lvsctl node list on that other node"
                    );
                    details.extend((!self.status.quorum).then_some(detail));
                    let step =
                        format!("if {name} is gone, run {remove}; if not, restore its address");
                    ("another node answers at its address", step)
                }
                Some(PeerErrorKind::Rejected) => {
                    details.push(message);
                    let repair = "stop the agent and run lvs-agent join --replace";
                    ("one node rejects the other", format!("on the rejected node, {repair}"))
                }
                known @ (Some(PeerErrorKind::NoAgent) | None) => {
                    let step =
                        format!("start the agent on {name}; if it was reimaged, run {remove}");
                    restart_step = restart_step.or(known.and(is_half_of_pair.then_some(step)));
                    if waiting_directors_warning(*self, member).is_some() {
                        restart_step =
                            Some(format!("start {name}; if it is gone for good, run {remove}"));
                    }
                    errors.push(problem.line.clone());
                    continue;
                }
            };
            errors.push(format!("node {name} ({}) is unreachable: {diagnosis}", member.grpc));
            identity_step = identity_step.or(Some(step));
        }
        let running = names
            .iter()
            .filter_map(|name| self.node(name))
            .find(|it| identity_step.is_none() && !it.sign_of_life.is_empty());
        if let Some(v1::NodeStatus { name, sign_of_life, .. }) = running {
            let ports = self.state.member_by_name(name).map(|member| {
                format!(" (TCP {}, UDP {})", member.grpc.port(), member.lease.port())
            });
            return v1::Cause {
                what: format!("the fleet is split: {name} is running and {sign_of_life}"),
                consequences: errors,
                next_step: format!(
                    "repair the network or the firewall between the nodes{}",
                    ports.unwrap_or_default()
                ),
                command: format!("lvsctl status  # on {name}"),
                nodes: names.to_vec(),
                ..cause_of_kind(CauseKind::Split)
            };
        }
        let list = join_names(names);
        let what = match (names.len(), errors.len()) {
            (1, 1) => errors.remove(0),
            (1, _) => format!("node {list} is unreachable"),
            _ => format!("nodes {list} are unreachable"),
        };
        details.dedup();
        errors.extend(details);
        let mut wait_step =
            format!("start {list} or repair the network; the fleet then recovers by itself");
        if symptoms.iter().any(|(problem, _)| problem.topic == Topic::NoQuorum)
            && let Some(step) = recovery_step(*self)
        {
            wait_step += &format!("; {step}");
        }
        v1::Cause {
            what,
            consequences: errors,
            next_step: identity_step.or(restart_step).unwrap_or(wait_step),
            command: format!("lvsctl doctor --local  # on {list}"),
            nodes: names.to_vec(),
            ..cause_of_kind(CauseKind::Unreachable)
        }
    }

    fn describe_several_holders(&self) -> v1::Cause {
        let nodes = self.competing_holders.to_vec();
        v1::Cause {
            what: format!("the fleet is split: {} hold the same VIPs", join_names(&nodes)),
            next_step: "repair the network between them; all but one then release the VIPs"
                .to_owned(),
            command: "lvsctl doctor --all".to_owned(),
            nodes,
            ..cause_of_kind(CauseKind::SeveralHolders)
        }
    }

    /// Returns the directors on which a tracked item passes, but which have no vote because five others have one.
    fn nonvoting_directors_passing(&self, kind: &str, name: &str) -> Vec<String> {
        let passes = |item: &v1::TrackedItem| {
            item.kind == kind && item.name == name && item.outcome() == Some(TrackResult::Passing)
        };
        let is_surplus = |node: &&v1::NodeStatus| {
            node.is_director()
                && self.raft.voters.len() >= MAX_VOTING_DIRECTORS
                && !self.raft.voters.contains(&NodeId(node.id))
        };
        let surplus = self.status.nodes.iter().filter(is_surplus);
        surplus.filter(|node| node.tracked.iter().any(passes)).map(|it| it.name.clone()).collect()
    }

    fn describe_tracked_item(&self, kind: &str, name: &str, severity: Severity) -> v1::Cause {
        let is_failure = |item: &&v1::TrackedItem| {
            item.kind == kind && item.name == name && item.outcome() == Some(TrackResult::Failing)
        };
        let all_nodes = self.status.nodes.iter();
        let failures =
            all_nodes.filter_map(|it| Some((it.name.clone(), it.tracked.iter().find(is_failure)?)));
        let (nodes, items): (Vec<String>, Vec<&v1::TrackedItem>) = failures.unzip();
        let list = join_names(&nodes);
        let mandatory = if items.iter().all(|item| item.mandatory) { "mandatory " } else { "" };
        let what = format!("{mandatory}tracked {kind} {name} fails on {list}");
        let shared = items.first().filter(|first| items.iter().all(|it| it.reason == first.reason));
        let (what, consequences) = match shared {
            Some(item) => (format!("{what}: {}", item.reason), Vec::new()),
            None => {
                let reasons = nodes.iter().zip(&items);
                (what, reasons.map(|(node, item)| format!("on {node}: {}", item.reason)).collect())
            }
        };
        let healthy_nonvoters = self.nonvoting_directors_passing(kind, name);
        let fails_on_every_voter = (self.status.nodes.iter())
            .filter(|node| node.is_director() && self.raft.voters.contains(&NodeId(node.id)))
            .all(|node| nodes.contains(&node.name));
        let mut responses = nodes.iter().filter_map(|node| self.response(node));
        let is_exclusive =
            responses.any(|it| it.exclusive_items.iter().any(|item| item.name == name));
        let next_step = match items.iter().any(|item| item.mandatory) {
            _ if is_exclusive && severity == Severity::Note => {
                format!("nothing; {name} is meant to pass on one director only")
            }
            _ if fails_on_every_voter && !healthy_nonvoters.is_empty() => format!(
                "{name} passes on {}, but only the five directors that vote can hold VIPs; remove the directors that \
                 need no VIPs with lvsctl node remove, or run {name} on one that votes",
                join_names(&healthy_nonvoters)
            ),
            _ if is_exclusive => format!("make {name} pass on exactly one director"),
            true => format!(
                "repair {name} on {list}, or set exclusive = true if it should pass on one only"
            ),
            false => format!("repair {name} on {list}; the fleet then recovers by itself"),
        };
        let command = nodes.first().map_or_default(|it| format!("lvsctl node describe {it}"));
        v1::Cause {
            what,
            consequences,
            next_step,
            command,
            nodes,
            ..cause_of_kind(CauseKind::TrackedItem)
        }
    }
}

/// Returns the directors that hold a VIP group together with another director.
pub(super) fn competing_holders(
    status: &v1::StatusResponse,
    reports: &GroupReports<'_>,
) -> Vec<String> {
    let mut names = BTreeSet::new();
    for vip in &status.vips {
        let set = SetName::new(&vip.failover_set);
        let holds = |name: &&String| {
            let node = status.nodes.iter().find(|node| node.name == **name);
            let report = node.and_then(|node| reports.of_node(NodeId(node.id)));
            report.is_some_and(|it| it.holds(&set))
        };
        if vip.also_on.iter().any(|name| holds(&name)) {
            names.extend(vip.also_on.iter().chain([&vip.holder]).filter(holds));
        }
    }
    names.into_iter().cloned().collect()
}

fn renewal_step(nodes: &str) -> String {
    format!("replace the file of tls.cert on {nodes}; it is reloaded automatically")
}

/// Returns a cause that has only its kind.
pub(super) fn cause_of_kind(kind: CauseKind) -> v1::Cause {
    v1::Cause { kind: kind.name().to_owned(), ..v1::Cause::default() }
}

fn describe_problem(kind: CauseKind, problem: &Problem) -> v1::Cause {
    let next_step = if let Topic::LostAddress { next_step, .. } = &problem.topic {
        next_step.clone()
    } else if let Topic::OtherRouter { group, .. } = &problem.topic {
        format!("if the fleet should serve it, follow docs/migrate.md to `lvsctl vip take {group}`")
    } else {
        String::new()
    };
    v1::Cause {
        what: problem.line.clone(),
        next_step,
        command: problem.command.clone(),
        nodes: problem.topic.node().map(str::to_owned).into_iter().collect(),
        ..cause_of_kind(kind)
    }
}

fn describe_drain(symptoms: &Symptoms<'_>) -> v1::Cause {
    let drain = symptoms.iter().find(|(problem, _)| matches!(problem.topic, Topic::Drained(_)));
    describe_problem(CauseKind::Drained, drain.unwrap_or(&symptoms[0]).0)
}

fn describe_broken_links(symptoms: &Symptoms<'_>) -> v1::Cause {
    let (mut names, mut ports, mut lines) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (problem, _) in symptoms {
        let Topic::BrokenLink { nodes, port } = &problem.topic else { continue };
        names.extend(nodes.iter().cloned());
        ports.insert(port.clone());
        lines.push(problem.line.clone());
    }
    let nodes = Vec::from_iter(names);
    let (list, ports) = (join_names(&nodes), join_names(&Vec::from_iter(ports)));
    let what = if lines.len() == 1 {
        lines.remove(0)
    } else {
        format!("traffic between {list} is blocked")
    };
    v1::Cause {
        what,
        consequences: lines,
        next_step: format!("open {ports} between {list} in the firewall, or repair the network"),
        command: "lvsctl doctor --all".to_owned(),
        nodes,
        ..cause_of_kind(CauseKind::BrokenLinks)
    }
}
