//! Finds the holder of each VIP group in the nodes' status responses.
//!
//! The groups of a named failover set are elected one by one, so faults can leave them on different directors.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;

use crate::fleet::reports::node_status::{
    NodeResponses, holds_set, reported_holder, successful_responses,
};

/// Whether the node has one of the group's addresses, or has claimed a group without addresses.
pub(crate) fn has_group(response: &SelfResponse, vip: &Vip) -> bool {
    let has_claim = response.claimed_groups.contains(&vip.name);
    vip.is_served_by(has_claim, |it| response.vips_attached.contains(&it.to_string()))
}

/// Returns the VIPs that the node has on an interface, or answers for.
pub(crate) fn served_addresses(response: &SelfResponse) -> BTreeSet<IpAddr> {
    response.vips_attached.iter().filter_map(|address| address.parse().ok()).collect()
}

/// Returns the holder of a group that is not routed. Of a named set's holders, it prefers one that has the group.
pub(crate) fn group_holder<'a>(
    vip: &Vip,
    responses: &'a NodeResponses,
) -> Option<(NodeId, &'a SelfResponse)> {
    if vip.failover_set.is_default() {
        return reported_holder(responses);
    }
    successful_responses(responses)
        .filter(|(_, response)| holds_set(response, &vip.failover_set))
        .max_by_key(|(id, response)| (has_group(response, vip), Reverse(*id)))
}

/// Returns the highest priority of a VRRP master outside the fleet that a node reports for the group.
pub(crate) fn external_priority(vip: &Vip, responses: &NodeResponses) -> Option<u32> {
    successful_responses(responses)
        .filter_map(|(_, it)| it.external_priorities.get(&vip.name).copied())
        .max()
}

/// Whether a VRRP daemon on a member has the group's addresses. It may advertise on another interface than theirs.
pub(crate) fn has_external_daemon(vip: &Vip, responses: &NodeResponses) -> bool {
    successful_responses(responses)
        .any(|(_, it)| it.vrrp_daemon.is_some() && it.local_conflicts.contains(&vip.name))
}

/// Whether a VRRP router outside the fleet is master of the group.
pub(crate) fn is_left_to_other_router(vip: &Vip, responses: &NodeResponses) -> bool {
    has_external_daemon(vip, responses) || external_priority(vip, responses).is_some()
}

/// Whether several holders of the group's failover set have the group.
pub(in crate::fleet) fn is_contested(vip: &Vip, responses: &NodeResponses) -> bool {
    successful_responses(responses)
        .filter(|(_, it)| holds_set(it, &vip.failover_set) && has_group(it, vip))
        .count()
        > 1
}

/// Returns a director that still has the group although it does not hold the group's set, and lacks a revision.
pub(crate) fn lagging_holder(
    state: &State,
    vip: &Vip,
    responses: &NodeResponses,
) -> Option<NodeId> {
    let lags = |response: &SelfResponse| {
        response.status.as_ref().is_some_and(|it| it.revision < state.revision())
    };
    successful_responses(responses)
        .find(|(_, it)| {
            !holds_set(it, &vip.failover_set) && it.claimed_groups.contains(&vip.name) && lags(it)
        })
        .map(|(id, _)| id)
}
