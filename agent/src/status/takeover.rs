//! Finds what rules out taking a VIP group from another VRRP router. What only may prevent it is no obstacle, because
//! `lvsctl vip take` then tries.

use lvsmesh_core::model::{AllowedDirectors, Member, Vip};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use crate::fleet::reports::node_status::set_ineligibility;
use crate::fleet::sets::set_holders::{GroupReport, GroupReports};

const NO_DIRECTOR_FIX: &str = "leave keepalived running, and repair a director; `lvs-agent check-config` lists \
    refused scripts. If only keepalived's own address is in the way, stop keepalived instead (docs/migrate.md)";
const ADVERTS_FIX: &str = "make the group's `vrrp` settings match the master's, or stop keepalived instead (docs/migrate.md)";

/// `allowed` is for the declared document.
pub(super) fn takeover_obstacle(
    state: &State,
    vip: &Vip,
    reports: &GroupReports<'_>,
    allowed: &AllowedDirectors<'_>,
) -> Option<v1::Reason> {
    let reason = |kind: &str, fix: &str, message: Option<String>| {
        Some(v1::Reason { kind: kind.to_owned(), message: message?, fix: Some(fix.to_owned()) })
    };
    // This one comes first, because the others advise stopping keepalived.
    reason("no-director", NO_DIRECTOR_FIX, lack_of_directors(state, vip, reports, allowed))
        .or_else(|| reason("adverts-rejected", ADVERTS_FIX, advert_rejection(vip, reports)))
        .or_else(|| reason("no-adverts", ADVERTS_FIX, lack_of_adverts(state, vip, reports)))
}

/// Lists each director's reason, if none can hold the group.
fn lack_of_directors(
    state: &State,
    vip: &Vip,
    reports: &GroupReports<'_>,
    allowed: &AllowedDirectors<'_>,
) -> Option<String> {
    let reason = |director: &Member| {
        let Some(report) = reports.of_node(director.id) else {
            return Some("it is unreachable".to_owned());
        };
        if report.claimed.contains(&vip.name) {
            return None;
        }
        if vip.trial {
            return obstacle_after_trial(vip, report);
        }
        let ineligible = set_ineligibility(report.response, &vip.failover_set).map(str::to_owned);
        ineligible.or_else(|| report.unclaimable(&vip.name).cloned())
    };
    let reasons: Vec<String> = state
        .members()
        .filter(|it| allowed.may_hold(&vip.failover_set, it))
        .map(|director| Some(format!("{} ({})", director.name, reason(director)?)))
        .collect::<Option<_>>()?;
    if reasons.is_empty() {
        return Some("the fleet has no director that may hold it".to_owned());
    }
    Some(format!("no director can hold it: {}", reasons.join(", ")))
}

/// Returns why the director that sent `report` could not hold a group that is now on trial.
fn obstacle_after_trial(vip: &Vip, report: &GroupReport<'_>) -> Option<String> {
    match report.response.trials.get(&vip.name) {
        None => Some("it has not examined the group yet".to_owned()),
        Some(observation) if !observation.obstacle.is_empty() => Some(observation.obstacle.clone()),
        Some(_) => report
            .local_conflicts
            .contains(&vip.name)
            .then(|| "another program there has its addresses".to_owned()),
    }
}

fn advert_rejection(vip: &Vip, reports: &GroupReports<'_>) -> Option<String> {
    reports.iter().find_map(|it| it.response.advert_rejections.get(&vip.name).cloned())
}

/// Describes a machine that has the addresses, but whose adverts no director receives. No contest starts without them.
fn lack_of_adverts(state: &State, vip: &Vip, reports: &GroupReports<'_>) -> Option<String> {
    let holder = reports.holder(vip);
    // A listed peer may receive the fleet's adverts without sending its own to the fleet.
    if reports.external_priority(&vip.name).is_some()
        || holder.is_some_and(|it| it.has_group(vip))
        || !vip.vrrp.peers.listed().is_empty()
    {
        return None;
    }
    let local_user = reports
        .with_local_conflict(&vip.name)
        .and_then(|it| state.member(it.id))
        .map(|member| format!("another program on {} has its addresses", member.name));
    let answering_host = || {
        let mut observations = reports.iter().filter_map(|it| it.response.trials.get(&vip.name));
        let mac = &observations.find(|it| !it.answering_mac.is_empty())?.answering_mac;
        Some(format!("{mac} answers for its addresses"))
    };
    let user = local_user
        .or_else(|| holder?.response.blocked_groups.get(&vip.name).cloned())
        .or_else(answering_host)?;
    Some(format!(
        "{user}, but no director receives adverts for VRID {} on {}; the master may use AH, other peers, another \
         multicast group or another link",
        vip.vrrp.vrid,
        vip.advert_interface()
    ))
}
