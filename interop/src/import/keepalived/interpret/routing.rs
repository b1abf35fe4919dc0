//! Parses `virtual_routes` and `virtual_rules`.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv6Net};
use lvsmesh_core::document::faults;
use lvsmesh_core::model::{Document, MAIN_TABLE, Vip, VipRoute, VipRule};

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Priority that keepalived gives to the first rule without one. Each further such rule gets one less.
const FIRST_RULE_PRIORITY: u32 = 16384;

/// Parses the routes and rules of an instance. A line with any unsupported part is reported and skipped.
pub(super) fn parse_routes_and_rules(
    instance: &Node,
    outcomes: &mut Outcomes,
) -> (Vec<VipRoute>, Vec<VipRule>) {
    let lines = |keyword: &'static str| {
        instance
            .children
            .iter()
            .filter(move |node| node.keyword() == keyword)
            .flat_map(|node| &node.children)
    };
    let placeholder_vip = || Vip::new("a", "eth0", 1, vec![IpAddr::from([192, 0, 2, 1])]);
    let mut validate = |line: &Node, vip: Result<Vip, String>| {
        let valid = vip.and_then(|vip| {
            let faults = faults(&Document { vips: vec![vip.clone()], ..Document::default() });
            let vip_fault = faults.iter().find(|fault| fault.path.starts_with("vips"));
            vip_fault.map_or(Ok(vip), |fault| Err(fault.message.clone()))
        });
        valid.map_err(|reason| outcomes.mark_unsupported(line.id, reason)).ok()
    };
    let (mut routes, mut rules, mut priority) = (Vec::new(), Vec::new(), FIRST_RULE_PRIORITY + 1);
    for line in lines("virtual_routes") {
        let vip =
            parse_route(&line.words).map(|route| Vip { routes: vec![route], ..placeholder_vip() });
        routes.extend(validate(line, vip).into_iter().flat_map(|vip| vip.routes));
    }
    for line in lines("virtual_rules") {
        let vip = parse_rule(&line.words, &mut priority)
            .map(|rule| Vip { rules: vec![rule], ..placeholder_vip() });
        rules.extend(validate(line, vip).into_iter().flat_map(|vip| vip.rules));
    }
    let has_word = |line: &Node, word: &str| line.words.iter().any(|it| it == word);
    for line in
        lines("virtual_routes").filter(|line| has_word(line, "no_track") && has_word(line, "dev"))
    {
        outcomes
            .mark_behaviour_change(line.id, "a route's interface is tracked despite `no_track`");
    }
    (routes, rules)
}

fn parse_route(words: &[String]) -> Result<VipRoute, String> {
    let (mut route, mut to, mut ipv6) = (VipRoute::new(IpNet::default()), None, false);
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let mut next_value = || words.next().ok_or_else(|| format!("`{word}` has no value"));
        match word {
            "via" | "gw" => {
                let first = next_value()?;
                route.via = Some(parse_value(if first.starts_with("inet") {
                    next_value()?
                } else {
                    first
                })?);
            }
            "dev" | "oif" => route.interface = Some(next_value()?.to_owned()),
            "src" => route.source = Some(parse_value(next_value()?)?),
            "metric" | "priority" | "preference" => route.metric = parse_value(next_value()?)?,
            "table" => route.table = parse_table(next_value()?)?,
            // The scope follows from the gateway, and the protocol is lvsmesh's own.
            "scope" | "proto" | "protocol" => drop(next_value()?),
            "blackhole" => route.blackhole = true,
            "inet6" => ipv6 = true,
            "to" | "unicast" | "inet" | "add" | "prepend" | "replace" | "no_track" => {}
            "default" | "any" | "all" => to = Some(None),
            "default6" => (to, ipv6) = (Some(None), true),
            _ if to.is_none() && parse_network(word).is_ok() => {
                to = Some(Some(parse_network(word)?));
            }
            _ => return Err(format!("`{word}` is not supported in a route")),
        }
    }
    let ipv6 = ipv6 || route.via.is_some_and(|via| via.is_ipv6());
    let default = if ipv6 { Ipv6Net::default().into() } else { IpNet::default() };
    Ok(VipRoute { to: to.ok_or("missing destination")?.unwrap_or(default), ..route })
}

fn parse_rule(words: &[String], last_auto_priority: &mut u32) -> Result<VipRule, String> {
    let (mut from, mut to, mut priority) = (None, None, None);
    let mut rule = VipRule {
        priority: 0,
        from: IpNet::default(),
        to,
        fwmark: None,
        interface: None,
        table: MAIN_TABLE,
    };
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let mut next_value = || words.next().ok_or_else(|| format!("`{word}` has no value"));
        let parse_selector = |text| {
            Some(text)
                .filter(|it| !["all", "any", "default"].contains(it))
                .map(parse_network)
                .transpose()
        };
        match word {
            "from" => from = parse_selector(next_value()?)?.or(from),
            "to" => to = parse_selector(next_value()?)?,
            "inet" => {}
            "inet6" => from = from.or(Some(Ipv6Net::default().into())),
            "iif" | "dev" => rule.interface = Some(next_value()?.to_owned()),
            "fwmark" => {
                let text = next_value()?;
                let hexadecimal =
                    text.strip_prefix("0x").and_then(|it| u32::from_str_radix(it, 16).ok());
                rule.fwmark = Some(hexadecimal.map_or_else(|| parse_value(text), Ok)?);
            }
            "table" | "lookup" => rule.table = parse_table(next_value()?)?,
            "priority" | "preference" | "order" => priority = Some(parse_value(next_value()?)?),
            _ => return Err(format!("`{word}` is not supported in a rule")),
        }
    }
    let priority = priority.unwrap_or_else(|| {
        *last_auto_priority = last_auto_priority.saturating_sub(1);
        *last_auto_priority
    });
    Ok(VipRule { priority, from: from.unwrap_or_else(|| VipRule::any_source(to)), to, ..rule })
}

fn parse_value<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("invalid or unsupported value `{text}`"))
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    parse_value::<IpNet>(text)
        .map(|it| it.trunc())
        .or_else(|_| parse_value::<IpAddr>(text).map(IpNet::from))
}

fn parse_table(text: &str) -> Result<u32, String> {
    match text {
        "main" => Ok(MAIN_TABLE),
        "default" => Ok(253),
        _ => text
            .parse()
            .map_err(|_| format!("use the number of table `{text}`, from /etc/iproute2/rt_tables")),
    }
}
