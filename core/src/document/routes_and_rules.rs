//! `routes` and `rules` of a VIP group.

use std::ops::RangeInclusive;

use ipnet::IpNet;

use super::grammar::limits::MARK;
use super::grammar::scalars::Scalar;
use super::grammar::{
    At, Faults, Findings, Map, Value, network, non_empty, number, validate_interface_name,
};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{Vip, VipRoute, VipRule};

settings! {
    ROUTE, ROUTE_SETTINGS: VipRoute { to, metric }
    Key::new("to", Kind::Text("network"), "Destination. `0.0.0.0/0` or `::/0` is the default route").required();
    Key::new("via", Kind::Text("address"), "Gateway") => via;
    Key::new("interface", Kind::Text("1 to 15 bytes"), "Outgoing interface").default("the gateway's") => interface;
    Key::new("source", Kind::Text("address"), "Preferred source address, such as a VIP") => source;
    Key::new("metric", Kind::Number(&METRIC), "Route metric").default("the kernel's");
    Key::new("table", Kind::Number(&TABLE), "Routing table; 254 is `main`. 7400 to 8399 are reserved")
        .defaults_to(literal!(254)) => table.omit_default();
    Key::new("blackhole", Kind::Boolean,
        "Drop packets to this destination. Cannot be combined with `via` or `interface`").defaults_to(literal!(false))
        => blackhole.omit_default();
    Key::new("onlink", Kind::Boolean,
        "Treat the gateway as directly reachable, even if it is in no subnet of the interface. Requires `via` and \
         `interface`").defaults_to(literal!(false)) => onlink.appended();
}

settings! {
    RULE, RULE_SETTINGS: VipRule { from, to }
    Key::new("priority", Kind::Number(&RULE_PRIORITY), "Rule priority. 7400 is reserved").required() => priority;
    Key::new("from", Kind::Text("network"), "Source network. A rule with neither `from` nor `to` is for IPv4")
        .default("any");
    Key::new("to", Kind::Text("network"), "Destination").default("any");
    Key::new("fwmark", Kind::Number(&MARK), "Firewall mark").default("any") => fwmark;
    Key::new("interface", Kind::Text("1 to 15 bytes"), "Incoming interface").default("any") => interface;
    Key::new("table", Kind::Number(&TABLE), "Table to look up. 7400 to 8399 are reserved").required() => table;
}

/// Valid numbers of routes, and of rules, in one VIP group.
const ENTRY_COUNT: RangeInclusive<usize> = 0..=1000;

const METRIC: RangeInclusive<u64> = 0..=u32::MAX as u64;

const TABLE: RangeInclusive<u64> = 1..=u32::MAX as u64;

/// Valid rule priorities: between the kernel's rules for the `local` and `main` tables.
const RULE_PRIORITY: RangeInclusive<u64> = 1..=32765;

/// Routing tables reserved for the real servers' return routes. The first number is also the priority of their rules.
const RESERVED_TABLES: RangeInclusive<u32> = 7400..=8399;

impl Scalar for VipRoute {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        let mut map = Map::open(at, &ROUTE, faults);
        let bound_fields = ROUTE_SETTINGS.read(&mut map);
        Self {
            to: map.required("to", non_empty(network)).flatten().unwrap_or_default(),
            metric: map.optional("metric", number(&METRIC)).unwrap_or_default(),
            ..bound_fields
        }
    }

    fn text(&self) -> String {
        self.to_string()
    }

    fn value(&self) -> Value {
        let metric = (self.metric > 0).then(|| self.metric.into());
        ROUTE_SETTINGS.write(self, [Some(self.to.to_string().into()), metric])
    }
}

impl Scalar for VipRule {
    fn parse(at: At<'_>, faults: &mut Faults, _: Kind) -> Self {
        let mut map = Map::open(at, &RULE, faults);
        let to = map.optional("to", network).flatten();
        let bound_fields = RULE_SETTINGS.read(&mut map);
        let from = map.optional("from", network).flatten().unwrap_or_else(|| Self::any_source(to));
        Self { from, to, ..bound_fields }
    }

    fn text(&self) -> String {
        self.to_string()
    }

    fn value(&self) -> Value {
        RULE_SETTINGS.write(self, [Some(self.from), self.to].map(|it| Some(it?.to_string().into())))
    }
}

pub(super) fn validate(path: &str, vip: &Vip, findings: &mut Findings) {
    findings.validate_count(&format!("{path}.routes"), "routes", vip.routes.len(), &ENTRY_COUNT);
    findings.validate_count(&format!("{path}.rules"), "rules", vip.rules.len(), &ENTRY_COUNT);
    for (index, route) in vip.routes.iter().enumerate() {
        let path = format!("{path}.routes[{index}]");
        validate_table_and_interface(&path, route.table, route.interface.as_deref(), findings);
        for (key, address) in [("via", route.via), ("source", route.source)] {
            let network = address.map(IpNet::from);
            validate_same_family(&path, (key, network), ("to", route.to), findings);
        }
        if route.onlink && (route.via.is_none() || route.interface.is_none()) {
            findings
                .add(format!("{path}.onlink"), "needs `via` and `interface`")
                .depends_on(["via", "interface"].map(|key| format!("{path}.{key}")));
        }
        match (route.blackhole, route.via.is_some() || route.interface.is_some()) {
            (true, true) => _ = findings.add(path, "a blackhole route has no `via` or `interface`"),
            (false, false) => _ = findings.add(path, "needs `via`, `interface` or `blackhole`"),
            (true, false) | (false, true) => {}
        }
    }
    for (index, rule) in vip.rules.iter().enumerate() {
        let path = format!("{path}.rules[{index}]");
        validate_table_and_interface(&path, rule.table, rule.interface.as_deref(), findings);
        validate_same_family(&path, ("to", rule.to), ("from", rule.from), findings);
        findings.validate_range(&format!("{path}.priority"), rule.priority.into(), &RULE_PRIORITY);
        if rule.priority == *RESERVED_TABLES.start() {
            findings
                .add(format!("{path}.priority"), "7400 is reserved for lvsmesh's return routes");
        }
    }
}

fn validate_table_and_interface(
    path: &str,
    table: u32,
    interface_name: Option<&str>,
    findings: &mut Findings,
) {
    findings.validate_range(&format!("{path}.table"), table.into(), &TABLE);
    if RESERVED_TABLES.contains(&table) {
        findings
            .add(format!("{path}.table"), "7400 to 8399 are reserved for lvsmesh's return routes");
    }
    if let Some(interface_name) = interface_name {
        validate_interface_name(&format!("{path}.interface"), interface_name, findings);
    }
}

fn validate_same_family(
    path: &str,
    (key, value): (&str, Option<IpNet>),
    (other_key, other_value): (&str, IpNet),
    findings: &mut Findings,
) {
    if value.is_some_and(|value| value.addr().is_ipv6() != other_value.addr().is_ipv6()) {
        findings
            .add(format!("{path}.{key}"), format!("has a different IP version than `{other_key}`"))
            .depends_on([format!("{path}.{other_key}")]);
    }
}
