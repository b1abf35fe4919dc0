//! Virtual servers.

use std::time::Duration;

use lvsmesh_core::model::{Forwarding, Protocol, Scheduler};

use super::check::Timing;
use super::forwarding::forwarding;
use super::inherited_flags::{InheritedFlag, wish};
use super::listen::{Groups, Listen, listens};
use super::real_server::{NO_PAGE, Real, real_server};
use super::value;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// One virtual server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Virtual {
    /// As the report calls it.
    pub label: String,
    /// Where it answers, each with the statement that says so.
    pub listens: Vec<(Listen, usize)>,
    /// `None`: keepalived finds out, which gives UDP in 2.2.7.
    pub protocol: Option<Protocol>,
    pub scheduler: Option<Scheduler>,
    pub forwarding: Option<(Forwarding, usize)>,
    pub persistence: Option<Duration>,
    pub netmask: Option<(Netmask, usize)>,
    /// Name, and the statement.
    pub engine: Option<(String, usize)>,
    /// Names as ipvsadm's `-b` has them, each with its statement.
    pub flags: Vec<(String, usize)>,
    pub one_packet: Option<usize>,
    /// Of a firewall mark's service.
    pub ipv6: Option<bool>,
    pub reals: Vec<Real>,
    /// What serves without a quorum.
    pub sorry: Option<Real>,
    /// Each with its statement.
    pub quorum: Option<(u32, usize)>,
    pub hysteresis: Option<(u32, usize)>,
    /// Real servers that fail their check keep their connections.
    pub inhibit: InheritedFlag,
    /// Real servers count as down at first.
    pub alpha: InheritedFlag,
    /// The statement that it comes from.
    pub origin: usize,
}

/// Persistence granularity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Netmask {
    /// In host order.
    V4(u32),
    /// A prefix length.
    V6(u8),
}

/// Reads a virtual server; `None` if it makes no service, which is then said.
pub(super) fn virtual_server(
    block: &Node,
    groups: &mut Groups<'_>,
    outcomes: &mut Outcomes,
) -> Option<Virtual> {
    let listens = listens(block, groups, outcomes)?;
    let mut found = Virtual {
        label: block.text(),
        listens,
        protocol: None,
        scheduler: None,
        forwarding: None,
        persistence: None,
        netmask: None,
        engine: None,
        flags: Vec::new(),
        one_packet: None,
        ipv6: None,
        reals: Vec::new(),
        sorry: None,
        quorum: None,
        hysteresis: None,
        inhibit: wish(block, "inhibit_on_failure"),
        alpha: wish(block, "alpha"),
        origin: block.id,
    };
    let mut timing = Timing::default();
    let mut weight = 1;
    for node in &block.children {
        match node.keyword() {
            "weight" => {
                weight = value::number(node, 0, i32::MAX.unsigned_abs(), outcomes).unwrap_or(1);
            }
            "real_server" => {}
            _ => {
                timing.take(node, outcomes);
                setting(node, &mut found, outcomes);
            }
        }
    }
    let named = block.children.iter().find(|node| node.keyword() == "virtualhost");
    let host = named.and_then(|node| node.value(1));
    // After the defaults, wherever those stand.
    for node in block.children.iter().filter(|node| node.keyword() == "real_server") {
        found.reals.extend(real_server(node, weight, timing, host, outcomes));
    }
    if let Some(named) = named.filter(|_| found.reals.iter().all(Real::asks_for_no_page)) {
        outcomes.set(named.id, Outcome::Idle, NO_PAGE);
    }
    if found.reals.iter().all(|real| real.checks.is_empty()) {
        for node in block.children.iter().filter(|node| Timing::KEYWORDS.contains(&node.keyword()))
        {
            outcomes.set(
                node.id,
                Outcome::Idle,
                "no real server has a health check that this applies to",
            );
        }
    }
    if found.reals.is_empty() {
        outcomes.wrong(block.id, "no usable real server: a service needs at least one");
        return None;
    }
    Some(found)
}

fn setting(node: &Node, found: &mut Virtual, outcomes: &mut Outcomes) {
    match node.keyword() {
        "lb_algo" | "lvs_sched" => found.scheduler = scheduler(node, outcomes),
        "lb_kind" | "lvs_method" => {
            found.forwarding = forwarding(node, outcomes).map(|method| (method, node.id));
        }
        "protocol" => {
            let word = node.value(1).unwrap_or_default().to_lowercase();
            found.protocol = Protocol::ALL.into_iter().find(|protocol| protocol.name() == word);
            if found.protocol.is_none() {
                outcomes.wrong(
                    node.id,
                    format!("invalid protocol `{word}`: expected TCP, UDP or SCTP"),
                );
            }
        }
        "persistence_timeout" => {
            // keepalived's default, six minutes.
            let seconds = match node.value(1) {
                None => Some(360),
                Some(_) => value::number(node, 0, i32::MAX.unsigned_abs(), outcomes),
            };
            found.persistence = seconds.map(|seconds| Duration::from_secs(seconds.into()));
        }
        "persistence_granularity" => {
            let text = node.value(1).unwrap_or_default();
            found.netmask = match (text.parse::<std::net::Ipv4Addr>(), text.parse::<u8>()) {
                (Ok(mask), _) => Some((Netmask::V4(mask.to_bits()), node.id)),
                (_, Ok(bits @ 1..=128)) => Some((Netmask::V6(bits), node.id)),
                _ => {
                    outcomes.wrong(node.id, format!("invalid netmask or prefix length `{text}`"));
                    None
                }
            };
        }
        "persistence_engine" => match node.value(1) {
            Some(name) => found.engine = Some((name.to_owned(), node.id)),
            None => outcomes.wrong(node.id, "missing value"),
        },
        "ops" => found.one_packet = Some(node.id),
        "sorry_server" => found.sorry = real_server(node, 1, Timing::default(), None, outcomes),
        "sorry_server_lvs_method" => match &mut found.sorry {
            Some(sorry) => {
                sorry.forwarding = forwarding(node, outcomes).map(|method| (method, node.id));
            }
            None => outcomes.wrong(node.id, "no sorry_server precedes it"),
        },
        "quorum" => {
            let number = value::number(node, 1, i32::MAX.unsigned_abs(), outcomes);
            found.quorum = number.map(|number| (number, node.id));
        }
        "hysteresis" => {
            let number = value::number(node, 0, i32::MAX.unsigned_abs(), outcomes);
            found.hysteresis = number.map(|number| (number, node.id));
        }
        flag @ ("flag-1" | "flag-2" | "flag-3" | "sh-port" | "sh-fallback" | "mh-port"
        | "mh-fallback") => found.flags.push((flag.to_owned(), node.id)),
        "ip_family" => match node.value(1) {
            Some("inet") => found.ipv6 = Some(false),
            Some("inet6") => found.ipv6 = Some(true),
            other => {
                let other = other.unwrap_or_default();
                outcomes.wrong(
                    node.id,
                    format!("invalid address family `{other}`: expected inet or inet6"),
                );
            }
        },
        _ => {}
    }
}

fn scheduler(node: &Node, outcomes: &mut Outcomes) -> Option<Scheduler> {
    let name = node.value(1).unwrap_or_default();
    let found = Scheduler::ALL.into_iter().find(|scheduler| scheduler.name() == name);
    if found.is_none() {
        outcomes.wrong(node.id, format!("unknown scheduler `{name}`: using wlc"));
    }
    found
}
