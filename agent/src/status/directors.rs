//! Status warnings about the directors' ability to serve.

use lvsmesh_core::director_ranking::{Criterion, Fitness};
use lvsmesh_core::failover::{FleetView, Loss};
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::service_health::{Facts, Reason};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

use super::warnings::{Topic, Warnings};
use crate::fleet::failure_impact::{FailureImpact, single_point_warning};
use crate::fleet::node_status::{NodeResponses, reported_holder, successful_responses};

/// Adds warnings about VIP groups that the holder cannot serve, or whose adverts do not reach a standby.
pub(super) fn add_vip_group_warnings(
    warnings: &mut Warnings,
    state: &State,
    responses: &NodeResponses,
    facts: &Facts,
    vips: &[v1::VipStatus],
) {
    let Some((id, response)) = reported_holder(responses) else { return };
    let unclaimable = Fitness::from(response).unclaimable;
    for v1::VipStatus { name, holder, silent, .. } in vips {
        if let Some(reason) = unclaimable.get(name) {
            warnings.set_context(Severity::Outage, format!("lvsctl doctor {holder}"));
            let effect = format!("VIP group {name} is not served by its holder {holder}");
            let line = format!("{effect}: {reason}");
            warnings.push_about(Topic::fault(holder, reason, effect), line);
            continue;
        }
        let has_no_other_warning = |reason: &Reason| {
            matches!(
                reason,
                Reason::TrackedItemFails(_) | Reason::AddressUnserved(_) | Reason::AdvertsMissed
            )
        };
        if let Some(reason) = facts.of_group(name).filter(has_no_other_warning) {
            warnings.set_context(Severity::Outage, format!("lvsctl doctor {holder}"));
            let topic = if let Reason::TrackedItemFails(fault) = &reason {
                Topic::fault(holder, fault, format!("the VIPs on {holder} may be down"))
            } else if let Reason::AddressUnserved(fault) = &reason {
                Topic::fault(holder, fault, format!("VIP group {name} may be down"))
            } else {
                Topic::Node(holder.clone())
            };
            warnings.push_about(topic, format!("VIP group {name} may be down: {reason}"));
        }
        let missing_adverts = successful_responses(responses).filter(|(other, status)| {
            *other != id && !silent && status.unadvertised.contains(name)
        });
        for member in missing_adverts.filter_map(|(other, _)| state.member(other)) {
            warnings.set_context(Severity::Trouble, format!("lvsctl doctor {}", member.name));
            let line = format!(
                "VIP group {name}: {} receives no VRRP adverts from {holder}; one of them may be cut off from the \
                 clients",
                member.name
            );
            warnings.push_about(Topic::Node(member.name.clone()), line);
        }
    }
}

/// Adds warnings about nodes whose failure would take VIPs down.
pub(super) fn add_single_point_warnings(
    warnings: &mut Warnings,
    state: &State,
    impact: &FailureImpact<'_>,
) {
    for (reason, nodes) in impact.single_points_of_failure() {
        let member = nodes.first().and_then(|name| state.member_by_name(name));
        let outage = member.and_then(|member| impact.fleet_view.outage(member.id, Loss::Crash));
        let topic = outage.map_or(Topic::Other, |outage| Topic::SinglePoint {
            nodes: nodes.join(" or "),
            outage,
        });
        warnings.push_about(topic, single_point_warning(&nodes, &reason));
    }
}

/// Adds warnings about directors that are ineligible, reach different real servers than the leader, or rank below
/// another director.
pub(super) fn add_director_warnings(
    warnings: &mut Warnings,
    state: &State,
    responses: &NodeResponses,
    view: &FleetView,
) {
    let directors = successful_responses(responses)
        .filter_map(|(id, response)| Some((state.member(id)?, response)));
    let directors: Vec<_> = directors.filter(|(member, _)| member.is_director()).collect();
    for (member, response) in directors
        .iter()
        .filter(|(_, response)| !response.eligible && !state.document().is_all_routed())
    {
        warnings.set_context(Severity::Trouble, format!("lvsctl doctor {}", member.name));
        let effect = format!("director {} cannot hold VIPs", member.name);
        let line = format!("{effect}: {}", response.ineligible_reason);
        warnings.push_about(Topic::fault(&member.name, &response.ineligible_reason, effect), line);
    }
    for (member, response) in &directors {
        if let Some(difference) = response
            .opinion
            .clone()
            .and_then(|health_view| HealthView::from(health_view).describe())
        {
            warnings.set_context(Severity::Trouble, format!("lvsctl doctor {}", member.name));
            let line = format!("director {} {difference}", member.name);
            warnings.push_about(Topic::Node(member.name.clone()), line);
        }
    }
    let ranked = view
        .ranked()
        .into_iter()
        .filter_map(|(id, node)| Some((state.member(id)?, node)))
        .collect::<Vec<_>>();
    let Some(((best, best_view), others)) = ranked.split_first() else { return };
    for (member, node) in others {
        // Real server and log faults have their own warnings above.
        let deficit = view.deficit(node, best_view);
        if let Some(deficit) = deficit.filter(|it| it.criterion < Criterion::RealServers) {
            warnings.set_context(Severity::Note, "lvsctl vip status");
            let effect = format!("director {} ranks below {}", member.name, best.name);
            let line = format!("{effect}: {}", deficit.reason);
            warnings.push_about(Topic::fault(&member.name, &deficit.reason, effect), line);
        }
    }
}
