//! Rules of `lvsctl node down`, which lets the survivor of a pair lead alone until its partner returns (ADR 0019).

use std::collections::BTreeSet;

use crate::model::NodeId;

/// A node's stored statement that it may have committed entries of which its partner knows nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Declaration {
    pub partner: NodeId,
    /// The last term in which the partner can have had this node's vote.
    pub last_shared_term: u64,
}

impl Declaration {
    /// Whether a leader's message from `sender` in `term` shows that the partner leads alone too.
    #[must_use]
    pub fn is_contradicted_by(self, sender: NodeId, term: u64) -> bool {
        sender == self.partner && term > self.last_shared_term
    }

    /// Whether the node may go on leading after it has found a fork. At most one of the two may.
    #[must_use]
    pub fn prevails(self, own_id: NodeId, is_leading: bool) -> bool {
        is_leading && own_id < self.partner
    }
}

/// The Raft configuration of the node that receives the command.
#[derive(Clone, Copy, Debug)]
pub struct Survivor<'a> {
    pub id: NodeId,
    pub voters: &'a BTreeSet<NodeId>,
    pub learners: &'a BTreeSet<NodeId>,
    /// The directors whose consent this node needs in order to lead alone.
    pub awaited: &'a BTreeSet<NodeId>,
    /// The partner in this node's [`Declaration`], if one stands.
    pub declared_down: Option<NodeId>,
}

/// Why a node does not declare another down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it has answered this request, so it is running")]
    OwnNode,
    #[error("this node has no vote, so it may lack changes that were committed without it")]
    Learner,
    #[error("it is not the only other voter of a pair")]
    NoPair,
    #[error("the fleet has a third node, which could follow both directors")]
    ThirdNode,
    /// The node is the only voter and needs no consent, so it accepts changes already.
    #[error("this node accepts changes without it")]
    Unnecessary,
}

impl Survivor<'_> {
    /// Returns why this node may not declare `partner` down, whether or not the partner is running. The declaration
    /// replaces only the partner's consent, so the caller must get that of the other awaited directors.
    #[must_use]
    pub fn obstacle(&self, partner: NodeId) -> Option<Obstacle> {
        if partner == self.id {
            Some(Obstacle::OwnNode)
        } else if !self.voters.contains(&self.id) {
            Some(Obstacle::Learner)
        } else if self.voters.len() == 1 && self.awaited.is_empty() {
            Some(Obstacle::Unnecessary)
        } else if self.voters.len() == 1 {
            // A director that has joined during a declaration has had no vote, so the pair is still a pair.
            let is_pair = self.awaited.len() == 1 || self.declared_down == Some(partner);
            (!is_pair || !self.awaited.contains(&partner)).then_some(Obstacle::NoPair)
        } else if self.voters.len() > 2 || !self.voters.contains(&partner) {
            Some(Obstacle::NoPair)
        } else {
            (!self.learners.is_empty()).then_some(Obstacle::ThirdNode)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_has_every_entry_may_declare_its_partner_down() {
        type Ids = &'static [u64];
        #[rustfmt::skip]
        let cases: [(Ids, Ids, Ids, Option<Obstacle>); 9] = [
            // voters       learners    awaited     obstacle for node 1, with partner 2
            (&[1, 2],       &[],        &[],        None),
            (&[1],          &[2],       &[2],       None),
            (&[1],          &[2, 3],    &[2],       None),
            (&[1],          &[2],       &[],        Some(Obstacle::Unnecessary)),
            (&[2],          &[1],       &[],        Some(Obstacle::Learner)),
            (&[1, 2, 3],    &[],        &[],        Some(Obstacle::NoPair)),
            (&[1, 3],       &[2],       &[],        Some(Obstacle::NoPair)),
            (&[1],          &[2, 3],    &[2, 3],    Some(Obstacle::NoPair)),
            (&[1, 2],       &[3],       &[],        Some(Obstacle::ThirdNode)),
        ];
        for (voters, learners, awaited, expected) in cases {
            let [voters, learners, awaited] = &[voters, learners, awaited]
                .map(|ids| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>());
            let survivor =
                Survivor { id: NodeId(1), voters, learners, awaited, declared_down: None };
            assert_eq!(survivor.obstacle(NodeId(2)), expected, "{survivor:?}");
            assert_eq!(survivor.obstacle(NodeId(1)), Some(Obstacle::OwnNode));
        }
    }

    #[test]
    fn declaration_may_be_repeated_after_another_director_has_joined() {
        let others = &BTreeSet::from([NodeId(2), NodeId(3)]);
        let survivor = Survivor {
            id: NodeId(1),
            voters: &BTreeSet::from([NodeId(1)]),
            learners: others,
            awaited: others,
            declared_down: Some(NodeId(2)),
        };
        assert_eq!(survivor.obstacle(NodeId(2)), None);
        assert_eq!(survivor.obstacle(NodeId(3)), Some(Obstacle::NoPair));
    }
}
