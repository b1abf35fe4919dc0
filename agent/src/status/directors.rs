//! Status warnings about the directors' ability to serve.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::change_preview::no_standby_notes;
use lvsmesh_core::director_ranking::Criterion;
use lvsmesh_core::failover::{FleetView, Loss};
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::kernel_planner::set_directors;
use lvsmesh_core::model::{Member, SetName, text};
use lvsmesh_core::service_health::{Facts, Reason};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::status::{DirectorState, Severity};
use lvsmesh_proto::internal::v1::{Opinion, SelfResponse};
use lvsmesh_proto::v1;

use super::summary::{join_names, vips_of};
use super::warnings::{Assessment, Topic, Warnings};
use crate::fleet::reports::failure_impact::{FailureImpact, single_point_warning};
use crate::fleet::reports::node_status::{NodeResponses, set_ineligibility, successful_responses};
use crate::fleet::sets::set_holders::group_holder;

/// Adds warnings about VIP groups that the holder cannot serve, or whose adverts do not reach a standby.
pub(super) fn add_vip_group_warnings(
    warnings: &mut Warnings,
    state: &State,
    responses: &NodeResponses,
    facts: &Facts,
    vips: &[v1::VipStatus],
) {
    let groups = state.document().vips.iter().zip(vips).filter(|(vip, _)| !vip.is_routed());
    for (vip, v1::VipStatus { name, holder, silent, .. }) in groups {
        let Some((id, response)) = group_holder(vip, responses) else { continue };
        if let Some(reason) = response.fitness.as_ref().and_then(|it| it.unclaimable.get(name)) {
            let assessment = Assessment::outage(format!("lvsctl doctor {holder}"));
            let effect = format!("VIP group {name} is not served by its holder {holder}");
            let line = format!("{effect}: {reason}");
            warnings.push_about(&assessment, Topic::fault(holder, reason, effect), line);
            continue;
        }
        let has_no_other_warning = |reason: &Reason| {
            matches!(
                reason,
                Reason::TrackedItemFails(_) | Reason::AddressUnserved(_) | Reason::AdvertsMissed
            )
        };
        if let Some(reason) = facts.of_group(name).filter(has_no_other_warning) {
            let assessment = Assessment::outage(format!("lvsctl doctor {holder}"));
            let topic = if let Reason::TrackedItemFails(fault) = &reason {
                Topic::fault(
                    holder,
                    fault,
                    format!(
                        "{} on {holder} may be down",
                        vips_of(state.document(), &vip.failover_set)
                    ),
                )
            } else if let Reason::AddressUnserved(fault) = &reason {
                Topic::fault(holder, fault, format!("VIP group {name} may be down"))
            } else {
                Topic::Node(holder.clone())
            };
            let line = format!("VIP group {name} may be down: {reason}");
            warnings.push_about(&assessment, topic, line);
        }
        let missing_adverts = successful_responses(responses).filter(|(other, status)| {
            *other != id && !silent && status.unadvertised.contains(name)
        });
        for member in missing_adverts.filter_map(|(other, _)| state.member(other)) {
            let assessment = Assessment::trouble(format!("lvsctl doctor {}", member.name));
            let line = format!(
                "VIP group {name}: {} receives no VRRP adverts from {holder}; one of them may be cut off from {}",
                member.name,
                vip.separate_advert_interface()
                    .map_or("the clients".to_owned(), |it| format!("the network on {it}"))
            );
            warnings.push_about(&assessment, Topic::Node(member.name.clone()), line);
        }
    }
}

/// Adds warnings about nodes whose failure would take VIPs down.
pub(super) fn add_single_point_warnings(
    warnings: &mut Warnings,
    state: &State,
    impact: &FailureImpact<'_>,
) {
    let assessment = Assessment::trouble("lvsctl doctor --all");
    for (reason, nodes) in impact.single_points_of_failure() {
        let member = nodes.first().and_then(|name| state.member_by_name(name));
        let redundant = impact.views().filter(|view| set_directors(state, &view.set).len() > 1);
        let outages =
            redundant.filter_map(|view| Some((view.outage(member?.id, Loss::Crash)?, &view.set)));
        let mut topics = BTreeSet::from_iter(outages).into_iter().map(|(outage, set)| {
            Topic::SinglePoint { set: set.clone(), nodes: nodes.join(" or "), outage }
        });
        let line = single_point_warning(&nodes, &reason);
        warnings.push_about(&assessment, topics.next().unwrap_or(Topic::Other), line.clone());
        topics.for_each(|topic| warnings.push_cause_only(&assessment, topic, line.clone()));
    }
}

