//! Tracks this node's uncommitted proposals by index and term, which identify an entry uniquely.

use std::collections::VecDeque;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProposalKind {
    Command,
    ConfChange,
}

#[derive(Clone, Copy, Debug)]
struct PendingProposal {
    index: u64,
    term: u64,
    request: u64,
    kind: ProposalKind,
}

/// Uncommitted proposals in ascending index order.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingProposals(VecDeque<PendingProposal>);

impl PendingProposals {
    pub(super) fn push(&mut self, index: u64, term: u64, request: u64, kind: ProposalKind) {
        self.0.push_back(PendingProposal { index, term, request, kind });
    }

    /// Resolves proposals against a committed entry. Returns the matching request, if any, and the requests that the
    /// entry proves lost. A change that raft-rs replaced with an empty entry counts as lost.
    pub(super) fn resolve_committed(
        &mut self,
        index: u64,
        term: u64,
        kind: ProposalKind,
    ) -> (Option<u64>, Vec<u64>) {
        let mut lost = Vec::new();
        while let Some(proposal) = self.0.pop_front_if(|it| it.index <= index) {
            if proposal.index == index && proposal.term == term && proposal.kind == kind {
                return (Some(proposal.request), lost);
            }
            lost.push(proposal.request);
        }
        (None, lost)
    }

    /// Removes and returns the requests up to a snapshot's `index`, because their outcome can no longer be determined.
    pub(super) fn take_covered_by_snapshot(&mut self, index: u64) -> Vec<u64> {
        let covered = self.0.iter().take_while(|proposal| proposal.index <= index).count();
        self.0.drain(..covered).map(|proposal| proposal.request).collect()
    }

    /// Removes and returns the requests whose entries another leader has overwritten. `log_contains` takes an index and
    /// a term.
    pub(super) fn take_overwritten(&mut self, log_contains: impl Fn(u64, u64) -> bool) -> Vec<u64> {
        let mut lost = Vec::new();
        while let Some(proposal) = self.0.pop_back_if(|it| !log_contains(it.index, it.term)) {
            lost.push(proposal.request);
        }
        lost.reverse();
        lost
    }
}
