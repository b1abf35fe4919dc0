//! Ranks directors by their ability to serve, and decides when the holder hands over to a better one.
//!
//! Input: each director's [`Fitness`]. Outputs: comparisons with reasons, and damped decisions to move.
//!
//! A holder steps down only for a better director, so neither a fault that all directors share nor an unknown result
//! moves the VIPs. Configured preference is handled by [`crate::failover::failback`].

mod damping;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub(crate) use damping::{CONFIRM_DELAY, Damping};

use crate::model::ByGroup;
use crate::node_fault;
use crate::node_fault::NodeFault;
use crate::probes::HealthView;

/// A director's own assessment of its ability to serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fitness {
    pub groups: ByGroup<GroupFitness>,
    /// The combined result of the tracked items.
    pub programs: Programs,
    /// The number of failing tracked items, and the sum of their weights.
    pub score: Score,
    /// The director's health check results, compared with the leader's.
    pub real_servers: HealthView,
    /// The error, if the Raft log cannot be written.
    pub log: Option<String>,
    /// Whether an operator has drained the director.
    pub drained: bool,
    /// Whether a majority of the voters answers at their registered addresses. `Some(false)` only while spare paths
    /// stand in for those.
    pub reaches_voters: Option<bool>,
}

/// A director's ability to serve one VIP group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupFitness {
    /// Why the director cannot claim the group.
    pub unclaimable: Option<NodeFault>,
    /// Why the kernel rejects some of the group's addresses.
    pub incomplete: Option<NodeFault>,
    /// Whether the gateway or one of the `arbiters` answers on the group's interface. `None` if unknown.
    pub connected: Option<bool>,
    /// Without a gateway or `arbiters`: whether another member answers on the group's interface. `None` if the segment
    /// has fewer than two other members. Counts only for the ranking.
    pub reaches_members: Option<bool>,
    /// Whether the silence of the members does not count, because clients still reach this director.
    pub has_clients: bool,
}

impl GroupFitness {
    #[must_use]
    pub const fn can_claim(&self) -> bool {
        self.unclaimable.is_none()
    }

    /// Whether neither the gateway nor an arbiter answers.
    #[must_use]
    pub fn is_disconnected(&self) -> bool {
        self.connected == Some(false)
    }

    /// Whether the members answer the `other` director, but not this one.
    #[must_use]
    pub fn is_cut_off_from_members(&self, other: &Self) -> bool {
        (self.reaches_members, other.reaches_members) == (Some(false), Some(true))
    }
}

/// The combined result of a director's tracked items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Programs {
    /// All pass, or there are none.
    #[default]
    Pass,
    /// None fails, but at least one has no result yet.
    Unknown,
    /// A tracked item fails.
    Fail(NodeFault),
}

impl Programs {
    /// Returns the fault of the item that fails, if one does.
    #[must_use]
    pub const fn failure(&self) -> Option<&NodeFault> {
        if let Self::Fail(fault) = self { Some(fault) } else { None }
    }

    /// Returns why the items do not all pass.
    #[must_use]
    pub fn obstacle(&self) -> Option<NodeFault> {
        match self {
            Self::Pass => None,
            Self::Unknown => {
                Some(node_fault!(TrackedItemPending, "a tracked item has not passed yet"))
            }
            Self::Fail(fault) => Some(fault.clone()),
        }
    }
}

/// The score of a director's tracked programs, processes, files and links.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Score {
    /// Number of failing items without a weight.
    pub failing: u32,
    /// The configured `track.priority`.
    pub priority: Option<u8>,
    /// The sum of the tracked items' weights that currently apply, which is added to the priority.
    pub adjustment: i32,
    /// The reason why `adjustment` is below its maximum.
    pub lowered: Option<NodeFault>,
}

impl Score {
    /// Returns the priority plus the weights, clamped to VRRP's range of 1 to 254.
    #[must_use]
    pub fn effective(&self) -> Option<i32> {
        self.priority.map(|priority| (i32::from(priority) + self.adjustment).clamp(1, 254))
    }

    /// Returns why tracked items' weights rank this director below `other`, if they do. The weights must overcome any
    /// lead in `track.priority`, because priority alone never moves the VIPs.
    fn weight_deficit_reason(&self, other: &Self) -> Option<NodeFault> {
        let overtaken = self
            .effective()
            .zip(other.effective())
            .is_none_or(|(own_priority, other_priority)| own_priority < other_priority);
        let reason = || {
            self.lowered.clone().unwrap_or_else(|| {
                node_fault!(
                    LowerWeights,
                    "the weights of its `track` entries give it a lower priority"
                )
            })
        };
        (self.adjustment < other.adjustment && overtaken).then(reason)
    }
}

