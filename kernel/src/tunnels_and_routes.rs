//! Tunnel devices, policy rules and routes, over rtnetlink.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::kernel_diff::PathAction;
use lvsmesh_core::kernel_diff::forwarding::{
    ObservedPaths, PRIORITY, Route, Rule, SeenTunnel, TABLES, Tunnel, TunnelKind,
};
use lvsmesh_core::model::Protocol;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST};
use netlink_packet_route::link::{
    GreIoFlags, InfoData, InfoGre, InfoGre6, InfoIpTunnel, InfoKind, Ip6TunnelFlags, LinkAttribute,
    LinkFlags, LinkInfo, LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage, RulePortRange};
use netlink_packet_route::{AddressFamily, IpProtocol, RouteNetlinkMessage};

use crate::address::{Addresses, link_message};
use crate::error::{KernelError, describe_path_action};
use crate::interface::gateway_of;
use crate::{PROTOCOL_MARK, fou};

/// The alias (`IFLA_IFALIAS`) that marks the devices that lvsmesh creates.
const ALIAS: &str = "lvsmesh";

/// `RT_TABLE_UNSPEC` as the filter of a dump.
const ALL_TABLES: u32 = 0;

/// Reads the tunnel devices, rules and routes that have the form that lvsmesh creates. With `tables`, it reads routes
/// only from those and from the rules' tables.
pub(crate) async fn read_tunnels_and_routes(
    addresses: &Addresses,
    tables: Option<&BTreeSet<u32>>,
) -> Result<ObservedPaths, KernelError> {
    let rules = list_rules(addresses).await?;
    let tables = tables.map_or([ALL_TABLES].into(), |tables| {
        tables | &rules.keys().map(|rule| rule.table).collect()
    });
    Ok(ObservedPaths {
        tunnels: list_tunnels(addresses).await?,
        ports: None,
        rules,
        routes: list_routes(addresses, &tables).await?,
    })
}

pub(crate) async fn perform_path_action(
    addresses: &Addresses,
    action: &PathAction,
) -> Result<(), KernelError> {
    let (operation, object) = describe_path_action(action);
    let create_flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL;
    let request_flags = NLM_F_REQUEST | NLM_F_ACK;
    let (request, flags) = match action {
        PathAction::AddPort(port) => return fou::add(*port).await,
        PathAction::RemovePort(port) => return fou::remove(*port).await,
        PathAction::AddTunnel(tunnel) => {
            let request = RouteNetlinkMessage::NewLink(new_tunnel_message(tunnel));
            addresses.request_with_ack(operation, &object, request, create_flags).await?;
            // The alias can only be set on an existing device (`do_setlink`, net/core/rtnetlink.c).
            (RouteNetlinkMessage::SetLink(set_alias_and_up_message(&tunnel.name())), request_flags)
        }
        PathAction::RaiseTunnel(name) => {
            (RouteNetlinkMessage::SetLink(set_alias_and_up_message(name)), request_flags)
        }
        PathAction::RemoveTunnel(name) => {
            (RouteNetlinkMessage::DelLink(link_message(name)), request_flags)
        }
        PathAction::AddRule(rule) => {
            let mut message = rule_message(rule);
            let mark = RouteProtocol::Other(PROTOCOL_MARK);
            message.attributes.push(RuleAttribute::Protocol(mark));
            (RouteNetlinkMessage::NewRule(message), create_flags)
        }
        PathAction::RemoveRule(rule) => {
            (RouteNetlinkMessage::DelRule(rule_message(rule)), request_flags)
        }
        PathAction::AddRoute(route) => {
            let mut message = route_message(route);
            message.header.protocol = RouteProtocol::Other(PROTOCOL_MARK);
            message.header.scope = RouteScope::Universe;
            (RouteNetlinkMessage::NewRoute(message), create_flags)
        }
        PathAction::RemoveRoute(route) => {
            let mut message = route_message(route);
            // Match the route regardless of its protocol and scope.
            message.header.scope = RouteScope::Nowhere;
            (RouteNetlinkMessage::DelRoute(message), request_flags)
        }
    };
    addresses.request_with_ack(operation, &object, request, flags).await
}

fn set_alias_and_up_message(name: &str) -> LinkMessage {
    let mut message = link_message(name);
    message.attributes.push(LinkAttribute::IfAlias(ALIAS.to_owned()));
    message.header.flags = LinkFlags::Up;
    message.header.change_mask = LinkFlags::Up;
    message
}

