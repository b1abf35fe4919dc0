//! Interprets the syntax tree of one director's configuration as typed settings.

mod adverts;
mod authentication;
mod body_regex;
mod check;
mod check_targets;
mod election;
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
mod takeover;
mod track;
mod value;
mod virtual_mac_devices;
mod virtual_server;
mod vrrp;
mod weight_rule;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use check::Check;
pub(super) use inherited_flags::InheritedFlag;
pub(super) use listen::Listen;
pub(super) use mail::MailSettings;
pub(super) use notify::NotifyScript;
pub(super) use real_server::RealServerConfig;
pub(super) use routing::RoutingLine;
pub(super) use script::insert_placeholders;
pub(super) use track::{TrackedItem, Tracking, format_agent_duration};
pub(super) use virtual_server::{Netmask, VirtualServerConfig};
pub(super) use vrrp::VrrpInstance;

use super::syntax_tree::Node;
use crate::agent_config::Section;
use crate::import::statement_results::Outcomes;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DirectorConfig {
    /// The node name, given by the operator or derived from `router_id`.
    pub name: Option<String>,
    pub is_name_guessed: bool,
    /// The `track` section of the director's `agent.toml`. Empty until the failover sets are known.
    pub tracked_items: Section,
    /// The checks of real servers that are the director itself, each with the VIP of its virtual server.
    pub local_server_checks: Vec<(std::net::IpAddr, TrackedItem)>,
    /// The source addresses of the director's health checks.
    pub source_addresses: Vec<std::net::IpAddr>,
    pub notify_scripts: Vec<NotifyScript>,
    /// Path of the first notify FIFO.
    pub notify_fifo: Option<String>,
    /// The value of `router_id` and its statement ID.
    pub router_id: Option<(String, usize)>,
    pub instances: Vec<VrrpInstance>,
    pub virtual_servers: Vec<VirtualServerConfig>,
    pub ipvs_timeouts: Option<Timeouts>,
    pub sync_daemon: Option<SyncDaemon>,
    pub mail_settings: MailSettings,
}

/// The IPVS connection timeouts of the `lvs_timeouts` statement, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timeouts {
    pub tcp: Option<u32>,
    pub tcp_fin: Option<u32>,
    pub udp: Option<u32>,
    pub statement_id: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SyncDaemon {
    pub interface: String,
    /// The VRRP instance whose state the daemon follows.
    pub instance_name: Option<String>,
    pub sync_id: Option<u32>,
    pub max_packet_len: Option<u32>,
    pub port: Option<u16>,
    pub ttl: Option<u8>,
    pub multicast_group: Option<std::net::IpAddr>,
    pub statement_id: usize,
}

pub(super) fn parse_director_config(
    name: Option<String>,
    nodes: &[Node],
    outcomes: &mut Outcomes,
) -> DirectorConfig {
    let nodes = &*virtual_mac_devices::replace_names(nodes, outcomes);
    let mut director = DirectorConfig { name, ..DirectorConfig::default() };
    let mut defaults = vrrp::InstanceDefaults::default();
    for node in nodes.iter().filter(|node| node.keyword() == "global_defs") {
        parse_global_defs(node, &mut director, &mut defaults, outcomes);
    }
    let mut groups = listen::VirtualServerGroups::from_nodes(nodes);
    let mut rule_counter = routing::RuleCounter::default();
    for node in nodes {
        match node.keyword() {
            "vrrp_instance" => {
                let instance = vrrp::parse_instance(node, &defaults, &mut rule_counter, outcomes);
                parse_legacy_sync_daemon(node, &mut director, outcomes);
                director.instances.extend(instance);
            }
            "virtual_server" => {
                let server = virtual_server::parse_virtual_server(node, &mut groups, outcomes);
                director.virtual_servers.extend(server);
            }
            // Other statements are handled below, or keep their keyword's default outcome.
            _ => {}
        }
    }
    resolve_sync_instance(&mut director, outcomes);
    director.mail_settings.discard_if_alerts_disabled(nodes, outcomes);
    collect_scripts_and_tracking(nodes, &mut director, outcomes);
    report_unused_groups(nodes, outcomes);
    adverts::report_differences(nodes, &director.instances, outcomes);
    director
}

