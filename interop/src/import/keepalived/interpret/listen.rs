//! Parses the addresses, ports and firewall marks of virtual servers, and expands `virtual_server_group`s.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::value::{self, parse_port};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Listen {
    /// An address and a port. Port 0 matches all ports.
    Address(IpAddr, u16),
    /// A firewall mark and, if a family is specified, whether it is IPv6.
    Mark(u32, Option<bool>),
}

/// Maximum number of services that one director's groups may expand to. A single line can cover 4096 addresses.
const MAX_EXPANDED_SERVICES: usize = 65_536;
/// Maximum total number of real servers in the services that groups expand to.
const MAX_EXPANDED_REAL_SERVERS: usize = 1_000_000;

/// The `virtual_server_group`s of one director, with running totals of their expansion.
pub(super) struct VirtualServerGroups<'a> {
    /// Group blocks by name. If a name is repeated, the first block wins.
    blocks_by_name: BTreeMap<&'a str, &'a Node>,
    service_count: usize,
    real_server_count: usize,
}

impl<'a> VirtualServerGroups<'a> {
    pub(super) fn from_nodes(nodes: &'a [Node]) -> Self {
        let mut groups = BTreeMap::new();
        for node in nodes.iter().filter(|node| node.keyword() == "virtual_server_group") {
            if let Some(name) = node.value(1) {
                groups.entry(name).or_insert(node);
            }
        }
        Self { blocks_by_name: groups, service_count: 0, real_server_count: 0 }
    }

    /// Adds `services` services of `real_servers` real servers each to the totals. Fails if a total exceeds its limit.
    fn add_to_expansion_totals(
        &mut self,
        services: usize,
        real_servers: usize,
    ) -> Result<(), String> {
        self.service_count += services;
        self.real_server_count += services * real_servers;
        if self.service_count > MAX_EXPANDED_SERVICES {
            Err(format!("groups expand to more than {MAX_EXPANDED_SERVICES} services"))
        } else if self.real_server_count > MAX_EXPANDED_REAL_SERVERS {
            Err(format!("groups expand to more than {MAX_EXPANDED_REAL_SERVERS} real servers"))
        } else {
            Ok(())
        }
    }
}

/// Returns a virtual server's addresses and fwmarks with their statement IDs, or reports that none is usable.
pub(super) fn parse_listen_targets(
    block: &Node,
    groups: &mut VirtualServerGroups<'_>,
    outcomes: &mut Outcomes,
) -> Option<Vec<(Listen, usize)>> {
    match block.value(1) {
        Some("group") => expand_virtual_server_group(block, groups, outcomes),
        Some("fwmark") => match block.value(2).map(str::parse::<u32>) {
            Some(Ok(mark)) if mark > 0 => Some(vec![(Listen::Mark(mark, None), block.id)]),
            _ => {
                let mark = block.value(2).unwrap_or_default();
                outcomes.mark_invalid(block.id, format!("invalid firewall mark `{mark}`"));
                None
            }
        },
        Some(_) => {
            let address = value::parse_address(block, outcomes)?;
            let port = parse_port(block.value(2), block.id, outcomes)?;
            Some(vec![(Listen::Address(address, port), block.id)])
        }
        None => {
            outcomes
                .mark_invalid(block.id, "a virtual server needs an address, a fwmark or a group");
            None
        }
    }
}

fn expand_virtual_server_group(
    block: &Node,
    groups: &mut VirtualServerGroups<'_>,
    outcomes: &mut Outcomes,
) -> Option<Vec<(Listen, usize)>> {
    let name = block.value(2).unwrap_or_default();
    let Some(&group) = groups.blocks_by_name.get(name) else {
        outcomes.mark_invalid(block.id, format!("no virtual_server_group is named `{name}`"));
        return None;
    };
    let mut listens = Vec::new();
    let real_servers = block.children.iter().filter(|it| it.keyword() == "real_server").count();
    for line in &group.children {
        let members = parse_group_line(line, outcomes);
        if let Err(reason) = groups.add_to_expansion_totals(members.len(), real_servers) {
            outcomes.mark_unsupported(block.id, reason);
            return None;
        }
        listens.extend(members.into_iter().map(|listen| (listen, line.id)));
    }
    if listens.is_empty() {
        outcomes
            .mark_invalid(block.id, format!("virtual_server_group `{name}` has no usable entries"));
        return None;
    }
    Some(listens)
}

/// Expands one line of a `virtual_server_group`. An invalid line is reported and yields nothing.
fn parse_group_line(line: &Node, outcomes: &mut Outcomes) -> Vec<Listen> {
    let members = if line.keyword() == "fwmark" {
        parse_fwmark(line).map(|mark| vec![mark])
    } else {
        let Some(port) = parse_port(line.value(1), line.id, outcomes) else { return Vec::new() };
        let listen = |address| Listen::Address(address, port);
        value::expand_address_range(line.keyword())
            .map(|addresses| addresses.into_iter().map(listen).collect())
    };
    members.unwrap_or_else(|reason| {
        outcomes.mark_invalid(line.id, reason);
        Vec::new()
    })
}

fn parse_fwmark(line: &Node) -> Result<Listen, String> {
    let is_ipv6 = match line.value(2) {
        None => None,
        Some("inet") => Some(false),
        Some("inet6") => Some(true),
        Some(other) => {
            return Err(format!("invalid address family `{other}`: expected inet or inet6"));
        }
    };
    match line.value(1).map(str::parse::<u32>) {
        Some(Ok(mark)) if mark > 0 => Ok(Listen::Mark(mark, is_ipv6)),
        _ => Err("missing or invalid firewall mark".to_owned()),
    }
}
