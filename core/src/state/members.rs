//! Admitting and removing members.

use std::sync::Arc;

use super::{DEPARTED, State};
use crate::command::{Candidate, Enrol, Outcome, Place, Readiness, Rejection};
use crate::model::{Member, NodeId, Role};
use crate::pki::join_tokens::Bearer;
use crate::version::Feature;

impl State {
    /// Whether a machine that joins gets traffic at the moment, as far as agents are concerned.
    fn is_serving(&self, candidate: &Candidate) -> bool {
        let pools = self.document().pools.iter();
        let mut listed = pools.flat_map(|pool| self.real_servers(pool)).map(|real| real.address);
        let ready =
            |member: &Member| self.readiness.get(member.id).is_some_and(|it| it.fault.is_none());
        candidate.roles.contains(&Role::RealServer)
            && listed
                .any(|address| candidate.addresses.contains(&address) && !self.has_left(address))
            && self
                .member_by_name(&candidate.name)
                .filter(|old| old.is_real_server())
                .is_none_or(ready)
    }

    pub(super) fn admit(&mut self, candidate: Candidate) -> NodeId {
        let adopted = self.version >= Feature::ItemReadiness.level() && self.is_serving(&candidate);
        if let Some(old) = self.member_by_name(&candidate.name).map(|member| member.id) {
            self.depart(old);
        }
        let id = NodeId(self.next_id);
        self.next_id += 1;
        let Candidate { name, roles, addresses, grpc, lease } = candidate;
        Arc::make_mut(&mut self.members)
            .insert(id, Member { id, name, roles, addresses, grpc, lease });
        if adopted {
            self.readiness.insert(Readiness::adopted(id));
        }
        self.forget_left();
        id
    }

    pub(super) fn enrol(&mut self, enrol: Enrol) -> Result<Outcome, Rejection> {
        let Enrol { token, candidate, key, from, unix_ms } = enrol;
        let replaced = self.member_by_name(&candidate.name).map(|member| member.roles.clone());
        let bearer = Bearer { name: &candidate.name, roles: &candidate.roles, from };
        self.doors.enter(&token, bearer, replaced.as_ref(), unix_ms)?;
        let id = self.admit(candidate);
        self.doors.keep(id, key);
        Ok(Outcome::Admitted { id })
    }

    pub(super) fn remove(&mut self, name: String, vacates: bool) -> Result<Outcome, Rejection> {
        let Some(member) = self.member_by_name(&name).cloned() else {
            return Err(Rejection::UnknownNode { name });
        };
        // Either role can vote, so the last member is the last voter.
        if self.members.len() == 1 {
            return Err(Rejection::LastVoter { name });
        }
        self.depart(member.id);
        self.routes.drains.remove(&name);
        if vacates {
            let places: Vec<_> = member.addresses.iter().copied().map(Place::whole).collect();
            self.said.forget(&places);
            self.forget_shares();
            self.left.note(&member);
            self.forget_left();
        }
        Ok(Outcome::Removed { id: member.id })
    }

    fn depart(&mut self, id: NodeId) {
        self.readiness.remove(id);
        self.doors.forget(id);
        self.events.forget_node(id);
        if let Some(member) = Arc::make_mut(&mut self.members).remove(&id) {
            self.routes.forget(&member.name);
            if self.departed.len() == DEPARTED {
                self.departed.pop_front();
            }
            self.departed.push_back(member);
        }
    }
}
