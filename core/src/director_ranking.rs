//! Which director serves best, and when the holder hands over to it.
//!
//! *In*: each director's [`Fitness`]. *Out*: comparisons with their reasons, and damped decisions to move.
//!
//! A holder steps down only for a better director, so a fault that all directors share moves nothing, and neither does anything that is unknown.
//! Preference plays no part here: see [`crate::failback`].

mod damping;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use damping::{CONFIRM, Damping};

use crate::health_probes::HealthView;
use crate::vrrp::no_quorum_fallback::Policy;

/// What a director knows about its own ability to serve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fitness {
    /// VIP groups that it cannot claim, each with the reason.
    pub unclaimable: BTreeMap<String, String>,
    /// By VIP group, whether the gateway or one of the `arbiters` answers on the group's interface. Unknown for absent groups.
    pub connected: BTreeMap<String, bool>,
    /// Its tracked programs.
    pub programs: Programs,
    /// How many of them fail, and their weights.
    pub score: Score,
    /// Which real servers it reaches, compared with the leader.
    pub real_servers: HealthView,
    /// Why its log cannot be written.
    pub log: Option<String>,
    /// VIP groups of which its kernel refuses some addresses, each with the reason.
    pub incomplete: BTreeMap<String, String>,
    /// An operator has drained it.
    pub drained: bool,
}

/// The result of a director's tracked programs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Programs {
    /// All pass, or there are none.
    #[default]
    Pass,
    /// None fails, and one has no result yet.
    Unknown,
    /// One fails, for this reason.
    Fail(String),
}

/// What a director's tracked programs, processes, files and links add up to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Score {
    /// How many without a weight fail. An older agent says 0.
    pub failing: u32,
    /// `track.priority`.
    pub priority: Option<u8>,
    /// The sum of the weights that apply.
    pub adjustment: i32,
    /// Why that sum is less than it could be.
    pub lowered: Option<String>,
}

impl Score {
    /// The priority with its weights, within VRRP's range.
    #[must_use]
    pub fn effective(&self) -> Option<i32> {
        self.priority.map(|priority| (i32::from(priority) + self.adjustment).clamp(1, 254))
    }

    /// Why weights put this director behind `other`. They must outweigh a lead in priority, and priority alone moves nothing.
    fn behind(&self, other: &Self) -> Option<String> {
        let overtaken =
            self.effective().zip(other.effective()).is_none_or(|(own, others)| own < others);
        let why = || {
            self.lowered.clone().unwrap_or_else(|| {
                "the weights of its `track` entries give it a lower priority".to_owned()
            })
        };
        (self.adjustment < other.adjustment && overtaken).then(why)
    }
}

/// What directors are compared by, the most important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Criterion {
    /// One serves no VIP group, and the other some.
    AnyGroup,
    /// More unweighted tracked items fail on one.
    Programs,
    /// One serves fewer VIP groups, or fewer of them completely.
    Groups,
    /// One is drained.
    Drained,
    /// The weights of its tracked items put one behind the other.
    Weights,
    /// One is cut off from at least half of the real servers.
    RealServers,
    /// One cannot write its log.
    Log,
}

/// Why one director is worse than another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deficit {
    /// The first criterion in which they differ.
    pub criterion: Criterion,
    /// What is wrong with the worse one, in one line.
    pub reason: String,
    /// It serves a VIP group whose arbiters answer neither director. Nobody may hold that group without a lease.
    pub needs_lease: bool,
}

impl Deficit {
    /// Whether the holder gives up its lease even if no successor can be elected: it fails a VIP group, and the policy lets the other take that over without one.
    #[must_use]
    pub fn outweighs_lease(&self, policy: Policy) -> bool {
        matches!(self.criterion, Criterion::AnyGroup | Criterion::Groups)
            && !self.needs_lease
            && policy == Policy::Vrrp
    }
}

impl Fitness {
    /// Whether nothing is known against this director, so that only its peers' view of the real servers can show a better one.
    #[must_use]
    pub fn is_flawless(&self) -> bool {
        self.serves_all_groups()
            && !self.drained
            && !matches!(self.programs, Programs::Fail(_))
            && self.score.lowered.is_none()
            && self.log.is_none()
    }

    pub(crate) fn serves_all_groups(&self) -> bool {
        self.unclaimable.is_empty()
            && self.incomplete.is_empty()
            && self.connected.values().all(|connected| *connected)
    }

    /// Why this director is worse than `other`, in a fleet with that many VIP groups; `None` if it is as good or better.
    #[must_use]
    pub fn deficit(&self, other: &Self, groups: usize) -> Option<Deficit> {
        let (own, others) = (self.first_deficit(other, groups)?, other.first_deficit(self, groups));
        others.is_none_or(|others| own.criterion < others.criterion).then_some(own)
    }