fn parse_global_defs(
    block: &Node,
    director: &mut DirectorConfig,
    defaults: &mut vrrp::InstanceDefaults,
    outcomes: &mut Outcomes,
) {
    for node in &block.children {
        director.mail_settings.apply_statement(node, outcomes);
        match node.keyword() {
            "router_id" | "lvs_id" => match node.value(1) {
                Some(id) => director.router_id = Some((id.to_owned(), node.id)),
                None => outcomes.mark_invalid(node.id, "missing value"),
            },
            keyword if keyword.starts_with("vrrp_garp_") || keyword == "vrrp_gna_interval" => {
                defaults.garp.apply_statement(node, outcomes);
            }
            "notify_fifo" | "vrrp_notify_fifo" | "lvs_notify_fifo" => {
                parse_notify_fifo(node, director, outcomes);
            }
            "script_user" => script::report_supplementary_groups(node, node.value(2), outcomes),
            "v3_checksum_as_v2" => defaults.checksum = vrrp::parse_checksum(node),
            "vrrp_strict" => defaults.strict_statement_id = Some(node.id),
            "vrrp_version" => defaults.version = value::parse_vrrp_version(node, outcomes),
            "default_interface" => defaults.interface = value::parse_interface(node, outcomes),
            "lvs_timeouts" => director.ipvs_timeouts = parse_lvs_timeouts(node, outcomes),
            "lvs_sync_daemon" => director.sync_daemon = parse_sync_daemon(node, outcomes),
            _ => {}
        }
    }
}

/// Collects the tracked items, notify scripts and check scripts for the director's `agent.toml`.
fn collect_scripts_and_tracking(
    nodes: &[Node],
    director: &mut DirectorConfig,
    outcomes: &mut Outcomes,
) {
    let globals = nodes.iter().filter(|node| node.keyword() == "global_defs");
    let script_user = globals.filter_map(|block| block.child("script_user")).next_back();
    let blocks = track::TopLevelBlocks {
        nodes,
        script_user: script_user.map_or(&[], |node| &node.words[1..]),
    };
    let by_id: BTreeMap<usize, &Node> = nodes.iter().map(|node| (node.id, node)).collect();
    let instances =
        director.instances.iter().filter_map(|it| Some((it, *by_id.get(&it.statement_id)?)));
    let instances: Vec<(&VrrpInstance, &Node)> = instances.collect();
    let mut tracking = track::parse_tracking(&blocks, &instances, outcomes);
    director.notify_scripts = notify::parse_instance_scripts(&blocks, &instances, outcomes);
    for instance in &mut director.instances {
        instance.tracking = tracking.remove(&instance.statement_id).unwrap_or_default();
    }
    for server in &mut director.virtual_servers {
        for real_server in &mut server.real_servers {
            real_server.checks.retain_mut(|check| check.resolve_references(&blocks, outcomes));
        }
        if let Some(block) = by_id.get(&server.statement_id) {
            let scripts = notify::parse_server_scripts(&blocks, server, block, outcomes);
            let has_fifo = director.notify_fifo.is_some();
            server.down_at_stop = notify::parse_omega(server, block, &scripts, has_fifo, outcomes);
            director.notify_scripts.extend(scripts);
        }
    }
}

fn parse_notify_fifo(node: &Node, director: &mut DirectorConfig, outcomes: &mut Outcomes) {
    let path = node.value(1).filter(|path| path.starts_with('/') && director.notify_fifo.is_none());
    let Some(path) = path.filter(|path| !path.starts_with("/tmp/")) else {
        return outcomes
            .mark_unsupported(node.id, "`notify.fifo` must be one absolute path outside /tmp");
    };
    if node.keyword() != "notify_fifo" || node.value(2).is_some() {
        let note = "the FIFO gets both VRRP and LVS events, and only root can read it";
        outcomes.mark_behaviour_change(node.id, note);
    }
    director.notify_fifo = Some(path.to_owned());
}

/// Parses an instance's obsolete `lvs_sync_daemon_interface`, unless `lvs_sync_daemon` is set. keepalived still starts
/// the sync daemon for it, with sync ID 0.
fn parse_legacy_sync_daemon(block: &Node, director: &mut DirectorConfig, outcomes: &mut Outcomes) {
    for node in &block.children {
        if node.keyword() != "lvs_sync_daemon_interface" {
            continue;
        }
        if director.sync_daemon.is_some() {
            let reason = "the sync daemon already has an interface";
            outcomes.mark_not_needed(node.id, reason);
            continue;
        }
        director.sync_daemon = parse_sync_daemon(node, outcomes);
    }
}