fn new_tunnel_message(tunnel: &Tunnel) -> LinkMessage {
    let gre_flags = if tunnel.checksum { GreIoFlags::Checksum } else { GreIoFlags::empty() };
    let local = tunnel.local;
    let local_attribute = match local {
        IpAddr::V4(local) => InfoIpTunnel::Local(local),
        IpAddr::V6(local) => InfoIpTunnel::Local6(local),
    };
    let (kind, data) = match (tunnel.kind, local) {
        (TunnelKind::Gre, IpAddr::V4(local)) => (
            InfoKind::GreTun,
            InfoData::GreTun(vec![InfoGre::Local(local), InfoGre::IFlags(gre_flags)]),
        ),
        (TunnelKind::Ip6gre, IpAddr::V6(local)) => (
            InfoKind::GreTun6,
            InfoData::GreTun6(vec![InfoGre6::Local(local), InfoGre6::IFlags(gre_flags)]),
        ),
        // Protocol 0 decapsulates both IPv4 and IPv6. A director may use a VIP as the outer source, which the real
        // server has on `lo`. Without `AllowLocalRemote` such packets are silently dropped (`ip6_tnl_rcv_ctl`,
        // net/ipv6/ip6_tunnel.c).
        (TunnelKind::Ip6tnl, _) => (
            InfoKind::Ip6Tnl,
            InfoData::IpTunnel(vec![
                local_attribute,
                InfoIpTunnel::Protocol(IpProtocol::from(0)),
                InfoIpTunnel::Ipv6Flags(Ip6TunnelFlags::AllowLocalRemote),
            ]),
        ),
        (TunnelKind::Sit, _) => (InfoKind::SitTun, InfoData::IpTunnel(vec![local_attribute])),
        // The planner never gives a GRE device an address of the other IP version. The kernel would reject it.
        (TunnelKind::Ipip | TunnelKind::Gre | TunnelKind::Ip6gre, _) => {
            (InfoKind::IpIp, InfoData::IpTunnel(vec![local_attribute]))
        }
    };
    let mut message = link_message(&tunnel.name());
    let info = vec![LinkInfo::Kind(kind), LinkInfo::Data(data)];
    message.attributes.push(LinkAttribute::LinkInfo(info));
    message
}

async fn list_tunnels(addresses: &Addresses) -> Result<BTreeMap<String, SeenTunnel>, KernelError> {
    Ok(addresses.dump_links(parse_tunnel).await?.into_iter().collect())
}

fn parse_tunnel(message: &LinkMessage) -> Option<(String, SeenTunnel)> {
    let mut name = None;
    let mut marked = false;
    let mut tunnel = None;
    for attribute in &message.attributes {
        if let LinkAttribute::IfName(value) = attribute {
            name = Some(value.clone());
        } else if let LinkAttribute::IfAlias(value) = attribute {
            marked = value == ALIAS;
        } else if let LinkAttribute::LinkInfo(info) = attribute {
            tunnel = parse_plain_tunnel(info);
        }
    }
    let name = name.filter(|name| name.starts_with(Tunnel::PREFIX))?;
    Some((name, SeenTunnel { tunnel, up: message.header.flags.contains(LinkFlags::Up), marked }))
}

/// Returns a tunnel's kind, local address and checksum flag, or `None` if it has other settings such as a remote or a
/// key.
fn parse_plain_tunnel(info: &[LinkInfo]) -> Option<(TunnelKind, IpAddr, bool)> {
    let mut kind = None;
    let mut settings =
        TunnelSettings { has_only_supported_settings: true, ..TunnelSettings::default() };
    for part in info {
        if let LinkInfo::Kind(link_kind) = part {
            let name = link_kind.to_string();
            kind = TunnelKind::ALL.into_iter().find(|kind| kind.name() == name);
        } else if let LinkInfo::Data(InfoData::IpTunnel(parts)) = part {
            parts.iter().for_each(|part| settings.read_ip_attribute(part));
        } else if let LinkInfo::Data(InfoData::GreTun(parts)) = part {
            parts.iter().for_each(|part| settings.read_gre_attribute(part));
        } else if let LinkInfo::Data(InfoData::GreTun6(parts)) = part {
            parts.iter().for_each(|part| settings.read_gre6_attribute(part));
        }
    }
    let protocol = match kind? {
        TunnelKind::Ipip => 4,
        TunnelKind::Sit => 41,
        TunnelKind::Ip6tnl | TunnelKind::Gre | TunnelKind::Ip6gre => 0,
    };
    let is_plain =
        settings.has_only_supported_settings && settings.protocol.unwrap_or(protocol) == protocol;
    if is_plain { Some((kind?, settings.local_address?, settings.checksum)) } else { None }
}

