//! The status of VIP groups on trial, and their problems.

use lvsmesh_core::model::{AllowedDirectors, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::Severity;
use lvsmesh_proto::v1;

use super::causes::Evidence;
use super::problems::Problem;
use super::summary::join_names;
use super::takeover::takeover_obstacle;
use crate::fleet::reports::node_status::successful_responses;
use crate::fleet::reports::trial_groups::assess_trial;
use crate::fleet::sets::set_holders::GroupReports;

pub(super) fn group_status(
    state: &State,
    vip: &Vip,
    reports: &GroupReports<'_>,
    allowed: &AllowedDirectors<'_>,
) -> v1::VipStatus {
    let (trial, problem) = assess_trial(state, vip, reports, allowed);
    v1::VipStatus {
        name: vip.name.clone(),
        addresses: vip.addresses.iter().map(ToString::to_string).collect(),
        failover_set: vip.failover_set.as_str().to_owned(),
        external_priority: reports.external_priority(&vip.name).unwrap_or(0),
        takeover_obstacle: takeover_obstacle(state, vip, reports, allowed)
            .filter(|_| !vip.is_routed()),
        // The fleet leaves the group to the program that serves it.
        silent: problem.is_none(),
        trial: Some(trial),
        ..v1::VipStatus::default()
    }
}

/// Adds the problems of groups on trial that are not served by exactly one machine, or that a director could not hold.
pub(super) fn add_problems(problems: &mut Vec<Problem>, evidence: Evidence<'_>) {
    let Evidence { state, responses, facts, status, .. } = evidence;
    let groups = status.vips.iter().filter_map(|vip| Some((&vip.name, vip.trial.as_ref()?)));
    for (name, trial) in groups {
        if let Some(reason) = facts.of_group(name) {
            let (severity, command) = match reason.level() {
                Level::Down => (
                    Severity::Outage,
                    format!(
                        "start keepalived, or end the trial: lvsctl vip set {name} trial=false"
                    ),
                ),
                Level::Serving | Level::Degraded | Level::Unknown => {
                    (Severity::Trouble, "lvsctl vip status".to_owned())
                }
            };
            let line = format!("VIP group {name} is on trial: {reason}");
            problems.push(Problem::new(severity, command, line).about_trial(true));
        }
        if trial.served_by.len() > 1 {
            let command = "journalctl -u keepalived  # on each of them";
            let machines = join_names(&trial.served_by);
            let line = format!("VIP group {name} is on trial, and {machines} each serve it");
            problems.push(Problem::trouble(command, line).about_trial(true));
        }
        for (id, response) in successful_responses(responses) {
            let obstacle = response.groups[name].trial.as_ref().and_then(|it| it.obstacle.as_ref());
            if let Some((director, obstacle)) = state.member(id).zip(obstacle) {
                let director = &director.name;
                let effect = format!("{director} could not hold VIP group {name} after its trial");
                let problem = Problem::of_fault(Severity::Trouble, director, obstacle, effect);
                problems.push(problem.about_trial(true));
            }
        }
    }
}
