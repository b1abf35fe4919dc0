//! One of `vips`: addresses with one holder, or announced by all directors.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use ipnet::IpNet;

use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, Words, address, addresses, boolean,
    interface, is_link_local, list, names, object, string, unique_names, values,
};
use super::{routed_vips, routes_and_rules, vrrp};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind};
use crate::model::{Attach, Document, Garp, NoQuorum, Routed, Vip, Vrrp};

#[rustfmt::skip]
pub(crate) const VIP: Object = Object { name: "Vip", planned: &[], keys: &[
    Key::new("name", Kind::Name, "Name of the VIP group").required(),
    Key::new("addresses", Kind::List(&Kind::Text("address")), "IPv4 and IPv6 addresses: up to 20 (the most that keepalived reads from an advert), or 1 to 200 in a routed group. With `[]`, the group only runs notify scripts and adds routes. A prefix length gives the holder a route to that network, and is not allowed in a routed group. If all addresses are IPv6, the first may be link-local: it appears in adverts, but no service listens on it").required(),
    Key::new("excluded", Kind::List(&Kind::Text("address")), "Up to 200 more addresses that are left out of VRRP adverts, like `virtual_ipaddress_excluded`"),
    Key::new("interface", Kind::Text("1 to 15 bytes"), "Network interface for the VIPs on each director").default("required, unless routed"),
    Key::new("attach", Kind::Word(&ATTACH), "Whether the holder answers ARP and NDP for the addresses, or adds them to the interface, or all directors announce them by BGP").default("`responder`"),
    Key::new("preference", Kind::List(&Kind::Name), "Preferred directors, best first. Others follow by node ID"),
    Key::new("garp", Kind::Map(&GARP), "Gratuitous ARP and unsolicited neighbour advertisements"),
    Key::new("vrrp", Kind::Map(&vrrp::VRRP), "VRRP adverts").default("required, unless routed"),
    Key::new("arbiters", Kind::List(&Kind::Text("address")), "Up to 8 hosts, such as routers, that directors probe to test their own connectivity. A director that reaches one of them counts as connected").default("default gateways"),
    Key::new("unnumbered", Kind::Boolean, "Allows an interface without an IPv4 address; adverts use another address of the machine. Use it with `attach: address` and a prefix length").default("`false`"),
    Key::new("routes", Kind::List(&Kind::Map(&routes_and_rules::ROUTE)), "Up to 1000 routes that the holder adds"),
    Key::new("rules", Kind::List(&Kind::Map(&routes_and_rules::RULE)), "Up to 1000 policy rules that the holder adds"),
    Key::new("routed", Kind::Map(&routed_vips::ROUTED), "Settings for `attach: routed`. The only other keys allowed in such a group are `name` and `addresses`"),
    Key::new("probe", Kind::Boolean, "Claims the addresses only if no other host answers ARP or NDP for them. Turn it \
        off if the network answers every request. That needs `no_quorum: strict` or `sticky`").default("`true`"),
] };

settings! {
    GARP, GARP_SETTINGS: Garp {}
    Key::new("repeat", Kind::Number(&GARP_REPEAT), "Number of announcements for each address after a failover")
        .default("`9`") => repeat;
    Key::new("refresh", Kind::Duration(&GARP_REFRESH),
        "Interval between periodic announcements after the initial burst. `0s` disables them").default("`30s`")
        => refresh;
    Key::new("interval", Kind::Duration(&GARP_INTERVAL), "Minimum time between two announcements on the interface")
        .default("`0s`") => interval;
}

pub(crate) const ATTACH: Words<Attach> =
    Words { noun: "attach mode", all: &Attach::ALL, name: Attach::name, planned: &[] };

/// Addresses of a VIP group that adverts name: keepalived reads no more from one (`VRRP_MAX_VIP`).
pub const VIP_ADDRESSES: RangeInclusive<usize> = 0..=20;

/// Addresses of a VIP group that adverts do not name: each is refreshed twice a second.
pub const EXCLUDED: RangeInclusive<usize> = 0..=200;

