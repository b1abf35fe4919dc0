//! Reconciles the Raft configuration with the fleet's members, one change at a time.
//!
//! Inputs: the members, the current configuration and each node's replication progress. Output: the next change, if
//! any.

mod joining;

pub use joining::{JoinMode, may_replace};
use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Member, NodeId};

/// Maximum number of voting directors. A sixth would make each commit wait for a fourth disk, without tolerating more
/// failures than five.
pub const MAX_VOTING_DIRECTORS: usize = 5;

/// Number of voters needed to tolerate a failure. With fewer directors, real servers vote as witnesses.
pub(crate) const FEWEST_VOTERS: usize = 3;

/// Whether `strict` survives any one failure with this many voters, of which `directors` are directors.
#[must_use]
pub const fn suffices_for_strict(voters: usize, directors: usize) -> bool {
    voters >= FEWEST_VOTERS && directors >= 2
}

pub(crate) fn is_redundant<'a>(nodes: impl Iterator<Item = &'a Member> + Clone) -> bool {
    suffices_for_strict(nodes.clone().count(), nodes.filter(|it| it.is_director()).count())
}

/// Maximum number of committed entries that a learner may lack when it is promoted. A voter that lags further would
/// only delay commits.
pub(crate) const MAX_PROMOTION_LAG: u64 = 64;

/// A single membership change. Each affects at most one voter, so that the old and new majorities overlap (Ongaro,
/// *Consensus: Bridging Theory and Practice*, §4.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Change {
    /// Add a node as a non-voting learner.
    AddLearner(NodeId),
    /// Make a learner a voter.
    Promote(NodeId),
    /// Make a voter a learner.
    Demote(NodeId),
    /// Remove a node from the configuration.
    Remove(NodeId),
    /// Transfer leadership to this voter, which will then remove or demote the current leader.
    HandOver(NodeId),
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AddLearner(id) => write!(f, "add node {id} as a learner"),
            Self::Promote(id) => write!(f, "promote node {id} to voter"),
            Self::Demote(id) => write!(f, "demote node {id} to learner"),
            Self::Remove(id) => write!(f, "remove node {id}"),
            Self::HandOver(id) => write!(f, "transfer leadership to node {id}"),
        }
    }
}

/// The leader's view of the Raft configuration and of replication progress.
#[derive(Clone, Copy, Debug)]
pub struct Configuration<'a> {
    pub voters: &'a BTreeSet<NodeId>,
    pub learners: &'a BTreeSet<NodeId>,
    /// The leader, which is the local node.
    pub leader: NodeId,
    /// Each node's match index. Absent or 0 for a node that has not responded.
    pub matched: &'a BTreeMap<NodeId, u64>,
    /// The recently active nodes, including the leader. The match index of any other node may be stale.
    pub heard: &'a BTreeSet<NodeId>,
    pub commit: u64,
}

/// Members that should not currently be voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnavailableMembers {
    /// Members that have been unreachable long enough to be presumed dead. Their votes move to live members, if there
    /// are any.
    pub silent: BTreeSet<NodeId>,
    /// Members that have announced a clean shutdown. One of two voters is demoted, so that the other keeps a majority.
    pub stopping: BTreeSet<NodeId>,
    /// Directors that an admin has declared down. Until they have caught up, their votes move even to real servers.
    pub down: BTreeSet<NodeId>,
}

/// Returns the desired voters if all members are alive: up to [`MAX_VOTING_DIRECTORS`] directors, plus real servers if
/// they bring the count to [`FEWEST_VOTERS`], lowest IDs first. Empty only if there are no members.
#[must_use]
pub fn voters<'a>(members: impl IntoIterator<Item = &'a Member>) -> BTreeSet<NodeId> {
    desired_voters(members, &BTreeSet::new(), &BTreeSet::new(), &BTreeSet::new())
}

/// Returns why a director has no vote in a fleet with this many voters.
#[must_use]
pub const fn missing_vote_reason(voters: usize) -> &'static str {
    if voters >= MAX_VOTING_DIRECTORS {
        "it is not a voter, because at most five directors vote"
    } else {
        "it is not a voter (yet)"
    }
}

