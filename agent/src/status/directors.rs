//! Problems with the directors' ability to serve.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::change::preview::no_standby_notes;
use lvsmesh_core::failover::director_ranking::Criterion;
use lvsmesh_core::failover::{FleetView, Loss};
use lvsmesh_core::kernel_target::set_directors;
use lvsmesh_core::model::{Member, SetName, Vip, text};
use lvsmesh_core::node_fault::{FaultId, NodeFault};
use lvsmesh_core::probes::HealthView;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Reason;
use lvsmesh_proto::internal::status::{DirectorState, Severity};
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::{Problem, Topic};
use super::summary::join_names;
use crate::fleet::reports::failure_impact::{FailureImpact, single_point_warning};
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::{NodeResponses, successful_responses};

/// Adds the problems of VIP groups that the holder cannot serve, or whose adverts do not reach a standby.
pub(super) fn add_vip_group_problems(problems: &mut Vec<Problem>, evidence: Evidence<'_>) {
    let Evidence { state, reports, facts, status, .. } = evidence;
    let groups = state.document().vips.iter().zip(&status.vips).filter(|(vip, _)| !vip.is_routed());
    for (vip, v1::VipStatus { name, holder, silent, .. }) in groups {
        let Some((holder_id, report)) = reports.holder(vip) else { continue };
        if let Some(reason) = report.unclaimable(name) {
            let effect = format!("VIP group {name} is not served by its holder {holder}");
            problems.push(Problem::of_fault(Severity::Outage, holder, reason, effect));
            continue;
        }
        let reason = facts.of_group(name);
        problems.extend(
            reason.and_then(|reason| doubtful_holder(evidence, vip, (holder, report), &reason)),
        );
        let missing_adverts = reports
            .iter()
            .filter(|(id, it)| *id != holder_id && !silent && it.groups[name].view.is_unadvertised);
        for member in missing_adverts.filter_map(|(id, _)| state.member(id)) {
            let line = format!(
                "VIP group {name}: {} receives no VRRP adverts from {holder}; one of them may be cut off from {}",
                member.name,
                vip.separate_advert_interface()
                    .map_or("the clients".to_owned(), |it| format!("the network on {it}"))
            );
            problems.push(Problem::of_node(Severity::Trouble, &member.name, line));
        }
    }
}

/// Returns the problem that `holder` may not serve the group, unless another problem covers `reason`.
fn doubtful_holder(
    evidence: Evidence<'_>,
    vip: &Vip,
    (holder, report): (&str, &MemberReport),
    reason: &Reason,
) -> Option<Problem> {
    let effect = format!("VIP group {} may be down", vip.name);
    let problem = Problem::of_node(Severity::Outage, holder, format!("{effect}: {reason}"));
    if let Reason::TrackedItemFails(_) = reason {
        let fault = report.holder_failure(&vip.failover_set)?;
        let vips = evidence.vips_of(&vip.failover_set);
        Some(problem.about(Topic::fault(holder, fault, format!("{vips} on {holder} may be down"))))
    } else if let Reason::AddressUnserved(_) = reason {
        let fault = report.groups[&vip.name].address_fault(&vip.name)?;
        let problem = Problem { quote: Some(fault.id.clone()), ..problem };
        Some(problem.about(Topic::fault(holder, &fault, effect)))
    } else {
        (*reason == Reason::AdvertsMissed).then_some(problem)
    }
}

/// Adds the problems of nodes whose failure would take VIPs down.
pub(super) fn add_single_point_problems(
    problems: &mut Vec<Problem>,
    state: &State,
    impact: &FailureImpact<'_>,
) {
    for (reason, nodes) in impact.single_points_of_failure() {
        let member = nodes.first().and_then(|name| state.member_by_name(name));
        let redundant = impact.views().filter(|view| set_directors(state, &view.set).len() > 1);
        let outages =
            redundant.filter_map(|view| Some((view.outage(member?.id, Loss::Crash)?, &view.set)));
        let outages = BTreeSet::from_iter(outages);
        let problem =
            Problem::trouble("lvsctl doctor --all", single_point_warning(&nodes, &reason));
        problems.extend(outages.is_empty().then(|| problem.clone()));
        // The line is the same for all sets, but each may have another cause.
        for (outage, set) in outages {
            let topic = Topic::SinglePoint { set: set.clone(), nodes: nodes.join(" or "), outage };
            problems.push(problem.clone().about(topic));
        }
    }
}

