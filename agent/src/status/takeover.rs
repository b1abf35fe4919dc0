//! Finds what rules out taking a VIP group from another VRRP router. What only may prevent it is no obstacle, because
//! `lvsctl vip take` then tries.

use lvsmesh_core::model::{AllowedDirectors, Member, Vip};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use crate::fleet::reports::member_report::{GroupRecord, TrialServer};
use crate::fleet::sets::set_holders::GroupReports;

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
        let group = &report.groups[&vip.name];
        if group.is_claimed {
            return None;
        }
        if vip.trial {
            return obstacle_after_trial(group);
        }
        let ineligible = report.ineligibility(&vip.failover_set);
        ineligible.or_else(|| group.fitness.unclaimable.clone()).map(|fault| fault.sentence)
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

/// Returns why a director could not hold a group that is now on trial.
fn obstacle_after_trial(group: &GroupRecord) -> Option<String> {
    let Some(trial) = &group.trial else {
        return Some("it has not examined the group yet".to_owned());
    };
    let conflict =
        || group.has_local_conflict.then(|| "another program there has its addresses".to_owned());
    trial.obstacle.as_ref().map(ToString::to_string).or_else(conflict)
}

fn advert_rejection(vip: &Vip, reports: &GroupReports<'_>) -> Option<String> {
    reports.iter().find_map(|(_, it)| it.groups[&vip.name].advert_rejection.clone())
}

/// Describes a machine that has the addresses, but whose adverts no director receives. No contest starts without them.
fn lack_of_adverts(state: &State, vip: &Vip, reports: &GroupReports<'_>) -> Option<String> {
    let holder = reports.holder(vip).map(|(_, report)| report);
    // A listed peer may receive the fleet's adverts without sending its own to the fleet.
    if reports.external_priority(&vip.name).is_some()
        || holder.is_some_and(|it| it.has_group(vip))
        || !vip.vrrp.peers.listed().is_empty()
    {
        return None;
    }
    let local_user = reports
        .with_local_conflict(&vip.name)
        .and_then(|(id, _)| state.member(id))
        .map(|member| format!("another program on {} has its addresses", member.name));
    let answering_host = || {
        reports.iter().find_map(|(_, report)| {
            let TrialServer::Host(mac) = &report.groups[&vip.name].trial.as_ref()?.server else {
                return None;
            };
            Some(format!("{mac} answers for its addresses"))
        })
    };
    let user =
        local_user.or_else(|| holder?.groups[&vip.name].blocked.clone()).or_else(answering_host)?;
    Some(format!(
        "{user}, but no director receives adverts for VRID {} on {}; the master may use AH, other peers, another \
         multicast group or another link",
        vip.vrrp.vrid,
        vip.advert_interface()
    ))
}
