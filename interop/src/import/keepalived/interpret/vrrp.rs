//! VRRP instances.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::limits;
use lvsmesh_core::model::{
    Auth, Checksum, Coexist, Garp, Peers, VipRoute, VipRule, Vrrp, VrrpVersion,
};

use super::{garp, routing, value};
use crate::import::keepalived::syntax_tree::Node;
use crate::import::report::Outcome;
use crate::import::statement_results::Outcomes;

/// What `global_defs` says for instances that say nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Defaults {
    pub(super) version: Option<VrrpVersion>,
    pub(super) interface: Option<String>,
    pub(super) garp: garp::GarpSettings,
}

/// One VRRP instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Instance {
    pub name: String,
    pub interface: String,
    /// Its priority is this director's own.
    pub vrrp: Vrrp,
    pub addresses: Vec<Address>,
    pub garp: Garp,
    /// After how long it takes over from a master of lower priority; `None`: never.
    pub preempt: Option<Duration>,
    pub routes: Vec<VipRoute>,
    pub rules: Vec<VipRule>,
    /// The statement that it comes from.
    pub origin: usize,
}

impl Instance {
    /// The first address on its own interface, or else its first.
    pub(crate) fn main_address(&self) -> Option<IpAddr> {
        self.addresses.iter().min_by_key(|it| it.interface.is_some()).map(|it| it.address)
    }
}

/// One address of an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub address: IpAddr,
    /// Its prefix length, unless that is the whole address.
    pub prefix: Option<u8>,
    /// Another interface than the instance's.
    pub interface: Option<String>,
    /// Adverts do not name it.
    pub excluded: bool,
    /// The statement that it comes from.
    pub origin: usize,
}

/// Reads an instance; `None` if it makes no VIP group, which is then said.
pub(super) fn instance(
    block: &Node,
    defaults: &Defaults,
    outcomes: &mut Outcomes,
) -> Option<Instance> {
    let Some(name) = block.value(1) else {
        outcomes.wrong(block.id, "an instance needs a name");
        return None;
    };
    // It may stand after the addresses that are compared with it.
    let named = block.children.iter().rfind(|node| node.keyword() == "interface");
    let interface = match named {
        Some(node) => value::interface(node, outcomes),
        None => defaults.interface.clone(),
    };
    let mut version = defaults.version;
    let (mut vrid, mut priority, mut interval, mut auth) = (None, None, None, None);
    let mut checksum = Checksum::default();
    let mut addresses = Vec::new();
    let mut garp = defaults.garp;
    let mut peers = Peers::Multicast;
    for node in &block.children {
        match node.keyword() {
            "virtual_router_id" => vrid = value::number(node, 1u8, 255, outcomes),
            "priority" => priority = value::number(node, 1u8, 255, outcomes).map(|p| (p, node.id)),
            "advert_int" => interval = value::timer(node, outcomes).map(|span| (span, node.id)),
            "version" => version = value::version(node, outcomes),
            "v3_checksum_as_v2" => checksum = Checksum::Plain,
            word if word.starts_with("garp_") => garp.take(node, outcomes),
            "unicast_src_ip" => _ = value::address(node, outcomes),
            "unicast_peer" => peers = unicast(node, outcomes),
            "authentication" => auth = authentication(node, outcomes),
            "virtual_ipaddress" | "virtual_ipaddress_excluded" => {
                let excluded = node.keyword() == "virtual_ipaddress_excluded";
                addresses.extend(
                    node.children
                        .iter()
                        .filter_map(|line| address(line, interface.as_deref(), excluded, outcomes)),
                );
            }
            _ => {}
        }
    }
    // keepalived's own default, which is no question of order.
    let priority = match priority {
        Some((255, id)) => {
            outcomes.differs(
                id,
                "priority 255 cannot be preempted, so `vip take` fails: stop keepalived instead",
            );
            255
        }
        Some((priority, _)) => priority,
        None => 100,
    };
    let mut lists =
        block.children.iter().filter(|node| node.keyword().starts_with("virtual_ipaddress"));
    if addresses.is_empty() && lists.any(|list| !list.children.is_empty()) {
        outcomes.unsupported(block.id, "no usable address");
        return None;
    }
    let Some(vrid) = vrid else {
        outcomes.wrong(block.id, "no virtual_router_id");
        return None;
    };
    let Some(interface) = interface else {
        outcomes.wrong(block.id, "no interface, and no default_interface");
        return None;
    };
    // The first address decides, as in keepalived.
    let v6 = addresses.first().is_some_and(|address: &Address| address.address.is_ipv6());
    let version = if v6 { VrrpVersion::V3 } else { version.unwrap_or_default() };
    let advert_interval = interval.map_or(Duration::from_secs(1), |(span, id)| {
        let fits = fit(span, version);
        if fits != span {
            let [had, fits] = [span, fits].map(lvsmesh_core::model::text::duration);
            let version = version.number();
            outcomes.changed(
                id,
                format!(
                    "{had} is not a valid advert interval in VRRP version {version}: using {fits}"
                ),
            );
        }
        fits
    });
    // keepalived ignores both words in an instance that starts as master.
    let backup =
        block.child("state").and_then(|node| node.value(1)) != Some("MASTER") && priority < 255;
    let delay = block
        .child("preempt_delay")
        .filter(|_| backup)
        .and_then(|node| value::timer(node, outcomes));
    let preempt =
        (!backup || block.child("nopreempt").is_none()).then(|| delay.unwrap_or_default());
    let (routes, rules) = routing::routing(block, outcomes);
    if version == VrrpVersion::V3 && auth.is_some() {
        auth = None;
        outcomes.set(block.id, Outcome::Changed, "version 3 has no authentication: skipped");
    }
    let mut vrrp = Vrrp {
        vrid,
        version,
        advert_interval,
        priority,
        auth,
        checksum,
        coexist: Coexist::default(),
        peers,
        virtual_mac: block.child("use_vmac").is_some(),
    };
    if let Some(node) =
        block.child("use_vmac").filter(|node| node.words.iter().any(|word| word.contains(':')))
    {
        outcomes.differs(node.id, "a custom MAC address is not supported: the standard VRRP virtual MAC (RFC 9568) is used");
    }
    // Peers of the other family are none that adverts could reach.
    if let Peers::Unicast(listed) = &mut vrrp.peers {
        listed.retain(|peer| peer.is_ipv6() == v6);
    }
    Some(Instance {
        name: name.to_owned(),
        interface,
        vrrp,
        addresses,
        garp: garp.finish(),
        preempt,
        routes,
        rules,
        origin: block.id,
    })
}