/// Adds the problems of directors that are ineligible, reach different real servers than the leader, or rank below
/// another director.
pub(super) fn add_director_problems(
    problems: &mut Vec<Problem>,
    state: &State,
    responses: &NodeResponses,
    impact: &FailureImpact<'_>,
) {
    let directors = successful_responses(responses)
        .filter_map(|(id, response)| Some((state.member(id)?, response)));
    let directors: Vec<_> = directors.filter(|(member, _)| member.is_director()).collect();
    for (member, response) in &directors {
        add_ineligibility_problems(problems, state, member, response);
    }
    for (member, response) in &directors {
        // A director need not reach the pools of a set that it may not hold.
        let sets =
            response.sets.iter().filter(|(_, set)| set.state.real_servers.describe().is_some());
        let may_hold = sets.map(|(set, _)| state.document().may_hold(set, member)).max();
        let results = response.health.as_ref().filter(|_| may_hold != Some(false));
        if let Some(difference) = results.and_then(HealthView::describe) {
            let line = format!("director {} {difference}", member.name);
            problems.push(Problem::of_node(Severity::Trouble, &member.name, line));
        }
    }
    for view in
        impact.views().filter(|it| !it.groups.is_empty() || !state.document().has_named_sets())
    {
        add_ranking_notes(problems, state, view);
    }
    for (_, note) in no_standby_notes(state) {
        problems.push(Problem::note("lvsctl vip status", note.what).about(Topic::Advice));
    }
}

/// Adds a problem for each drained director: a note, unless it still holds VIPs.
pub(super) fn add_drains(problems: &mut Vec<Problem>, state: &State, nodes: &[v1::NodeStatus]) {
    // Without the option, the name could match a real server.
    let option = if state.document().pools.is_empty() { "" } else { "--director " };
    for node in nodes {
        let name = &node.name;
        let Some(drain) = state.routes().drains.get(name) else { continue };
        let holds = node.director_state() == Some(DirectorState::Holder);
        let severity = if holds { Severity::Trouble } else { Severity::Note };
        let command = format!("lvsctl undrain {option}{name}");
        let line = format!("since {}, director {name} is {drain}", text::time(drain.unix_ms));
        problems.push(Problem::new(severity, command, line).about(Topic::Drained(name.clone())));
    }
}

/// Adds one problem for each reason why a director cannot hold failover sets that the document allows it.
fn add_ineligibility_problems(
    problems: &mut Vec<Problem>,
    state: &State,
    member: &Member,
    response: &MemberReport,
) {
    let (document, default) = (state.document(), SetName::DEFAULT);
    let sets = if document.vips.is_empty() { [&default].into() } else { document.failover_sets() };
    let mut by_fault = BTreeMap::<FaultId, (NodeFault, Vec<String>)>::new();
    for set in sets.into_iter().filter(|set| document.may_hold(set, member)) {
        if let Some(fault) = response.ineligibility(set) {
            let (_, sets) = by_fault.entry(fault.id.clone()).or_insert((fault, Vec::new()));
            sets.push(set.to_string());
        }
    }
    for (fault, sets) in BTreeSet::from_iter(by_fault.into_values()) {
        let object = match sets.len() {
            _ if !document.has_named_sets() => "VIPs".to_owned(),
            1 => format!("failover set {}", sets[0]),
            _ => format!("failover sets {}", join_names(&sets)),
        };
        let effect = format!("director {} cannot hold {object}", member.name);
        problems.push(Problem::of_fault(Severity::Trouble, &member.name, &fault, effect));
    }
}

fn add_ranking_notes(problems: &mut Vec<Problem>, state: &State, view: &FleetView) {
    let in_set = if state.document().has_named_sets() {
        format!(" in failover set {}", view.set)
    } else {
        String::new()
    };
    let ranked = view.ranked().into_iter();
    let ranked: Vec<_> = ranked.filter_map(|(id, node)| Some((state.member(id)?, node))).collect();
    let Some(((best, best_view), others)) = ranked.split_first() else { return };
    for (member, node) in others {
        // Real server and log faults are problems of their own.
        let deficit = view.deficit(node, best_view);
        if let Some(deficit) = deficit.filter(|it| it.criterion < Criterion::RealServers) {
            let effect = format!("director {} ranks below {}{in_set}", member.name, best.name);
            let line = format!("{effect}: {}", deficit.reason);
            let topic = match deficit.criterion == Criterion::Drained {
                true => Topic::DrainEffect { node: member.name.clone(), effect },
                false => Topic::fault(&member.name, &deficit.reason, effect),
            };
            problems.push(Problem::note("lvsctl vip status", line).about(topic));
        }
    }
}
