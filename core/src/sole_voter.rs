//! When the only voter of a fleet with other directors may elect itself.
//!
//! A log that has one voter proves nothing: the disk may be a restored image, and another director may have led since.
//! Such a node campaigns only if it has led alone during this boot, or once every other director has consented.

use crate::model::NodeId;

/// The last entry of a log, in the order in which Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// Its term.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// A director that is asked for consent.
#[derive(Clone, Copy, Debug)]
pub struct Responder {
    /// Its ID.
    pub id: NodeId,
    /// The end of its log.
    pub last: LogPosition,
    /// It is the leader.
    pub leading: bool,
    /// Its own log has it as the only voter.
    pub sole_voter: bool,
}

/// Why a director does not consent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    /// The requester will follow it.
    #[error("it is the leader")]
    Leading,
    /// A sole voter has every entry, so the requester's disk was restored.
    #[error("its Raft log is newer")]
    Ahead,
    /// Both are sole voters with equally new logs.
    #[error("it has the lower node ID, and campaigns itself")]
    Tie,
}

impl Responder {
    /// `None`: it consents, and must first give up its own right to lead alone.
    #[must_use]
    pub fn objection(&self, requester: NodeId, last: LogPosition) -> Option<Objection> {
        if self.leading {
            Some(Objection::Leading)
        } else if self.last > last {
            Some(Objection::Ahead)
        } else {
            (self.sole_voter && self.last == last && self.id < requester).then_some(Objection::Tie)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_sole_voters_exactly_one_gets_consent() {
        let logs = [(1, 9), (2, 3), (2, 4)].map(|(term, index)| LogPosition { term, index });
        let voter = |id: u64, last: LogPosition| Responder {
            id: NodeId(id),
            last,
            leading: false,
            sole_voter: true,
        };
        for (first, second) in logs.into_iter().flat_map(|one| logs.map(|other| (one, other))) {
            let first_may = voter(2, second).objection(NodeId(1), first).is_none();
            let second_may = voter(1, first).objection(NodeId(2), second).is_none();
            assert_eq!((first_may, second_may), (first >= second, first < second));
        }
        let learner = Responder { sole_voter: false, ..voter(1, logs[0]) };
        assert_eq!(learner.objection(NodeId(2), logs[0]), None);
        let leader = Responder { leading: true, ..learner };
        assert_eq!(leader.objection(NodeId(2), logs[2]), Some(Objection::Leading));
    }
}