/// The criteria by which a director can rank below another, the most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Criterion {
    /// The director serves no VIP group, and the other serves some.
    AnyGroup,
    /// More unweighted tracked items fail on the director.
    Programs,
    /// The director serves fewer VIP groups, or fewer of them completely.
    Groups,
    /// The director is drained.
    Drained,
    /// The weights of the director's tracked items give it a lower priority.
    Weights,
    /// The director is cut off from at least half of the real servers.
    RealServers,
    /// The director cannot write its Raft log.
    Log,
    /// The director reaches a majority only through spare paths, so real servers and operators may not reach it.
    Voters,
}

/// The reason why one director ranks below another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deficit {
    /// The most important criterion in which the directors differ.
    pub criterion: Criterion,
    /// The worse director's fault.
    pub reason: NodeFault,
}

impl Fitness {
    /// Returns whether this director has no known fault, so that only a peer's health check results can outrank it.
    #[must_use]
    pub fn is_flawless(&self) -> bool {
        self.serves_all_groups()
            && !self.drained
            && !matches!(self.programs, Programs::Fail(_))
            && self.score.lowered.is_none()
            && self.log.is_none()
            && self.reaches_voters != Some(false)
    }

    pub(crate) fn serves_all_groups(&self) -> bool {
        self.groups
            .values()
            .all(|it| it.can_claim() && it.incomplete.is_none() && !it.is_disconnected())
    }

    /// Returns the VIP groups that this director cannot claim, each with the fault.
    pub fn unclaimable(&self) -> impl Iterator<Item = (&String, &NodeFault)> {
        self.groups.with(|group| group.unclaimable.as_ref())
    }

    #[must_use]
    pub fn can_claim_all_groups(&self) -> bool {
        self.groups.values().all(GroupFitness::can_claim)
    }

    fn incomplete(&self) -> impl Iterator<Item = &NodeFault> {
        self.groups.values().filter_map(|group| group.incomplete.as_ref())
    }

    /// Returns why this director ranks below `other`, or `None` if it is at least as good. `group_count` is the number
    /// of VIP groups in the fleet.
    #[must_use]
    pub fn deficit(&self, other: &Self, group_count: usize) -> Option<Deficit> {
        let own_deficit = self.most_important_deficit(other, group_count)?;
        let other_deficit = other.most_important_deficit(self, group_count);
        other_deficit
            .is_none_or(|other_deficit| own_deficit.criterion < other_deficit.criterion)
            .then_some(own_deficit)
    }

    fn most_important_deficit(&self, other: &Self, group_count: usize) -> Option<Deficit> {
        let (own_unserved, other_unserved) =
            (self.unserved_groups(other), other.unserved_groups(self));
        let unserved_reason =
            own_unserved.iter().find(|(group, _)| !other_unserved.contains_key(*group));
        let unserved_reason = unserved_reason
            .filter(|_| own_unserved.len() > other_unserved.len())
            .map(|(_, reason)| reason.clone());
        let failing = match (&self.programs, &other.programs) {
            (Programs::Fail(reason), Programs::Pass) => Some(reason.clone()),
            // Fewer failures do not favour a drained director: it is the last resort only if nothing fails on it.
            (Programs::Fail(reason), Programs::Fail(_))
                if !other.drained && (1..self.score.failing).contains(&other.score.failing) =>
            {
                Some(reason.clone())
            }
            _ => None,
        };
        let weight_reason = match (&self.programs, &other.programs) {
            (Programs::Pass, Programs::Pass) => self.score.weight_deficit_reason(&other.score),
            (Programs::Fail(_), Programs::Fail(_)) if self.score.failing == other.score.failing => {
                self.score.weight_deficit_reason(&other.score)
            }
            _ => None,
        };
        let cut_off = (self.reachability_vs_leader() < other.reachability_vs_leader()).then(|| {
            match self.real_servers.describe().filter(|_| self.real_servers.is_cut_off()) {
                Some(summary) => node_fault!(CutOffFromRealServers(summary), "it {summary}"),
                None => node_fault!(CutOffFromRealServers, "it is cut off from most real servers"),
            }
        });
        let less_complete = own_unserved.len() == other_unserved.len()
            && self.incomplete().count() > other.incomplete().count();
        let incomplete = self.incomplete().next().filter(|_| less_complete).cloned();
        let other_can_replace = !other.drained
            && other.programs != Programs::Unknown
            && other.reachability_vs_leader() >= self.reachability_vs_leader();
        let needs_spares = (self.reaches_voters, other.reaches_voters) == (Some(false), Some(true));
        let serves_none = own_unserved.len() >= group_count;
        let drained = (self.drained && other_can_replace).then(drained);
        let spares = needs_spares.then(|| {
            node_fault!(OnSparePaths, "it reaches the other voters only through spare paths")
        });
        let deficits = [
            (Criterion::AnyGroup, unserved_reason.clone().filter(|_| serves_none)),
            (Criterion::Programs, failing),
            (Criterion::Groups, unserved_reason.or(incomplete)),
            (Criterion::Drained, drained),
            (Criterion::Weights, weight_reason),
            (Criterion::RealServers, cut_off),
            (Criterion::Log, self.log_fault().filter(|_| other.log.is_none())),
            (Criterion::Voters, spares),
        ];
        deficits
            .into_iter()
            .find_map(|(criterion, reason)| Some(Deficit { criterion, reason: reason? }))
    }

