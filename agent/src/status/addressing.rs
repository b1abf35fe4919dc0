//! The directors' subnets, and problems with addresses that do not fit the members' machines.

use std::collections::BTreeSet;

use lvsmesh_core::doctor::{UnmanagedServers, lost_address_findings, missing_addresses};
use lvsmesh_core::model::{AllowedDirectors, Member, NodeId};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::{Problem, Topic};
use crate::fleet::reports::member_interfaces::{MemberInterfaces, Misplacement};
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::successful_responses;

pub(super) fn director_subnets(members: &MemberInterfaces<'_>) -> Vec<v1::DirectorSubnet> {
    let mut found = BTreeSet::new();
    for (member, interfaces) in members.iter().filter(|(it, _)| it.is_director()) {
        for interface in interfaces {
            let Some(name) = interface.names.first() else { continue };
            found.extend(interface.subnets().map(|subnet| (&member.name, name, subnet)));
        }
    }
    let subnets = found.into_iter().map(|(director, interface, subnet)| v1::DirectorSubnet {
        director: director.clone(),
        interface: interface.clone(),
        subnet: subnet.to_string(),
    });
    subnets.collect()
}

/// Adds the problems of VIPs on the wrong interface, and real servers at a member's unregistered address.
pub(super) fn add_document_problems(
    problems: &mut Vec<Problem>,
    state: &State,
    members: &MemberInterfaces<'_>,
) {
    let document = state.document();
    let allowed = AllowedDirectors::new(document);
    for Misplacement { line, command } in
        document.held().flat_map(|it| members.misplacements(&allowed, it))
    {
        problems.push(Problem::trouble(command, line));
    }
    for (name, finding) in members.unregistered_servers(&UnmanagedServers::new(state, document)) {
        problems.push(Problem::trouble(format!("lvsctl doctor {name}"), finding.what));
    }
}

/// Adds a problem for each member whose machine lacks a registered address. The address may be translated, so that is
/// only a note unless other nodes confirm that they do not reach this one.
pub(super) fn add_lost_address_problems(
    problems: &mut Vec<Problem>,
    evidence: Evidence<'_>,
    members: &MemberInterfaces<'_>,
) {
    let Evidence { raft, responses, status, .. } = evidence;
    let misses_this_node = |(id, other): (NodeId, &MemberReport)| {
        let is_uncalled = other.links.as_ref().is_some_and(|it| it.uncalled.contains(&raft.id.0));
        is_uncalled || other.raft_leader == id.0
    };
    let is_cut_off = raft.leader.is_none() && successful_responses(responses).any(misses_this_node);
    for (Member { id, name, roles, addresses, grpc, .. }, interfaces) in members.iter() {
        let missing = missing_addresses(addresses, interfaces);
        let Some(address) = missing.first() else { continue };
        let line =
            format!("{name} is registered with address {address}, which its machine does not have");
        if *id != raft.id || !is_cut_off || !missing.contains(&grpc.ip()) {
            problems.push(Problem::of_node(Severity::Note, name, line));
            continue;
        }
        let severity = if status.quorum { Severity::Trouble } else { Severity::Outage };
        let findings = lost_address_findings(name, roles, addresses, interfaces);
        let next_step = findings.into_iter().next().map_or_default(|it| it.remedy);
        let topic = Topic::LostAddress { node: name.clone(), next_step };
        let line = line + ", so no other node reaches it";
        problems.push(Problem::new(severity, "lvsctl doctor --local", line).about(topic));
    }
}
