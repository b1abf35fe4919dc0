//! Parses `virtual_server` blocks.

use std::time::Duration;

use lvsmesh_core::model::{Forwarding, Protocol, Scheduler};

use super::check::Timing;
use super::forwarding::parse_forwarding;
use super::inherited_flags::{InheritedFlag, parse_inherited_flag};
use super::listen::{Listen, VirtualServerGroups, parse_listen_targets};
use super::real_server::{RealServerConfig, UNUSED_VIRTUALHOST_NOTE, parse_real_server};
use super::value;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

const FULL_NAT_NOTE: &str = "imported as `source_nat`: real servers see the holder's own address, and get no TOA or \
                             UOA option with the client's; a failover ends open connections";

/// A parsed `virtual_server`. A `usize` paired with a value is the ID of the statement that sets it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VirtualServerConfig {
    /// The addresses and firewall marks to listen on.
    pub listen_targets: Vec<(Listen, usize)>,
    /// `None` if unspecified, in which case keepalived 2.2.7 uses UDP.
    pub protocol: Option<Protocol>,
    pub scheduler: Option<Scheduler>,
    pub forwarding: Option<Forwarding>,
    /// Whether the forwarding method is `FNAT`, the full NAT of keepalived's forks.
    pub source_nat: bool,
    pub persistence_timeout: Option<Duration>,
    pub persistence_netmask: Option<(Netmask, usize)>,
    pub persistence_engine: Option<(String, usize)>,
    /// Scheduler flags, named as in ipvsadm's `-b` option.
    pub scheduler_flags: Vec<(String, usize)>,
    pub one_packet_statement_id: Option<usize>,
    /// Whether `ip_family` is IPv6. Applies to fwmark services only.
    pub ipv6: Option<bool>,
    pub real_servers: Vec<RealServerConfig>,
    pub sorry_server: Option<RealServerConfig>,
    pub quorum: Option<(u32, usize)>,
    pub hysteresis: Option<(u32, usize)>,
    /// `inhibit_on_failure`: real servers that fail their health check keep their connections.
    pub inhibit_on_failure: InheritedFlag,
    /// `alpha`: real servers start as down.
    pub alpha: InheritedFlag,
    /// With `omega`: the names of the services that are notified as down when the daemon stops.
    pub down_at_stop: Vec<String>,
    pub statement_id: usize,
}

/// Persistence granularity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Netmask {
    /// A netmask in host byte order.
    V4(u32),
    /// A prefix length.
    V6(u8),
}

/// Parses a `virtual_server` block. Reports the reason and returns `None` if it yields no service.
pub(super) fn parse_virtual_server(
    block: &Node,
    groups: &mut VirtualServerGroups<'_>,
    outcomes: &mut Outcomes,
) -> Option<VirtualServerConfig> {
    let listen_targets = parse_listen_targets(block, groups, outcomes)?;
    let mut config = VirtualServerConfig {
        listen_targets,
        inhibit_on_failure: parse_inherited_flag(block, "inhibit_on_failure"),
        alpha: parse_inherited_flag(block, "alpha"),
        statement_id: block.id,
        ..VirtualServerConfig::default()
    };
    let mut timing = Timing::default();
    let mut weight = 1;
    for node in &block.children {
        match node.keyword() {
            "weight" => {
                weight =
                    value::parse_number(node, 0, i32::MAX.unsigned_abs(), outcomes).unwrap_or(1);
            }
            "real_server" => {}
            _ => {
                timing.apply_statement(node, outcomes);
                apply_setting(node, &mut config, outcomes);
            }
        }
    }
    let virtualhost = block.child("virtualhost");
    let host = virtualhost.and_then(|node| node.value(1));
    // Parse real servers last, because the defaults that they inherit may appear after them.
    for node in block.children.iter().filter(|node| node.keyword() == "real_server") {
        config.real_servers.extend(parse_real_server(node, weight, timing, host, outcomes));
    }
    if let Some(virtualhost) =
        virtualhost.filter(|_| config.real_servers.iter().all(RealServerConfig::has_no_http_check))
    {
        outcomes.mark_not_needed(virtualhost.id, UNUSED_VIRTUALHOST_NOTE);
    }
    if config.real_servers.iter().all(|real_server| real_server.checks.is_empty()) {
        for node in block.children.iter().filter(|node| Timing::KEYWORDS.contains(&node.keyword()))
        {
            outcomes
                .mark_not_needed(node.id, "no real server has a health check that this applies to");
        }
    }
    if config.real_servers.is_empty() {
        outcomes.mark_invalid(block.id, "no usable real server: a service needs at least one");
        return None;
    }
    Some(config)
}

