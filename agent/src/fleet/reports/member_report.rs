//! What a member reports about itself, with one record for each VIP group, failover set and fault.
//!
//! Between agents it travels as a `SelfResponse`: see [`encode`] and [`decode`].

mod decode;
mod encode;
pub(crate) mod previous_release;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::failover::director_ranking::{Fitness, GroupFitness, log_fault};
use lvsmesh_core::failover::{GroupView, SetReport};
use lvsmesh_core::model::{ByGroup, SetName, Vip};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::{NodeFault, sentences};
use lvsmesh_core::probes::HealthView;
use lvsmesh_proto::internal::v1 as wire;
use lvsmesh_proto::v1;

use crate::lease::Unleased;

/// One member's state. The default is a healthy standby. `peer.proto` describes the fields that have no comment here.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemberReport {
    pub groups: ByGroup<GroupRecord>,
    /// The default set and the named ones.
    pub sets: BTreeMap<SetName, SetRecord>,
    /// The faults that the node warns about, in the order in which the status shows them.
    pub warnings: Vec<NodeFault>,
    /// The node's part of the fleet's status, except for its `warnings`. [`Self::node_status`] has those too.
    pub status: v1::NodeStatus,
    pub notes: Vec<String>,

    // The agent and its machine.
    pub incarnation: u64,
    pub level: u32,
    pub source_commit: String,
    pub unix_ms: u64,
    pub page: String,
    pub timing_profile: String,
    pub interfaces: Vec<String>,
    pub own_interfaces: Vec<wire::OwnInterface>,
    pub missing_modules: Vec<String>,
    pub missing_listeners: Vec<String>,
    pub vrrp_daemon: Option<String>,
    pub certificate: Option<v1::NodeCertificate>,
    pub lease_keys: Vec<u32>,
    pub ending: Option<wire::Ends>,

    // Raft, and the changes that it lacks.
    pub raft_term: u64,
    pub raft_leader: u64,
    pub commit: u64,
    pub applied: u64,
    pub lagging: bool,
    /// The error, if the Raft log cannot be written.
    pub log_error: Option<String>,
    pub declared_partner: u64,
    pub uncommitted: Vec<Vec<u8>>,
    pub uncommitted_moves: Vec<Vec<u8>>,
    pub has_served_alone: bool,

    // The lease, and the links to the other voters.
    pub epoch: u64,
    pub lease_remaining_ms: u64,
    pub promise_ms: u64,
    /// The policy under which the node holds the default set without a lease, if it does.
    pub unleased: Option<Unleased>,
    pub is_waiting_to_vote: bool,
    pub hears_member: bool,
    pub links: Option<wire::Links>,
    pub reporting: Vec<u64>,
    /// As in [`Fitness`].
    pub reaches_voters: Option<bool>,
    pub is_drained: bool,
    pub hold_changed_unix_ms: u64,
    pub recent_outage: Option<wire::Outage>,

    // The kernel.
    /// The VIPs that the node has on an interface, or answers for.
    pub served: BTreeSet<IpAddr>,
    pub is_adding_addresses: bool,
    pub ungated_reason: String,
    pub hashed: Vec<wire::HashedService>,
    pub refused: Vec<String>,
    pub standby_copies: Vec<wire::StandbyCopy>,

    // Health checks and discovery.
    /// How the node's health check results for all pools differ from the replicated ones.
    pub health: Option<HealthView>,
    pub checks: Option<wire::CheckProgress>,
    pub path_faults: Vec<wire::PathFault>,
    pub full_services: Vec<String>,
    pub has_read_sources: bool,
    pub bridging: Vec<wire::BridgingServer>,
    pub discovery_digests: BTreeMap<String, u64>,

    // Tracked items and scripts.
    pub excluding_items: Vec<wire::ExcludingItem>,
    pub exclusive_items: Vec<wire::ExclusiveItem>,
    pub notify_failure: Option<String>,
    pub notify_targets: Vec<wire::NotifyTarget>,
}