#[derive(Default)]
struct TunnelSettings {
    local_address: Option<IpAddr>,
    protocol: Option<u8>,
    checksum: bool,
    has_only_supported_settings: bool,
}

impl TunnelSettings {
    fn read_ip_attribute(&mut self, attribute: &InfoIpTunnel) {
        if let InfoIpTunnel::Local(local) = attribute {
            self.local_address = Some((*local).into());
        } else if let InfoIpTunnel::Local6(local) = attribute {
            self.local_address = Some((*local).into());
        } else if let InfoIpTunnel::Remote6(remote) = attribute {
            self.has_only_supported_settings &= remote.is_unspecified();
        } else if let InfoIpTunnel::Remote(remote) = attribute {
            self.has_only_supported_settings &= remote.is_unspecified();
        } else if let InfoIpTunnel::Protocol(protocol) = attribute {
            self.protocol = u8::try_from(*protocol).ok();
        } else if let InfoIpTunnel::Ipv6Flags(flags) = attribute {
            self.has_only_supported_settings &= flags.contains(Ip6TunnelFlags::AllowLocalRemote);
        } else if let InfoIpTunnel::Link(link) = attribute {
            self.has_only_supported_settings &= *link == 0;
        } else if let InfoIpTunnel::CollectMetadata = attribute {
            self.has_only_supported_settings = false;
        }
    }

    fn read_gre_attribute(&mut self, attribute: &InfoGre) {
        if let InfoGre::Local(local) = attribute {
            self.local_address = Some((*local).into());
        } else if let InfoGre::Remote(remote) = attribute {
            self.has_only_supported_settings &= remote.is_unspecified();
        } else if let InfoGre::IFlags(flags) = attribute {
            self.read_gre_flags(*flags);
        } else if let InfoGre::Link(link) = attribute {
            self.has_only_supported_settings &= *link == 0;
        } else if let InfoGre::CollectMetadata = attribute {
            self.has_only_supported_settings = false;
        }
    }

    fn read_gre6_attribute(&mut self, attribute: &InfoGre6) {
        if let InfoGre6::Local(local) = attribute {
            self.local_address = Some((*local).into());
        } else if let InfoGre6::Remote(remote) = attribute {
            self.has_only_supported_settings &= remote.is_unspecified();
        } else if let InfoGre6::IFlags(flags) = attribute {
            self.read_gre_flags(*flags);
        } else if let InfoGre6::Link(link) = attribute {
            self.has_only_supported_settings &= *link == 0;
        } else if let InfoGre6::CollectMetadata = attribute {
            self.has_only_supported_settings = false;
        }
    }

    fn read_gre_flags(&mut self, flags: GreIoFlags) {
        self.checksum = flags.contains(GreIoFlags::Checksum);
        self.has_only_supported_settings &= !flags.intersects(GreIoFlags::Key | GreIoFlags::Seq);
    }
}

const fn address_family(ipv6: bool) -> AddressFamily {
    if ipv6 { AddressFamily::Inet6 } else { AddressFamily::Inet }
}

fn rule_message(rule: &Rule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = address_family(rule.source.is_ipv6());
    message.header.src_len = if rule.source.is_ipv6() { 128 } else { 32 };
    message.header.action = RuleAction::ToTable;
    message.attributes = vec![
        RuleAttribute::Source(rule.source),
        RuleAttribute::Priority(PRIORITY),
        RuleAttribute::Table(rule.table),
        RuleAttribute::IpProtocol(IpProtocol::from(rule.protocol.number())),
        RuleAttribute::SourcePortRange(RulePortRange::new(rule.first, rule.last)),
    ];
    message
}

async fn list_rules(addresses: &Addresses) -> Result<BTreeMap<Rule, bool>, KernelError> {
    let mut rules = BTreeMap::new();
    for ipv6 in [false, true] {
        let mut message = RuleMessage::default();
        message.header.family = address_family(ipv6);
        let request = RouteNetlinkMessage::GetRule(message);
        for message in addresses.dump("list", "policy rules", request).await? {
            let RouteNetlinkMessage::NewRule(message) = message else { continue };
            rules.extend(parse_rule(&message));
        }
    }
    Ok(rules)
}

