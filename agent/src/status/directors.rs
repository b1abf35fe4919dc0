//! Status warnings about the directors' ability to serve.

use lvsmesh_core::director_ranking::{Criterion, Fitness};
use lvsmesh_core::failover::FleetView;
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::service_health::{Facts, Reason};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

use super::warnings::Warnings;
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
            warnings
                .push(format!("VIP group {name} is not served by its holder {holder}: {reason}"));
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
            warnings.push(format!("VIP group {name} may be down: {reason}"));
        }
        let missing_adverts = successful_responses(responses).filter(|(other, status)| {
            *other != id && !silent && status.unadvertised.contains(name)
        });
        for member in missing_adverts.filter_map(|(other, _)| state.member(other)) {
            warnings.set_context(Severity::Trouble, format!("lvsctl doctor {}", member.name));
            warnings.push(format!("VIP group {name}: {} receives no VRRP adverts from {holder}; one of them may be cut off from the clients", member.name));
        }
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
        warnings.push(format!(
            "director {} cannot hold VIPs: {}",
            member.name, response.ineligible_reason
        ));
    }
    for (member, response) in &directors {
        if let Some(difference) = response
            .opinion
            .clone()
            .and_then(|health_view| HealthView::from(health_view).describe())
        {
            warnings.set_context(Severity::Trouble, format!("lvsctl doctor {}", member.name));
            warnings.push(format!("director {} {difference}", member.name));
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
            warnings.push(format!(
                "director {} ranks below {}: {}",
                member.name, best.name, deficit.reason
            ));
        }
    }
}
