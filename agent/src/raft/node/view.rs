//! Derives the published [`RaftStatus`].

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::NodeId;
use raft::StateRole;

use super::{Node, NodeEffect};
use crate::raft::status::RaftStatus;
use crate::raft::storage::LogStore;

/// The values whose change triggers a new [`RaftStatus`]. Omits the match indexes, which are refreshed once a tick.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct StatusKey {
    role: StateRole,
    term: u64,
    leader_id: u64,
    committed: u64,
    applied: u64,
    conf_change_count: u64,
}

impl<S: LogStore> Node<S> {
    pub(super) fn publish_status(&mut self, effects: &mut Vec<NodeEffect>) {
        let raft = &self.raw.raft;
        let status_key = Some(StatusKey {
            role: raft.state,
            term: raft.term,
            leader_id: raft.leader_id,
            committed: raft.raft_log.committed,
            applied: raft.raft_log.applied(),
            conf_change_count: self.conf_change_count,
        });
        if self.status_key == status_key {
            return;
        }
        self.status_key = status_key;
        let status = self.current_status();
        if status != self.status {
            self.status = status.clone();
            effects.push(NodeEffect::View(status));
        }
    }

    fn current_status(&self) -> RaftStatus {
        let raft = &self.raw.raft;
        let leading = self.is_leader();
        let settled = leading && raft.commit_to_current_term();
        let prs = raft.prs();
        let to_node_ids =
            |ids: Vec<u64>| -> BTreeSet<NodeId> { ids.into_iter().map(NodeId).collect() };
        let conf = prs.conf().to_conf_state();
        let voters = to_node_ids([conf.voters, conf.voters_outgoing].concat());
        let learners = to_node_ids(conf.learners);
        let active: BTreeSet<NodeId> = voters
            .union(&learners)
            .copied()
            .filter(|id| leading && self.is_recently_active(*id))
            .collect();
        let active_voters = voters.intersection(&active).count();
        RaftStatus {
            id: self.id,
            term: raft.term,
            leader: self.leader(),
            leading,
            settled,
            is_up_to_date: settled
                || (leading && raft.raft_log.match_term(raft.raft_log.applied() + 1, raft.term)),
            backed: leading && active_voters > voters.len() / 2,
            heard: active,
            voters,
            learners,
            commit: raft.raft_log.committed,
            applied: raft.raft_log.applied(),
            fault: None,
            awaited: self.directors_yet_to_consent(),
            declared_down: self.partner_down.map(|it| it.declaration.partner),
            is_forked: self.partner_down.is_some_and(|it| it.is_forked),
            ahead: self
                .followers_ahead
                .iter()
                .filter(|(_, term)| leading && **term == raft.term)
                .map(|(id, _)| *id)
                .collect(),
            matched: if leading {
                prs.iter().map(|(id, progress)| (NodeId(*id), progress.matched)).collect()
            } else {
                BTreeMap::new()
            },
        }
    }
}
