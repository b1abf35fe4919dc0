//! Parses `virtual_routes` and `virtual_rules`.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv6Net};
use lvsmesh_core::document::faults;
use lvsmesh_core::model::{Document, MAIN_TABLE, Vip, VipRoute, VipRule};

use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// Priority that keepalived gives to a file's first rule of each family that has none.
const FIRST_RULE_PRIORITY: u32 = 16384;

/// The spellings of the default scope of an address or a route.
pub(super) const GLOBAL_SCOPE: [&str; 3] = ["global", "universe", "0"];

/// Route protocols that say nothing about a route's purpose, unlike those chosen for a routing daemon's filter.
const GENERIC_PROTOCOLS: [&str; 4] = ["kernel", "boot", "static", "keepalived"];

/// A line of `virtual_routes` or `virtual_rules`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RoutingLine<T> {
    pub item: T,
    /// Whether the instance fails with the line's interface. `no_track` clears it.
    pub is_tracked: bool,
    /// Whether keepalived skips the route if there is one with the same destination and metric, as `add` asks.
    pub is_exclusive: bool,
    pub statement_id: usize,
}

impl<T> RoutingLine<T> {
    fn new(item: T, line: &Node) -> Self {
        let has_word = |word: &str| line.words.iter().any(|it| it == word);
        let (is_tracked, is_exclusive) = (!has_word("no_track"), has_word("add"));
        Self { item, is_tracked, is_exclusive, statement_id: line.id }
    }
}

/// The number of rules without a priority that one file has had so far, for IPv4 and for IPv6.
#[derive(Debug, Default)]
pub(super) struct RuleCounter([u32; 2]);

impl RuleCounter {
    /// Counts down, so that a later rule wins.
    fn next_priority(&mut self, is_ipv6: bool) -> u32 {
        let count = &mut self.0[usize::from(is_ipv6)];
        *count += 1;
        (FIRST_RULE_PRIORITY + 1).saturating_sub(*count)
    }
}

/// Parses the routes of an instance. A line with any unsupported part is reported and skipped.
pub(super) fn parse_routes(instance: &Node, outcomes: &mut Outcomes) -> Vec<RoutingLine<VipRoute>> {
    let mut routes = Vec::new();
    for line in list_lines(instance, "virtual_routes") {
        let route = parse_route(&line.words);
        if route.as_ref().is_ok_and(|it| it.to.addr().is_ipv4() && it.to != it.to.trunc()) {
            let note = "skipped: the kernel refuses a destination with bits set after its prefix";
            outcomes.mark_corrected(line.id, note);
            continue;
        }
        let route = route.and_then(|route| {
            let route = VipRoute { to: route.to.trunc(), ..route };
            validate(vec![route.clone()], Vec::new())?;
            Ok(route)
        });
        match route {
            Ok(route) => {
                report_scope_and_protocol(line, &route, outcomes);
                routes.push(RoutingLine::new(route, line));
            }
            Err(reason) => outcomes.mark_unsupported(line.id, reason),
        }
    }
    routes
}

/// Reports the options that the document has no key for. The scope follows from the gateway, and the protocol is
/// lvsmesh's own.
fn report_scope_and_protocol(line: &Node, route: &VipRoute, outcomes: &mut Outcomes) {
    let value_of = |options: &[&str]| {
        let [_, value] =
            line.words.array_windows().rfind(|[option, _]| options.contains(&option.as_str()))?;
        Some(value.as_str())
    };
    let is_kept = |scope: &&str| {
        GLOBAL_SCOPE.contains(scope) || (["link", "253"].contains(scope) && route.via.is_none())
    };
    // IPv6 routes have no scope.
    if let Some(scope) = value_of(&["scope"]).filter(|it| route.to.addr().is_ipv4() && !is_kept(it))
    {
        let note = format!(
            "a route's `scope {scope}` is not supported: the scope follows from the gateway"
        );
        outcomes.mark_behaviour_change(line.id, note);
    }
    if let Some(protocol) = value_of(&["proto", "protocol"]) {
        let note = format!(
            "the route has protocol 77 instead of {protocol}: adapt a routing daemon that selects routes by it"
        );
        match GENERIC_PROTOCOLS.contains(&protocol) {
            true => outcomes.mark_changed(line.id, note),
            false => outcomes.mark_behaviour_change(line.id, note),
        }
    }
}

