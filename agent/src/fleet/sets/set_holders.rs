//! Finds the holder of each VIP group in the members' reports.
//!
//! The groups of a named failover set are elected one by one, so faults can leave them on different directors.

use std::cmp::Reverse;

use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::state::State;

use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::{NodeResponses, reported_holder, successful_responses};

/// A node that has responded, and its report.
pub(crate) type Responder<'a> = (NodeId, &'a MemberReport);

/// Answers questions about a VIP group from the reports of all nodes that have responded.
#[derive(Debug)]
pub(crate) struct GroupReports<'a> {
    pub(crate) responses: &'a NodeResponses,
    /// Only the nodes that report a group or hold a set. Most real servers do neither.
    involved: Vec<Responder<'a>>,
    default_holder: Option<Responder<'a>>,
}

impl<'a> GroupReports<'a> {
    pub(crate) fn new(responses: &'a NodeResponses) -> Self {
        let is_involved = |(_, report): &Responder<'_>| {
            report.groups.iter().next().is_some()
                || !report.served.is_empty()
                || report.holds_any_set()
                || report.hears_member
        };
        let involved = successful_responses(responses).filter(is_involved).collect();
        Self { responses, involved, default_holder: reported_holder(responses) }
    }

    /// Iterates over the nodes that say anything about VIP groups.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Responder<'a>> {
        self.involved.iter().copied()
    }

    pub(crate) fn of_node(&self, id: NodeId) -> Option<&'a MemberReport> {
        self.responses.get(&id)?.as_ref().ok()
    }

    pub(crate) const fn default_holder(&self) -> Option<Responder<'a>> {
        self.default_holder
    }

    /// Returns the holder of a group that is not routed. Of a named set's holders, it prefers one that has the group.
    pub(crate) fn holder(&self, vip: &Vip) -> Option<Responder<'a>> {
        if vip.failover_set.is_default() {
            return self.default_holder;
        }
        self.set_holders(vip).max_by_key(|(id, report)| (report.has_group(vip), Reverse(*id)))
    }

    fn set_holders(&self, vip: &Vip) -> impl Iterator<Item = Responder<'a>> {
        self.iter().filter(|(_, report)| report.holds(&vip.failover_set))
    }

    /// Returns the first node on which another program has the group's addresses.
    pub(crate) fn with_local_conflict(&self, group: &str) -> Option<Responder<'a>> {
        self.iter().find(|(_, report)| report.groups[group].has_local_conflict)
    }

    /// Returns the highest priority of a VRRP master outside the fleet that a node reports for the group.
    pub(crate) fn external_priority(&self, group: &str) -> Option<u32> {
        self.iter().filter_map(|(_, report)| report.groups[group].external_priority).max()
    }

    /// Whether a VRRP daemon on a member has the group's addresses. It may advertise on another interface than theirs.
    pub(crate) fn has_external_daemon(&self, vip: &Vip) -> bool {
        self.iter()
            .any(|(_, it)| it.vrrp_daemon.is_some() && it.groups[&vip.name].has_local_conflict)
    }

    /// Whether a VRRP router outside the fleet is master of the group.
    pub(crate) fn is_left_to_other_router(&self, vip: &Vip) -> bool {
        self.has_external_daemon(vip) || self.external_priority(&vip.name).is_some()
    }

    /// Whether several holders of the group's failover set have the group.
    pub(in crate::fleet) fn is_contested(&self, vip: &Vip) -> bool {
        self.set_holders(vip).filter(|(_, report)| report.has_group(vip)).count() > 1
    }

    /// Returns a director that still has the group although it does not hold the group's set, and lacks a revision.
    pub(crate) fn lagging_holder(&self, state: &State, vip: &Vip) -> Option<NodeId> {
        let is_lagging_holder = |(_, report): &Responder<'_>| {
            !report.holds(&vip.failover_set)
                && report.groups[&vip.name].is_claimed
                && report.status.revision < state.revision()
        };
        self.iter().find(is_lagging_holder).map(|(id, _)| id)
    }
}