    fn first_deficit(&self, other: &Self, groups: usize) -> Option<Deficit> {
        let (own, others) = (self.unserved(other), other.unserved(self));
        let lacking = own.iter().find(|(group, _)| !others.contains_key(*group));
        let lacking =
            lacking.filter(|_| own.len() > others.len()).map(|(_, reason)| reason.clone());
        let failing = match (&self.programs, &other.programs) {
            (Programs::Fail(reason), Programs::Pass) => Some(reason.clone()),
            // A drained director is the last resort only if nothing fails on it.
            (Programs::Fail(reason), Programs::Fail(_))
                if !other.drained && (1..self.score.failing).contains(&other.score.failing) =>
            {
                Some(reason.clone())
            }
            _ => None,
        };
        let outweighed = match (&self.programs, &other.programs) {
            (Programs::Pass, Programs::Pass) => self.score.behind(&other.score),
            (Programs::Fail(_), Programs::Fail(_)) if self.score.failing == other.score.failing => {
                self.score.behind(&other.score)
            }
            _ => None,
        };
        let cut_off = (self.reach() < other.reach()).then(|| {
            let unreached = || "it is cut off from most real servers".to_owned();
            let told = self.real_servers.told().filter(|_| self.real_servers.is_cut_off());
            told.map_or_else(unreached, |told| format!("it {told}"))
        });
        let needs_lease = self
            .connected
            .iter()
            .any(|(group, connected)| !connected && !own.contains_key(group.as_str()));
        let less_complete =
            own.len() == others.len() && self.incomplete.len() > other.incomplete.len();
        let incomplete = self.incomplete.values().next().filter(|_| less_complete).cloned();
        let relieved =
            !other.drained && other.programs != Programs::Unknown && other.reach() >= self.reach();
        let deficits = [
            (Criterion::AnyGroup, lacking.clone().filter(|_| own.len() >= groups)),
            (Criterion::Programs, failing),
            (Criterion::Groups, lacking.or(incomplete)),
            (Criterion::Drained, (self.drained && relieved).then(|| "it is drained".to_owned())),
            (Criterion::Weights, outweighed),
            (Criterion::RealServers, cut_off),
            (Criterion::Log, self.log.clone().filter(|_| other.log.is_none())),
        ];
        deficits.into_iter().find_map(|(criterion, reason)| {
            Some(Deficit { criterion, reason: reason?, needs_lease })
        })
    }

    /// The groups that it would not serve. Silent arbiters count only where `other` has an answer: otherwise they may be down themselves.
    fn unserved(&self, other: &Self) -> BTreeMap<&str, String> {
        let cut_off = self.connected.iter().filter(|(group, connected)| {
            !**connected && other.connected.get(*group) == Some(&true)
        });
        let cut_off = cut_off.map(|(group, _)| (group.as_str(), disconnected(group)));
        let unclaimable = self.unclaimable.iter().map(|(group, why)| (group.as_str(), why.clone()));
        cut_off.chain(unclaimable).collect()
    }

    /// Compared with the leader's.
    fn reach(&self) -> std::cmp::Ordering {
        let opinion = &self.real_servers;
        opinion
            .finds_leader_cut_off()
            .cmp(&(opinion.is_cut_off() && !opinion.finds_leader_cut_off()))
    }
}

/// The line for a VIP group whose arbiters are silent.
#[must_use]
pub fn disconnected(group: &str) -> String {
    format!("vips/{group}: neither the gateway nor an arbiter answers on its interface")
}

/// The best of the other directors, given by preference, that is better than the holder and could take over. `majority`: a majority of voters can
/// write their logs. The lease needs no disk, but an election does.
#[doc(hidden)]
#[must_use]
pub fn successor<T>(
    holder: &Fitness,
    mut others: Vec<(T, Fitness)>,
    groups: usize,
    majority: bool,
    policy: Policy,
) -> Option<(T, Deficit)> {
    rank(&mut others, groups);
    others.into_iter().find_map(|(other, fitness)| {
        let deficit = holder.deficit(&fitness, groups)?;
        let electable = majority && fitness.log.is_none();
        (electable || deficit.outweighs_lease(policy)).then_some((other, deficit))
    })
}

/// Sorts directors, the best first. Equally good ones keep their order.
pub fn rank<T>(directors: &mut Vec<(T, Fitness)>, groups: usize) {
    let beaten = |fitness: &Fitness| {
        directors.iter().filter(|(_, other)| fitness.deficit(other, groups).is_some()).count()
    };
    let beaten: Vec<usize> = directors.iter().map(|(_, fitness)| beaten(fitness)).collect();
    let mut ranked: Vec<_> = beaten.into_iter().zip(directors.drain(..)).collect();
    ranked.sort_by_key(|(beaten, _)| *beaten);
    directors.extend(ranked.into_iter().map(|(_, director)| director));
}
