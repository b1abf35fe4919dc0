//! The voters, and their promises to this node in its current tenure.

use std::collections::BTreeSet;

use super::VOTERS_MAX;
use crate::model::NodeId;
use crate::time::Mono;

/// The voters of the applied Raft configuration. The size is fixed, so that counting promises does not allocate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct VoterSet {
    /// Sorted by ID. Only the first `len` entries are used.
    voters: [Voter; VOTERS_MAX],
    len: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Voter {
    pub(super) id: NodeId,
    /// Send time of the newest HOLD that this voter has acknowledged in the current tenure.
    pub(super) acked_hold_sent_at: Option<Mono>,
    /// Until when this node may rely on this voter's promise.
    pub(super) promise_valid_until: Mono,
    pub(super) applied_index: u64,
    pub(super) eligible: bool,
}

impl VoterSet {
    /// Returns a set with the voters `ids`, keeping the promises of voters that remain. More than [`VOTERS_MAX`] voters
    /// should never occur, and fail safe: the set is then empty, so no lease can be won.
    pub(super) fn with_ids(&self, ids: &BTreeSet<NodeId>) -> Self {
        let mut next = Self::default();
        if ids.len() <= VOTERS_MAX {
            for (slot, id) in next.voters.iter_mut().zip(ids) {
                *slot = self.get(*id).copied().unwrap_or(Voter { id: *id, ..Voter::default() });
            }
            next.len = ids.len();
        }
        next
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Voter> {
        self.voters[..self.len].iter()
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&Voter> {
        self.iter().find(|voter| voter.id == id)
    }

    pub(super) fn get_mut(&mut self, id: NodeId) -> Option<&mut Voter> {
        self.voters[..self.len].iter_mut().find(|voter| voter.id == id)
    }

    pub(super) fn contains(&self, id: NodeId) -> bool {
        self.get(id).is_some()
    }

    pub(super) fn is_sole_voter(&self, id: NodeId) -> bool {
        self.len == 1 && self.contains(id)
    }

    /// Discards the promises of earlier tenures.
    pub(super) fn forget_promises(&mut self) {
        for voter in &mut self.voters[..self.len] {
            *voter = Voter { id: voter.id, ..Voter::default() };
        }
    }

    /// Returns the send time of the newest HOLD that a majority has acknowledged. The leader `me` counts with `now`.
    pub(super) fn majority_acked_hold_time(&self, me: NodeId, now: Mono) -> Option<Mono> {
        self.latest_time_reached_by_majority(me, now, |voter| voter.acked_hold_sent_at)
    }

    /// Returns until when a majority's promises are valid, counting the leader `me` as valid until `own_until`.
    pub(super) fn majority_promise_expiry(&self, me: NodeId, own_until: Mono) -> Option<Mono> {
        self.latest_time_reached_by_majority(me, own_until, |voter| {
            voter.acked_hold_sent_at.map(|_| voter.promise_valid_until)
        })
    }

    /// Returns the latest time that a majority including `me` has reached, like Raft's commit index. `None` if there is
    /// no such majority or `me` is not a voter.
    fn latest_time_reached_by_majority(
        &self,
        me: NodeId,
        own_time: Mono,
        time_of: impl Fn(&Voter) -> Option<Mono>,
    ) -> Option<Mono> {
        if !self.contains(me) {
            return None;
        }
        let others_needed = self.len / 2;
        if others_needed == 0 {
            return Some(own_time);
        }
        let mut times = [None; VOTERS_MAX];
        for (slot, voter) in times.iter_mut().zip(self.iter().filter(|voter| voter.id != me)) {
            *slot = time_of(voter);
        }
        // `None` is less than any time, so it comes last in descending order.
        times.sort_unstable_by(|a, b| b.cmp(a));
        times[others_needed - 1]
    }

    /// Limits all promises received so far to `cap`.
    pub(super) fn cap_promises(&mut self, cap: Mono) {
        for voter in &mut self.voters[..self.len] {
            voter.promise_valid_until = voter.promise_valid_until.min(cap);
        }
    }

    /// Chooses the successor of `me` among the eligible voters that acknowledged a HOLD sent at or after `acked_since`.
    /// The highest applied index wins, then the lowest ID.
    pub(super) fn choose_successor(&self, me: NodeId, acked_since: Mono) -> Option<NodeId> {
        self.iter()
            .filter(|voter| voter.id != me && voter.eligible)
            .filter(|voter| voter.acked_hold_sent_at.is_some_and(|at| at >= acked_since))
            .max_by_key(|voter| (voter.applied_index, std::cmp::Reverse(voter.id)))
            .map(|voter| voter.id)
    }

    pub(super) fn for_each_deadline(&mut self, f: &mut impl FnMut(&mut Mono)) {
        self.voters[..self.len].iter_mut().map(|voter| &mut voter.promise_valid_until).for_each(f);
    }

    pub(super) fn for_each_stamp(&mut self, f: &mut impl FnMut(&mut Mono)) {
        self.voters[..self.len]
            .iter_mut()
            .filter_map(|voter| voter.acked_hold_sent_at.as_mut())
            .for_each(f);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majority_ack_time_is_the_latest_that_a_majority_has_reached() {
        let now = Mono(100);
        // Node 1 is the leader. Columns: the stamps that nodes 2.. acknowledged, and the expected majority stamp.
        let table: [(&[Option<u64>], Option<u64>); 8] = [
            (&[], Some(100)),
            (&[None], None),
            (&[Some(40)], Some(40)),
            (&[Some(40), None], Some(40)),
            (&[Some(40), Some(60)], Some(60)),
            (&[Some(40), Some(60), None], Some(40)),
            (&[Some(40), Some(60), Some(50), None], Some(50)),
            (&[None, None, Some(50), None], None),
        ];
        for (others, expected) in table {
            let ids = (1..=1 + others.len() as u64).map(NodeId).collect();
            let mut voters = VoterSet::default().with_ids(&ids);
            for (id, stamp) in (2..).map(NodeId).zip(others) {
                voters.get_mut(id).unwrap().acked_hold_sent_at = stamp.map(Mono);
            }
            let majority_stamp = voters.majority_acked_hold_time(NodeId(1), now);
            assert_eq!(majority_stamp, expected.map(Mono), "{others:?}");
            assert_eq!(voters.majority_acked_hold_time(NodeId(99), now), None, "no voter, no date");
        }
    }

    #[test]
    fn voter_set_has_no_majority_when_it_exceeds_the_maximum_size() {
        let ids = (1..=10).map(NodeId).collect();
        let voters = VoterSet::default().with_ids(&ids);
        assert_eq!(voters.majority_acked_hold_time(NodeId(1), Mono(1)), None);
    }
}
