//! The routes and policy rules of held VIP groups.
//!
//! They carry a protocol number of their own, so the kernel is the record of what is ours: any process can remove them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use lvsmesh_core::model::{VipRoute, VipRule};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::address::{Addresses, Link};
use crate::error::{KernelError, chain};

/// `proto 77` in `ip route` and `ip rule`: one above [`crate::PROTOCOL_MARK`].
const MARK: u8 = 0x4D;

/// What the kernel gives an IPv6 route without a metric.
const IPV6_METRIC: u32 = 1024;

const REMOVE: u16 = NLM_F_REQUEST | NLM_F_ACK;
const ADD: u16 = REMOVE | NLM_F_CREATE;

/// Makes these the only routes and rules with our mark. Returns what the kernel refused, one line each.
///
/// # Errors
///
/// If the kernel's routes, rules or links cannot be listed.
pub async fn sync(
    kernel: &Addresses,
    routes: &[VipRoute],
    rules: &[VipRule],
) -> Result<Vec<String>, KernelError> {
    let links = kernel.links().await?;
    let (mut missing_routes, mut missing_rules) = (routes.to_vec(), rules.to_vec());
    let mut requests = Vec::new();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let (mut route, mut rule) = (RouteMessage::default(), RuleMessage::default());
        (route.header.address_family, rule.header.family) = (family, family);
        let listed =
            kernel.dump("list", "policy rules", RouteNetlinkMessage::GetRule(rule)).await?;
        let more = kernel.dump("list", "routes", RouteNetlinkMessage::GetRoute(route)).await?;
        for message in listed.into_iter().chain(more) {
            if let RouteNetlinkMessage::NewRule(message) = message {
                let Some(seen) = seen_rule(&message) else { continue };
                missing_rules.retain(|wanted| !is_rule(wanted, &seen));
                if !rules.iter().any(|wanted| is_rule(wanted, &seen)) {
                    let request = RouteNetlinkMessage::DelRule(rule_message(&seen));
                    requests.push(("remove", format!("rule {seen}"), request, REMOVE));
                }
            } else if let RouteNetlinkMessage::NewRoute(message) = message {
                let Some(seen) = seen_route(&message, &links) else { continue };
                missing_routes.retain(|wanted| !is_route(wanted, &seen));
                if !routes.iter().any(|wanted| is_route(wanted, &seen)) {
                    let request = RouteNetlinkMessage::DelRoute(route_message(&seen, &links));
                    requests.push(("remove", format!("route {seen}"), request, REMOVE));
                }
            }
        }
    }
    let mut refused = Vec::new();
    for route in &missing_routes {
        if let Some(name) = route.interface.as_ref().filter(|name| !links.contains_key(*name)) {
            refused.push(format!("cannot add route {route}: this machine has no interface {name}"));
            continue;
        }
        // An IPv4 route goes before another program's with the same metric. IPv6 would merge the two.
        let flags = if route.to.addr().is_ipv6() { ADD | NLM_F_EXCL } else { ADD };
        let request = RouteNetlinkMessage::NewRoute(route_message(route, &links));
        requests.push(("add", format!("route {route}"), request, flags));
    }
    for rule in &missing_rules {
        let request = RouteNetlinkMessage::NewRule(rule_message(rule));
        requests.push(("add", format!("rule {rule}"), request, ADD | NLM_F_EXCL));
    }
    for (operation, object, request, flags) in requests {
        let outcome = kernel.acknowledged(operation, &object, request, flags).await;
        // A route goes by itself with its source address.
        let failure = outcome.err().filter(|error| error.errno() != Some(crate::Errno::ESRCH));
        refused.extend(failure.map(|error| chain(&error)));
    }
    Ok(refused)
}

/// The kernel fills in the interface and the metric.
fn is_route(wanted: &VipRoute, seen: &VipRoute) -> bool {
    let default = wanted.metric == 0 && wanted.to.addr().is_ipv6();
    let metric = if default { IPV6_METRIC } else { wanted.metric };
    let interface = wanted.interface.clone().or_else(|| seen.interface.clone());
    VipRoute { metric, interface, ..wanted.clone() } == *seen
}

/// The kernel keeps no destination that matches everything.
fn is_rule(wanted: &VipRule, seen: &VipRule) -> bool {
    VipRule { to: wanted.to.filter(|to| to.prefix_len() > 0), ..wanted.clone() } == *seen
}

const fn family(network: IpNet) -> AddressFamily {
    if matches!(network, IpNet::V6(_)) { AddressFamily::Inet6 } else { AddressFamily::Inet }
}