fn apply_setting(node: &Node, config: &mut VirtualServerConfig, outcomes: &mut Outcomes) {
    match node.keyword() {
        "lb_algo" | "lvs_sched" => config.scheduler = parse_scheduler(node, outcomes),
        "lb_kind" | "lvs_method" => {
            config.source_nat = node.value(1) == Some("FNAT");
            config.forwarding = if config.source_nat {
                outcomes.mark_changed(node.id, FULL_NAT_NOTE);
                Some(Forwarding::Nat)
            } else {
                parse_forwarding(node, outcomes)
            };
        }
        "protocol" => {
            let protocol_name = node.value(1).unwrap_or_default().to_lowercase();
            config.protocol = Protocol::named(&protocol_name);
            if config.protocol.is_none() {
                let note = format!("invalid protocol `{protocol_name}`: expected TCP, UDP or SCTP");
                outcomes.mark_invalid(node.id, note);
            }
        }
        "persistence_timeout" => {
            // keepalived's default, six minutes.
            let seconds = match node.value(1) {
                None => Some(360),
                Some(_) => value::parse_number(node, 0, i32::MAX.unsigned_abs(), outcomes),
            };
            config.persistence_timeout = seconds.map(|seconds| Duration::from_secs(seconds.into()));
        }
        "persistence_granularity" => {
            let text = node.value(1).unwrap_or_default();
            config.persistence_netmask =
                match (text.parse::<std::net::Ipv4Addr>(), text.parse::<u8>()) {
                    (Ok(mask), _) => Some((Netmask::V4(mask.to_bits()), node.id)),
                    (_, Ok(bits @ 1..=128)) => Some((Netmask::V6(bits), node.id)),
                    _ => {
                        let note = format!("invalid netmask or prefix length `{text}`");
                        outcomes.mark_invalid(node.id, note);
                        None
                    }
                };
        }
        "persistence_engine" => match node.value(1) {
            Some(name) => config.persistence_engine = Some((name.to_owned(), node.id)),
            None => outcomes.mark_invalid(node.id, "missing value"),
        },
        "ops" => config.one_packet_statement_id = Some(node.id),
        "sorry_server" => {
            config.sorry_server = parse_real_server(node, 1, Timing::default(), None, outcomes);
        }
        "sorry_server_lvs_method" => match &mut config.sorry_server {
            Some(sorry) => sorry.forwarding = parse_forwarding(node, outcomes),
            None => outcomes.mark_invalid(node.id, "no sorry_server precedes it"),
        },
        "quorum" => {
            let number = value::parse_number(node, 1, i32::MAX.unsigned_abs(), outcomes);
            config.quorum = number.map(|number| (number, node.id));
        }
        "hysteresis" => {
            let number = value::parse_number(node, 0, i32::MAX.unsigned_abs(), outcomes);
            config.hysteresis = number.map(|number| (number, node.id));
        }
        flag @ ("flag-1" | "flag-2" | "flag-3" | "sh-port" | "sh-fallback" | "mh-port"
        | "mh-fallback") => config.scheduler_flags.push((flag.to_owned(), node.id)),
        "ip_family" => match node.value(1) {
            Some("inet") => config.ipv6 = Some(false),
            Some("inet6") => config.ipv6 = Some(true),
            other => {
                let other = other.unwrap_or_default();
                let note = format!("invalid address family `{other}`: expected inet or inet6");
                outcomes.mark_invalid(node.id, note);
            }
        },
        _ => {}
    }
}

fn parse_scheduler(node: &Node, outcomes: &mut Outcomes) -> Option<Scheduler> {
    let name = node.value(1).unwrap_or_default();
    let parsed = Scheduler::named(name);
    if name == "twos" {
        outcomes
            .mark_unsupported(node.id, "lvsmesh does not offer the scheduler `twos`: using wlc");
    } else if parsed.is_none() {
        outcomes.mark_invalid(node.id, format!("unknown scheduler `{name}`: using wlc"));
    }
    parsed
}
