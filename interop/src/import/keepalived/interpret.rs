//! One director's statements become what they ask for.

mod check;
mod forwarding;
mod garp;
mod http_check;
mod inherited_flags;
mod listen;
mod mail;
mod notify;
mod real_server;
mod routing;
mod script;
mod track;
mod value;
mod virtual_server;
mod vrrp;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) use check::Check;
pub(super) use inherited_flags::InheritedFlag;
pub(super) use listen::Listen;
pub(super) use mail::MailSettings;
pub(super) use notify::Notify;
pub(super) use real_server::Real;
pub(super) use script::generalise;
pub(super) use track::span;
pub(super) use virtual_server::{Netmask, Virtual};
pub(super) use vrrp::Instance;

use super::syntax_tree::Node;
use crate::agent_config::Section;
use crate::import::statement_results::Outcomes;

/// What one director's configuration asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Director {
    /// As the operator calls it.
    pub name: Option<String>,
    /// Its first file, for notes.
    pub label: String,
    /// Whether the name is made from its `router_id`.
    pub guessed: bool,
    /// What its instances track.
    pub track: Section,
    pub notifies: Vec<Notify>,
    /// The first of its notify FIFOs.
    pub fifo: Option<String>,
    /// `router_id`, with its statement.
    pub router_id: Option<(String, usize)>,
    pub instances: Vec<Instance>,
    pub virtuals: Vec<Virtual>,
    pub timeouts: Option<Timeouts>,
    pub sync: Option<Sync>,
    pub letters: MailSettings,
}

/// `lvs_timeouts`, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timeouts {
    pub tcp: Option<u32>,
    pub tcp_fin: Option<u32>,
    pub udp: Option<u32>,
    pub origin: usize,
}

/// `lvs_sync_daemon`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sync {
    pub interface: String,
    pub id: Option<u32>,
    pub max_length: Option<u32>,
    pub port: Option<u16>,
    pub ttl: Option<u8>,
    pub group: Option<std::net::IpAddr>,
    pub origin: usize,
}

/// Takes one director's statements.
pub(super) fn director(
    name: Option<String>,
    label: &Arc<str>,
    nodes: &[Node],
    outcomes: &mut Outcomes,
) -> Director {
    let mut director = Director { name, label: label.to_string(), ..Director::default() };
    let mut defaults = vrrp::Defaults::default();
    for node in nodes.iter().filter(|node| node.keyword() == "global_defs") {
        globals(node, &mut director, &mut defaults, outcomes);
    }
    let mut groups = listen::Groups::of(nodes);
    for node in nodes {
        match node.keyword() {
            "vrrp_instance" => {
                let instance = vrrp::instance(node, &defaults, outcomes);
                if let Some(instance) = &instance {
                    old_sync(node, instance.vrrp.vrid, &mut director, outcomes);
                }
                director.instances.extend(instance);
            }
            "virtual_server" => {
                director.virtuals.extend(virtual_server::virtual_server(
                    node,
                    &mut groups,
                    outcomes,
                ));
            }
            // The words' own fates say the rest.
            _ => {}
        }
    }
    director.letters.drop_if_dormant(nodes, outcomes);
    scripts(nodes, &mut director, outcomes);
    unused_groups(nodes, outcomes);
    director
}

fn globals(
    block: &Node,
    director: &mut Director,
    defaults: &mut vrrp::Defaults,
    outcomes: &mut Outcomes,
) {
    for node in &block.children {
        director.letters.take(node, outcomes);
        match node.keyword() {
            "router_id" | "lvs_id" => match node.value(1) {
                Some(id) => director.router_id = Some((id.to_owned(), node.id)),
                None => outcomes.wrong(node.id, "missing value"),
            },
            word if word.starts_with("vrrp_garp_") || word == "vrrp_gna_interval" => {
                defaults.garp.take(node, outcomes);
            }
            "notify_fifo" | "vrrp_notify_fifo" | "lvs_notify_fifo" => {
                fifo(node, director, outcomes);
            }
            "vrrp_version" => defaults.version = value::version(node, outcomes),
            "default_interface" => defaults.interface = value::interface(node, outcomes),
            "lvs_timeouts" => director.timeouts = timeouts(node, outcomes),
            "lvs_sync_daemon" => director.sync = sync(node, outcomes),
            _ => {}
        }
    }
}

