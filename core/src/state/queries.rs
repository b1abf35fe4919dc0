//! What everybody else may ask of a state.

use std::net::SocketAddr;

use super::State;
use super::audit_log::AuditLog;
use super::document_diff::Step;
use super::dynamic_weights::Ratings;
use super::event_log::Events;
use super::history::Revision;
use super::idempotency::IdempotencyCache;
use super::pending_change::Trial;
use crate::command::{Discovered, Drain, Override, Place, Readiness, Share};
use crate::events::Fact;
use crate::health::Unhealthy;
use crate::model::{Member, NodeId, RealServer};
use crate::pki::ca_rotation::Authorities;
use crate::pki::join_tokens::JoinTokens;
use crate::pki::lease_keys::LeaseKeys;
use crate::pki::operators::Operators;
use crate::version::Feature;

impl State {
    /// What directors have reported about routed VIP groups, and which of them are drained.
    #[must_use]
    pub const fn routes(&self) -> &super::Routes {
        &self.routes
    }

    /// One revision, if it is still remembered.
    #[must_use]
    pub fn at(&self, revision: u64) -> Option<Revision> {
        self.history.revisions().find(|kept| kept.summary.revision == revision)
    }

    /// The highest feature level that agents may write. Every member reads it, and no machine is admitted that does not.
    #[must_use]
    pub fn cluster_version(&self) -> u32 {
        // The release of level 3 could use these two before it wrote an entry that raises the version.
        let used = [
            (Feature::OwnCa, !self.doors.are_unused()),
            (Feature::LeaseKeyRotation, self.lease_keys != LeaseKeys::default()),
        ];
        used.into_iter()
            .filter(|(_, used)| *used)
            .map(|(it, _)| it.level())
            .fold(self.version, u32::max)
    }

    /// Whether the cluster version covers the feature.
    #[must_use]
    pub fn allows(&self, feature: Feature) -> bool {
        self.cluster_version() >= feature.level()
    }

    /// The id that the next node gets; above every id that was ever given.
    #[must_use]
    pub const fn next_id(&self) -> NodeId {
        NodeId(self.next_id)
    }

    /// The last [`DEPARTED`](super::DEPARTED) nodes that ceased to be members, the last to go last. Until Raft's configuration has forgotten such a node, its
    /// vote counts, and it must be reached: of two voters neither can take the other's vote without it.
    pub fn departed(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.departed.iter()
    }

    /// Tokens, and the keys of members; nothing in a fleet whose certificates are not its own.
    #[must_use]
    pub const fn doors(&self) -> &JoinTokens {
        &self.doors
    }

    /// Who signs certificates; nothing until the first authority was replaced.
    #[must_use]
    pub const fn authorities(&self) -> &Authorities {
        &self.authorities
    }

    /// What seals the lease's datagrams; nothing until the first key was replaced.
    #[must_use]
    pub const fn lease_keys(&self) -> &LeaseKeys {
        &self.lease_keys
    }

    /// Certificates that the fleet has made for operators, and takes.
    #[must_use]
    pub const fn operators(&self) -> &Operators {
        &self.operators
    }

    /// What operators did lately, beside changing the document.
    #[must_use]
    pub const fn acts(&self) -> &AuditLog {
        &self.acts
    }

    /// What came of requests that have a name.
    #[must_use]
    pub const fn answered(&self) -> &IdempotencyCache {
        &self.answered
    }

    /// What the fleet goes back to if nobody confirms the revision in force; `None`: it stays.
    #[must_use]
    pub const fn trial(&self) -> Option<&Trial> {
        self.trial.as_ref()
    }

    /// What happened lately.
    #[must_use]
    pub const fn events(&self) -> &Events {
        &self.events
    }

    /// Whether a fact would make an event, or is to be remembered for one.
    #[must_use]
    pub fn is_news(&self, fact: &Fact) -> bool {
        self.events.is_news(fact, &self.members)
    }

    /// What the node last said about its realserver side; `None` if it never did.
    #[must_use]
    pub fn readiness(&self, id: NodeId) -> Option<&Readiness> {
        self.readiness.get(id)
    }

    /// The latest readiness report of each node.
    #[must_use]
    pub const fn all_readiness(&self) -> &super::ReadinessReports {
        &self.readiness
    }

    /// The tenths of its weight that a real server has in its slow start; `None`: it has all.
    #[must_use]
    pub fn share(&self, pool: &str, real_server: SocketAddr) -> Option<u8> {
        self.shares.of(pool, real_server)
    }

    /// Every real server that has not got its whole weight yet.
    pub fn shares(&self) -> impl Iterator<Item = Share> {
        self.shares.all()
    }

    /// The weights that checks have given.
    pub(crate) const fn ratings(&self) -> &Ratings {
        &self.ratings
    }

    /// How the document in force differs from the one before it.
    pub(crate) const fn step(&self) -> &Step {
        &self.step
    }

    /// What sources said last, by pool.
    pub(crate) fn discoveries(&self) -> impl Iterator<Item = (&str, &Discovered)> {
        self.discovered.iter().map(|(pool, discovered)| (pool.as_str(), discovered))
    }

    /// Real servers that are down, by pool and address, and why.
    pub(crate) fn faults(&self) -> impl Iterator<Item = (&str, SocketAddr, &Unhealthy)> {
        self.health.iter().map(|((pool, at), fault)| (pool.as_str(), *at, fault))
    }

    /// Why a real server gets no new connection of that service, or without one of any, whatever its weight; and what an operator has to name to take it
    /// back.
    #[must_use]
    pub fn drained(
        &self,
        real_server: &RealServer,
        service: Option<&str>,
    ) -> Option<(&Place, &Drain)> {
        self.said.drains.of(real_server, service)
    }

    /// Every drain that stands, by address.
    pub fn drains(&self) -> impl Iterator<Item = (&Place, &Drain)> {
        self.said.drains.0.iter()
    }

    /// What an operator says of that real server in place of the document and its check.
    #[must_use]
    pub fn overridden(&self, real_server: &RealServer) -> Option<&Override> {
        self.said.overrides.of(real_server, None).map(|(_, said)| said)
    }

    /// What an operator has to name to take that back.
    #[must_use]
    pub fn overridden_at(&self, real_server: &RealServer) -> Option<&Place> {
        self.said.overrides.of(real_server, None).map(|(place, _)| place)
    }

    /// Every override that stands, by address.
    pub fn overrides(&self) -> impl Iterator<Item = (&Place, &Override)> {
        self.said.overrides.0.iter()
    }
}