/// Parses a rule that has lvsmesh's form and priority. The flag is whether it has lvsmesh's protocol mark.
fn parse_rule(message: &RuleMessage) -> Option<(Rule, bool)> {
    let mut rule = Rule {
        source: IpAddr::from([0, 0, 0, 0]),
        protocol: Protocol::Tcp,
        first: 0,
        last: 0,
        table: message.header.table.into(),
    };
    let mut priority = 0;
    let (mut has_source, mut has_protocol, mut has_ports) = (false, false, false);
    let mut marked = false;
    for attribute in &message.attributes {
        if let RuleAttribute::Source(source) = attribute {
            rule.source = *source;
            has_source = message.header.src_len == if source.is_ipv6() { 128 } else { 32 };
        } else if let RuleAttribute::Priority(value) = attribute {
            priority = *value;
        } else if let RuleAttribute::Table(table) = attribute {
            rule.table = *table;
        } else if let RuleAttribute::IpProtocol(number) = attribute {
            let number = u8::try_from(*number).ok()?;
            rule.protocol = Protocol::ALL.into_iter().find(|known| known.number() == number)?;
            has_protocol = true;
        } else if let RuleAttribute::SourcePortRange(range) = attribute {
            (rule.first, rule.last) = (range.start, range.end);
            has_ports = true;
        } else if let RuleAttribute::Protocol(protocol) = attribute {
            marked = u8::from(*protocol) == PROTOCOL_MARK;
        } else if is_foreign_selector(attribute) {
            return None;
        }
    }
    let has_expected_form = priority == PRIORITY
        && has_source
        && has_protocol
        && has_ports
        && message.header.action == RuleAction::ToTable
        && message.header.dst_len == 0
        && message.header.tos == 0
        && TABLES.contains(&rule.table);
    has_expected_form.then_some((rule, marked))
}

/// Whether the attribute is a selector that lvsmesh's return-route rules never use.
fn is_foreign_selector(attribute: &RuleAttribute) -> bool {
    matches!(
        attribute,
        RuleAttribute::Destination(_)
            | RuleAttribute::DestinationPortRange(_)
            | RuleAttribute::IifName(_)
            | RuleAttribute::OifName(_)
            | RuleAttribute::FwMark(_)
            | RuleAttribute::UidRange(_)
    )
}

fn route_message(route: &Route) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = address_family(route.gateway.is_ipv6());
    message.header.table = RouteHeader::RT_TABLE_UNSPEC;
    message.header.kind = RouteType::Unicast;
    message.attributes = vec![
        RouteAttribute::Gateway(RouteAddress::from(route.gateway)),
        RouteAttribute::Table(route.table),
    ];
    message
}

async fn list_routes(
    addresses: &Addresses,
    tables: &BTreeSet<u32>,
) -> Result<BTreeMap<Route, bool>, KernelError> {
    let mut routes = BTreeMap::new();
    for ipv6 in [false, true] {
        for table in tables {
            let mut message = RouteMessage::default();
            message.header.address_family = address_family(ipv6);
            message.attributes.push(RouteAttribute::Table(*table));
            let request = RouteNetlinkMessage::GetRoute(message);
            let messages = match addresses.dump("list", "routes", request).await {
                // The table does not exist.
                Err(error) if error.errno() == Some(crate::Errno::ENOENT) => continue,
                result => result?,
            };
            for message in messages {
                let RouteNetlinkMessage::NewRoute(message) = message else { continue };
                routes.extend(parse_route(&message));
            }
        }
    }
    Ok(routes)
}

/// Parses a default route through a gateway in one of lvsmesh's tables. The flag is whether it has lvsmesh's protocol
/// mark.
fn parse_route(message: &RouteMessage) -> Option<(Route, bool)> {
    let gateway = gateway_of(&message.attributes);
    let mut table = u32::from(message.header.table);
    for attribute in &message.attributes {
        if let RouteAttribute::Table(value) = attribute {
            table = *value;
        }
    }
    let has_expected_form = message.header.destination_prefix_length == 0
        && message.header.kind == RouteType::Unicast
        && TABLES.contains(&table);
    let marked = u8::from(message.header.protocol) == PROTOCOL_MARK;
    has_expected_form.then_some((Route { table, gateway: gateway? }, marked))
}
