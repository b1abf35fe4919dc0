//! `routes` and `rules` of a VIP group.

use std::ops::RangeInclusive;

use ipnet::IpNet;

use super::grammar::limits::MARK;
use super::grammar::{At, Faults, Findings, Map, Value, interface, network, number};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind};
use crate::model::{Vip, VipRoute, VipRule};

settings! {
    ROUTE, ROUTE_SETTINGS: VipRoute { to, metric }
    Key::new("to", Kind::Text("network"), "Destination. `0.0.0.0/0` or `::/0` is the default route").required();
    Key::new("via", Kind::Text("address"), "Gateway") => via;
    Key::new("interface", Kind::Text("1 to 15 bytes"), "Outgoing interface").default("the gateway's") => interface;
    Key::new("source", Kind::Text("address"), "Preferred source address, such as a VIP") => source;
    Key::new("metric", Kind::Number(&METRIC), "Route metric").default("the kernel's");
    Key::new("table", Kind::Number(&TABLE), "Routing table; 254 is `main`. 7400 to 8399 are reserved").default("`254`")
        => table.omit_default();
    Key::new("blackhole", Kind::Boolean,
        "Drop packets to this destination. Cannot be combined with `via` or `interface`").default("`false`")
        => blackhole.omit_default();
}

settings! {
    RULE, RULE_SETTINGS: VipRule { from, to }
    Key::new("priority", Kind::Number(&PRIORITY), "Rule priority. 7400 is reserved").required() => priority;
    Key::new("from", Kind::Text("network"), "Source network. A rule with neither `from` nor `to` is for IPv4")
        .default("any");
    Key::new("to", Kind::Text("network"), "Destination").default("any");
    Key::new("fwmark", Kind::Number(&MARK), "Firewall mark").default("any") => fwmark;
    Key::new("interface", Kind::Text("1 to 15 bytes"), "Incoming interface").default("any") => interface;
    Key::new("table", Kind::Number(&TABLE), "Table to look up. 7400 to 8399 are reserved").required() => table;
}

/// Routes, and rules, of one group.
const COUNT: RangeInclusive<usize> = 0..=1000;

const METRIC: RangeInclusive<u64> = 0..=u32::MAX as u64;

const TABLE: RangeInclusive<u64> = 1..=u32::MAX as u64;

/// Between the kernel's rules for `local` and `main`.
const PRIORITY: RangeInclusive<u64> = 1..=32765;

/// The tables of the real servers' return routes. The first number is also the priority of their rules.
const RESERVED: RangeInclusive<u32> = 7400..=8399;

pub(super) fn read_route(at: At<'_>, faults: &mut Faults) -> VipRoute {
    let mut map = Map::open(at, &ROUTE, faults);
    let bound = ROUTE_SETTINGS.read(&mut map);
    VipRoute {
        to: map.required("to", network).flatten().unwrap_or_default(),
        metric: map.optional("metric", number(&METRIC)).unwrap_or_default(),
        ..bound
    }
}

pub(super) fn read_rule(at: At<'_>, faults: &mut Faults) -> VipRule {
    let mut map = Map::open(at, &RULE, faults);
    let to = map.optional("to", network).flatten();
    let bound = RULE_SETTINGS.read(&mut map);
    VipRule {
        from: map.optional("from", network).flatten().unwrap_or_else(|| VipRule::any_source(to)),
        to,
        ..bound
    }
}

fn text(value: impl ToString) -> Value {
    value.to_string().into()
}

pub(super) fn write_route(route: &VipRoute) -> Value {
    ROUTE_SETTINGS
        .write(route, [Some(text(route.to)), (route.metric > 0).then(|| route.metric.into())])
}

pub(super) fn write_rule(rule: &VipRule) -> Value {
    RULE_SETTINGS.write(rule, [Some(text(rule.from)), rule.to.map(text)])
}

pub(super) fn rules(path: &str, vip: &Vip, found: &mut Findings) {
    found.count(&format!("{path}.routes"), "routes", vip.routes.len(), &COUNT);
    found.count(&format!("{path}.rules"), "rules", vip.rules.len(), &COUNT);
    for (index, route) in vip.routes.iter().enumerate() {
        let path = format!("{path}.routes[{index}]");
        shared(&path, route.table, route.interface.as_deref(), found);
        for (key, address) in [("via", route.via), ("source", route.source)] {
            same_version(&path, (key, address.map(IpNet::from)), ("to", route.to), found);
        }
        match (route.blackhole, route.via.is_some() || route.interface.is_some()) {
            (true, true) => drop(found.add(path, "a blackhole route has no `via` or `interface`")),
            (false, false) => drop(found.add(path, "needs `via`, `interface` or `blackhole`")),
            (true, false) | (false, true) => {}
        }
    }
    for (index, rule) in vip.rules.iter().enumerate() {
        let path = format!("{path}.rules[{index}]");
        shared(&path, rule.table, rule.interface.as_deref(), found);
        same_version(&path, ("to", rule.to), ("from", rule.from), found);
        found.within(&format!("{path}.priority"), rule.priority.into(), &PRIORITY);
        if rule.priority == *RESERVED.start() {
            found.add(format!("{path}.priority"), "7400 is reserved for lvsmesh's return routes");
        }
    }
}

fn shared(path: &str, table: u32, name: Option<&str>, found: &mut Findings) {
    found.within(&format!("{path}.table"), table.into(), &TABLE);
    if RESERVED.contains(&table) {
        found.add(format!("{path}.table"), "7400 to 8399 are reserved for lvsmesh's return routes");
    }
    if let Some(name) = name {
        interface(&format!("{path}.interface"), name, found);
    }
}

fn same_version(
    path: &str,
    (key, value): (&str, Option<IpNet>),
    (other, like): (&str, IpNet),
    found: &mut Findings,
) {
    if value.is_some_and(|value| value.addr().is_ipv6() != like.addr().is_ipv6()) {
        found
            .add(format!("{path}.{key}"), format!("has a different IP version than `{other}`"))
            .about([format!("{path}.{other}")]);
    }
}
