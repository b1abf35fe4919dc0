//! Selects the failed probes that other directors must repeat before a real server is marked down.
//!
//! The leader's results apply to every director of a routed VIP group, so a leader that is cut off from the real
//! servers would remove them everywhere. A pool that an unrouted group also uses gets no second opinion: the leader is
//! the holder, and must not forward to a real server that it cannot reach. In a fleet with named failover sets every
//! pool gets one, because each holder also applies its own results.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::{ProbeScheduler, Query};
use crate::command::Announcement;
use crate::model::{CheckKind, Member, NodeId};
use crate::routed_vips::directors;

/// A request for other directors to repeat a failed probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecondOpinion {
    /// One of the pools that use the probe.
    pub pool: String,
    pub real_server: SocketAddr,
    /// The probe's index in the real server's [`queries`](super::queries).
    pub position: usize,
    /// The gRPC addresses of the other directors that announce or may hold a group of the pool.
    pub directors: BTreeSet<SocketAddr>,
}

impl ProbeScheduler {
    /// Returns the request that the leader `leader_id` sends if this probe fails, or `None` if its own result is final.
    #[must_use]
    pub fn second_opinion(&self, query: &Query, leader_id: NodeId) -> Option<SecondOpinion> {
        let state =
            self.state.as_ref().filter(|it| !self.routed_pools.is_empty() && !it.is_detached())?;
        // A file check is local, so another director would read a different file.
        if query.settings.kind == CheckKind::File && query.agent.is_none() {
            return None;
        }
        let mut groups = BTreeSet::<&String>::new();
        for (pool, _) in self.servers_using_query(query) {
            groups.extend(&self.routed_pools.get(pool).filter(|it| !it.has_unrouted_group)?.groups);
        }
        let (mut forwarders, mut sets) = (Vec::<&Member>::new(), BTreeSet::new());
        for vip in state.document().vips.iter().filter(|vip| groups.contains(&vip.name)) {
            if vip.is_routed() {
                let announcing = directors(state, vip).filter(|it| {
                    it.route.is_some_and(|route| route.announcement != Announcement::Withdrawn)
                });
                forwarders.extend(announcing.map(|it| it.member));
            } else if sets.insert(&vip.failover_set) {
                let set = &vip.failover_set;
                forwarders.extend(state.members().filter(|it| state.document().may_hold(set, it)));
            }
        }
        let directors: BTreeSet<SocketAddr> =
            forwarders.into_iter().filter(|it| it.id != leader_id).map(|it| it.grpc).collect();
        let (pool, real_server) =
            self.servers_using_query(query).next().filter(|_| !directors.is_empty())?;
        let checks = &self.servers.get(&(pool.into(), real_server))?.checks;
        let position = checks.iter().position(|(other, _)| other == query)?;
        Some(SecondOpinion { pool: pool.to_owned(), real_server, position, directors })
    }
}
