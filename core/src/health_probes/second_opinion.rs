//! Which failed probes other directors repeat before they count against a real server.
//!
//! The leader's results apply to every director of a routed VIP group, so a leader that is cut off from the real servers would remove them everywhere.
//! A pool that a held group also uses gets no second opinion: the leader is the holder, and must not forward to a real server that it cannot reach.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::{ProbeScheduler, Query};
use crate::command::Announcement;
use crate::model::{CheckKind, NodeId};
use crate::routed_vips::directors;

/// A probe that other directors are to repeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecondOpinion {
    /// A pool that asks for it.
    pub pool: String,
    /// In that pool.
    pub real_server: SocketAddr,
    /// Among that real server's [`queries`](super::queries).
    pub position: usize,
    /// The gRPC addresses of the other directors that announce a group of the pool.
    pub directors: BTreeSet<SocketAddr>,
}

impl ProbeScheduler {
    /// Whom the leader `own` asks if that probe fails; `None`: its own result counts.
    #[must_use]
    pub fn second_opinion(&self, query: &Query, own: NodeId) -> Option<SecondOpinion> {
        let state =
            self.state.as_ref().filter(|it| !self.routed.is_empty() && !it.is_detached())?;
        // Another director would read another file.
        if query.settings.kind == CheckKind::File && query.agent.is_none() {
            return None;
        }
        let mut groups = BTreeSet::new();
        for (pool, _) in self.askers(query) {
            groups.extend(&self.routed.get(pool).filter(|it| !it.also_held)?.groups);
        }
        let vips = groups.into_iter().filter_map(|group| state.document().vip(group));
        let others = vips.flat_map(|vip| directors(state, vip)).filter(|it| {
            it.member.id != own
                && it.route.is_some_and(|route| route.announcement != Announcement::Withdrawn)
        });
        let directors: BTreeSet<SocketAddr> = others.map(|it| it.member.grpc).collect();
        let (pool, real_server) = self.askers(query).next().filter(|_| !directors.is_empty())?;
        let checks = &self.asked.get(&(pool.into(), real_server))?.checks;
        let position = checks.iter().position(|(other, _)| other == query)?;
        Some(SecondOpinion { pool: pool.to_owned(), real_server, position, directors })
    }
}
