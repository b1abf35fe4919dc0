//! The routes and policy rules of held VIP groups.
//!
//! They have a dedicated protocol number, so any process can find and remove them without a separate record.

pub(crate) mod events;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use lvsmesh_core::model::{VipRoute, VipRule};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::ROUTE_PROTOCOL;
use crate::address::{Addresses, Link};
use crate::error::KernelError;
use crate::interface::ip_address_of;
use lvsmesh_core::error_chain::chain;

/// The metric that the kernel assigns to an IPv6 route without one.
const IPV6_DEFAULT_METRIC: u32 = 1024;

const REQUEST_FLAGS: u16 = NLM_F_REQUEST | NLM_F_ACK;
const CREATE_FLAGS: u16 = REQUEST_FLAGS | NLM_F_CREATE;

/// Adds and removes VIP groups' routes and rules so that exactly `routes` and `rules` exist. Returns one message per
/// rejected change.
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
        // The kernel then omits all other routes.
        route.header.protocol = RouteProtocol::from(ROUTE_PROTOCOL);
        let rule_dump =
            kernel.dump("list", "policy rules", RouteNetlinkMessage::GetRule(rule)).await?;
        let route_dump =
            kernel.dump("list", "routes", RouteNetlinkMessage::GetRoute(route)).await?;
        for message in rule_dump.into_iter().chain(route_dump) {
            if let RouteNetlinkMessage::NewRule(message) = message {
                let Some(observed) = parse_marked_rule(&message) else { continue };
                missing_rules.retain(|desired| !rule_matches(desired, &observed));
                if !rules.iter().any(|desired| rule_matches(desired, &observed)) {
                    let request = RouteNetlinkMessage::DelRule(rule_message(&observed));
                    requests.push(("remove", format!("rule {observed}"), request, REQUEST_FLAGS));
                }
            } else if let RouteNetlinkMessage::NewRoute(message) = message {
                let Some(observed) = parse_marked_route(&message, &links) else { continue };
                missing_routes.retain(|desired| !route_matches(desired, &observed));
                if !routes.iter().any(|desired| route_matches(desired, &observed)) {
                    let request = RouteNetlinkMessage::DelRoute(route_message(&observed, &links));
                    requests.push(("remove", format!("route {observed}"), request, REQUEST_FLAGS));
                }
            }
        }
    }
    let mut errors = Vec::new();
    for route in &missing_routes {
        if let Some(name) = route.interface.as_ref().filter(|name| !links.contains_key(*name)) {
            errors.push(format!("cannot add route {route}: this machine has no interface {name}"));
            continue;
        }
        // An IPv4 route goes before another program's with the same metric. IPv6 would merge the two.
        let flags =
            if route.to.addr().is_ipv6() { CREATE_FLAGS | NLM_F_EXCL } else { CREATE_FLAGS };
        let request = RouteNetlinkMessage::NewRoute(route_message(route, &links));
        requests.push(("add", format!("route {route}"), request, flags));
    }
    for rule in &missing_rules {
        let request = RouteNetlinkMessage::NewRule(rule_message(rule));
        requests.push(("add", format!("rule {rule}"), request, CREATE_FLAGS | NLM_F_EXCL));
    }
    for (operation, object, request, flags) in requests {
        let outcome = kernel.request_with_ack(operation, &object, request, flags).await;
        // The kernel removes a route by itself when its source address is removed.
        let failure = outcome.err().filter(|error| error.errno() != Some(crate::Errno::ESRCH));
        errors.extend(failure.map(|error| chain(&error)));
    }
    Ok(errors)
}

/// Whether `observed` matches `desired`, ignoring the interface and metric that the kernel fills in.
fn route_matches(desired: &VipRoute, observed: &VipRoute) -> bool {
    let uses_default_metric = desired.metric == 0 && desired.to.addr().is_ipv6();
    let metric = if uses_default_metric { IPV6_DEFAULT_METRIC } else { desired.metric };
    let interface = desired.interface.clone().or_else(|| observed.interface.clone());
    VipRoute { metric, interface, ..desired.clone() } == *observed
}

