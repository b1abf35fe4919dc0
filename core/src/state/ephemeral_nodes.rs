//! Real servers that are expected to disappear, and their removal without an admin.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::State;
use crate::events::{Event, Kind};
use crate::membership;
use crate::model::{Member, NodeId};

const MAX_EXPELLED_NODES: usize = 1000;

/// The ephemeral nodes that an admin has removed. Unlike forgotten ones, they do not join again by themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpelledNodes {
    pub ids: BTreeSet<NodeId>,
    /// The highest ID that was evicted from `ids`. Every node up to it counts as expelled.
    pub evicted: NodeId,
}

impl ExpelledNodes {
    pub(super) fn insert(&mut self, id: NodeId) {
        self.ids.insert(id);
        if self.ids.len() > MAX_EXPELLED_NODES {
            self.evicted = self.ids.pop_first().unwrap_or_default().max(self.evicted);
        }
    }
}

impl State {
    /// Whether an admin has removed the ephemeral node `id`.
    #[must_use]
    pub fn was_expelled(&self, id: NodeId) -> bool {
        id <= self.expelled_nodes.evicted || self.expelled_nodes.ids.contains(&id)
    }

    /// Returns the ephemeral nodes that no pool lists, or only by addresses that a newer member has too.
    #[must_use]
    pub fn idle_ephemeral_nodes(&self) -> BTreeSet<NodeId> {
        let mut idle: BTreeSet<NodeId> =
            self.members().filter(|it| it.is_ephemeral).map(|it| it.id).collect();
        if idle.is_empty() {
            return idle;
        }
        let pools = self.declared_document().pools.iter();
        let mut listed: BTreeSet<IpAddr> =
            pools.flat_map(|pool| self.real_servers(pool)).map(|it| it.address).collect();
        for member in self.members().rev() {
            for address in member.addresses.iter().chain(self.reported_addresses(member.id)) {
                if listed.remove(address) {
                    idle.remove(&member.id);
                }
            }
        }
        idle
    }

    /// Returns the idle ephemeral nodes that the events report as unreachable, except those among `voters`. They have
    /// probably been terminated, and no view waits for them.
    #[must_use]
    pub fn departed_nodes(&self, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let silent = self.events.reported_state().silent.iter().copied();
        let mut departed: BTreeSet<NodeId> = silent.filter(|id| !voters.contains(id)).collect();
        if !departed.is_empty() {
            departed = &departed & &self.idle_ephemeral_nodes();
        }
        departed
    }

    /// Returns the idle ephemeral nodes, unless the fleet needs a vote of some ephemeral node. The state does not know
    /// which one has it.
    pub(super) fn expendable_nodes(&self) -> BTreeSet<NodeId> {
        let idle = self.idle_ephemeral_nodes();
        let is_ephemeral = |id: NodeId| self.member(id).is_some_and(|it| it.is_ephemeral);
        let may_vote = || membership::voters(self.members()).into_iter().any(is_ephemeral);
        if idle.is_empty() || may_vote() { BTreeSet::new() } else { idle }
    }

    pub(super) fn discard_events_of_expendable_nodes(&mut self) {
        let members = self.expendable_nodes().into_iter().filter_map(|id| self.member(id));
        let names: BTreeSet<String> = members.map(|member| member.name.clone()).collect();
        self.events.discard_staged_if(|it| it.kind == Kind::NodeLost && names.contains(&it.node));
    }

    pub(super) fn forget_members(&mut self, nodes: &[NodeId], successor: Option<&str>) {
        for &id in nodes {
            let member = self.member(id).filter(|it| !it.is_director() && self.members.len() > 1);
            let Some(mut member) = member.cloned() else { continue };
            self.remove_member(id);
            self.events.emit(departure_event(&member, successor));
            // The drains of an address that another member has are that member's.
            member.addresses.retain(|it| self.members().all(|other| !other.addresses.contains(it)));
            self.vacate_addresses(&member);
        }
    }
}

fn departure_event(member: &Member, successor: Option<&str>) -> Event {
    let kind = if member.is_ephemeral { Kind::NodeForgotten } else { Kind::NodeReplaced };
    let reason = match successor {
        Some(successor) => format!("{successor} has joined from its address"),
        None => "it is unreachable, and no pool lists it".to_owned(),
    };
    Event { node: member.name.clone(), reason, ..Event::new(kind) }
}
