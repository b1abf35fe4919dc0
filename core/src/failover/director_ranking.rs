//! Ranks directors by their ability to serve, and decides when the holder hands over to a better one.
//!
//! Input: each director's [`Fitness`]. Outputs: comparisons with reasons, and damped decisions to move.
//!
//! A holder steps down only for a better director, so neither a fault that all directors share nor an unknown result
//! moves the VIPs. Configured preference is handled by [`crate::failover::failback`].

mod damping;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use damping::{CONFIRM_DELAY, Damping};

use crate::health::probes::HealthView;
use crate::vrrp::no_quorum_fallback::Policy;

/// A director's own assessment of its ability to serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fitness {
    /// VIP groups that the director cannot claim, each with the reason.
    pub unclaimable: BTreeMap<String, String>,
    /// For each VIP group, whether the gateway or one of the `arbiters` answers on its interface. Absent if unknown.
    pub connected: BTreeMap<String, bool>,
    /// For each VIP group without a gateway or `arbiters`, whether another member answers on its interface. Absent if
    /// the segment has fewer than two other members. Counts only for the ranking.
    pub reaches_members: BTreeMap<String, bool>,
    /// VIP groups for which the silence of the members does not count, because clients still reach this director.
    pub has_clients: BTreeSet<String>,
    /// The combined result of the tracked items.
    pub programs: Programs,
    /// The number of failing tracked items, and the sum of their weights.
    pub score: Score,
    /// The director's health check results, compared with the leader's.
    pub real_servers: HealthView,
    /// The error, if the Raft log cannot be written.
    pub log: Option<String>,
    /// VIP groups with some addresses that the kernel rejects, each with the reason.
    pub incomplete: BTreeMap<String, String>,
    /// Whether an operator has drained the director.
    pub drained: bool,
    /// Whether a majority of the voters answers at their registered addresses. `Some(false)` only while spare paths
    /// stand in for those.
    pub reaches_voters: Option<bool>,
}

/// The combined result of a director's tracked items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Programs {
    /// All pass, or there are none.
    #[default]
    Pass,
    /// None fails, but at least one has no result yet.
    Unknown,
    /// A tracked item fails for this reason.
    Fail(String),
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
    pub lowered: Option<String>,
}

impl Score {
    /// Returns the priority plus the weights, clamped to VRRP's range of 1 to 254.
    #[must_use]
    pub fn effective(&self) -> Option<i32> {
        self.priority.map(|priority| (i32::from(priority) + self.adjustment).clamp(1, 254))
    }