/// What belongs into the director's `agent.toml`.
fn scripts(nodes: &[Node], director: &mut Director, outcomes: &mut Outcomes) {
    let globals = nodes.iter().filter(|node| node.keyword() == "global_defs");
    let script_user = globals.filter_map(|block| block.child("script_user")).next_back();
    let blocks =
        track::Blocks { nodes, script_user: script_user.map_or(&[], |node| &node.words[1..]) };
    let by_id: BTreeMap<usize, &Node> = nodes.iter().map(|node| (node.id, node)).collect();
    let instances = director.instances.iter().filter_map(|it| Some((it, *by_id.get(&it.origin)?)));
    let instances: Vec<(&Instance, &Node)> = instances.collect();
    director.track = track::section(&blocks, &instances, outcomes);
    director.notifies = notify::of_instances(&blocks, &instances, outcomes);
    for server in &mut director.virtuals {
        for real in &mut server.reals {
            real.checks.retain_mut(|check| check.complete(&blocks, outcomes));
        }
        if let Some(block) = by_id.get(&server.origin) {
            director.notifies.extend(notify::of_virtual(&blocks, server, block, outcomes));
        }
    }
}

fn fifo(node: &Node, director: &mut Director, outcomes: &mut Outcomes) {
    let path = node.value(1).filter(|path| path.starts_with('/') && director.fifo.is_none());
    let Some(path) = path.filter(|path| !path.starts_with("/tmp/")) else {
        return outcomes
            .unsupported(node.id, "`notify.fifo` must be one absolute path outside /tmp");
    };
    if node.keyword() != "notify_fifo" || node.value(2).is_some() {
        outcomes
            .differs(node.id, "the FIFO gets both VRRP and LVS events, and only root can read it");
    }
    director.fifo = Some(path.to_owned());
}

/// `lvs_sync_daemon_interface` of an instance, from before `lvs_sync_daemon`, which wins. keepalived still starts the daemon for it, with the
/// instance's VRID.
fn old_sync(block: &Node, vrid: u8, director: &mut Director, outcomes: &mut Outcomes) {
    for node in &block.children {
        if node.keyword() != "lvs_sync_daemon_interface" {
            continue;
        }
        if director.sync.is_some() {
            let why = "the sync daemon already has an interface";
            outcomes.set(node.id, crate::import::report::Outcome::Idle, why);
            continue;
        }
        director.sync = sync(node, outcomes).map(|sync| Sync { id: Some(vrid.into()), ..sync });
    }
}

fn timeouts(node: &Node, outcomes: &mut Outcomes) -> Option<Timeouts> {
    let mut found = Timeouts { tcp: None, tcp_fin: None, udp: None, origin: node.id };
    let mut words = node.words.iter().skip(1);
    while let Some(word) = words.next() {
        let Some(seconds) = words.next().and_then(|text| text.parse::<u32>().ok()) else {
            outcomes.wrong(node.id, format!("expected a whole number of seconds after `{word}`"));
            return None;
        };
        match word.as_str() {
            "tcp" => found.tcp = Some(seconds),
            "tcpfin" => found.tcp_fin = Some(seconds),
            "udp" => found.udp = Some(seconds),
            other => {
                outcomes.wrong(
                    node.id,
                    format!("unknown timeout `{other}`: expected tcp, tcpfin or udp"),
                );
                return None;
            }
        }
    }
    Some(found)
}

fn sync(node: &Node, outcomes: &mut Outcomes) -> Option<Sync> {
    let Some(interface) = node.value(1) else {
        outcomes.wrong(node.id, "missing interface");
        return None;
    };
    let mut found = Sync {
        interface: interface.to_owned(),
        id: None,
        max_length: None,
        port: None,
        ttl: None,
        group: None,
        origin: node.id,
    };
    let mut words = node.words.iter().skip(2).peekable();
    while let Some(word) = words.next() {
        let read = match word.as_str() {
            "inst" => words.next().is_some(),
            "id" => value::next(&mut words).map(|id| found.id = Some(id)).is_some(),
            "maxlen" => value::next(&mut words).map(|n| found.max_length = Some(n)).is_some(),
            "port" => value::next(&mut words).map(|n| found.port = Some(n)).is_some(),
            "ttl" => value::next(&mut words).map(|n| found.ttl = Some(n)).is_some(),
            "group" => value::next(&mut words).map(|n| found.group = Some(n)).is_some(),
            // The instance's name may stand alone, and after it the sync id.
            other => {
                if let Ok(id) = other.parse() {
                    found.id = Some(id);
                }
                true
            }
        };
        if !read {
            outcomes.wrong(node.id, format!("`{word}` has no valid value"));
            return None;
        }
    }
    Some(found)
}

/// A group that no virtual server names makes no services.
fn unused_groups(nodes: &[Node], outcomes: &mut Outcomes) {
    let named: BTreeSet<Option<&str>> = nodes
        .iter()
        .filter(|node| node.keyword() == "virtual_server" && node.value(1) == Some("group"))
        .map(|node| node.value(2))
        .collect();
    for group in nodes.iter().filter(|node| node.keyword() == "virtual_server_group") {
        if !named.contains(&group.value(1)) {
            outcomes.set(
                group.id,
                crate::import::report::Outcome::Idle,
                "no virtual_server uses this group",
            );
        }
    }
}
