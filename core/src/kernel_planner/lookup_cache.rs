//! What placing looks up again and again, by name and by address: a table of thousands of services is placed in one pass and not in one
//! pass for each of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::document_index::Names;
use super::real_server_setup::{Sides, real_server_side, real_server_sides};
use crate::model::{Member, NodeId};
use crate::plan::RealServerSide;
use crate::state::{Revision, State};

/// The state in force, for one placing.
pub(super) struct Lookup<'a> {
    pub(super) state: &'a State,
    pub(super) names: Names<'a>,
    managers: BTreeMap<IpAddr, &'a Member>,
    directors: BTreeMap<IpAddr, &'a Member>,
    /// By node, once it was asked for.
    reported: BTreeMap<NodeId, Reported>,
    /// Of all nodes, once one was asked for.
    sides: Option<Sides>,
    /// The revision before the one in force, once it was asked for: most late reports are about that one.
    before: Option<Option<Revision>>,
}

/// What a node's last report is about.
pub(super) enum Reported {
    /// The side that the document in force asks for.
    Current,
    /// That of an earlier revision.
    Earlier(RealServerSide),
    /// Of no revision that is remembered.
    Unknown,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(state: &'a State) -> Self {
        Self::knowing(state, None)
    }

    /// With the sides that an earlier placing found, if they are still what the document asks for.
    pub(super) fn knowing(state: &'a State, sides: Option<Sides>) -> Self {
        let mut managers = BTreeMap::new();
        for member in state.members().filter(|member| member.is_real_server()) {
            for &address in &member.addresses {
                managers.entry(address).or_insert(member);
            }
        }
        let names = Names::of(state.document());
        let directors = state.members().filter(|member| member.is_director());
        let directors = directors
            .flat_map(|it| it.addresses.iter().map(move |address| (*address, it)))
            .collect();
        Self { state, names, managers, directors, reported: BTreeMap::new(), sides, before: None }
    }

    /// The node whose address that is, if it may be a real server.
    pub(super) fn manager(&self, address: IpAddr) -> Option<&'a Member> {
        self.managers.get(&address).copied()
    }

    /// The director whose address that is.
    pub(super) fn director(&self, address: IpAddr) -> Option<&'a Member> {
        self.directors.get(&address).copied()
    }

    /// What the document in force asks of that node, which may be a real server.
    pub(super) fn side(&mut self, node: &Member) -> &RealServerSide {
        let (state, names) = (self.state, &self.names);
        let sides = self.sides.get_or_insert_with(|| {
            real_server_sides(state, state.document(), names, state.members())
        });
        sides.entry(node.id).or_default()
    }

    /// What a report of that node with that digest is about; of several earlier revisions the newest.
    pub(super) fn reported(&mut self, node: &Member, digest: u64) -> &Reported {
        if !self.reported.contains_key(&node.id) {
            let reported = if self.side(node).digest() == digest {
                Reported::Current
            } else {
                self.earlier(node, digest).map_or(Reported::Unknown, Reported::Earlier)
            };
            self.reported.insert(node.id, reported);
        }
        &self.reported[&node.id]
    }

    /// What the next placing may go by: the sides, and of the nodes whose report was asked for whether it is about the side in force.
    pub(super) fn findings(self) -> (Option<Sides>, BTreeMap<NodeId, bool>) {
        let reported = self
            .reported
            .into_iter()
            .map(|(node, reported)| (node, matches!(reported, Reported::Current)));
        (self.sides, reported.collect())
    }

    /// Addresses of members that may be real servers.
    pub(super) fn managed(&self) -> BTreeSet<IpAddr> {
        self.managers.keys().copied().collect()
    }

    /// The side that an earlier revision asked of that node, if one has this digest.
    fn earlier(&mut self, node: &Member, digest: u64) -> Option<RealServerSide> {
        let state = self.state;
        let of = |revision: &Revision| {
            let names = Names::of(&revision.document);
            let side = real_server_side(state, &revision.document, &names, node);
            (side.digest() == digest).then_some(side)
        };
        let before = self.before.get_or_insert_with(|| state.history().revisions().nth(1));
        before
            .as_ref()
            .and_then(of)
            .or_else(|| state.history().revisions().skip(2).find_map(|revision| of(&revision)))
    }
}