/// Returns the members that should vote, preferring reachable ones. A witness keeps its vote when one with a lower ID
/// returns, because all witnesses are equivalent. An ephemeral node, and then a director that is `down`, votes only if
/// too few other members are left.
pub(super) fn desired_voters<'a>(
    members: impl IntoIterator<Item = &'a Member>,
    silent: &BTreeSet<NodeId>,
    down: &BTreeSet<NodeId>,
    current_voters: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let (mut absent, present): (Vec<&Member>, Vec<&Member>) =
        members.into_iter().partition(|member| down.contains(&member.id));
    let (mut directors, mut witnesses): (Vec<&Member>, Vec<&Member>) =
        present.into_iter().partition(|member| member.is_director());
    directors.sort_by_key(|member| (silent.contains(&member.id), member.id));
    witnesses.sort_by_key(|member| {
        let id = member.id;
        (member.is_ephemeral, silent.contains(&id), !current_voters.contains(&id), id)
    });
    directors.truncate(MAX_VOTING_DIRECTORS);
    witnesses.truncate(FEWEST_VOTERS.saturating_sub(directors.len()));
    absent.truncate(FEWEST_VOTERS.saturating_sub(directors.len() + witnesses.len()));
    directors.extend(absent);
    // As a second voter, a witness would only be one more machine whose failure ends the quorum.
    if !directors.is_empty() && directors.len() + witnesses.len() < FEWEST_VOTERS {
        witnesses.clear();
    }
    directors.iter().chain(&witnesses).map(|member| member.id).collect()
}

/// Returns the next change that moves the Raft configuration towards the members. Returns `None` if it has converged,
/// or must wait for a learner to catch up.
///
/// Nodes are added before working ones are removed, so that no step tolerates fewer failures than the start and the end:
///
/// 1. Members that are not in the configuration become learners.
/// 2. Desired voters that are active, caught-up learners are promoted; a witness only if that leads to three voters.
///    If that would enlarge the majority, and the learner lacks an entry that a majority of the remaining voters has,
///    a voter that was removed goes first: the learner may just have stopped too. One of two voters that is stopping
///    is demoted.
/// 3. Non-members are removed: learners first, then inactive voters, then active voters. This does not wait for a
///    lagging learner, because a removed node may be dead and then only makes a majority harder to reach.
/// 4. Surplus voters are demoted once all desired voters vote.
///
/// No voter is removed or demoted unless a majority of the remaining voters is active. The leader never removes its own
/// vote; it first transfers leadership to the active voter with the most up-to-date log. The last voter always stays.
#[must_use]
pub fn next_change<'a>(
    members: impl IntoIterator<Item = &'a Member>,
    config: Configuration<'_>,
    unavailable: &UnavailableMembers,
) -> Option<Change> {
    let members: Vec<&Member> = members.into_iter().collect();
    let down = unavailable.down.iter().copied().filter(|id| !config.has_caught_up(*id)).collect();
    let desired =
        desired_voters(members.iter().copied(), &unavailable.silent, &down, config.voters);
    let directors: BTreeSet<NodeId> =
        members.iter().filter(|it| it.is_director()).map(|it| it.id).collect();
    let leader_is_director = directors.contains(&config.leader);
    let members: BTreeSet<NodeId> = members.iter().map(|member| member.id).collect();

    if let Some(unknown) =
        members.iter().find(|id| !config.voters.contains(id) && !config.learners.contains(id))
    {
        return Some(Change::AddLearner(*unknown));
    }
    let staying = desired.difference(&unavailable.stopping).copied();
    let promotable: Vec<NodeId> =
        staying.filter(|id| config.learners.contains(id) && config.has_caught_up(*id)).collect();
    let may_promote_witness =
        config.voters.len() + promotable.len() >= FEWEST_VOTERS || !leader_is_director;
    // Remove the leader last, because its removal waits for a successor and must not delay the others.
    let removal_order = |id: &NodeId| (*id == config.leader, config.heard.contains(id), *id);
    if let Some(id) = promotable.iter().find(|id| directors.contains(id) || may_promote_witness) {
        let is_risky = config.voters.len() % 2 == 1 && !config.has_last_commit(*id);
        let replaced = config.voters.difference(&members).copied().filter(|voter| {
            is_risky && *voter != config.leader && config.has_current_majority_without(*voter)
        });
        return Some(
            replaced.min_by_key(removal_order).map_or(Change::Promote(*id), Change::Remove),
        );
    }
    let stopping =
        config.voters.intersection(&unavailable.stopping).find(|id| **id != config.leader);
    if let Some(stopping) = stopping.filter(|_| config.voters.len() == 2 && leader_is_director) {
        return Some(Change::Demote(*stopping));
    }
    if let Some(non_member) = config.learners.iter().find(|id| !members.contains(id)) {
        return Some(Change::Remove(*non_member));
    }
    let non_members = config.voters.difference(&members).copied();
    if let Some(non_member) = non_members.min_by_key(removal_order) {
        return config.plan_voter_removal(non_member, Change::Remove(non_member), &desired);
    }
    if !desired.is_subset(config.voters) {
        return None;
    }
    let surplus = config.voters.difference(&desired).copied().min_by_key(removal_order)?;
    config.plan_voter_removal(surplus, Change::Demote(surplus), &desired)
}

