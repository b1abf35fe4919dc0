//! Parses `real_server` blocks.

use std::net::IpAddr;

use lvsmesh_core::model::Forwarding;

use super::check::{Check, Timing, parse_checks};
use super::forwarding::parse_forwarding;
use super::http_check::InheritedHosts;
use super::value::{self, parse_port};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

/// A parsed `real_server` or `sorry_server`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RealServerConfig {
    pub address: IpAddr,
    /// The real server's port, or `None` to use the virtual server's.
    pub port: Option<u16>,
    pub weight: u32,
    pub forwarding: Option<Forwarding>,
    pub upper_threshold: Option<u32>,
    pub lower_threshold: Option<u32>,
    /// Health checks, all of which must pass.
    pub checks: Vec<Check>,
    pub statement_id: usize,
}

pub(super) fn parse_real_server(
    block: &Node,
    weight: u32,
    inherited: Timing,
    host: Option<&str>,
    outcomes: &mut Outcomes,
) -> Option<RealServerConfig> {
    let address = value::parse_address(block, outcomes)?;
    let port = match block.value(2) {
        None | Some("0") => None,
        Some(_) => Some(parse_port(block.value(2), block.id, outcomes)?),
    };
    let mut config = RealServerConfig {
        address,
        port,
        weight,
        forwarding: None,
        upper_threshold: None,
        lower_threshold: None,
        checks: Vec::new(),
        statement_id: block.id,
    };
    let mut timing = Timing::default();
    for node in &block.children {
        let parse_weight = |outcomes: &mut Outcomes| {
            value::parse_number(node, 0, i32::MAX.unsigned_abs(), outcomes)
        };
        match node.keyword() {
            "weight" => config.weight = parse_weight(outcomes).unwrap_or(weight),
            "lvs_method" | "lb_kind" => config.forwarding = parse_forwarding(node, outcomes),
            "uthreshold" => {
                config.upper_threshold = value::parse_number(node, 0, u32::MAX, outcomes);
            }
            "lthreshold" => {
                config.lower_threshold = value::parse_number(node, 0, u32::MAX, outcomes);
            }
            _ => timing.apply_statement(node, outcomes),
        }
    }
    let timing = timing.inherit_from(inherited);
    let virtualhost = block.child("virtualhost");
    let real_server = virtualhost.and_then(|node| node.value(1));
    let hosts = InheritedHosts { virtual_server: host, real_server };
    config.checks = parse_checks(block, timing, hosts, outcomes);
    if let Some(virtualhost) = virtualhost.filter(|_| config.has_no_http_check()) {
        outcomes.mark_not_needed(virtualhost.id, UNUSED_VIRTUALHOST_NOTE);
    }
    Some(config)
}

impl RealServerConfig {
    pub(super) fn has_no_http_check(&self) -> bool {
        self.checks.iter().all(|check| check.settings.page.is_none())
    }
}

pub(super) const UNUSED_VIRTUALHOST_NOTE: &str =
    "there is no HTTP health check that would use this host name";