/// Parses the rules of an instance, like [`parse_routes`].
pub(super) fn parse_rules(
    instance: &Node,
    counter: &mut RuleCounter,
    outcomes: &mut Outcomes,
) -> Vec<RoutingLine<VipRule>> {
    let mut rules = Vec::new();
    for line in list_lines(instance, "virtual_rules") {
        let has_table = line.words.iter().any(|word| word == "table" || word == "lookup");
        if !has_table && parse_rule(&line.words, &mut RuleCounter::default()).is_ok() {
            outcomes.mark_corrected(line.id, "skipped: keepalived ignores a rule without `table`");
            continue;
        }
        let rule = parse_rule(&line.words, counter).and_then(|rule| {
            validate(Vec::new(), vec![rule.clone()])?;
            Ok(rule)
        });
        match rule {
            Ok(rule) => {
                if line.words.array_windows().any(|[word, _]| word == "inet" || word == "inet6") {
                    let note = "keepalived 2.2.7 ignores a rule in which `inet` or `inet6` is not the last word, but \
                                the fleet adds it";
                    outcomes.mark_behaviour_change(line.id, note);
                }
                rules.push(RoutingLine::new(rule, line));
            }
            Err(reason) => outcomes.mark_unsupported(line.id, reason),
        }
    }
    rules
}

fn list_lines<'a>(instance: &'a Node, keyword: &'a str) -> impl Iterator<Item = &'a Node> {
    let lists = instance.children.iter().filter(move |node| node.keyword() == keyword);
    lists.flat_map(|node| &node.children)
}

/// Returns the first fault that a VIP group with these routes and rules would have.
fn validate(routes: Vec<VipRoute>, rules: Vec<VipRule>) -> Result<(), String> {
    let vip = Vip { routes, rules, ..Vip::new("a", "eth0", 1, vec![IpAddr::from([192, 0, 2, 1])]) };
    let faults = faults(&Document { vips: vec![vip], ..Document::default() });
    let Some(fault) = faults.into_iter().find(|fault| fault.path.starts_with("vips")) else {
        return Ok(());
    };
    Err(if fault.path.ends_with(".onlink") {
        "`onlink` needs `via` and `dev`".to_owned()
    } else {
        fault.message
    })
}

fn parse_route(words: &[String]) -> Result<VipRoute, String> {
    let (mut route, mut to, mut ipv6) = (VipRoute::new(IpNet::default()), None, false);
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        let mut next_value = || words.next().ok_or_else(|| format!("`{word}` has no value"));
        match word {
            "via" | "gw" => {
                let first = next_value()?;
                let gateway = if first.starts_with("inet") { next_value()? } else { first };
                route.via = Some(parse_value(gateway)?);
            }
            "dev" | "oif" => route.interface = Some(next_value()?.to_owned()),
            "src" => route.source = Some(parse_value(next_value()?)?),
            "metric" | "priority" | "preference" => route.metric = parse_value(next_value()?)?,
            "table" => route.table = parse_table(next_value()?)?,
            // See `report_scope_and_protocol`.
            "scope" | "proto" | "protocol" => drop(next_value()?),
            "blackhole" => route.blackhole = true,
            "onlink" => route.onlink = true,
            "inet6" => ipv6 = true,
            "to" | "unicast" | "inet" | "add" | "prepend" | "replace" | "no_track" => {}
            "default" | "any" | "all" => to = Some(None),
            "default6" => (to, ipv6) = (Some(None), true),
            _ if let (None, Ok(network)) = (to, parse_network(word)) => to = Some(Some(network)),
            _ => return Err(format!("`{word}` is not supported in a route")),
        }
    }
    let ipv6 = ipv6 || route.via.is_some_and(|via| via.is_ipv6());
    let default = if ipv6 { Ipv6Net::default().into() } else { IpNet::default() };
    Ok(VipRoute { to: to.ok_or("missing destination")?.unwrap_or(default), ..route })
}

fn parse_rule(words: &[String], counter: &mut RuleCounter) -> Result<VipRule, String> {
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
                .map(|it| parse_network(it).map(|network| network.trunc()))
                .transpose()
        };
        match word {
            "from" => from = parse_selector(next_value()?)?.or(from),
            "to" => to = parse_selector(next_value()?)?,
            "inet" | "no_track" => {}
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
    let from = from.unwrap_or_else(|| VipRule::any_source(to));
    let priority = priority.unwrap_or_else(|| counter.next_priority(from.addr().is_ipv6()));
    Ok(VipRule { priority, from, to, ..rule })
}

fn parse_value<T: std::str::FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("invalid or unsupported value `{text}`"))
}

fn parse_network(text: &str) -> Result<IpNet, String> {
    parse_value::<IpNet>(text).or_else(|_| parse_value::<IpAddr>(text).map(IpNet::from))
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