impl Configuration<'_> {
    pub(super) fn has_caught_up(&self, id: NodeId) -> bool {
        let matched = self.matched.get(&id).copied().unwrap_or(0);
        self.heard.contains(&id)
            && matched > 0
            && matched.saturating_add(MAX_PROMOTION_LAG) >= self.commit
    }

    fn has_last_commit(&self, id: NodeId) -> bool {
        self.matched.get(&id).is_some_and(|matched| *matched >= self.commit)
    }

    /// Like [`Self::can_spare`], but with newer evidence: a voter that has just stopped is still active.
    fn has_current_majority_without(&self, voter: NodeId) -> bool {
        let remaining = self.voters.iter().filter(|id| **id != voter);
        let current = remaining.clone().filter(|id| self.has_last_commit(**id)).count();
        self.can_spare(voter) && current > remaining.count() / 2
    }

    /// Returns whether a majority of the other voters is active, so that a quorum would remain without `voter`.
    #[must_use]
    pub fn can_spare(&self, voter: NodeId) -> bool {
        let remaining = self.voters.iter().filter(|id| **id != voter);
        let active = remaining.clone().filter(|id| self.heard.contains(id)).count();
        active > remaining.count() / 2
    }

    fn plan_voter_removal(
        &self,
        voter: NodeId,
        change: Change,
        desired: &BTreeSet<NodeId>,
    ) -> Option<Change> {
        if voter != self.leader {
            return self.can_spare(voter).then_some(change);
        }
        self.voters
            .iter()
            .filter(|id| **id != self.leader && self.has_caught_up(**id))
            .max_by_key(|id| {
                let matched = self.matched.get(id).copied().unwrap_or(0);
                (desired.contains(id), matched, std::cmp::Reverse(**id))
            })
            .map(|successor| Change::HandOver(*successor))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Role;

    fn member(id: u64, roles: &[Role]) -> Member {
        let octet = u8::try_from(id).unwrap();
        Member {
            id: NodeId(id),
            name: format!("node-{id}"),
            roles: roles.iter().copied().collect(),
            addresses: vec![[192, 0, 2, octet].into()],
            grpc: ([192, 0, 2, octet], 7400).into(),
            lease: ([192, 0, 2, octet], 7401).into(),
            is_ephemeral: false,
        }
    }

    /// Parses members such as `1d 2r 3dr`: an ID followed by `d` for director and `r` for real server.
    fn parse_members(text: &str) -> Vec<Member> {
        text.split_whitespace()
            .map(|token| {
                let id = token.trim_end_matches(['d', 'r']).parse().unwrap();
                let mut roles = Vec::new();
                if token.contains('d') {
                    roles.push(Role::Director);
                }
                if token.contains('r') {
                    roles.push(Role::RealServer);
                }
                member(id, &roles)
            })
            .collect()
    }

    fn parse_ids(text: &str) -> BTreeSet<NodeId> {
        text.split_whitespace().map(|id| NodeId(id.parse().unwrap())).collect()
    }

    fn parse_change(text: &str) -> Option<Change> {
        let (verb, id) = text.split_once(' ')?;
        let id = NodeId(id.parse().unwrap());
        Some(match verb {
            "learn" => Change::AddLearner(id),
            "promote" => Change::Promote(id),
            "demote" => Change::Demote(id),
            "remove" => Change::Remove(id),
            "hand-over" => Change::HandOver(id),
            other => panic!("no such verb: {other}"),
        })
    }

    /// Returns the next change with a commit index of 100.
    fn next_change_for(
        members: &str,
        voters: &str,
        learners: &str,
        leader: u64,
        matched: &BTreeMap<NodeId, u64>,
        heard: &BTreeSet<NodeId>,
    ) -> Option<Change> {
        let config = Configuration {
            voters: &parse_ids(voters),
            learners: &parse_ids(learners),
            leader: NodeId(leader),
            matched,
            heard,
            commit: 100,
        };
        next_change(&parse_members(members), config, &UnavailableMembers::default())
    }

    #[test]
    fn votes_move_away_from_unreachable_and_stopping_members() {
        #[rustfmt::skip]
        let table = [
            // members              voters          learners    silent  stopping    change
            ("1d 2d 3r 4r",         "1 2 3",        "4",        "3",    "",         "promote 4"),
            ("1d 2d 3r 4r",         "1 2 3 4",      "",         "3",    "",         "demote 3"),
            ("1d 2d 3r 4r",         "1 2 4",        "3",        "",     "",         ""),
            ("1d 2d 3r 4r",         "1 2 3",        "4",        "3 4",  "",         ""),
            ("1d 2d 3r 4r",         "1 2 3",        "4",        "2",    "",         ""),
            ("1d 2d 3d 4d 5d 6d",   "1 2 3 4 5",    "6",        "2",    "",         "promote 6"),
            ("1d 2d",               "1 2",          "",         "",     "2",        "demote 2"),
            ("1d 2d",               "1",            "2",        "",     "2",        ""),
            ("1d 2d",               "1",            "2",        "",     "",         "promote 2"),
            ("1d 2d 3r",            "1 2 3",        "",         "",     "2",        ""),
            ("1d 2r",               "1",            "2",        "",     "",         ""),
            ("1d 2r",               "1 2",          "",         "",     "",         "demote 2"),
            ("1d 2r 3r",            "1",            "2 3",      "3",    "",         ""),
            ("1d 2r 3r",            "1",            "2 3",      "",     "",         "promote 2"),
            ("1r 2d",               "1 2",          "",         "",     "",         "hand-over 2"),
        ];
        for (members, voters, learners, silent, stopping, expected) in table {
            let unavailable = UnavailableMembers {
                silent: parse_ids(silent),
                stopping: parse_ids(stopping),
                down: BTreeSet::new(),
            };
            let (voters, learners) = (&parse_ids(voters), &parse_ids(learners));
            let heard = &(&(voters | learners) - &unavailable.silent);
            let matched = &heard.iter().map(|id| (*id, 100)).collect();
            let config =
                Configuration { voters, learners, leader: NodeId(1), matched, heard, commit: 100 };
            assert_eq!(
                next_change(&parse_members(members), config, &unavailable),
                parse_change(expected),
                "{members}: {unavailable:?}"
            );
        }
    }

    #[test]
    fn real_servers_vote_only_when_needed_to_reach_three_voters() {
        let table = [
            ("", ""),
            ("1d", "1"),
            ("1d 2r", "1"),
            ("1d 2dr 3r", "1 2 3"),
            ("1d 2d 3r 4r", "1 2 3"),
            ("1d 4d 3r 2r", "1 2 4"),
            ("1d 2r 3r 4r", "1 2 3"),
            ("1r 2r 3r 4r", "1 2 3"),
            ("1d 2d 3d 4r", "1 2 3"),
            ("1d 2d 3d 4d", "1 2 3 4"),
            ("7d 6d 5d 4d 3d 2d 1r", "2 3 4 5 6"),
        ];
        for (members, expected) in table {
            assert_eq!(voters(&parse_members(members)), parse_ids(expected), "members {members}");
        }
    }

    #[test]
    fn voters_are_added_before_working_ones_are_removed() {
        // members, voters, learners, leader, nodes at the commit index (100), expected
        let table = [
            ("1d", "1", "", 1, "1", "-"),
            ("1d 2d", "1", "", 1, "1", "learn 2"),
            ("1d 2d", "1", "2", 1, "1", "-"),
            ("1d 2d", "1", "2", 1, "1 2", "promote 2"),
            ("1d 2d 3r", "1 2", "3", 1, "1 2 3", "promote 3"),
            ("1d 2d 3r 4r", "1 2 3", "4", 1, "1 2 3 4", "-"),
            // Node 3 was wiped and rejoined as 4: add it, promote it, then remove the old ID.
            ("1d 2d 4r", "1 2 3", "", 1, "1 2", "learn 4"),
            ("1d 2d 4r", "1 2 3", "4", 1, "1 2 4", "promote 4"),
            ("1d 2d 4r", "1 2 3 4", "", 1, "1 2 4", "remove 3"),
            // Removal of a dead voter does not wait for a lagging learner.
            ("1d 2d 4r", "1 2 3", "4", 1, "1 2", "remove 3"),
            // Learners are removed before voters.
            ("1d 2d", "1 2 3", "4", 1, "1 2 3 4", "remove 4"),
            // The witness is demoted only after the third director is promoted.
            ("1d 2d 3r 4d", "1 2 3", "4", 1, "1 2 3", "-"),
            ("1d 2d 3r 4d", "1 2 3", "4", 1, "1 2 3 4", "promote 4"),
            ("1d 2d 3r 4d", "1 2 3 4", "", 1, "1 2 3 4", "demote 3"),
            // The leader is removed last, after transferring leadership.
            ("2d 3r", "1 2 3", "", 1, "1 2 3", "hand-over 2"),
            ("2d 3r", "1 2 3", "", 1, "1 3", "hand-over 3"),
            ("2d 3r", "1 2 3", "", 1, "1", "-"),
            ("3d", "1 2 3", "", 1, "1 2 3", "remove 2"),
            ("1d 2d 3r 4d", "1 2 3 4", "", 3, "1 2 3 4", "hand-over 1"),
            // The last voter stays.
            ("2d", "1", "2", 1, "1", "-"),
            ("2d", "1", "2", 1, "1 2", "promote 2"),
        ];
        for (members, voters, learners, leader, caught_up, expected) in table {
            let matched: BTreeMap<NodeId, u64> =
                parse_ids(caught_up).into_iter().map(|id| (id, 100)).collect();
            let heard = parse_ids(&format!("{voters} {learners}"));
            let found = next_change_for(members, voters, learners, leader, &matched, &heard);
            assert_eq!(
                found,
                parse_change(expected),
                "members {members}, voters {voters}, learners {learners}, leader {leader}, level {caught_up}"
            );
        }
    }

    /// Node 2 has crashed, and the running witness is removed while the leader still counts node 2 as active.
    #[test]
    fn removed_voter_stays_while_a_remaining_voter_may_have_stopped() {
        let matched =
            [(1, 100), (2, 99), (3, 100), (4, 99)].map(|(id, at)| (NodeId(id), at)).into();
        let found = next_change_for("1d 2d 4r", "1 2 3", "4", 1, &matched, &parse_ids("1 2 3 4"));
        assert_eq!(found, parse_change("promote 4"));
    }

    /// Both real servers stop, and the witness rejoins as node 5 while the leader still counts them as active.
    #[test]
    fn running_voters_keep_a_majority_when_a_stopped_learner_replaces_a_stopped_witness() {
        let (mut voters, mut learners) = (parse_ids("1 2 3"), parse_ids("4 5"));
        let (members, heard) = (parse_members("1d 2d 4r 5r"), parse_ids("1 2 3 4"));
        let matched =
            [(1, 100), (2, 100), (3, 99), (4, 99)].map(|(id, at)| (NodeId(id), at)).into();
        while let Some(change) = next_change(
            &members,
            Configuration {
                voters: &voters,
                learners: &learners,
                leader: NodeId(1),
                matched: &matched,
                heard: &heard,
                commit: 100,
            },
            &UnavailableMembers::default(),
        ) {
            match change {
                Change::Promote(id) => assert!(learners.remove(&id) && voters.insert(id)),
                Change::Remove(id) => assert!(voters.remove(&id)),
                Change::AddLearner(_) | Change::Demote(_) | Change::HandOver(_) => {
                    panic!("{change}")
                }
            }
            assert!(voters.len() < 4, "the two directors are no majority of {voters:?}");
        }
        assert_eq!(voters, parse_ids("1 2 4"));
    }

    #[test]
    fn lagging_learner_is_not_promoted() {
        let propose = |matched| {
            next_change(
                &parse_members("1d 2d"),
                Configuration {
                    voters: &parse_ids("1"),
                    learners: &parse_ids("2"),
                    leader: NodeId(1),
                    matched: &BTreeMap::from([(NodeId(1), 1000), (NodeId(2), matched)]),
                    heard: &parse_ids("1 2"),
                    commit: 1000,
                },
                &UnavailableMembers::default(),
            )
        };
        assert_eq!(propose(1000 - MAX_PROMOTION_LAG), Some(Change::Promote(NodeId(2))));
        assert_eq!(propose(1000 - MAX_PROMOTION_LAG - 1), None);
    }

    #[test]
    fn membership_change_waits_when_it_would_rely_on_an_inactive_node() {
        // members, voters, learners, leader, active nodes, expected. All match indexes are at the commit index.
        let table = [
            // Witness 3 is dead and removed, and its replacement is rebooting.
            ("1d 2d 4r", "1 2 3", "4", 1, "1 2", "remove 3"),
            ("1d 2d 4r", "1 2", "4", 1, "1 2", "-"),
            ("1d 2d 4r", "1 2", "4", 1, "1 2 4", "promote 4"),
            // Of two non-members, the inactive one is removed first, without waiting for it.
            ("1d 4d", "1 2 3 4", "", 1, "1 2 4", "remove 3"),
            ("1d 4d", "1 2 4", "", 1, "1 2 4", "remove 2"),
            // Node 3 is dead, so removing 2 would leave the leader without a quorum.
            ("1d 3d", "1 2 3", "", 1, "1 2", "-"),
            ("1d 2d", "1 2 3", "", 1, "1 2", "remove 3"),
            ("1d", "1 2", "", 1, "1 2", "remove 2"),
            // Five voters, two dead: the surplus witness is needed until one of them returns.
            ("1d 2d 3d 4d 6r", "1 2 3 4 6", "", 1, "1 2 6", "-"),
            ("1d 2d 3d 4d 6r", "1 2 3 4 6", "", 1, "1 2 3 6", "demote 6"),
            // Leadership is never transferred to a dead node, even with an up-to-date log.
            ("2d 3r", "1 2 3", "", 1, "1 3", "hand-over 3"),
            ("2d 3r", "1 2 3", "", 1, "1", "-"),
        ];
        for (members, voters, learners, leader, heard, expected) in table {
            let matched = (1..=6).map(|id| (NodeId(id), 100)).collect();
            let found =
                next_change_for(members, voters, learners, leader, &matched, &parse_ids(heard));
            assert_eq!(
                found,
                parse_change(expected),
                "members {members}, voters {voters}, learners {learners}, heard {heard}"
            );
        }
    }

    #[test]
    fn membership_converges_without_the_leader_removing_its_own_vote() {
        // Check the transition between every pair of fleets with up to four nodes and these roles.
        let kinds = ["", "d", "r", "dr"];
        let fleets: Vec<Vec<Member>> = (1..256usize)
            .map(|code| {
                let text: Vec<String> = (0..4)
                    .filter_map(|node| {
                        let kind = kinds[code >> (2 * node) & 3];
                        (!kind.is_empty()).then(|| format!("{}{kind}", node + 1))
                    })
                    .collect();
                parse_members(&text.join(" "))
            })
            .collect();
        for from in &fleets {
            for to in &fleets {
                assert_converges(from, to);
            }
        }
    }

    fn assert_converges(from: &[Member], to: &[Member]) {
        let mut voting = voters(from);
        let mut learning: BTreeSet<NodeId> =
            from.iter().map(|member| member.id).filter(|id| !voting.contains(id)).collect();
        let mut leader = *voting.first().unwrap();
        for _ in 0..32 {
            let matched: BTreeMap<NodeId, u64> =
                voting.iter().chain(&learning).map(|id| (*id, 10)).collect();
            let config = Configuration {
                voters: &voting,
                learners: &learning,
                leader,
                matched: &matched,
                heard: &matched.keys().copied().collect(),
                commit: 10,
            };
            let Some(next) = next_change(to, config, &UnavailableMembers::default()) else { break };
            match next {
                Change::AddLearner(id) => assert!(!voting.contains(&id) && learning.insert(id)),
                Change::Promote(id) => assert!(learning.remove(&id) && voting.insert(id)),
                Change::Demote(id) => {
                    assert!(id != leader && voting.remove(&id) && learning.insert(id));
                }
                Change::Remove(id) => {
                    assert!(id != leader && (voting.remove(&id) || learning.remove(&id)));
                }
                Change::HandOver(id) => {
                    assert!(id != leader && voting.contains(&id));
                    leader = id;
                }
            }
            assert!(voting.contains(&leader), "the leader lost its vote");
        }
        // Any real server will do as a witness.
        let directors = to.iter().filter(|member| member.is_director()).map(|member| member.id);
        assert!(directors.into_iter().all(|id| voting.contains(&id)), "from {from:?} to {to:?}");
        assert!(voting.iter().all(|id| to.iter().any(|member| member.id == *id)), "{to:?}");
        assert_eq!(voting.len(), voters(to).len(), "from {from:?} to {to:?}");
        let learners: BTreeSet<NodeId> =
            to.iter().map(|member| member.id).filter(|id| !voting.contains(id)).collect();
        assert_eq!(learning, learners, "from {from:?} to {to:?}");
    }
}
