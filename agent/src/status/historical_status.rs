//! The status of a moment that is over, as far as the fleet remembers it.

use std::net::SocketAddr;

use lvsmesh_core::kernel_planner;
use lvsmesh_core::service_health::Facts;
use lvsmesh_core::state::{HistoricalState, State};
use lvsmesh_proto::v1;

use super::warnings::{Warnings, Weight};
use super::{of_services, routed_vips, service};
use crate::fleet::node_status::node_status;
use crate::raft::RaftStatus;

/// `state` is the present one: nodes are those that are members now.
pub(crate) fn past_status(
    state: &State,
    past: &HistoricalState,
    answered_by: &str,
) -> v1::StatusResponse {
    let views = kernel_planner::explain(&past.state);
    let holder = past.holder.clone().unwrap_or_default();
    let members = past.with_members(state);
    let facts =
        Facts { routed: Facts::recorded(&members).routed, ..Facts::held(!holder.is_empty()) };
    let document = past.state.document();
    let vips = document.vips.iter().map(|vip| {
        if vip.is_routed() {
            routed_vips::recorded(&members, vip)
        } else {
            v1::VipStatus {
                name: vip.name.clone(),
                addresses: vip.addresses.iter().map(ToString::to_string).collect(),
                holder: holder.clone(),
                ..v1::VipStatus::default()
            }
        }
    });
    let nodes = state.members().map(|member| v1::NodeStatus {
        reachable: !past.silent.contains(&member.name),
        ..node_status(member.id, &member.name, Some(member), &RaftStatus::default())
    });
    let mut status = v1::StatusResponse {
        fleet: state.fleet().to_owned(),
        revision: past.state.revision(),
        answered_by: answered_by.to_owned(),
        vips: vips.collect(),
        nodes: nodes.collect(),
        services: views.iter().map(|view| service(view, &facts)).collect(),
        ..v1::StatusResponse::default()
    };
    let owner = |address: &str| {
        let at: SocketAddr = address.parse().ok()?;
        state.members().find(|member| member.addresses.contains(&at.ip()))
    };
    for real_server in status.services.iter_mut().flat_map(|service| &mut service.real_servers) {
        let owner = owner(&real_server.address);
        real_server.node = owner.map(|member| member.name.clone()).unwrap_or_default();
    }

    let mut lines = Warnings::default();
    lines.follow(Weight::Outage, "");
    if holder.is_empty() && document.held().next().is_some() {
        lines.push("no node held the VIPs".to_owned());
    }
    lines.follow(Weight::Trouble, "");
    lines.extend(past.silent.iter().map(|name| format!("node {name} was unreachable")));
    of_services(&mut lines, &views, &facts);
    (status.warnings, status.concerns) = lines.finish();
    // Commands tell of the present.
    status.concerns.iter_mut().for_each(|concern| concern.command.clear());
    status
}