/// A member's state in one VIP group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupRecord {
    pub fitness: GroupFitness,
    pub view: GroupView,
    pub is_claimed: bool,
    /// Whether the egress filter enforces the lease's expiry for the group.
    pub is_gated: bool,
    /// Why the group is not claimed, although the node has the lease and sees no other master.
    pub blocked: Option<String>,
    /// The named set that the node holds, while the group's move to it waits for the previous holder.
    pub moving_to: Option<SetName>,
    /// Why an address of the claimed group is not served.
    pub unserved_address: Option<String>,
    /// Describes another host that uses an address of the claimed group.
    pub address_conflict: Option<String>,
    /// Whether another program on the machine has one of the addresses.
    pub has_local_conflict: bool,
    /// Why an `ensure` script has not succeeded since the claim.
    pub unconfirmed: Option<String>,
    /// The priority of a VRRP master outside the fleet.
    pub external_priority: Option<u32>,
    /// Why that master cannot accept the node's adverts.
    pub advert_rejection: Option<String>,
    /// Only for a routed group.
    pub route: Option<Box<v1::DirectorRoute>>,
    /// Only for a group on trial that the node could hold.
    pub trial: Option<Box<TrialRecord>>,
}

/// What a director sees of a VIP group on trial.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrialRecord {
    pub server: TrialServer,
    /// Why the director could not hold the group after the trial, apart from a local conflict.
    pub obstacle: Option<NodeFault>,
}

/// The evidence about another machine that serves a VIP group on trial.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum TrialServer {
    /// There is none yet, or the director's own machine serves the group.
    #[default]
    NotSeen,
    /// The source address of the master's adverts.
    Router(String),
    /// The MAC address of a host that answers for the VIP without adverts.
    Host(String),
    /// No machine advertises the group or answers for it.
    Unserved,
    /// The director cannot find out, for this reason.
    Unknown(String),
}

/// A member's state in one failover set.
#[derive(Clone, Debug, PartialEq)]
pub struct SetRecord {
    /// `false` for a named set that the node neither holds nor may hold. `state` then has only health check results.
    pub is_candidate: bool,
    /// `ineligible` leaves the Raft log out, which only the default set needs: see [`MemberReport::ineligibility`].
    pub state: SetReport,
    /// Whether the node compares the health checks of each set separately, as it does in a fleet with named sets.
    pub has_own_results: bool,
    /// The pending failback, if the node is the holder and has one.
    pub failback: Option<v1::FailbackStatus>,
    /// The failure of an `ensure` script that has succeeded earlier.
    pub failing_script: Option<NodeFault>,
    /// Whether none of the node's tracked items applies to the set.
    pub is_untracked: bool,
}

impl SetRecord {
    /// Returns the record of a set about which the node reports nothing.
    fn unreported(set: &SetName) -> Self {
        Self {
            is_candidate: set.is_default(),
            state: SetReport::default(),
            has_own_results: false,
            failback: None,
            failing_script: None,
            is_untracked: false,
        }
    }
}

impl GroupRecord {
    /// Returns why the holder does not serve one of the addresses of this group, which is called `name`.
    pub(crate) fn address_fault(&self, name: &str) -> Option<NodeFault> {
        let unserved = self.unserved_address.as_ref();
        let unserved = unserved.map(|reason| node_fault!(AddressUnserved(name), "{reason}"));
        unserved.or_else(|| self.fitness.incomplete.clone())
    }
}

impl MemberReport {
    /// Returns the record of `set`, if the node reports anything about it.
    #[must_use]
    pub fn set(&self, set: &SetName) -> Option<&SetRecord> {
        self.sets.get(set)
    }

    /// Returns the record of `set`, and creates it if necessary.
    pub fn set_mut(&mut self, set: &SetName) -> &mut SetRecord {
        self.sets.entry(set.clone()).or_insert_with(|| SetRecord::unreported(set))
    }