/// Whether `observed` matches `desired`. The kernel does not store a /0 destination.
fn rule_matches(desired: &VipRule, observed: &VipRule) -> bool {
    VipRule { to: desired.to.filter(|to| to.prefix_len() > 0), ..desired.clone() } == *observed
}

const fn address_family(network: IpNet) -> AddressFamily {
    if matches!(network, IpNet::V6(_)) { AddressFamily::Inet6 } else { AddressFamily::Inet }
}

fn network_or_unspecified(
    family: AddressFamily,
    address: Option<IpAddr>,
    prefix_len: u8,
) -> Option<IpNet> {
    let any: IpAddr = if family == AddressFamily::Inet6 {
        Ipv6Addr::UNSPECIFIED.into()
    } else {
        Ipv4Addr::UNSPECIFIED.into()
    };
    IpNet::new(address.unwrap_or(any), prefix_len).ok()
}

fn route_message(route: &VipRoute, links: &BTreeMap<String, Link>) -> RouteMessage {
    let mut message = RouteMessage::default();
    let header = &mut message.header;
    header.address_family = address_family(route.to);
    header.destination_prefix_length = route.to.prefix_len();
    header.protocol = RouteProtocol::Other(ROUTE_PROTOCOL);
    header.kind = if route.blackhole { RouteType::BlackHole } else { RouteType::Unicast };
    let direct = route.via.is_none() && !route.blackhole;
    header.scope = if direct { RouteScope::Link } else { RouteScope::Universe };
    header.flags.set(RouteFlags::OnLink, route.onlink);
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

fn parse_marked_route(message: &RouteMessage, links: &BTreeMap<String, Link>) -> Option<VipRoute> {
    let header = &message.header;
    if u8::from(header.protocol) != ROUTE_PROTOCOL {
        return None;
    }
    let to_network = |address| {
        network_or_unspecified(header.address_family, address, header.destination_prefix_length)
    };
    let mut route = VipRoute::new(to_network(None)?);
    route.blackhole = header.kind == RouteType::BlackHole;
    route.onlink = header.flags.contains(RouteFlags::OnLink);
    for attribute in &message.attributes {
        if let RouteAttribute::Destination(address) = attribute {
            route.to = to_network(ip_address_of(address))?;
        } else if let RouteAttribute::Gateway(address) = attribute {
            route.via = ip_address_of(address);
        } else if let RouteAttribute::PrefSource(address) = attribute {
            route.source = ip_address_of(address);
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
    message.header.family = address_family(rule.from);
    message.header.src_len = rule.from.prefix_len();
    message.header.dst_len = rule.to.map_or(0, |to| to.prefix_len());
    message.header.action = RuleAction::ToTable;
    let has_prefix = |network: &IpNet| network.prefix_len() > 0;
    let attributes = [
        Some(RuleAttribute::Priority(rule.priority)),
        Some(RuleAttribute::Table(rule.table)),
        Some(RuleAttribute::Protocol(RouteProtocol::Other(ROUTE_PROTOCOL))),
        Some(rule.from).filter(has_prefix).map(|from| RuleAttribute::Source(from.addr())),
        rule.to.filter(has_prefix).map(|to| RuleAttribute::Destination(to.addr())),
        rule.fwmark.map(RuleAttribute::FwMark),
        rule.interface.clone().map(RuleAttribute::IifName),
    ];
    message.attributes.extend(attributes.into_iter().flatten());
    message
}

fn parse_marked_rule(message: &RuleMessage) -> Option<VipRule> {
    let header = &message.header;
    let from = network_or_unspecified(header.family, None, 0)?;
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
        } else if let RuleAttribute::IifName(name) = attribute {
            rule.interface = Some(name.clone());
        } else if let RuleAttribute::Protocol(protocol) = attribute {
            marked = u8::from(*protocol) == ROUTE_PROTOCOL;
        }
    }
    marked.then_some(rule)
}

/// Removes all routes, rules and virtual MAC devices of VIP groups. Returns one message per failure.
pub async fn withdraw() -> Vec<String> {
    let removed = async {
        let kernel = Addresses::open()?;
        crate::macvlan::remove_others(&kernel, &[]).await?;
        sync(&kernel, &[], &[]).await
    };
    removed.await.unwrap_or_else(|error| vec![chain(&error)])
}
