//! Reconstructs the fleet status at a past time from the recorded history.

use std::net::SocketAddr;

use lvsmesh_core::health::service_health::Facts;
use lvsmesh_core::kernel_target;
use lvsmesh_core::state::{HistoricalState, State};
use lvsmesh_proto::internal::status::{DirectorState, Severity};
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::{self, Problem};
use super::routed_vips;
use super::services::{add_service_problems, service_status};
use super::summary::{summarize, vips_of};
use crate::fleet::reports::node_status::{NodeResponses, base_node_status};
use crate::raft::RaftStatus;

/// Builds the status for `past`. The node list comes from the current `state`, not from the history.
pub(crate) fn past_status(
    state: &State,
    past: &HistoricalState,
    answered_by: &str,
) -> v1::StatusResponse {
    let views = kernel_target::explain(&past.state);
    let members = past.with_members(state);
    let document = past.state.document();
    let facts = Facts {
        routed: Facts::recorded(&members).routed,
        ..Facts::with_held_sets(document, |set| past.holder_of(set).is_some())
    };
    let vips = document.vips.iter().map(|vip| {
        if vip.is_routed() {
            routed_vips::recorded_group_status(&members, vip)
        } else {
            v1::VipStatus {
                name: vip.name.clone(),
                addresses: vip.addresses.iter().map(ToString::to_string).collect(),
                holder: past.holder_of(&vip.failover_set).unwrap_or_default().to_owned(),
                failover_set: vip.failover_set.as_str().to_owned(),
                ..v1::VipStatus::default()
            }
        }
    });
    let sets = document.failover_sets();
    let nodes = state.members().map(|member| {
        let reachable = !past.silent.contains(&member.name);
        // The history does not record whether a standby was ready.
        let known_state = sets
            .iter()
            .any(|set| past.holder_of(set) == Some(member.name.as_str()))
            .then_some(DirectorState::Holder)
            .or((!reachable).then_some(DirectorState::Unreachable))
            .filter(|_| !sets.is_empty() && member.is_director());
        v1::NodeStatus {
            reachable,
            state: known_state.map_or("", DirectorState::name).to_owned(),
            ..base_node_status(member.id, &member.name, Some(member), &RaftStatus::default())
        }
    });
    let mut status = v1::StatusResponse {
        fleet: state.fleet().to_owned(),
        revision: past.state.revision(),
        answered_by: answered_by.to_owned(),
        vips: vips.collect(),
        nodes: nodes.collect(),
        services: views.iter().map(|view| service_status(view, &facts)).collect(),
        ..v1::StatusResponse::default()
    };
    let owning_member = |address: &str| {
        let socket_address: SocketAddr = address.parse().ok()?;
        state.members().find(|member| member.addresses.contains(&socket_address.ip()))
    };
    for real_server in status.services.iter_mut().flat_map(|service| &mut service.real_servers) {
        let owning_member = owning_member(&real_server.address);
        real_server.node = owning_member.map(|member| member.name.clone()).unwrap_or_default();
    }

    let unheld = sets.iter().filter(|set| past.holder_of(set).is_none());
    let lines = unheld.map(|set| format!("no node held {}", vips_of(document, set)));
    let mut problems = Vec::from_iter(lines.map(|line| Problem::new(Severity::Outage, "", line)));
    let lines = past.silent.iter().map(|name| format!("node {name} was unreachable"));
    problems.extend(lines.map(|line| Problem::trouble("", line)));
    add_service_problems(&mut problems, &views, &facts);
    let merged = problems::merge_real_servers(&problems);
    let evidence = Evidence {
        state: &past.state,
        raft: &RaftStatus::default(),
        responses: &NodeResponses::new(),
        facts: &facts,
        status: &status,
        has_broken_link: false,
    };
    let mut causes = evidence.causes(&merged);
    (status.warnings, status.concerns) = (problems::lines(&problems), problems::concerns(&merged));
    // Omit the suggested commands, because they show the current state.
    status.concerns.iter_mut().for_each(|concern| concern.command.clear());
    causes.iter_mut().for_each(|cause| cause.command.clear());
    status.summary = Some(summarize(&status, past.state.document(), &facts, causes));
    status
}