    /// Returns the node's state in each set that it may hold or still holds.
    pub(crate) fn set_states(&self) -> impl Iterator<Item = (&SetName, &SetReport)> {
        self.sets.iter().filter(|(_, it)| it.is_candidate).map(|(set, it)| (set, &it.state))
    }

    #[must_use]
    pub fn holds(&self, set: &SetName) -> bool {
        self.set(set).is_some_and(|it| it.state.is_holding)
    }

    pub(crate) fn holds_default_set(&self) -> bool {
        self.holds(&SetName::DEFAULT)
    }

    pub(crate) fn held_sets(&self) -> impl Iterator<Item = &SetName> {
        self.sets.iter().filter(|(_, it)| it.state.is_holding).map(|(set, _)| set)
    }

    pub(crate) fn holds_any_set(&self) -> bool {
        self.held_sets().next().is_some()
    }

    /// Returns why the node cannot hold `set`, if it reports that.
    #[must_use]
    pub fn ineligibility(&self, set: &SetName) -> Option<NodeFault> {
        let log_error = self.log_error.as_deref().filter(|_| set.is_default());
        log_error.map(log_fault).or_else(|| self.set(set)?.state.ineligible.clone())
    }

    /// Whether the node may become the holder of the default set.
    pub(crate) fn is_eligible(&self) -> bool {
        self.ineligibility(&SetName::DEFAULT).is_none()
    }

    /// Returns the unweighted tracked item of `set` that fails, if one does.
    pub(crate) fn tracking_failure(&self, set: &SetName) -> Option<&NodeFault> {
        self.set(set)?.state.programs.failure()
    }

    /// Returns the tracked item or script because of which the node may not serve `set` although it holds it.
    pub(crate) fn holder_failure(&self, set: &SetName) -> Option<&NodeFault> {
        self.tracking_failure(set).or(self.set(set)?.failing_script.as_ref())
    }

    /// Whether the node has one of the group's addresses, or has claimed a group without addresses.
    pub(crate) fn has_group(&self, vip: &Vip) -> bool {
        vip.is_served_by(self.groups[&vip.name].is_claimed, |it| self.served.contains(&it))
    }

    pub(crate) fn claimed_groups(&self) -> impl Iterator<Item = &String> {
        self.groups.names_where(|group| group.is_claimed)
    }

    /// Returns why the node cannot claim the group, if it reports that.
    pub(crate) fn unclaimable(&self, group: &str) -> Option<&NodeFault> {
        self.groups[group].fitness.unclaimable.as_ref()
    }

    pub(crate) fn can_claim_all_groups(&self) -> bool {
        self.groups.values().all(|group| group.fitness.can_claim())
    }

    /// Returns the node's fitness for the default set, with the groups of all sets.
    pub(crate) fn fitness(&self) -> Fitness {
        let default_set = self.set(&SetName::DEFAULT);
        let state = default_set.map_or_default(|it| it.state.clone());
        let has_own_results = default_set.is_some_and(|it| it.has_own_results);
        Fitness {
            groups: self.groups.iter().map(|(name, it)| (name, it.fitness.clone())).collect(),
            programs: state.programs,
            score: state.score,
            real_servers: match has_own_results {
                true => state.real_servers,
                false => self.health.clone().unwrap_or_default(),
            },
            log: self.log_error.clone(),
            drained: self.is_drained,
            reaches_voters: self.reaches_voters,
        }
    }

    /// Stores `fitness`, except for its health check results.
    pub(crate) fn set_fitness(&mut self, fitness: Fitness) {
        for (name, group) in fitness.groups.iter() {
            self.groups[name].fitness = group.clone();
        }
        let state = &mut self.set_mut(&SetName::DEFAULT).state;
        state.programs = fitness.programs;
        state.score = fitness.score;
        self.log_error = fitness.log;
        self.is_drained = fitness.drained;
        self.reaches_voters = fitness.reaches_voters;
    }

    /// Returns the node's part of the fleet's status.
    pub(crate) fn node_status(&self) -> v1::NodeStatus {
        v1::NodeStatus { warnings: sentences(&self.warnings), ..self.status.clone() }
    }
}