/// Announcements of an address after a claim.
pub const GARP_REPEAT: RangeInclusive<u64> = 1..=100;

/// Between announcements later on, unless there are none.
pub const GARP_REFRESH: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(24 * 3600);

/// Between two announcements on one interface.
pub const GARP_INTERVAL: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(1);

/// Machines that vouch for a holder without a quorum.
pub const ARBITERS: RangeInclusive<usize> = 0..=8;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Vip {
    let mut map = Map::open(at, &VIP, faults);
    let name = map.required("name", string).unwrap_or_default();
    let mut all =
        map.required("addresses", |at, faults| list(at, faults, prefixed)).unwrap_or_default();
    let attach = map.word("attach", &ATTACH).unwrap_or_default();
    let excluded =
        if attach == Attach::Routed { Vec::new() } else { map.list("excluded", prefixed) };
    all.extend(&excluded);
    let addresses = all.iter().map(IpNet::addr).collect();
    let prefixes = all.iter().filter(|it| it.prefix_len() < it.max_prefix_len());
    let prefixes = prefixes.map(|it| (it.addr(), it.prefix_len())).collect();
    if attach == Attach::Routed {
        for (key, why) in routed_vips::REFUSED {
            if map.has(key) {
                map.refuse(key, &format!("does not apply to a routed group: {why}"), "remove it");
            }
        }
        let routed = map.optional("routed", routed_vips::read).unwrap_or_default();
        return Vip { prefixes, routed, ..Vip::new_routed(&name, addresses) };
    }
    if map.has("routed") {
        map.refuse(
            "routed",
            "needs `attach: routed`",
            "set `attach: routed`, or remove the `routed` key",
        );
    }
    Vip {
        name,
        addresses,
        excluded: excluded.len(),
        interface: map.required("interface", string).unwrap_or_default(),
        attach,
        preference: map.list("preference", string),
        garp: map.optional("garp", garp).unwrap_or_default(),
        vrrp: map.required("vrrp", vrrp::read).unwrap_or_else(|| Vrrp::new(0)),
        arbiters: map.list("arbiters", address),
        prefixes,
        unnumbered: map.optional("unnumbered", boolean).unwrap_or_default(),
        routes: map.list("routes", routes_and_rules::read_route),
        rules: map.list("rules", routes_and_rules::read_rule),
        routed: Routed::default(),
        probe: map.optional("probe", boolean).unwrap_or(true),
    }
}

/// An address, with or without a prefix length.
fn prefixed(at: At<'_>, faults: &mut Faults) -> IpNet {
    let Value::Text(text) = at.value else { return address(at, faults).into() };
    let parts = text
        .split_once('/')
        .and_then(|(address, length)| Some((address.parse::<IpAddr>().ok()?, length)));
    let Some((address, length)) = parts else { return address(at, faults).into() };
    let read = length
        .parse()
        .ok()
        .filter(|length| *length > 0)
        .and_then(|length| IpNet::new(address, length).ok());
    read.unwrap_or_else(|| {
        let most = IpNet::from(address).prefix_len();
        faults
            .add(&at.path, format!("{text:?} has an invalid prefix length: expected 1 to {most}"));
        address.into()
    })
}

fn garp(at: At<'_>, faults: &mut Faults) -> Garp {
    let mut map = Map::open(at, &GARP, faults);
    GARP_SETTINGS.read(&mut map)
}

