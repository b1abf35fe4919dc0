//! Combines the directors' observations of the VIP groups on trial.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::events::Fact;
use lvsmesh_core::model::{AllowedDirectors, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Reason;
use lvsmesh_proto::v1;

use super::node_status::{NodeResponses, successful_responses};
use crate::fleet::reports::member_report::TrialServer;
use crate::fleet::sets::set_holders::GroupReports;

/// Returns the problem of each group on trial, by name.
pub(super) fn trial_problems(
    state: &State,
    reports: &GroupReports<'_>,
) -> BTreeMap<String, Option<Reason>> {
    let groups = state.declared_document().trial_groups();
    let allowed = AllowedDirectors::new(state.declared_document());
    groups.map(|vip| (vip.name.clone(), assess_trial(state, vip, reports, &allowed).1)).collect()
}

/// Returns who serves a group on trial, and the problem if nobody is known to. `allowed` is for the declared document.
pub(crate) fn assess_trial(
    state: &State,
    vip: &Vip,
    reports: &GroupReports<'_>,
    allowed: &AllowedDirectors<'_>,
) -> (v1::VipTrial, Option<Reason>) {
    let served_by = servers(state, vip, reports);
    if vip.is_routed() || !served_by.is_empty() {
        return (v1::VipTrial { served_by, pending: false }, None);
    }
    let directors = successful_responses(reports.responses).filter_map(|(id, report)| {
        let director = state.member(id).filter(|it| allowed.may_hold(&vip.failover_set, it))?;
        Some((director, report.groups[&vip.name].trial.as_ref().map(|it| &it.server)))
    });
    let mut pending = false;
    let mut causes = Vec::new();
    for (director, observation) in directors {
        match observation {
            Some(TrialServer::Unserved) => {
                return (v1::VipTrial::default(), Some(Reason::TrialUnserved));
            }
            Some(TrialServer::Unknown(reason)) => {
                causes.push(format!("{}: {reason}", director.name));
            }
            Some(_) | None => pending = true,
        }
    }
    let cause = match () {
        () if pending => "the directors are still listening".to_owned(),
        () if causes.is_empty() => "no director that may hold it is reachable".to_owned(),
        () => causes.join("; "),
    };
    (v1::VipTrial { served_by, pending }, Some(Reason::TrialUnobserved(cause)))
}

/// Returns a fact for each group on trial that exactly one machine serves, or that nobody does.
pub(crate) fn trial_facts(state: &State, responses: &NodeResponses) -> Vec<Fact> {
    let is_member = |name: &str| state.member_by_name(name).is_some();
    let reports = GroupReports::new(responses);
    let allowed = AllowedDirectors::new(state.declared_document());
    let fact = |vip: &Vip| {
        let (trial, problem) = assess_trial(state, vip, &reports, &allowed);
        let by = match trial.served_by.as_slice() {
            [server] => server.clone(),
            [] if problem == Some(Reason::TrialUnserved) => String::new(),
            _ => return None,
        };
        // While a member's agent does not respond, the others may know that same machine only by an address.
        let recorded = state.events().trial_server(&vip.name);
        let is_silent = recorded
            .and_then(|name| state.member_by_name(name))
            .is_some_and(|member| responses.get(&member.id).is_none_or(Result::is_err));
        let may_be_same = is_silent && !by.is_empty() && !is_member(&by);
        let is_renamed = recorded.is_some_and(|old| is_address_of(state, old, &by));
        (!may_be_same && !is_renamed).then(|| Fact::TrialServed { group: vip.name.clone(), by })
    };
    let groups = state.declared_document().trial_groups();
    groups.filter_map(fact).collect()
}

/// Whether `old` is an address of the member `new`, which was recorded before that machine joined.
fn is_address_of(state: &State, old: &str, new: &str) -> bool {
    let member = state.member_by_name(new);
    member.is_some_and(|member| member.addresses.iter().any(|it| it.to_string() == old))
}

/// Names the machines that serve the group, from the most precise kind of evidence that a director has.
fn servers(state: &State, vip: &Vip, reports: &GroupReports<'_>) -> Vec<String> {
    let member_name = |source: String| {
        let mut members = state.members();
        let member = members.find(|it| it.addresses.iter().any(|own| own.to_string() == source));
        member.map_or(source, |member| member.name.clone())
    };
    let [mut with_address, mut routers, mut hosts] = [const { BTreeSet::new() }; 3];
    for (id, report) in reports.iter() {
        let group = &report.groups[&vip.name];
        let Some(trial) = &group.trial else { continue };
        if group.has_local_conflict {
            with_address.extend(state.member(id).map(|member| member.name.clone()));
        }
        match trial.server.clone() {
            TrialServer::Router(source) => _ = routers.insert(member_name(source)),
            TrialServer::Host(mac) => _ = hosts.insert(mac),
            TrialServer::NotSeen | TrialServer::Unserved | TrialServer::Unknown(_) => {}
        }
    }
    let candidates = [with_address, routers, hosts];
    candidates.into_iter().find(|names| !names.is_empty()).map_or_default(Vec::from_iter)
}
