//! Diffs the rules and routes that send NAT replies back through the director.

use std::net::{IpAddr, SocketAddr};

use super::forwarding::{PathDiff, creation_reason, removal_op};
use crate::kernel_diff::action::{Op, PathAction};
use crate::kernel_diff::forwarding::{OwnedPaths, Paths, Route, Rule};
use crate::kernel_diff::observed_kernel_state::Observed;

/// Whether this machine needs the return route in `table`. It does not if the gateway address is local, because replies
/// then pass through the director anyway. The kernel would also reject the route, and a leftover route would not work.
fn needs_return_route(observed: &Observed, desired: &Paths, ipv6: bool, table: u32) -> bool {
    let route =
        desired.routes.iter().find(|route| (route.table, route.gateway.is_ipv6()) == (table, ipv6));
    route.is_some_and(|route| !is_local_address(observed, route.gateway))
}

fn is_local_address(observed: &Observed, address: IpAddr) -> bool {
    observed.addresses.iter().any(|local| local.address == address)
}

pub(super) fn diff(
    out: &mut PathDiff,
    observed: &Observed,
    desired: &Paths,
    owned: &OwnedPaths,
    source: &str,
) {
    let observed_paths = &observed.paths;
    let is_route_needed = |route: &Route| {
        desired.routes.contains(route) && !is_local_address(observed, route.gateway)
    };
    let is_rule_needed = |rule: &Rule| {
        desired.rules.contains(rule)
            && needs_return_route(observed, desired, rule.source.is_ipv6(), rule.table)
    };
    let mut removals = Vec::new();
    // Rules are removed before their routes and added after them.
    for (rule, marked) in observed_paths.rules.iter().filter(|(rule, _)| !is_rule_needed(rule)) {
        if *marked || owned.rules.contains(rule) {
            out.record.rules.insert(*rule);
            removals.push(removal_op(PathAction::RemoveRule(*rule), source));
        }
    }
    for (route, marked) in observed_paths.routes.iter().filter(|(route, _)| !is_route_needed(route))
    {
        if *marked || owned.routes.contains(route) {
            out.record.routes.insert(*route);
            let op = removal_op(PathAction::RemoveRoute(*route), source);
            // A route via another gateway in the same table must be removed first.
            let replaced = desired.routes.iter().any(|other| {
                other.table == route.table
                    && other.gateway.is_ipv6() == route.gateway.is_ipv6()
                    && is_route_needed(other)
            });
            if replaced { out.prepare.push(op) } else { removals.push(op) }
        }
    }
    for route in desired.routes.iter().filter(|route| is_route_needed(route)) {
        let is_marked = observed_paths.routes.get(route);
        if is_marked == Some(&false) && !owned.routes.contains(route) {
            continue;
        }
        if is_marked.is_none() {
            let reason = creation_reason(owned.routes.contains(route), source);
            out.prepare.push(Op::new(PathAction::AddRoute(*route), reason));
        }
        out.record.routes.insert(*route);
        out.settled.routes.insert(*route);
    }
    for rule in desired.rules.iter().filter(|rule| is_rule_needed(rule)) {
        let is_marked = observed_paths.rules.get(rule);
        if is_marked == Some(&false) && !owned.rules.contains(rule) {
            continue;
        }
        if is_marked.is_none() {
            let reason = creation_reason(owned.rules.contains(rule), source);
            out.prepare.push(Op::new(PathAction::AddRule(*rule), reason));
        }
        out.record.rules.insert(*rule);
        out.settled.rules.insert(*rule);
    }
    out.clear.splice(0..0, removals);
}

/// Returns a one-line reason why replies would not return through the director, if any.
pub(crate) fn return_route_fault(observed: &Observed, desired: &Paths) -> Option<String> {
    let is_needed = |ipv6, table| needs_return_route(observed, desired, ipv6, table);
    for route in &desired.routes {
        if is_needed(route.gateway.is_ipv6(), route.table)
            && !observed.paths.routes.contains_key(route)
        {
            return Some(format!("no return route through the director: route {route} is missing"));
        }
    }
    for rule in &desired.rules {
        if is_needed(rule.source.is_ipv6(), rule.table) && !observed.paths.rules.contains_key(rule)
        {
            let reply_source = SocketAddr::new(rule.source, rule.first);
            return Some(format!(
                "replies from {reply_source} do not return through the director: rule {rule} is missing"
            ));
        }
    }
    None
}