pub(super) fn write(vip: &Vip) -> Value {
    let excluded = &vip.addresses[vip.advertised().len()..];
    let held = !vip.is_routed();
    let written = |all: &[IpAddr]| values(all, |address| vip.format_address(*address).into());
    object(
        &VIP,
        [
            Some(vip.name.as_str().into()),
            Some(written(vip.advertised())),
            (!excluded.is_empty()).then(|| written(excluded)),
            held.then(|| vip.interface.as_str().into()),
            Some(vip.attach.name().into()),
            held.then(|| values(&vip.preference, |name| name.as_str().into())),
            (vip.garp != Garp::default()).then(|| GARP_SETTINGS.write(&vip.garp, [])),
            held.then(|| vrrp::write(&vip.vrrp)),
            (!vip.arbiters.is_empty()).then(|| addresses(&vip.arbiters)),
            vip.unnumbered.then_some(Value::Bool(true)),
            (!vip.routes.is_empty()).then(|| values(&vip.routes, routes_and_rules::write_route)),
            (!vip.rules.is_empty()).then(|| values(&vip.rules, routes_and_rules::write_rule)),
            (!held).then(|| routed_vips::write(&vip.routed)),
            (!vip.probe).then_some(Value::Bool(false)),
        ],
    )
}

pub(super) fn rules(document: &Document, found: &mut Findings) {
    let vips = &document.vips;
    unique_names("vips", vips.iter().map(|vip| vip.name.as_str()), found);
    let mut owners: BTreeMap<IpAddr, String> = BTreeMap::new();
    // A VRID over IPv6 is another than the same number over IPv4 (RFC 9568 §1.4).
    let mut routers: BTreeMap<(&str, u8, bool), usize> = BTreeMap::new();
    for (index, vip) in vips.iter().enumerate() {
        let path = format!("vips[{index}]");
        address_rules(&path, vip, &mut owners, found);
        if vip.is_routed() {
            directors(&format!("{path}.routed.directors"), &vip.routed.directors, found);
            routed_vips::group_rules(&path, vip, found);
            continue;
        }
        interface(&format!("{path}.interface"), &vip.interface, found);
        directors(&format!("{path}.preference"), &vip.preference, found);
        garp_rules(&format!("{path}.garp"), &vip.garp, found);
        vrrp::rules(&format!("{path}.vrrp"), &vip.vrrp, found);
        vrrp::unicast_peers(&path, vip, vips, found);
        arbiters(&path, vip, vips, found);
        routes_and_rules::rules(&path, vip, found);
        let policy = document.fleet.no_quorum;
        if !vip.probe && matches!(policy, NoQuorum::VrrpFallback | NoQuorum::Auto) {
            found
                .add(
                    format!("{path}.probe"),
                    format!("`no_quorum: {}` relies on the probe", policy.name()),
                )
                .hint("use `no_quorum: strict` with three voters, or a group with `addresses: []`")
                .about(["fleet.no_quorum".to_owned()]);
        }
        if vip.advertised().is_empty() && vip.excluded > 0 {
            found.add(
                format!("{path}.addresses"),
                "must not be empty if there are `excluded` addresses",
            );
        }
        if vip.vrrp.virtual_mac && vip.attach != Attach::Responder {
            found
                .add(format!("{path}.vrrp.virtual_mac"), "needs `attach: responder`")
                .about([format!("{path}.attach")]);
        }
        if vip.is_ipv6_only() {
            vrrp::over_ipv6(&path, &vip.vrrp, found);
        }

        let router = (vip.interface.as_str(), vip.vrrp.vrid, vip.is_ipv6_only());
        if let Some(first) = routers.insert(router, index) {
            let message = format!(
                "VRID {} on {} is already used by vips[{first}]",
                vip.vrrp.vrid, vip.interface
            );
            let about = [first, index].map(|vip| format!("vips[{vip}].interface"));
            found
                .add(format!("{path}.vrrp.vrid"), message)
                .hint("give each VIP group of an interface its own VRID")
                .about(about)
                .about([format!("vips[{first}].vrrp.vrid")]);
        }
    }
}

