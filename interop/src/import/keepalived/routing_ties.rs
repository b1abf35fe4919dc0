//! Reports routes and rules whose order decides, if the agent would order them differently.
//!
//! keepalived adds them in the order of the file, and the agent in sorted order. The kernel uses the first rule of a
//! priority, and the last IPv4 route of a destination and metric. It merges such IPv6 routes, which the agent prevents.

use std::collections::BTreeMap;

use ipnet::IpNet;
use lvsmesh_core::model::{SetName, VipRoute, VipRule};

use super::interpret::{DirectorConfig, RoutingLine};
use crate::import::statement_results::Outcomes;

/// The metric that the kernel assigns to an IPv6 route without one.
const IPV6_DEFAULT_METRIC: u32 = 1024;

/// A VIP group can have this many rules. Comparing more in pairs would take too long.
const MAX_COMPARED_RULES: usize = 1000;

const RACE: &str = "keepalived's choice depends on which instance becomes master first";

/// Lines in the order of the file, each with the statement ID of its instance.
type Lines<'a, T> = Vec<(usize, &'a RoutingLine<T>)>;

/// Compares the lines within each failover set. Between sets, the order of the claims decides in both programs.
pub(super) fn report_ties(director: &DirectorConfig, outcomes: &mut Outcomes) {
    let mut routes: BTreeMap<(Option<&SetName>, u32, IpNet, u32), Lines<'_, VipRoute>> =
        BTreeMap::new();
    let mut rules: BTreeMap<(&SetName, u32), Lines<'_, VipRule>> = BTreeMap::new();
    for instance in &director.instances {
        for line in &instance.routes {
            let VipRoute { to, metric, table, .. } = line.item;
            let key = match to {
                IpNet::V4(_) => (Some(&instance.failover_set), table, to, metric),
                IpNet::V6(_) if metric == 0 => (None, table, to, IPV6_DEFAULT_METRIC),
                IpNet::V6(_) => (None, table, to, metric),
            };
            routes.entry(key).or_default().push((instance.statement_id, line));
        }
        for line in &instance.rules {
            let key = (&instance.failover_set, line.item.priority);
            rules.entry(key).or_default().push((instance.statement_id, line));
        }
    }
    routes.values().for_each(|lines| report_routes(lines, outcomes));
    rules.values().for_each(|lines| report_rules(lines, outcomes));
}

/// Reports routes with the same table, destination and metric.
fn report_routes(lines: &Lines<'_, VipRoute>, outcomes: &mut Outcomes) {
    let Some(&(first_instance, first)) = lines.first() else { return };
    let Some((_, other)) = lines.iter().find(|(_, it)| !has_same_effect(&it.item, &first.item))
    else {
        return;
    };
    let all = lines.iter().map(|(_, line)| *line);
    let mut added = all.clone().skip(1).filter(|line| !line.is_exclusive);
    let order = |line: &&RoutingLine<VipRoute>| (line.item.via.is_some(), line.item.clone());
    let (expected, used) = if first.item.to.addr().is_ipv6() {
        (added.all(|it| it.item == first.item).then_some(first), all.min_by_key(order))
    } else {
        (added.next_back().or(Some(first)), all.max_by_key(order))
    };
    let used = &used.unwrap_or(first).item;
    let difference = match expected {
        None => format!("keepalived adds them all, but the fleet only `{used}`"),
        Some(_) if lines.iter().any(|(instance, _)| *instance != first_instance) => RACE.to_owned(),
        Some(expected) if has_same_effect(&expected.item, used) => return,
        Some(expected) => format!("keepalived uses `{}`, but the fleet `{used}`", expected.item),
    };
    let note = format!(
        "`{}` and `{}` have the same destination and metric: {difference}. Give them different metrics",
        first.item, other.item
    );
    outcomes.mark_behaviour_change(other.statement_id, note);
}

/// Whether two routes to one destination differ at most in naming the interface of their gateway.
fn has_same_effect(left: &VipRoute, right: &VipRoute) -> bool {
    (left.via, left.source, left.blackhole) == (right.via, right.source, right.blackhole)
        && may_be_equal(left.interface.as_ref(), right.interface.as_ref())
}

/// Reports rules with the same priority.
fn report_rules(lines: &Lines<'_, VipRule>, outcomes: &mut Outcomes) {
    for (index, (instance, line)) in lines.iter().enumerate().take(MAX_COMPARED_RULES) {
        let later = &line.item;
        let conflict = lines[..index].iter().find(|(other_instance, earlier)| {
            compete(&earlier.item, later) && (other_instance != instance || *later < earlier.item)
        });
        let Some((other_instance, earlier)) = conflict else { continue };
        let difference = if other_instance == instance {
            "keepalived tries the first one first, but the fleet the second"
        } else {
            RACE
        };
        let note = format!(
            "`{}` and `{later}` can match the same packet: {difference}. Give them different priorities",
            earlier.item
        );
        outcomes.mark_behaviour_change(line.statement_id, note);
    }
}

/// Whether one packet can match both rules, and they lead to different tables.
fn compete(left: &VipRule, right: &VipRule) -> bool {
    let overlap = |left: IpNet, right: IpNet| left.contains(&right) || right.contains(&left);
    left.table != right.table
        && overlap(left.from, right.from)
        && left.to.zip(right.to).is_none_or(|(left, right)| overlap(left, right))
        && may_be_equal(left.fwmark, right.fwmark)
        && may_be_equal(left.interface.as_ref(), right.interface.as_ref())
}

fn may_be_equal<T: PartialEq>(left: Option<T>, right: Option<T>) -> bool {
    left.zip(right).is_none_or(|(left, right)| left == right)
}
