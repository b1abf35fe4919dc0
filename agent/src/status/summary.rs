//! States in one line whether clients are served.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use lvsmesh_core::model::Document;
use lvsmesh_core::verdict::service_health::{Facts, Level};
use lvsmesh_proto::internal::status::{DirectorState, EMPTY_FLEET_STATE, Severity};
use lvsmesh_proto::v1;

/// Maximum number of VIP groups or services that a clause of the headline names. More are only counted.
const MAX_NAMED: usize = 2;

/// Builds the summary. The state is the worst verdict, and at least `degraded` if a cause is more than a note.
pub(super) fn summarize(
    status: &v1::StatusResponse,
    document: &Document,
    facts: &Facts,
    causes: Vec<v1::Cause>,
) -> v1::Summary {
    let group_level = |vip: &v1::VipStatus| {
        let level = facts.of_group(&vip.name).map_or(Level::Serving, |it| it.level());
        if holders(&status.nodes, vip).len() > 1 { level.max(Level::Unknown) } else { level }
    };
    let groups: Vec<(&v1::VipStatus, Level)> =
        status.vips.iter().map(|vip| (vip, group_level(vip))).collect();
    let Some(worst_group) = groups.iter().map(|(_, level)| *level).max() else {
        let headline = "the fleet has no VIP group".to_owned();
        return v1::Summary { state: EMPTY_FLEET_STATE.to_owned(), headline, causes };
    };
    // A service is named only if the state of its VIP group does not explain its own.
    let group_levels: BTreeMap<&str, Level> =
        groups.iter().map(|(vip, level)| (vip.name.as_str(), *level)).collect();
    let inherited: BTreeMap<&str, Level> = document
        .services
        .iter()
        .filter_map(|it| Some((it.name.as_str(), *group_levels.get(it.vip.as_str())?)))
        .collect();
    let unexplained: Vec<&v1::ServiceStatus> = status
        .services
        .iter()
        .filter(|service| service.level() > inherited.get(service.name.as_str()).copied())
        .collect();
    let mut clauses: Vec<String> = [Level::Down, Level::Unknown]
        .into_iter()
        .filter_map(|level| service_clause(&unexplained, level))
        .collect();
    let verb = if clauses.is_empty() { "serves" } else { "holds" };
    clauses.extend(group_clauses(&status.nodes, &groups, verb));
    let has_trouble = causes.iter().any(|cause| cause.severity() != Some(Severity::Note));
    let level = status
        .services
        .iter()
        .filter_map(v1::ServiceStatus::level)
        .chain(has_trouble.then_some(Level::Degraded))
        .fold(worst_group, Ord::max);
    v1::Summary { state: level.name().to_owned(), headline: clauses.join("; "), causes }
}

/// Returns the directors that hold `vip`. An address that is merely left over on a standby does not count.
fn holders(nodes: &[v1::NodeStatus], vip: &v1::VipStatus) -> Vec<String> {
    let holds = |node: &&v1::NodeStatus| {
        (node.name == vip.holder || vip.also_on.contains(&node.name))
            && node.director_state() == Some(DirectorState::Holder)
    };
    nodes.iter().filter(holds).map(|node| node.name.clone()).collect()
}

/// Describes the services at `level`, which is `down` or `unknown`.
fn service_clause(services: &[&v1::ServiceStatus], level: Level) -> Option<String> {
    let failing = services.iter().filter(|service| service.level() == Some(level));
    let names: Vec<String> = failing.map(|service| service.name.clone()).collect();
    let (subject, verb) = match names.len() {
        0 => return None,
        1 => (format!("service {}", names[0]), "is"),
        2..=MAX_NAMED => (format!("services {}", join_names(&names)), "are"),
        count => (format!("{count} services"), "are"),
    };
    let verb = if level == Level::Down { verb } else { "may be" };
    Some(format!("{subject} {verb} down"))
}

/// Returns one clause for each set of groups in the same situation, worst first. `verb` is what a working holder does.
fn group_clauses(
    nodes: &[v1::NodeStatus],
    groups: &[(&v1::VipStatus, Level)],
    verb: &str,
) -> Vec<String> {
    let mut by_situation = BTreeMap::<(Reverse<Level>, String), Vec<String>>::new();
    for (vip, level) in groups {
        let names = holders(nodes, vip);
        let situation = match level {
            _ if let Some(trial) = &vip.trial => trial_situation(trial, *level),
            Level::Down => "no director serves".to_owned(),
            Level::Unknown if names.len() > 1 => {
                let quantifier = if names.len() == 2 { "both" } else { "all" };
                format!("{} {quantifier} hold", join_names(&names))
            }
            Level::Unknown if vip.silent && vip.external_priority > 0 => {
                "another VRRP router has".to_owned()
            }
            Level::Unknown if vip.routed.is_none() && vip.holder.is_empty() => {
                "no reachable director holds".to_owned()
            }
            Level::Unknown => "clients may not reach".to_owned(),
            Level::Serving | Level::Degraded if vip.routed.is_some() => {
                "the directors announce".to_owned()
            }
            Level::Serving | Level::Degraded => format!("{} {verb}", vip.holder),
        };
        let key = (Reverse(Level::Degraded.max(*level)), situation);
        by_situation.entry(key).or_default().push(group_label(vip));
    }
    let clause = |((_, situation), labels): ((Reverse<Level>, String), Vec<String>)| {
        if labels.len() > MAX_NAMED {
            format!("{situation} {} VIP groups", labels.len())
        } else {
            format!("{situation} {}", join_names(&labels))
        }
    };
    by_situation.into_iter().map(clause).collect()
}

fn trial_situation(trial: &v1::VipTrial, level: Level) -> String {
    let subject = match (level, trial.served_by.as_slice()) {
        (Level::Down, _) => "nobody answers for".to_owned(),
        (Level::Unknown, _) => "it is unknown who serves".to_owned(),
        (Level::Serving | Level::Degraded, []) => "the fleet does not announce".to_owned(),
        (Level::Serving | Level::Degraded, machines) => {
            format!("another program on {} serves", join_names(machines))
        }
    };
    format!("on trial: {subject}")
}

fn group_label(vip: &v1::VipStatus) -> String {
    match vip.addresses.as_slice() {
        [] => vip.name.clone(),
        [address] => format!("{} ({address})", vip.name),
        addresses => format!("{} ({} addresses)", vip.name, addresses.len()),
    }
}

/// Joins names as in `a, b and c`.
pub(super) fn join_names(names: &[String]) -> String {
    match names {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}