fn address_rules(
    path: &str,
    vip: &Vip,
    owners: &mut BTreeMap<IpAddr, String>,
    found: &mut Findings,
) {
    let named = vip.advertised().len();
    let limit = if vip.is_routed() { &routed_vips::ADDRESSES } else { &VIP_ADDRESSES };
    found.count(&format!("{path}.addresses"), "addresses", named, limit);
    found.count(&format!("{path}.excluded"), "addresses", vip.excluded, &EXCLUDED);
    for (index, &address) in vip.addresses.iter().enumerate() {
        let path = match index.checked_sub(named) {
            None => format!("{path}.addresses[{index}]"),
            Some(index) => format!("{path}.excluded[{index}]"),
        };
        found.unicast(&path, address);
        if address.is_ipv4() && address.is_loopback() {
            found.loopback(&path, address);
        }
        let leads = index == 0 && vip.addresses.len() > 1 && vip.is_ipv6_only() && !vip.is_routed();
        if is_link_local(address) && !leads {
            found.link_local(&path, address).hint(
                "use a global or unique local address; only an IPv6-only group may list a link-local address first, for VRRP to advertise",
            );
        }
        if let Some(owner) = owners.get(&address) {
            let owner = owner.clone();
            found.add(path, format!("{address} is already listed as {owner}")).about([owner]);
        } else {
            owners.insert(address, path);
        }
    }
}

fn directors(path: &str, names: &[String], found: &mut Findings) {
    for (index, name) in names.iter().enumerate() {
        let path = format!("{path}[{index}]");
        found.name(&path, name);
        if names[..index].contains(name) {
            found.add(path, format!("`{name}` is listed twice"));
        }
    }
}

fn garp_rules(path: &str, garp: &Garp, found: &mut Findings) {
    found.within(&format!("{path}.repeat"), garp.repeat.into(), &GARP_REPEAT);
    if !garp.refresh.is_zero() {
        found.span(&format!("{path}.refresh"), garp.refresh, &GARP_REFRESH);
    }
    found.span(&format!("{path}.interval"), garp.interval, &GARP_INTERVAL);
}

fn arbiters(path: &str, vip: &Vip, vips: &[Vip], found: &mut Findings) {
    let path = format!("{path}.arbiters");
    found.count(&path, "arbiters", vip.arbiters.len(), &ARBITERS);
    for (index, &arbiter) in vip.arbiters.iter().enumerate() {
        let path = format!("{path}[{index}]");
        found.unicast(&path, arbiter);
        if vip.arbiters[..index].contains(&arbiter) {
            found.add(path.clone(), format!("{arbiter} is listed twice"));
        }
        if let Some(vip) = vips.iter().find(|vip| vip.addresses.contains(&arbiter)) {
            found
                .add(path, format!("{arbiter} is an address of VIP group `{}`", vip.name))
                .hint("use a router or another host outside the fleet");
        }
    }
}

pub(super) fn differences(old: &Vip, new: &Vip, difference: &mut Difference) {
    difference.list("address", old.advertised(), new.advertised(), ToString::to_string);
    let excluded = |vip: &Vip| vip.addresses[vip.advertised().len()..].to_vec();
    difference.list("excluded", &excluded(old), &excluded(new), ToString::to_string);
    let prefixes =
        |vip: &Vip| vip.prefixes.keys().map(|it| vip.format_address(*it)).collect::<Vec<_>>();
    difference.list("prefix", &prefixes(old), &prefixes(new), ToString::to_string);
    difference.list("route", &old.routes, &new.routes, ToString::to_string);
    difference.list("rule", &old.rules, &new.rules, ToString::to_string);
    difference.field("unnumbered", old.unnumbered, new.unnumbered);
    difference.field("probe", old.probe, new.probe);
    difference.field("interface", &old.interface, &new.interface);
    difference.field("attach", old.attach.name(), new.attach.name());
    difference.field("preference", names(&old.preference), names(&new.preference));
    difference.list("arbiter", &old.arbiters, &new.arbiters, ToString::to_string);
    GARP_SETTINGS.differences("garp.", &old.garp, &new.garp, difference);
    if !old.is_routed() && !new.is_routed() {
        vrrp::differences(&old.vrrp, &new.vrrp, difference);
    }
    routed_vips::differences(&old.routed, &new.routed, difference);
}
