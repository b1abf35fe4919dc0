//! Finds what rules out taking a VIP group from another VRRP router. What only may prevent it is no obstacle, because
//! `lvsctl vip take` then tries.

use lvsmesh_core::failover::director_ranking::Fitness;
use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1;

use crate::fleet::reports::node_status::{NodeResponses, set_ineligibility, successful_responses};
use crate::fleet::sets::set_holders::{external_priority, group_holder, has_group};

const NO_DIRECTOR_FIX: &str = "leave keepalived running, and repair a director; `lvs-agent check-config` lists \
    refused scripts. If only keepalived's own address is in the way, stop keepalived instead (docs/migrate.md)";
const ADVERTS_FIX: &str = "make the group's `vrrp` settings match the master's, or stop keepalived instead (docs/migrate.md)";

pub(super) fn takeover_obstacle(
    state: &State,
    vip: &Vip,
    responses: &NodeResponses,
) -> Option<v1::Reason> {
    let reason = |kind: &str, fix: &str, message: Option<String>| {
        Some(v1::Reason { kind: kind.to_owned(), message: message?, fix: Some(fix.to_owned()) })
    };
    // This one comes first, because the others advise stopping keepalived.
    reason("no-director", NO_DIRECTOR_FIX, lack_of_directors(state, vip, responses))
        .or_else(|| reason("adverts-rejected", ADVERTS_FIX, advert_rejection(vip, responses)))
        .or_else(|| reason("no-adverts", ADVERTS_FIX, lack_of_adverts(state, vip, responses)))
}

/// Lists each director's reason, if none can hold the group.
fn lack_of_directors(state: &State, vip: &Vip, responses: &NodeResponses) -> Option<String> {
    let reason = |director: &Member| {
        let Some(Ok(response)) = responses.get(&director.id) else {
            return Some("it is unreachable".to_owned());
        };
        if response.claimed_groups.contains(&vip.name) {
            return None;
        }
        if vip.trial {
            return obstacle_after_trial(vip, response);
        }
        let ineligible = set_ineligibility(response, &vip.failover_set).map(str::to_owned);
        ineligible.or_else(|| Fitness::from(response).unclaimable.remove(&vip.name))
    };
    let reasons: Vec<String> = state
        .members()
        .filter(|it| it.is_director() && state.declared_document().may_hold(&vip.failover_set, it))
        .map(|director| Some(format!("{} ({})", director.name, reason(director)?)))
        .collect::<Option<_>>()?;
    if reasons.is_empty() {
        return Some("the fleet has no director that may hold it".to_owned());
    }
    Some(format!("no director can hold it: {}", reasons.join(", ")))
}

/// Returns why the director that sent `response` could not hold a group that is now on trial.
fn obstacle_after_trial(vip: &Vip, response: &SelfResponse) -> Option<String> {
    match response.trials.get(&vip.name) {
        None => Some("it has not examined the group yet".to_owned()),
        Some(observation) if !observation.obstacle.is_empty() => Some(observation.obstacle.clone()),
        Some(_) => response
            .local_conflicts
            .contains(&vip.name)
            .then(|| "another program there has its addresses".to_owned()),
    }
}

fn advert_rejection(vip: &Vip, responses: &NodeResponses) -> Option<String> {
    successful_responses(responses).find_map(|(_, it)| it.advert_rejections.get(&vip.name).cloned())
}

/// Describes a machine that has the addresses, but whose adverts no director receives. No contest starts without them.
fn lack_of_adverts(state: &State, vip: &Vip, responses: &NodeResponses) -> Option<String> {
    let holder = group_holder(vip, responses).map(|(_, response)| response);
    // A listed peer may receive the fleet's adverts without sending its own to the fleet.
    if external_priority(vip, responses).is_some()
        || holder.is_some_and(|it| has_group(it, vip))
        || !vip.vrrp.peers.listed().is_empty()
    {
        return None;
    }
    let local_user = successful_responses(responses)
        .find(|(_, it)| it.local_conflicts.contains(&vip.name))
        .and_then(|(id, _)| state.member(id))
        .map(|member| format!("another program on {} has its addresses", member.name));
    let answering_host = || {
        let mut observations =
            successful_responses(responses).filter_map(|(_, it)| it.trials.get(&vip.name));
        let mac = &observations.find(|it| !it.answering_mac.is_empty())?.answering_mac;
        Some(format!("{mac} answers for its addresses"))
    };
    let user = local_user
        .or_else(|| holder?.blocked_groups.get(&vip.name).cloned())
        .or_else(answering_host)?;
    Some(format!(
        "{user}, but no director receives adverts for VRID {} on {}; the master may use AH, other peers, another \
         multicast group or another link",
        vip.vrrp.vrid,
        vip.advert_interface()
    ))
}
