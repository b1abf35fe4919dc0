//! Ways back through the director, as they are and as they should be, give operations.

use std::net::{IpAddr, SocketAddr};

use super::forwarding::{PathDiff, because, unneeded};
use crate::plan::action::{Op, PathAction};
use crate::plan::forwarding::{Ours, Paths, Route, Rule};
use crate::plan::observed_kernel_state::Observed;

/// Whether answers need that way: not on the machine that holds the gateway itself, where they pass the director anyway. There the kernel would
/// not even take the route, and one that is left from before would lead nowhere.
fn applies(observed: &Observed, wanted: &Paths, ipv6: bool, table: u32) -> bool {
    let route =
        wanted.routes.iter().find(|route| (route.table, route.gateway.is_ipv6()) == (table, ipv6));
    route.is_some_and(|route| !is_local(observed, route.gateway))
}

fn is_local(observed: &Observed, address: IpAddr) -> bool {
    observed.addresses.iter().any(|seen| seen.address == address)
}

pub(super) fn diff(
    out: &mut PathDiff,
    observed: &Observed,
    wanted: &Paths,
    ours: &Ours,
    source: &str,
) {
    let seen = &observed.paths;
    let route_wanted =
        |route: &Route| wanted.routes.contains(route) && !is_local(observed, route.gateway);
    let rule_wanted = |rule: &Rule| {
        wanted.rules.contains(rule) && applies(observed, wanted, rule.source.is_ipv6(), rule.table)
    };
    let mut removals = Vec::new();
    // Rules go before the routes that they lead to, and come after them.
    for (rule, marked) in seen.rules.iter().filter(|(rule, _)| !rule_wanted(rule)) {
        if *marked || ours.rules.contains(rule) {
            out.record.rules.insert(*rule);
            removals.push(unneeded(PathAction::RemoveRule(*rule), source));
        }
    }
    for (route, marked) in seen.routes.iter().filter(|(route, _)| !route_wanted(route)) {
        if *marked || ours.routes.contains(route) {
            out.record.routes.insert(*route);
            let op = unneeded(PathAction::RemoveRoute(*route), source);
            // Another gateway in the same table has to make room first.
            let replaced = wanted.routes.iter().any(|other| {
                other.table == route.table
                    && other.gateway.is_ipv6() == route.gateway.is_ipv6()
                    && route_wanted(other)
            });
            if replaced { out.prepare.push(op) } else { removals.push(op) }
        }
    }
    for route in wanted.routes.iter().filter(|route| route_wanted(route)) {
        if !seen.routes.contains_key(route) {
            out.prepare.push(Op {
                action: PathAction::AddRoute(*route).into(),
                reason: because(ours.routes.contains(route), source),
            });
        }
        out.record.routes.insert(*route);
        out.settled.routes.insert(*route);
    }
    for rule in wanted.rules.iter().filter(|rule| rule_wanted(rule)) {
        if !seen.rules.contains_key(rule) {
            out.prepare.push(Op {
                action: PathAction::AddRule(*rule).into(),
                reason: because(ours.rules.contains(rule), source),
            });
        }
        out.record.rules.insert(*rule);
        out.settled.rules.insert(*rule);
    }
    out.clear.splice(0..0, removals);
}

/// Why answers would not go back through the director, in one line.
pub(crate) fn fault(observed: &Observed, wanted: &Paths) -> Option<String> {
    let applies = |ipv6, table| applies(observed, wanted, ipv6, table);
    for route in &wanted.routes {
        if applies(route.gateway.is_ipv6(), route.table)
            && !observed.paths.routes.contains_key(route)
        {
            return Some(format!("no return route through the director: route {route} is missing"));
        }
    }
    for rule in &wanted.rules {
        if applies(rule.source.is_ipv6(), rule.table) && !observed.paths.rules.contains_key(rule) {
            let at = SocketAddr::new(rule.source, rule.first);
            return Some(format!(
                "replies from {at} do not return through the director: rule {rule} is missing"
            ));
        }
    }
    None
}
