//! Real servers and their checks.

use std::net::IpAddr;

use lvsmesh_core::model::Forwarding;

use super::check::{Check, Timing, checks};
use super::forwarding::forwarding;
use super::value::{self, port};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// One real server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Real {
    pub address: IpAddr,
    /// `None`: the virtual server's.
    pub port: Option<u16>,
    pub weight: u32,
    pub forwarding: Option<(Forwarding, usize)>,
    pub upper: Option<u32>,
    pub lower: Option<u32>,
    /// All must pass.
    pub checks: Vec<Check>,
    /// The statement that it comes from.
    pub origin: usize,
}

pub(super) fn real_server(
    block: &Node,
    weight: u32,
    above: Timing,
    host: Option<&str>,
    outcomes: &mut Outcomes,
) -> Option<Real> {
    let text = block.value(1).unwrap_or_default();
    let Ok(address) = text.parse() else {
        outcomes.wrong(block.id, format!("invalid address `{text}`"));
        return None;
    };
    let port = match block.value(2) {
        None | Some("0") => None,
        Some(_) => Some(port(block.value(2), block.id, outcomes)?),
    };
    let mut found = Real {
        address,
        port,
        weight,
        forwarding: None,
        upper: None,
        lower: None,
        checks: Vec::new(),
        origin: block.id,
    };
    let mut timing = Timing::default();
    for node in &block.children {
        let number =
            |outcomes: &mut Outcomes| value::number(node, 0, i32::MAX.unsigned_abs(), outcomes);
        match node.keyword() {
            "weight" => found.weight = number(outcomes).unwrap_or(weight),
            "lvs_method" | "lb_kind" => {
                found.forwarding = forwarding(node, outcomes).map(|method| (method, node.id));
            }
            "uthreshold" => found.upper = value::number(node, 0, u32::MAX, outcomes),
            "lthreshold" => found.lower = value::number(node, 0, u32::MAX, outcomes),
            _ => timing.take(node, outcomes),
        }
    }
    let timing = timing.over(above);
    let own = block.children.iter().find(|node| node.keyword() == "virtualhost");
    let host = own.and_then(|node| node.value(1)).or(host);
    found.checks = checks(block, timing, host, outcomes);
    if let Some(own) = own.filter(|_| found.asks_for_no_page()) {
        outcomes.set(own.id, Outcome::Idle, NO_PAGE);
    }
    Some(found)
}

impl Real {
    /// Whether no name of a host matters to its checks.
    pub(super) fn asks_for_no_page(&self) -> bool {
        self.checks.iter().all(|check| check.settings.page.is_none())
    }
}

/// Why a name of a host matters to nothing.
pub(super) const NO_PAGE: &str = "there is no HTTP health check that would use this host name";