    /// Returns the VIP groups that this director would not serve, each with the reason. An arbiter that does not answer
    /// counts only if it answers `other`, because it may be down itself.
    fn unserved_groups(&self, other: &Self) -> BTreeMap<&String, NodeFault> {
        let reason = |name: &str, group: &GroupFitness| {
            if group.unclaimable.is_some() {
                group.unclaimable.clone()
            } else if group.is_disconnected() && other.groups[name].connected == Some(true) {
                Some(disconnected(name))
            } else {
                let is_isolated = group.reaches_members == Some(false)
                    && !group.has_clients
                    && other.groups[name].reaches_members == Some(true);
                is_isolated.then(|| no_member_answers(name))
            }
        };
        self.groups.iter().filter_map(|(name, group)| Some((name, reason(name, group)?))).collect()
    }

    /// Returns the error of the Raft log as a fault.
    #[must_use]
    pub fn log_fault(&self) -> Option<NodeFault> {
        self.log.as_deref().map(log_fault)
    }

    /// Returns `Less` if this director is cut off from the real servers, and `Greater` if it finds that the leader is.
    fn reachability_vs_leader(&self) -> std::cmp::Ordering {
        let health = &self.real_servers;
        health.finds_leader_cut_off().cmp(&(health.is_cut_off() && !health.finds_leader_cut_off()))
    }
}

/// Returns the fault of a VIP group whose gateway and arbiters do not answer.
#[must_use]
pub fn disconnected(group: &str) -> NodeFault {
    node_fault!(
        NoUplink(group),
        "vips/{group}: neither the gateway nor an arbiter answers on its interface"
    )
}

/// Returns the fault of a VIP group on whose segment the members answer only other directors.
#[must_use]
pub fn no_member_answers(group: &str) -> NodeFault {
    node_fault!(NoMemberAnswers(group), "vips/{group}: no other member answers on its interface")
}

/// Returns the fault of a Raft log that cannot be written because of `error`.
#[must_use]
pub fn log_fault(error: &str) -> NodeFault {
    node_fault!(LogError(error), "{error}")
}

/// Returns the fault of a tracked item, or of a notify script, that fails for `reason`.
#[must_use]
pub fn item_fault(name: &str, reason: &str) -> NodeFault {
    node_fault!(TrackedItem(name, reason), "{reason}")
}

/// Returns why a drained director is not ready.
#[must_use]
pub fn drained() -> NodeFault {
    node_fault!(Drained, "it is drained")
}

/// Sorts directors from best to worst. Equally good directors keep their order.
pub fn rank<T>(directors: &mut Vec<(T, Fitness)>, group_count: usize) {
    let beaten = |fitness: &Fitness| {
        directors.iter().filter(|(_, other)| fitness.deficit(other, group_count).is_some()).count()
    };
    let beaten: Vec<usize> = directors.iter().map(|(_, fitness)| beaten(fitness)).collect();
    let mut ranked: Vec<_> = beaten.into_iter().zip(directors.drain(..)).collect();
    ranked.sort_by_key(|(beaten, _)| *beaten);
    directors.extend(ranked.into_iter().map(|(_, director)| director));
}
