//! Where a virtual server answers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::value::{self, port};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// An address or a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Listen {
    /// Port 0: every port.
    Address(IpAddr, u16),
    /// A firewall mark, and the family where it is said.
    Mark(u32, Option<bool>),
}

/// IPVS services that the groups of one director may expand to. A line of a group can name 4096 addresses.
const MOST_SERVICES: usize = 65_536;
/// Real servers of all those services together.
const MOST_REAL_SERVERS: usize = 1_000_000;

/// The `virtual_server_group`s of one director, and what they have expanded to so far.
pub(super) struct Groups<'a> {
    /// Of several with one name the first.
    by_name: BTreeMap<&'a str, &'a Node>,
    services: usize,
    real_servers: usize,
}

impl<'a> Groups<'a> {
    pub(super) fn of(nodes: &'a [Node]) -> Self {
        let mut groups = BTreeMap::new();
        for node in nodes.iter().filter(|node| node.keyword() == "virtual_server_group") {
            if let Some(name) = node.value(1) {
                groups.entry(name).or_insert(node);
            }
        }
        Self { by_name: groups, services: 0, real_servers: 0 }
    }

    /// Counts services that have `real_servers` each. The error names the limit that is exceeded.
    fn count(&mut self, services: usize, real_servers: usize) -> Result<(), String> {
        self.services += services;
        self.real_servers += services * real_servers;
        if self.services > MOST_SERVICES {
            Err(format!("groups expand to more than {MOST_SERVICES} services"))
        } else if self.real_servers > MOST_REAL_SERVERS {
            Err(format!("groups expand to more than {MOST_REAL_SERVERS} real servers"))
        } else {
            Ok(())
        }
    }
}

/// What a virtual server says about it, each with the statement. `None`: nothing that can be taken, which is then said.
pub(super) fn listens(
    block: &Node,
    groups: &mut Groups<'_>,
    outcomes: &mut Outcomes,
) -> Option<Vec<(Listen, usize)>> {
    match block.value(1) {
        Some("group") => group(block, groups, outcomes),
        Some("fwmark") => match block.value(2).map(str::parse::<u32>) {
            Some(Ok(mark)) if mark > 0 => Some(vec![(Listen::Mark(mark, None), block.id)]),
            _ => {
                let mark = block.value(2).unwrap_or_default();
                outcomes.wrong(block.id, format!("invalid firewall mark `{mark}`"));
                None
            }
        },
        Some(text) => {
            let Ok(address) = text.parse() else {
                outcomes.wrong(block.id, format!("invalid address `{text}`"));
                return None;
            };
            let port = port(block.value(2), block.id, outcomes)?;
            Some(vec![(Listen::Address(address, port), block.id)])
        }
        None => {
            outcomes.wrong(block.id, "a virtual server needs an address, a fwmark or a group");
            None
        }
    }
}

fn group(
    block: &Node,
    groups: &mut Groups<'_>,
    outcomes: &mut Outcomes,
) -> Option<Vec<(Listen, usize)>> {
    let name = block.value(2).unwrap_or_default();
    let Some(&group) = groups.by_name.get(name) else {
        outcomes.wrong(block.id, format!("no virtual_server_group is named `{name}`"));
        return None;
    };
    let mut found = Vec::new();
    let real_servers = block.children.iter().filter(|it| it.keyword() == "real_server").count();
    for line in &group.children {
        let members = members(line, outcomes);
        if let Err(why) = groups.count(members.len(), real_servers) {
            outcomes.unsupported(block.id, why);
            return None;
        }
        found.extend(members.into_iter().map(|listen| (listen, line.id)));
    }
    if found.is_empty() {
        outcomes.wrong(block.id, format!("virtual_server_group `{name}` has no usable entries"));
        return None;
    }
    Some(found)
}

/// What one line of a group names. A line that cannot be read is reported and names nothing.
fn members(line: &Node, outcomes: &mut Outcomes) -> Vec<Listen> {
    let members = if line.keyword() == "fwmark" {
        mark(line).map(|mark| vec![mark])
    } else {
        let Some(port) = port(line.value(1), line.id, outcomes) else { return Vec::new() };
        let listen = |address| Listen::Address(address, port);
        value::range(line.keyword()).map(|addresses| addresses.into_iter().map(listen).collect())
    };
    members.unwrap_or_else(|why| {
        outcomes.wrong(line.id, why);
        Vec::new()
    })
}

fn mark(line: &Node) -> Result<Listen, String> {
    let family = match line.value(2) {
        None => None,
        Some("inet") => Some(false),
        Some("inet6") => Some(true),
        Some(other) => {
            return Err(format!("invalid address family `{other}`: expected inet or inet6"));
        }
    };
    match line.value(1).map(str::parse::<u32>) {
        Some(Ok(mark)) if mark > 0 => Ok(Listen::Mark(mark, family)),
        _ => Err("missing or invalid firewall mark".to_owned()),
    }
}
