//! `virtual_routes` and `virtual_rules`.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv6Net};
use lvsmesh_core::document::faults;
use lvsmesh_core::model::{Document, MAIN_TABLE, Vip, VipRoute, VipRule};

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// keepalived gives this to the first rule without a priority, and one less to each further one.
const FIRST_PRIORITY: u32 = 16384;

/// The routes and rules of an instance. A line that cannot be had whole is left out.
pub(super) fn routing(instance: &Node, outcomes: &mut Outcomes) -> (Vec<VipRoute>, Vec<VipRule>) {
    let lines = |keyword: &'static str| {
        instance
            .children
            .iter()
            .filter(move |node| node.keyword() == keyword)
            .flat_map(|node| &node.children)
    };
    let group = || Vip::new("a", "eth0", 1, vec![IpAddr::from([192, 0, 2, 1])]);
    let mut taken = |line: &Node, vip: Result<Vip, String>| {
        let valid = vip.and_then(|vip| {
            let faults = faults(&Document { vips: vec![vip.clone()], ..Document::default() });
            let own = faults.iter().find(|fault| fault.path.starts_with("vips"));
            own.map_or(Ok(vip), |fault| Err(fault.message.clone()))
        });
        valid.map_err(|why| outcomes.unsupported(line.id, why)).ok()
    };
    let (mut routes, mut rules, mut priority) = (Vec::new(), Vec::new(), FIRST_PRIORITY + 1);
    for line in lines("virtual_routes") {
        let vip = route(&line.words).map(|route| Vip { routes: vec![route], ..group() });
        routes.extend(taken(line, vip).into_iter().flat_map(|vip| vip.routes));
    }
    for line in lines("virtual_rules") {
        let vip = rule(&line.words, &mut priority).map(|rule| Vip { rules: vec![rule], ..group() });
        rules.extend(taken(line, vip).into_iter().flat_map(|vip| vip.rules));
    }
    let has = |line: &Node, word: &str| line.words.iter().any(|it| it == word);
    for line in lines("virtual_routes").filter(|line| has(line, "no_track") && has(line, "dev")) {
        outcomes.differs(line.id, "a route's interface is tracked despite `no_track`");
    }
    (routes, rules)
}

fn route(words: &[String]) -> Result<VipRoute, String> {
    let (mut route, mut to, mut ipv6) = (VipRoute::new(IpNet::default()), None, false);
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("`{word}` has no value"));
        match word {
            "via" | "gw" => {
                let first = value()?;
                route.via = Some(parsed(if first.starts_with("inet") { value()? } else { first })?);
            }
            "dev" | "oif" => route.interface = Some(value()?.to_owned()),
            "src" => route.source = Some(parsed(value()?)?),
            "metric" | "priority" | "preference" => route.metric = parsed(value()?)?,
            "table" => route.table = table(value()?)?,
            // The scope follows from the gateway, and the protocol is lvsmesh's own.
            "scope" | "proto" | "protocol" => drop(value()?),
            "blackhole" => route.blackhole = true,
            "inet6" => ipv6 = true,
            "to" | "unicast" | "inet" | "add" | "prepend" | "replace" | "no_track" => {}
            "default" | "any" | "all" => to = Some(None),
            "default6" => (to, ipv6) = (Some(None), true),
            _ if to.is_none() && network(word).is_ok() => to = Some(Some(network(word)?)),
            _ => return Err(format!("`{word}` is not supported in a route")),
        }
    }
    let ipv6 = ipv6 || route.via.is_some_and(|via| via.is_ipv6());
    let default = if ipv6 { Ipv6Net::default().into() } else { IpNet::default() };
    Ok(VipRoute { to: to.ok_or("missing destination")?.unwrap_or(default), ..route })
}

fn rule(words: &[String], last: &mut u32) -> Result<VipRule, String> {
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
        let mut value = || words.next().ok_or_else(|| format!("`{word}` has no value"));
        let narrowed = |text| {
            Some(text).filter(|it| !["all", "any", "default"].contains(it)).map(network).transpose()
        };
        match word {
            "from" => from = narrowed(value()?)?.or(from),
            "to" => to = narrowed(value()?)?,
            "inet" => {}
            "inet6" => from = from.or(Some(Ipv6Net::default().into())),
            "iif" | "dev" => rule.interface = Some(value()?.to_owned()),
            "fwmark" => {
                let text = value()?;
                let hexadecimal =
                    text.strip_prefix("0x").and_then(|it| u32::from_str_radix(it, 16).ok());
                rule.fwmark = Some(hexadecimal.map_or_else(|| parsed(text), Ok)?);
            }
            "table" | "lookup" => rule.table = table(value()?)?,
            "priority" | "preference" | "order" => priority = Some(parsed(value()?)?),
            _ => return Err(format!("`{word}` is not supported in a rule")),
        }
    }
    let priority = priority.unwrap_or_else(|| {
        *last = last.saturating_sub(1);
        *last
    });
    Ok(VipRule { priority, from: from.unwrap_or_else(|| VipRule::any_source(to)), to, ..rule })
}

fn parsed<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("invalid or unsupported value `{text}`"))
}

fn network(text: &str) -> Result<IpNet, String> {
    parsed::<IpNet>(text).map(|it| it.trunc()).or_else(|_| parsed::<IpAddr>(text).map(IpNet::from))
}

fn table(text: &str) -> Result<u32, String> {
    match text {
        "main" => Ok(MAIN_TABLE),
        "default" => Ok(253),
        _ => text
            .parse()
            .map_err(|_| format!("use the number of table `{text}`, from /etc/iproute2/rt_tables")),
    }
}