/// `unicast_peer { ADDRESS [min_ttl N] [max_ttl N] ... }`
fn unicast(block: &Node, outcomes: &mut Outcomes) -> Peers {
    let mut listed = Vec::new();
    for line in &block.children {
        match line.keyword().parse::<IpAddr>() {
            Ok(peer) if peer.is_multicast() || peer.is_unspecified() || peer.is_loopback() => {
                outcomes.wrong(
                    line.id,
                    format!("{peer} is not the unicast address of another machine"),
                );
            }
            Ok(peer) if listed.contains(&peer) => {}
            Ok(peer) => {
                listed.push(peer);
                if line.words.len() > 1 {
                    outcomes.changed(line.id, "this peer's TTL limits are ignored");
                }
            }
            Err(_) => outcomes.wrong(line.id, format!("invalid address `{}`", line.keyword())),
        }
    }
    Peers::Unicast(listed)
}

/// The nearest interval that the version can send.
fn fit(span: Duration, version: VrrpVersion) -> Duration {
    let (range, step) = match version {
        VrrpVersion::V2 => (limits::ADVERT_V2, limits::ADVERT_STEP_V2),
        VrrpVersion::V3 => (limits::ADVERT_V3, limits::ADVERT_STEP_V3),
    };
    let span = span.clamp(*range.start(), *range.end());
    let steps = span.as_millis() / step.as_millis();
    step * u32::try_from(steps).unwrap_or(1).max(1)
}

fn authentication(block: &Node, outcomes: &mut Outcomes) -> Option<Auth> {
    let find = |word| block.children.iter().find(|node| node.keyword() == word);
    let (kind, pass) = (find("auth_type"), find("auth_pass"));
    if let Some(kind) = kind
        && kind.value(1) != Some("PASS")
    {
        outcomes.unsupported(
            kind.id,
            "only PASS is supported: adverts are sent without authentication",
        );
        if let Some(pass) = pass {
            outcomes.unsupported(pass.id, "belongs to an unsupported authentication type");
        }
        return None;
    }
    let pass = pass?;
    let Some(text) = pass.value(1).filter(|text| !text.is_empty()) else {
        outcomes.wrong(pass.id, "missing value");
        return None;
    };
    // keepalived sends the first eight bytes.
    let mut end = text.len().min(*limits::PASS.end());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    if end < text.len() {
        outcomes.changed(pass.id, "truncated to 8 bytes, as in keepalived");
    }
    Some(Auth::Pass(text[..end].to_owned()))
}

/// `IPADDR[/MASK] [brd ..] [dev ..] [scope ..] [label ..] ...`
fn address(
    line: &Node,
    interface: Option<&str>,
    excluded: bool,
    outcomes: &mut Outcomes,
) -> Option<Address> {
    let (text, prefix) = match line.keyword().split_once('/') {
        Some((text, prefix)) => (text, Some(prefix)),
        None => (line.keyword(), None),
    };
    let Ok(address) = text.parse::<IpAddr>() else {
        outcomes.wrong(line.id, format!("invalid address `{text}`"));
        return None;
    };
    let mut notes = Vec::new();
    let whole = if address.is_ipv4() { 32 } else { 128 };
    let Some(prefix) =
        prefix.map_or(Some(whole), |it| it.parse::<u8>().ok()).filter(|it| *it <= whole)
    else {
        outcomes.wrong(line.id, format!("invalid prefix length: expected 0 to {whole}"));
        return None;
    };
    let prefix = Some(prefix).filter(|prefix| (1..whole).contains(prefix));
    let mut elsewhere = None;
    let mut words = line.words.iter().skip(1);
    while let Some(word) = words.next() {
        match word.as_str() {
            "dev" => {
                elsewhere = words.next().cloned();
            }
            // As lvsmesh adds every IPv6 address.
            "preferred_lft"
                if address.is_ipv6() && words.clone().next().is_some_and(|it| it == "0") =>
            {
                words.next();
            }
            "nodad" if address.is_ipv6() => {}
            "brd" | "broadcast" | "scope" | "label" | "peer" | "preferred_lft" | "track_group" => {
                let value = words.next().map_or("", String::as_str);
                notes.push(format!("{word} {value} is ignored"));
            }
            other => notes.push(format!("{other} is ignored")),
        }
    }
    let elsewhere = elsewhere.filter(|name| Some(name.as_str()) != interface);
    if let Some(name) = &elsewhere {
        notes.push(format!("imported into a VIP group on interface {name}"));
    }
    if !notes.is_empty() {
        outcomes.changed(line.id, notes.join("; "));
    }
    Some(Address { address, prefix, interface: elsewhere, excluded, origin: line.id })
}
