//! A replicated state for the tests of the leader's decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::command::{Apply, Candidate, Command};
use crate::membership::Configuration;
use crate::model::{Document, NoQuorum, NodeId, Role, Vip};
use crate::state::State;

/// The members are named `n1`, `n2` and so on, and node 1 leads.
pub(crate) struct TestFleet {
    pub(crate) state: State,
    pub(crate) voters: BTreeSet<NodeId>,
    pub(crate) learners: BTreeSet<NodeId>,
    pub(crate) heard: BTreeSet<NodeId>,
    pub(crate) matched: BTreeMap<NodeId, u64>,
}

pub(crate) fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

/// `role` is `d` for a director, or `r` for a real server.
pub(crate) fn candidate(number: u8, role: char) -> Candidate {
    let address = SocketAddr::from(([192, 0, 2, number], 7400));
    Candidate {
        name: format!("n{number}"),
        roles: [if role == 'd' { Role::Director } else { Role::RealServer }].into(),
        addresses: vec![address.ip()],
        grpc: address,
        lease: address,
    }
}

pub(crate) fn document(policy: NoQuorum) -> Document {
    let vip = Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()]);
    let mut document = Document { vips: vec![vip], ..Document::default() };
    (document.fleet.name, document.fleet.no_quorum) = ("blue".into(), policy);
    document
}

impl TestFleet {
    /// Creates a member for each letter of `roles`. All are reachable and up to date.
    pub(crate) fn new(roles: &str, policy: NoQuorum) -> Self {
        let mut candidates = (1..).zip(roles.chars()).map(|(number, role)| candidate(number, role));
        let mut state = State::init("blue", candidates.next().unwrap());
        for candidate in candidates {
            state.apply(state.applied() + 1, Command::Admit(candidate));
        }
        let voters = crate::membership::voters(state.members());
        let heard: BTreeSet<NodeId> = state.members().map(|it| it.id).collect();
        let matched = heard.iter().map(|id| (*id, u64::MAX)).collect();
        let mut fleet = Self { state, learners: &heard - &voters, voters, heard, matched };
        fleet.apply(document(policy));
        fleet
    }

    pub(crate) fn commit(&mut self, command: Command) {
        self.state.apply(self.state.applied() + 1, command);
    }

    pub(crate) fn apply(&mut self, document: Document) {
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        self.commit(Command::Apply(apply));
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.commit(Command::Remove { name: name.into(), vacates: true });
    }

    pub(crate) const fn config(&self) -> Configuration<'_> {
        Configuration {
            voters: &self.voters,
            learners: &self.learners,
            leader: NodeId(1),
            matched: &self.matched,
            heard: &self.heard,
            commit: self.state.applied(),
        }
    }
}
