//! Admitting and removing members.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::event_log::AffectedPools;
use super::{MAX_FORMER_MEMBERS, State};
use crate::command::{Candidate, Enrol, Outcome, Place, Readiness, Rejection};
use crate::events::{Event, Kind};
use crate::model::{Member, NodeId, Role};
use crate::pki::join_tokens::Bearer;

impl State {
    /// Returns the directors whose votes `lvsctl node down` has moved to other nodes.
    #[must_use]
    pub const fn down_directors(&self) -> &BTreeSet<NodeId> {
        &self.down_directors
    }

    /// Ignores a node that is no longer a member.
    pub(super) fn set_down(&mut self, node: NodeId, is_down: bool) {
        if is_down && self.member(node).is_some_and(Member::is_director) {
            self.down_directors.insert(node);
        } else {
            self.down_directors.remove(&node);
        }
    }

    /// Whether a joining real server already gets traffic, judging by pool membership and readiness.
    fn already_receives_traffic(&self, candidate: &Candidate) -> bool {
        let pools = self.document().pools.iter();
        let mut listed =
            pools.flat_map(|pool| self.real_servers(pool)).map(|real_server| real_server.address);
        let is_ready =
            |member: &Member| self.readiness.get(member.id).is_some_and(|it| it.fault.is_none());
        candidate.roles.contains(&Role::RealServer)
            && listed
                .any(|address| candidate.addresses.contains(&address) && !self.has_left(address))
            && self
                .member_by_name(&candidate.name)
                .filter(|old| old.is_real_server())
                .is_none_or(is_ready)
    }

    pub(super) fn admit_member(&mut self, candidate: Candidate, is_ephemeral: bool) -> NodeId {
        let adopted =
            self.rules().adopts_serving_machines && self.already_receives_traffic(&candidate);
        let mut reported = BTreeSet::new();
        if let Some(old) = self.member_by_name(&candidate.name).cloned() {
            let is_same_machine = old.addresses.iter().any(|it| candidate.addresses.contains(it));
            if is_same_machine {
                // Otherwise it would undo its setup until it has reported them again.
                reported.clone_from(self.reported_addresses(old.id));
            }
            self.remove_member(old.id);
            if self.rules().reports_replacements {
                self.emit_replacement(&old, &candidate);
                if !is_same_machine {
                    self.vacate_addresses(&old);
                }
            }
        }
        let id = NodeId(self.next_node_id);
        self.next_node_id += 1;
        let Candidate { name, roles, addresses, grpc, lease } = candidate;
        Arc::make_mut(&mut self.members)
            .insert(id, Member { id, name, roles, addresses, grpc, lease, is_ephemeral });
        self.record_addresses(id, reported);
        if adopted {
            self.readiness.insert(Readiness::adopted(id));
        }
        self.prune_removed_addresses();
        id
    }

    fn emit_replacement(&mut self, old: &Member, candidate: &Candidate) {
        let reason = if old.grpc == candidate.grpc {
            format!("it joined again from {}", old.grpc)
        } else {
            format!("a machine at {} took the place of the one at {}", candidate.grpc, old.grpc)
        };
        let node = old.name.clone();
        self.events.emit(Event { node, reason, ..Event::new(Kind::NodeReplaced) });
    }

    pub(super) fn admit_with_token(&mut self, enrol: Enrol) -> Result<Outcome, Rejection> {
        let Enrol { token, candidate, key, from, unix_ms } = enrol;
        let replaced = self.member_by_name(&candidate.name).cloned();
        let bearer = Bearer { name: &candidate.name, roles: &candidate.roles, from };
        self.join_tokens.redeem(&token, bearer, replaced.as_ref(), unix_ms)?;
        if self.rules().records_shared_tokens {
            self.join_tokens.record_sharing(&token);
        }
        let is_ephemeral = self.join_tokens.token(&token).is_some_and(|it| it.is_ephemeral);
        let id = self.admit_member(candidate, is_ephemeral);
        self.join_tokens.record_key(id, key);
        Ok(Outcome::Admitted { id })
    }

    pub(super) fn remove_member_by_name(
        &mut self,
        name: String,
        vacates: bool,
    ) -> Result<Outcome, Rejection> {
        let Some(member) = self.member_by_name(&name).cloned() else {
            return Err(Rejection::UnknownNode { name });
        };
        // Either role can vote, so the last member is the last voter.
        if self.members.len() == 1 {
            return Err(Rejection::LastVoter { name });
        }
        self.remove_member(member.id);
        if member.is_ephemeral {
            Arc::make_mut(&mut self.expelled_nodes).insert(member.id);
        }
        self.adapt_policy_to_members();
        self.routes.drains.remove(&name);
        if vacates {
            self.vacate_addresses(&member);
        }
        Ok(Outcome::Removed { id: member.id })
    }

    /// Stops the traffic to a former member, although pools may still list it.
    pub(super) fn vacate_addresses(&mut self, member: &Member) {
        let places: Vec<_> = member.addresses.iter().copied().map(Place::all_ports).collect();
        self.drains_and_overrides.clear(&places);
        self.prune_slow_starts(&AffectedPools::All);
        let draining = self.removals().filter(|it| member.addresses.contains(&it.server.address));
        let draining: Vec<_> = draining.map(super::Removal::id).collect();
        if !draining.is_empty() {
            self.end_removals(&draining);
        }
        self.removed_addresses.insert(member);
        self.prune_removed_addresses();
    }

    pub(super) fn remove_member(&mut self, id: NodeId) {
        self.down_directors.remove(&id);
        self.readiness.remove(id);
        self.record_addresses(id, BTreeSet::new());
        self.join_tokens.remove_key(id);
        self.events.forget_node(id);
        if let Some(member) = Arc::make_mut(&mut self.members).remove(&id) {
            self.routes.remove_director(&member.name);
            if self.former_members.len() == MAX_FORMER_MEMBERS {
                self.former_members.pop_front();
            }
            self.former_members.push_back(member);
        }
    }
}