/// Gives the sync daemon its instance's VRID as the default ID, or removes it if there is no such instance.
fn resolve_sync_instance(director: &mut DirectorConfig, outcomes: &mut Outcomes) {
    let Some(daemon) = &mut director.sync_daemon else { return };
    let Some(name) = &daemon.instance_name else { return };
    if let Some(instance) = director.instances.iter().find(|it| it.name == *name) {
        daemon.sync_id.get_or_insert(instance.vrrp.vrid.into());
    } else {
        let note = format!("there is no vrrp_instance `{name}`, so keepalived starts no daemon");
        outcomes.mark_corrected(daemon.statement_id, note);
        director.sync_daemon = None;
    }
}

fn parse_lvs_timeouts(node: &Node, outcomes: &mut Outcomes) -> Option<Timeouts> {
    let mut timeouts = Timeouts { tcp: None, tcp_fin: None, udp: None, statement_id: node.id };
    let mut words = node.words.iter().skip(1);
    while let Some(word) = words.next() {
        let Some(seconds) = words.next().and_then(|text| text.parse::<u32>().ok()) else {
            let note = format!("expected a whole number of seconds after `{word}`");
            outcomes.mark_invalid(node.id, note);
            return None;
        };
        match word.as_str() {
            "tcp" => timeouts.tcp = Some(seconds),
            "tcpfin" => timeouts.tcp_fin = Some(seconds),
            "udp" => timeouts.udp = Some(seconds),
            other => {
                let note = format!("unknown timeout `{other}`: expected tcp, tcpfin or udp");
                outcomes.mark_invalid(node.id, note);
                return None;
            }
        }
    }
    Some(timeouts)
}

fn parse_sync_daemon(node: &Node, outcomes: &mut Outcomes) -> Option<SyncDaemon> {
    let Some(interface) = node.value(1) else {
        outcomes.mark_invalid(node.id, "missing interface");
        return None;
    };
    let mut daemon = SyncDaemon {
        interface: interface.to_owned(),
        statement_id: node.id,
        ..SyncDaemon::default()
    };
    let mut words = node.words.iter().skip(2).peekable();
    while let Some(word) = words.next() {
        let is_valid = match word.as_str() {
            "inst" => words.next().map(|name| daemon.instance_name = Some(name.clone())).is_some(),
            "id" => value::parse_next(&mut words).map(|id| daemon.sync_id = Some(id)).is_some(),
            "maxlen" => {
                value::parse_next(&mut words).map(|n| daemon.max_packet_len = Some(n)).is_some()
            }
            "port" => value::parse_next(&mut words).map(|n| daemon.port = Some(n)).is_some(),
            "ttl" => value::parse_next(&mut words).map(|n| daemon.ttl = Some(n)).is_some(),
            "group" => {
                value::parse_next(&mut words).map(|n| daemon.multicast_group = Some(n)).is_some()
            }
            // The instance name, and the sync ID after it, may also be positional arguments.
            other => {
                if daemon.instance_name.is_none() && node.value(2) == Some(other) {
                    daemon.instance_name = Some(other.to_owned());
                } else if let Ok(id) = other.parse() {
                    daemon.sync_id = Some(id);
                } else {
                    let note = format!("keepalived ignores the unknown option `{other}`");
                    outcomes.mark_corrected(node.id, note);
                }
                true
            }
        };
        if !is_valid {
            outcomes.mark_invalid(node.id, format!("`{word}` has no valid value"));
            return None;
        }
    }
    Some(daemon)
}

/// Marks each `virtual_server_group` that no virtual server refers to as not needed.
fn report_unused_groups(nodes: &[Node], outcomes: &mut Outcomes) {
    let referenced: BTreeSet<Option<&str>> = nodes
        .iter()
        .filter(|node| node.keyword() == "virtual_server" && node.value(1) == Some("group"))
        .map(|node| node.value(2))
        .collect();
    for group in nodes.iter().filter(|node| node.keyword() == "virtual_server_group") {
        if !referenced.contains(&group.value(1)) {
            outcomes.mark_not_needed(group.id, "no imported virtual_server uses this group");
        }
    }
}
