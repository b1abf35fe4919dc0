//! What `status` says about the directors' ability to serve.

use lvsmesh_core::director_ranking::{Criterion, Fitness};
use lvsmesh_core::failover::FleetView;
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::service_health::{Facts, Reason};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use super::warnings::{Warnings, Weight};
use crate::fleet::node_status::{Answers, heard, holder};

/// VIP groups that the holder cannot serve, or whose adverts do not reach a standby.
pub(super) fn of_groups(
    lines: &mut Warnings,
    state: &State,
    answers: &Answers,
    facts: &Facts,
    vips: &[v1::VipStatus],
) {
    let Some((id, answer)) = holder(answers) else { return };
    let unclaimable = Fitness::from(answer).unclaimable;
    for v1::VipStatus { name, holder, silent, .. } in vips {
        if let Some(reason) = unclaimable.get(name) {
            lines.follow(Weight::Outage, format!("lvsctl doctor {holder}"));
            lines.push(format!("VIP group {name} is not served by its holder {holder}: {reason}"));
            continue;
        }
        let has_no_other_line = |reason: &Reason| {
            matches!(
                reason,
                Reason::TrackedItemFails(_) | Reason::AddressUnserved(_) | Reason::AdvertsMissed
            )
        };
        if let Some(reason) = facts.of_group(name).filter(has_no_other_line) {
            lines.follow(Weight::Outage, format!("lvsctl doctor {holder}"));
            lines.push(format!("VIP group {name} may be down: {reason}"));
        }
        let deaf = heard(answers)
            .filter(|(other, said)| *other != id && !silent && said.unadvertised.contains(name));
        for member in deaf.filter_map(|(other, _)| state.member(other)) {
            lines.follow(Weight::Trouble, format!("lvsctl doctor {}", member.name));
            lines.push(format!("VIP group {name}: {} receives no VRRP adverts from {holder}; one of them may be cut off from the clients", member.name));
        }
    }
}

/// Directors that cannot hold, that reach other real servers than the leader, or that rank below another.
pub(super) fn of_directors(
    lines: &mut Warnings,
    state: &State,
    answers: &Answers,
    view: &FleetView,
) {
    let directors = heard(answers).filter_map(|(id, answer)| Some((state.member(id)?, answer)));
    let directors: Vec<_> = directors.filter(|(member, _)| member.is_director()).collect();
    for (member, answer) in
        directors.iter().filter(|(_, answer)| !answer.eligible && !state.document().is_all_routed())
    {
        lines.follow(Weight::Trouble, format!("lvsctl doctor {}", member.name));
        lines.push(format!(
            "director {} cannot hold VIPs: {}",
            member.name, answer.ineligible_reason
        ));
    }
    for (member, answer) in &directors {
        if let Some(told) =
            answer.opinion.clone().and_then(|opinion| HealthView::from(opinion).told())
        {
            lines.follow(Weight::Trouble, format!("lvsctl doctor {}", member.name));
            lines.push(format!("director {} {told}", member.name));
        }
    }
    let ranked = view
        .ranked()
        .into_iter()
        .filter_map(|(id, node)| Some((state.member(id)?, node)))
        .collect::<Vec<_>>();
    let Some(((best, its), others)) = ranked.split_first() else { return };
    for (member, node) in others {
        // Real servers and the log have their own lines above.
        let deficit = view.deficit(node, its);
        if let Some(deficit) = deficit.filter(|it| it.criterion < Criterion::RealServers) {
            lines.follow(Weight::Note, "lvsctl vip status");
            lines.push(format!(
                "director {} ranks below {}: {}",
                member.name, best.name, deficit.reason
            ));
        }
    }
}
