//! Rules for when the sole voter of a fleet with other directors may elect itself.
//!
//! A log with one voter is no proof: the disk may be a restored image, and another director may have led since. Such a
//! node campaigns only if it has led alone during this boot, or once every other director has consented.

use crate::model::NodeId;

/// Term and index of a log's last entry, ordered as Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// The state of a director that receives a sole voter's request for consent to lead alone.
#[derive(Clone, Copy, Debug)]
pub struct Responder {
    pub id: NodeId,
    /// The last entry of the director's log.
    pub last: LogPosition,
    pub leading: bool,
    /// Whether the director is the sole voter according to its own log.
    pub sole_voter: bool,
}

/// The reason why a director refuses to let another lead as sole voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    /// The responder is the leader, so the requester will follow it.
    #[error("it is the leader")]
    Leading,
    /// The responder's log is newer. A sole voter has every entry, so the requester's disk was restored.
    #[error("its Raft log is newer")]
    Ahead,
    /// Both are sole voters with equally up-to-date logs, and the responder has the lower node ID.
    #[error("it has the lower node ID, and campaigns itself")]
    Tie,
}

impl Responder {
    /// Returns the objection to `requester` leading alone. On `None` the responder consents, and must first give up its
    /// own right to lead alone.
    #[must_use]
    pub fn objection(
        &self,
        requester: NodeId,
        requester_last_log: LogPosition,
    ) -> Option<Objection> {
        if self.leading {
            Some(Objection::Leading)
        } else if self.last > requester_last_log {
            Some(Objection::Ahead)
        } else {
            (self.sole_voter && self.last == requester_last_log && self.id < requester)
                .then_some(Objection::Tie)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_sole_voters_exactly_one_gets_consent() {
        let logs = [(1, 9), (2, 3), (2, 4)].map(|(term, index)| LogPosition { term, index });
        let sole_voter = |id: u64, last: LogPosition| Responder {
            id: NodeId(id),
            last,
            leading: false,
            sole_voter: true,
        };
        for (first, second) in logs.into_iter().flat_map(|one| logs.map(|other| (one, other))) {
            let first_gets_consent = sole_voter(2, second).objection(NodeId(1), first).is_none();
            let second_gets_consent = sole_voter(1, first).objection(NodeId(2), second).is_none();
            assert_eq!(
                (first_gets_consent, second_gets_consent),
                (first >= second, first < second)
            );
        }
        let learner = Responder { sole_voter: false, ..sole_voter(1, logs[0]) };
        assert_eq!(learner.objection(NodeId(2), logs[0]), None);
        let leader = Responder { leading: true, ..learner };
        assert_eq!(leader.objection(NodeId(2), logs[2]), Some(Objection::Leading));
    }
}