    /// Returns why tracked items' weights rank this director below `other`, if they do. The weights must overcome any
    /// lead in `track.priority`, because priority alone never moves the VIPs.
    fn weight_deficit_reason(&self, other: &Self) -> Option<String> {
        let overtaken = self
            .effective()
            .zip(other.effective())
            .is_none_or(|(own_priority, other_priority)| own_priority < other_priority);
        let reason = || {
            self.lowered.clone().unwrap_or_else(|| {
                "the weights of its `track` entries give it a lower priority".to_owned()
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
    /// One-line description of the worse director's fault.
    pub reason: String,
    /// Whether the worse director serves a VIP group whose arbiters answer neither it nor the better director. Such a
    /// group can only be held under a lease.
    pub needs_lease: bool,
}

impl Deficit {
    /// Returns whether the holder releases its lease even if no successor can be elected. It does if it cannot serve a
    /// VIP group and `policy` lets the other director take over without a lease.
    #[must_use]
    pub(crate) fn outweighs_lease(&self, policy: Policy) -> bool {
        matches!(self.criterion, Criterion::AnyGroup | Criterion::Groups)
            && !self.needs_lease
            && policy == Policy::Vrrp
    }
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
        self.unclaimable.is_empty()
            && self.incomplete.is_empty()
            && self.connected.values().all(|connected| *connected)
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
            let default_reason = || "it is cut off from most real servers".to_owned();
            let summary = self.real_servers.describe().filter(|_| self.real_servers.is_cut_off());
            summary.map_or_else(default_reason, |summary| format!("it {summary}"))
        });
        let needs_lease = self
            .connected
            .iter()
            .any(|(group, connected)| !connected && !own_unserved.contains_key(group.as_str()));
        let less_complete = own_unserved.len() == other_unserved.len()
            && self.incomplete.len() > other.incomplete.len();
        let incomplete = self.incomplete.values().next().filter(|_| less_complete).cloned();
        let other_can_replace = !other.drained
            && other.programs != Programs::Unknown
            && other.reachability_vs_leader() >= self.reachability_vs_leader();
        let needs_spares = (self.reaches_voters, other.reaches_voters) == (Some(false), Some(true));
        let serves_none = own_unserved.len() >= group_count;
        let drained = (self.drained && other_can_replace).then_some("it is drained");
        let spares = needs_spares.then_some("it reaches the other voters only through spare paths");
        let deficits = [
            (Criterion::AnyGroup, unserved_reason.clone().filter(|_| serves_none)),
            (Criterion::Programs, failing),
            (Criterion::Groups, unserved_reason.or(incomplete)),
            (Criterion::Drained, drained.map(str::to_owned)),
            (Criterion::Weights, weight_reason),
            (Criterion::RealServers, cut_off),
            (Criterion::Log, self.log.clone().filter(|_| other.log.is_none())),
            (Criterion::Voters, spares.map(str::to_owned)),
        ];
        deficits.into_iter().find_map(|(criterion, reason)| {
            Some(Deficit { criterion, reason: reason?, needs_lease })
        })
    }

    /// Returns the VIP groups that this director would not serve, each with the reason. An arbiter that does not answer
    /// counts only if it answers `other`, because it may be down itself.
    fn unserved_groups(&self, other: &Self) -> BTreeMap<&str, String> {
        let cut_off = self.connected.iter().filter(|(group, connected)| {
            !**connected && other.connected.get(*group) == Some(&true)
        });
        let cut_off = cut_off.map(|(group, _)| (group.as_str(), disconnected(group)));
        let unclaimable =
            self.unclaimable.iter().map(|(group, reason)| (group.as_str(), reason.clone()));
        let isolated = self
            .groups_cut_off_from_members(other)
            .filter(|(group, _)| !self.has_clients.contains(*group));
        isolated.chain(cut_off).chain(unclaimable).collect()
    }

    /// Returns the VIP groups on whose segments the members answer `other` but not this director, each with the reason.
    pub fn groups_cut_off_from_members<'a>(
        &'a self,
        other: &Self,
    ) -> impl Iterator<Item = (&'a str, String)> {
        let cut_off = self.reaches_members.iter().filter(|(group, reaches)| {
            !**reaches && other.reaches_members.get(*group) == Some(&true)
        });
        cut_off.map(|(group, _)| {
            (group.as_str(), format!("vips/{group}: no other member answers on its interface"))
        })
    }

    /// Returns `Less` if this director is cut off from the real servers, and `Greater` if it finds that the leader is.
    fn reachability_vs_leader(&self) -> std::cmp::Ordering {
        let health = &self.real_servers;
        health.finds_leader_cut_off().cmp(&(health.is_cut_off() && !health.finds_leader_cut_off()))
    }
}

/// Returns the fault message for a VIP group whose gateway and arbiters do not answer.
#[must_use]
pub fn disconnected(group: &str) -> String {
    format!("vips/{group}: neither the gateway nor an arbiter answers on its interface")
}

/// Returns the best director in `others` (most preferred first) that outranks the holder and could take over.
/// `quorum_writable` is whether a majority of voters can write their logs, which an election needs but the lease does
/// not.
#[must_use]
pub fn successor<T>(
    holder: &Fitness,
    mut others: Vec<(T, Fitness)>,
    group_count: usize,
    quorum_writable: bool,
    policy: Policy,
) -> Option<(T, Deficit)> {
    rank(&mut others, group_count);
    others.into_iter().find_map(|(other, fitness)| {
        let deficit = holder.deficit(&fitness, group_count)?;
        let electable = quorum_writable && fitness.log.is_none();
        (electable || deficit.outweighs_lease(policy)).then_some((other, deficit))
    })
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
