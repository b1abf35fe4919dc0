//! Derives the published [`RaftStatus`].

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::NodeId;

use super::{Node, NodeEffect};
use crate::raft::status::RaftStatus;
use crate::raft::storage::LogStore;

impl<S: LogStore> Node<S> {
    pub(super) fn publish(&mut self, effects: &mut Vec<NodeEffect>) {
        let raft = &self.raw.raft;
        let seen = Some((
            raft.state,
            raft.term,
            raft.leader_id,
            raft.raft_log.committed,
            raft.raft_log.applied(),
            self.configurations,
        ));
        if self.seen == seen {
            return;
        }
        self.seen = seen;
        let view = self.current_view();
        if view != self.view {
            self.view = view.clone();
            effects.push(NodeEffect::View(view));
        }
    }

    fn current_view(&self) -> RaftStatus {
        let raft = &self.raw.raft;
        let leading = self.leads();
        let prs = raft.prs();
        let nodes = |ids: Vec<u64>| -> BTreeSet<NodeId> { ids.into_iter().map(NodeId).collect() };
        let conf = prs.conf().to_conf_state();
        let voters = nodes([conf.voters, conf.voters_outgoing].concat());
        let learners = nodes(conf.learners);
        let heard: BTreeSet<NodeId> =
            voters.union(&learners).copied().filter(|id| leading && self.is_heard(*id)).collect();
        let backing = voters.intersection(&heard).count();
        RaftStatus {
            id: self.id,
            term: raft.term,
            leader: self.leader(),
            leading,
            settled: leading && raft.commit_to_current_term(),
            backed: leading && backing > voters.len() / 2,
            heard,
            voters,
            learners,
            commit: raft.raft_log.committed,
            applied: raft.raft_log.applied(),
            fault: None,
            awaited: self.awaited_directors(),
            ahead: self
                .ahead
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
