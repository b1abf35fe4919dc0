//! Finds the holder of each VIP group in the nodes' status responses.
//!
//! The groups of a named failover set are elected one by one, so faults can leave them on different directors.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1::FoundService;

use crate::fleet::reports::node_status::{
    NodeResponses, holds_set, reported_holder, successful_responses,
};

/// One node's response, with its lists of VIP groups and addresses ready for a lookup.
#[derive(Debug)]
pub(crate) struct GroupReport<'a> {
    pub(crate) id: NodeId,
    pub(crate) response: &'a SelfResponse,
    /// The VIPs that the node has on an interface, or answers for.
    pub(crate) served: BTreeSet<IpAddr>,
    pub(crate) claimed: BTreeSet<&'a String>,
    pub(crate) gated: BTreeSet<&'a String>,
    pub(crate) unadvertised: BTreeSet<&'a String>,
    pub(crate) local_conflicts: BTreeSet<&'a String>,
    found: BTreeMap<&'a str, Vec<&'a FoundService>>,
}

impl<'a> GroupReport<'a> {
    fn new(id: NodeId, response: &'a SelfResponse) -> Self {
        let mut found = BTreeMap::<&str, Vec<&FoundService>>::new();
        for service in response.status.iter().flat_map(|status| &status.found) {
            found.entry(&service.vip).or_default().push(service);
        }
        Self {
            id,
            response,
            served: response.vips_attached.iter().filter_map(|it| it.parse().ok()).collect(),
            claimed: response.claimed_groups.iter().collect(),
            gated: response.gated.iter().collect(),
            unadvertised: response.unadvertised.iter().collect(),
            local_conflicts: response.local_conflicts.iter().collect(),
            found,
        }
    }

    /// Whether the node has one of the group's addresses, or has claimed a group without addresses.
    pub(crate) fn has_group(&self, vip: &Vip) -> bool {
        vip.is_served_by(self.claimed.contains(&vip.name), |it| self.served.contains(&it))
    }

    /// Returns why the node cannot claim the group, if it reports that.
    pub(crate) fn unclaimable(&self, group: &str) -> Option<&'a String> {
        self.response.fitness.as_ref()?.unclaimable.get(group)
    }

    /// Returns the group's IPVS services that the node leaves to another program.
    pub(crate) fn found_in(&self, group: &str) -> &[&'a FoundService] {
        self.found.get(group).map(Vec::as_slice).unwrap_or_default()
    }
}

/// The reports of all nodes that have responded.
#[derive(Debug)]
pub(crate) struct GroupReports<'a> {
    pub(crate) responses: &'a NodeResponses,
    by_node: BTreeMap<NodeId, GroupReport<'a>>,
    default_holder: Option<NodeId>,
}

impl<'a> GroupReports<'a> {
    pub(crate) fn new(responses: &'a NodeResponses) -> Self {
        let reports =
            successful_responses(responses).map(|(id, it)| (id, GroupReport::new(id, it)));
        let default_holder = reported_holder(responses).map(|(id, _)| id);
        Self { responses, by_node: reports.collect(), default_holder }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &GroupReport<'a>> {
        self.by_node.values()
    }

    pub(crate) fn of_node(&self, id: NodeId) -> Option<&GroupReport<'a>> {
        self.by_node.get(&id)
    }

    pub(crate) fn default_holder(&self) -> Option<&GroupReport<'a>> {
        self.of_node(self.default_holder?)
    }

    /// Returns the holder of a group that is not routed. Of a named set's holders, it prefers one that has the group.
    pub(crate) fn holder(&self, vip: &Vip) -> Option<&GroupReport<'a>> {
        if vip.failover_set.is_default() {
            return self.default_holder();
        }
        self.iter()
            .filter(|it| holds_set(it.response, &vip.failover_set))
            .max_by_key(|it| (it.has_group(vip), Reverse(it.id)))
    }

    /// Returns the first node on which another program has the group's addresses.
    pub(crate) fn with_local_conflict(&self, group: &String) -> Option<&GroupReport<'a>> {
        self.iter().find(|it| it.local_conflicts.contains(group))
    }

    /// Returns the highest priority of a VRRP master outside the fleet that a node reports for the group.
    pub(crate) fn external_priority(&self, group: &str) -> Option<u32> {
        self.iter().filter_map(|it| it.response.external_priorities.get(group).copied()).max()
    }

    /// Whether a VRRP daemon on a member has the group's addresses. It may advertise on another interface than theirs.
    pub(crate) fn has_external_daemon(&self, vip: &Vip) -> bool {
        self.iter()
            .any(|it| it.response.vrrp_daemon.is_some() && it.local_conflicts.contains(&vip.name))
    }

    /// Whether a VRRP router outside the fleet is master of the group.
    pub(crate) fn is_left_to_other_router(&self, vip: &Vip) -> bool {
        self.has_external_daemon(vip) || self.external_priority(&vip.name).is_some()
    }

    /// Whether several holders of the group's failover set have the group.
    pub(in crate::fleet) fn is_contested(&self, vip: &Vip) -> bool {
        let holders = self.iter().filter(|it| holds_set(it.response, &vip.failover_set));
        holders.filter(|it| it.has_group(vip)).count() > 1
    }

    /// Returns a director that still has the group although it does not hold the group's set, and lacks a revision.
    pub(crate) fn lagging_holder(&self, state: &State, vip: &Vip) -> Option<NodeId> {
        let is_lagging_holder = |it: &&GroupReport<'_>| {
            !holds_set(it.response, &vip.failover_set)
                && it.claimed.contains(&vip.name)
                && it.response.status.as_ref().is_some_and(|it| it.revision < state.revision())
        };
        self.iter().find(is_lagging_holder).map(|it| it.id)
    }
}