/// Adds warnings about directors that are ineligible, reach different real servers than the leader, or rank below
/// another director.
pub(super) fn add_director_warnings(
    warnings: &mut Warnings,
    state: &State,
    responses: &NodeResponses,
    impact: &FailureImpact<'_>,
) {
    let directors = successful_responses(responses)
        .filter_map(|(id, response)| Some((state.member(id)?, response)));
    let directors: Vec<_> = directors.filter(|(member, _)| member.is_director()).collect();
    for (member, response) in &directors {
        add_ineligibility_warnings(warnings, state, member, response);
    }
    for (member, response) in &directors {
        // A director need not reach the pools of a set that it may not hold.
        let differs = |view: &Opinion| HealthView::from(view.clone()).describe().is_some();
        let sets = response.set_opinions.iter().filter(|(_, view)| differs(view));
        let may_hold =
            sets.map(|(set, _)| state.document().may_hold(&SetName::new(set), member)).max();
        if let Some(difference) = response
            .opinion
            .clone()
            .filter(|_| may_hold != Some(false))
            .and_then(|health_view| HealthView::from(health_view).describe())
        {
            let assessment = Assessment::trouble(format!("lvsctl doctor {}", member.name));
            let line = format!("director {} {difference}", member.name);
            warnings.push_about(&assessment, Topic::Node(member.name.clone()), line);
        }
    }
    for view in
        impact.views().filter(|it| !it.groups.is_empty() || !state.document().has_named_sets())
    {
        add_ranking_notes(warnings, state, view);
    }
    let assessment = Assessment::note("lvsctl vip status");
    for (_, note) in no_standby_notes(state) {
        warnings.push_cause_only(&assessment, Topic::Other, note.what);
    }
}

/// Adds a cause for each drained director: a note, unless it still holds VIPs.
pub(super) fn add_drain_causes(warnings: &mut Warnings, state: &State, nodes: &[v1::NodeStatus]) {
    // Without the option, the name could match a real server.
    let option = if state.document().pools.is_empty() { "" } else { "--director " };
    for node in nodes {
        let name = &node.name;
        let Some(drain) = state.routes().drains.get(name) else { continue };
        let holds = node.director_state() == Some(DirectorState::Holder);
        let severity = if holds { Severity::Trouble } else { Severity::Note };
        let assessment = Assessment::new(severity, format!("lvsctl undrain {option}{name}"));
        let line = format!("since {}, director {name} is {drain}", text::time(drain.unix_ms));
        warnings.push_cause_only(&assessment, Topic::Drained(name.clone()), line);
    }
}

/// Adds one warning for each reason why a director cannot hold failover sets that the document allows it.
fn add_ineligibility_warnings(
    warnings: &mut Warnings,
    state: &State,
    member: &Member,
    response: &SelfResponse,
) {
    let (document, default) = (state.document(), SetName::DEFAULT);
    let sets = if document.vips.is_empty() { [&default].into() } else { document.failover_sets() };
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for set in sets.into_iter().filter(|set| document.may_hold(set, member)) {
        if let Some(reason) = set_ineligibility(response, set) {
            by_reason.entry(reason).or_default().push(set.to_string());
        }
    }
    for (reason, sets) in by_reason {
        let object = match sets.len() {
            _ if !document.has_named_sets() => "VIPs".to_owned(),
            1 => format!("failover set {}", sets[0]),
            _ => format!("failover sets {}", join_names(&sets)),
        };
        let assessment = Assessment::trouble(format!("lvsctl doctor {}", member.name));
        let effect = format!("director {} cannot hold {object}", member.name);
        let line = format!("{effect}: {reason}");
        warnings.push_about(&assessment, Topic::fault(&member.name, reason, effect), line);
    }
}

fn add_ranking_notes(warnings: &mut Warnings, state: &State, view: &FleetView) {
    let in_set = if state.document().has_named_sets() {
        format!(" in failover set {}", view.set)
    } else {
        String::new()
    };
    let ranked = view
        .ranked()
        .into_iter()
        .filter_map(|(id, node)| Some((state.member(id)?, node)))
        .collect::<Vec<_>>();
    let Some(((best, best_view), others)) = ranked.split_first() else { return };
    for (member, node) in others {
        // Real server and log faults have their own warnings.
        let deficit = view.deficit(node, best_view);
        if let Some(deficit) = deficit.filter(|it| it.criterion < Criterion::RealServers) {
            let assessment = Assessment::note("lvsctl vip status");
            let effect = format!("director {} ranks below {}{in_set}", member.name, best.name);
            let line = format!("{effect}: {}", deficit.reason);
            let topic = match deficit.criterion == Criterion::Drained {
                true => Topic::DrainEffect { node: member.name.clone(), effect },
                false => Topic::fault(&member.name, &deficit.reason, effect),
            };
            warnings.push_about(&assessment, topic, line);
        }
    }
}