fn network(family: AddressFamily, address: Option<IpAddr>, length: u8) -> Option<IpNet> {
    let any: IpAddr = if family == AddressFamily::Inet6 {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    IpNet::new(address.unwrap_or(any), length).ok()
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    if let RouteAddress::Inet(address) = address {
        return Some((*address).into());
    }
    if let RouteAddress::Inet6(address) = address { Some((*address).into()) } else { None }
}

fn route_message(route: &VipRoute, links: &BTreeMap<String, Link>) -> RouteMessage {
    let mut message = RouteMessage::default();
    let header = &mut message.header;
    header.address_family = family(route.to);
    header.destination_prefix_length = route.to.prefix_len();
    header.protocol = RouteProtocol::Other(MARK);
    header.kind = if route.blackhole { RouteType::BlackHole } else { RouteType::Unicast };
    let direct = route.via.is_none() && !route.blackhole;
    header.scope = if direct { RouteScope::Link } else { RouteScope::Universe };
    let link = route.interface.as_ref().and_then(|name| links.get(name));
    let attributes = [
        Some(RouteAttribute::Destination(route.to.addr().into())),
        Some(RouteAttribute::Table(route.table)),
        route.via.map(|via| RouteAttribute::Gateway(via.into())),
        link.map(|link| RouteAttribute::Oif(link.index)),
        route.source.map(|source| RouteAttribute::PrefSource(source.into())),
        (route.metric > 0).then_some(RouteAttribute::Priority(route.metric)),
    ];
    message.attributes.extend(attributes.into_iter().flatten());
    message
}

fn seen_route(message: &RouteMessage, links: &BTreeMap<String, Link>) -> Option<VipRoute> {
    let header = &message.header;
    if u8::from(header.protocol) != MARK {
        return None;
    }
    let to = |address| network(header.address_family, address, header.destination_prefix_length);
    let mut route = VipRoute::new(to(None)?);
    route.blackhole = header.kind == RouteType::BlackHole;
    for attribute in &message.attributes {
        if let RouteAttribute::Destination(address) = attribute {
            route.to = to(ip(address))?;
        } else if let RouteAttribute::Gateway(address) = attribute {
            route.via = ip(address);
        } else if let RouteAttribute::PrefSource(address) = attribute {
            route.source = ip(address);
        } else if let RouteAttribute::Oif(index) = attribute {
            route.interface =
                links.values().find(|link| link.index == *index).map(|link| link.name.clone());
        } else if let RouteAttribute::Priority(metric) = attribute {
            route.metric = *metric;
        } else if let RouteAttribute::Table(table) = attribute {
            route.table = *table;
        }
    }
    Some(route)
}

fn rule_message(rule: &VipRule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = family(rule.from);
    message.header.src_len = rule.from.prefix_len();
    message.header.dst_len = rule.to.map_or(0, |to| to.prefix_len());
    message.header.action = RuleAction::ToTable;
    let narrows = |network: &IpNet| network.prefix_len() > 0;
    let attributes = [
        Some(RuleAttribute::Priority(rule.priority)),
        Some(RuleAttribute::Table(rule.table)),
        Some(RuleAttribute::Protocol(RouteProtocol::Other(MARK))),
        Some(rule.from).filter(narrows).map(|from| RuleAttribute::Source(from.addr())),
        rule.to.filter(narrows).map(|to| RuleAttribute::Destination(to.addr())),
        rule.fwmark.map(RuleAttribute::FwMark),
        rule.interface.clone().map(RuleAttribute::Iifname),
    ];
    message.attributes.extend(attributes.into_iter().flatten());
    message
}

fn seen_rule(message: &RuleMessage) -> Option<VipRule> {
    let header = &message.header;
    let from = network(header.family, None, 0)?;
    let mut rule = VipRule { priority: 0, from, to: None, fwmark: None, interface: None, table: 0 };
    let mut marked = false;
    for attribute in &message.attributes {
        if let RuleAttribute::Source(address) = attribute {
            rule.from = IpNet::new(*address, header.src_len).ok()?;
        } else if let RuleAttribute::Destination(address) = attribute {
            rule.to = IpNet::new(*address, header.dst_len).ok();
        } else if let RuleAttribute::Priority(priority) = attribute {
            rule.priority = *priority;
        } else if let RuleAttribute::Table(table) = attribute {
            rule.table = *table;
        } else if let RuleAttribute::FwMark(mark) = attribute {
            rule.fwmark = Some(*mark);
        } else if let RuleAttribute::Iifname(name) = attribute {
            rule.interface = Some(name.clone());
        } else if let RuleAttribute::Protocol(protocol) = attribute {
            marked = u8::from(*protocol) == MARK;
        }
    }
    marked.then_some(rule)
}

/// Removes every marked route and rule, and every device for a virtual MAC. Returns what is left, one line each.
pub async fn withdraw() -> Vec<String> {
    let removed = async {
        let kernel = Addresses::open()?;
        crate::macvlan::remove_others(&kernel, &[]).await?;
        sync(&kernel, &[], &[]).await
    };
    removed.await.unwrap_or_else(|error| vec![chain(&error)])
}
