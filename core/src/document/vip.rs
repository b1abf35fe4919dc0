//! An item of `vips`: a VIP group, either held by one director or announced by all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use ipnet::IpNet;

use super::grammar::{
    At, Difference, Fault, Faults, Findings, Map, Value, address, format_list, is_link_local, list,
    string, validate_interface_name, validate_unique_names, write_list,
};
use super::virtual_routers::VirtualRouters;
use super::{address_labels, routed_vips, routes_and_rules, vrrp};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{Attach, Document, Garp, Member, Vip, Vrrp};

settings! {
    VIP, SETTINGS: Vip { name, addresses, excluded, prefixes, interface, attach, garp, vrrp = Vrrp::new(0), routed }
    Key::new("name", Kind::Name, "Name of the VIP group").required();
    Key::new("addresses", Kind::List(&Kind::Text("address")),
        "IPv4 and IPv6 addresses: up to 255, or 89 if all are IPv6, which is what an advert holds. A routed group has \
         1 to 200. With `[]`, the group only runs notify scripts and adds routes. A prefix length gives the holder a \
         route to that network, and is not allowed in a routed group. A link-local address such as `fe80::1` may be \
         in one group on each interface, and no service listens on it. Programs can use it only with `attach: address`")
        .up_to(MAX_GROUP_ADDRESSES).required();
    Key::new("excluded", Kind::List(&Kind::Text("address")),
        "Up to 200 more addresses that are left out of VRRP adverts, like `virtual_ipaddress_excluded`. A group has \
         at most 255 in all")
        .up_to(*EXCLUDED.end());
    Key::new("interface", Kind::Text("1 to 15 bytes"),
        "Network interface for the VIPs on each director").default("required, unless routed");
    Key::new("attach", Kind::Word(&Attach::KEYWORDS),
        "Whether the holder answers ARP and NDP for the addresses, or adds them to the interface, or all directors \
         announce them by BGP").defaults_to(literal!("responder"))
        .in_files("as before in an existing group; otherwise `responder` with services or a virtual MAC, and \
                   `address` without");
    Key::new("preference", Kind::List(&Kind::Name),
        "Preferred directors, best first. Others follow by node ID").up_to(1000)
        => preference.write_if(|vip| !vip.is_routed());
    Key::new("garp", Kind::Map(&GARP), "Gratuitous ARP and unsolicited neighbour advertisements");
    Key::new("vrrp", Kind::Map(&vrrp::VRRP), "VRRP adverts").default("required, unless routed");
    Key::new("arbiters", Kind::List(&Kind::Text("address")),
        "Up to 8 hosts, such as routers, that directors probe to test their own connectivity. A director that reaches \
         one of them counts as connected")
        .up_to(*ARBITERS.end()).default("default gateways") => arbiters.omit_default();
    Key::new("unnumbered", Kind::Boolean,
        "Allows an interface without an IPv4 address; adverts use another address of the machine. Use it with \
         `attach: address` and a prefix length").defaults_to(literal!(false)) => unnumbered.omit_default();
    Key::new("routes", Kind::List(&Kind::Map(&routes_and_rules::ROUTE)),
        "Up to 1000 routes that the holder adds").up_to(1000) => routes.omit_default();
    Key::new("rules", Kind::List(&Kind::Map(&routes_and_rules::RULE)),
        "Up to 1000 policy rules that the holder adds").up_to(1000) => rules.omit_default();
    Key::new("routed", Kind::Map(&routed_vips::ROUTED),
        "Settings for `attach: routed`. The only other keys allowed in such a group are `name`, `addresses`, \
         `directors` and `trial`");
    Key::new("probe", Kind::Boolean,
        "Claims the addresses only if no other host answers ARP or NDP for them, of which the first 20 are asked for. \
         Turn it off if the network answers every request").defaults_to(literal!(true)) => probe.omit_default();
    Key::new("labels", Kind::List(&Kind::Map(&address_labels::LABEL)),
        "Labels of IPv4 addresses, as `ip address` and `ifconfig` show them. Requires `attach: address`")
        .up_to(MAX_GROUP_ADDRESSES) => labels.omit_default();
    Key::new("failover_set", Kind::Name,
        "Groups with the same name move together, independently of other groups. A named set has no lease, and needs \
         `no_quorum: auto` or `vrrp-fallback`").defaults_to(literal!("default")) => failover_set.omit_default();
    Key::new("directors", Kind::List(&Kind::Name),
        "The only directors that may hold the group, and so its failover set. In a routed group, the same as \
         `routed.directors`").up_to(1000).default("all") => directors.omit_default();
    Key::new("trial", Kind::Boolean,
        "Only watches the group, while another program serves it. Health checks run, but the fleet never claims the \
         addresses, and changes no kernel for the group or its services. Ending a trial cannot be undone")
        .defaults_to(literal!(false)) => trial.appended();
    Key::new("keep_prefix", Kind::Boolean,
        "Adds one IPv4 VIP in each subnet with its prefix length instead of as a host address, unless an address of \
         the machine overlaps that subnet. Requires `attach: address`")
        .defaults_to(literal!(false)).in_files("on, if an IPv4 address has a prefix length and `attach` is `address`")
        => keep_prefix.appended().write_default_if(Vip::can_keep_prefix);
}

settings! {
    GARP, GARP_SETTINGS: Garp {}
    Key::new("repeat", Kind::Number(&GARP_REPEAT), "Number of announcements for each address after a failover")
        .defaults_to(literal!(9)) => repeat;
    Key::new("refresh", Kind::Duration(&GARP_REFRESH),
        "Interval between periodic announcements after the initial burst. `0s` disables them")
        .defaults_to(literal!("30s")) => refresh;
    Key::new("interval", Kind::Duration(&GARP_INTERVAL), "Minimum time between two announcements on the interface")
        .defaults_to(literal!("0s")) => interval;
}

/// Maximum number of addresses in a VIP group, advertised or not.
pub const MAX_GROUP_ADDRESSES: usize = 255;

/// Returns how many addresses an advert can list. Its count has one byte, and keepalived fits it into a frame of
/// 1500 bytes.
#[must_use]
pub const fn max_advertised(is_ipv6: bool) -> usize {
    if is_ipv6 { 89 } else { 255 }
}

/// Valid numbers of addresses that a VIP group excludes from adverts. Each is refreshed twice a second.
pub const EXCLUDED: RangeInclusive<usize> = 0..=200;

/// Valid numbers of gratuitous ARP announcements per address after the holder claims it.
pub const GARP_REPEAT: RangeInclusive<u64> = 1..=100;

/// Valid intervals between periodic gratuitous ARP announcements, unless they are disabled.
pub const GARP_REFRESH: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(24);

/// Valid minimum gaps between two announcements on one interface.
pub const GARP_INTERVAL: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_secs(1);

/// Valid numbers of arbiters: hosts that a holder without a quorum probes to test its connectivity.
pub(super) const ARBITERS: RangeInclusive<usize> = 0..=8;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Vip {
    let mut map = Map::open(at, &VIP, faults);
    let name = map.required("name", string).unwrap_or_default();
    let mut networks = map
        .required("addresses", |at, faults| list(at, faults, read_address_with_prefix))
        .unwrap_or_default();
    let attach = map.optional_keyword("attach", &Attach::KEYWORDS).unwrap_or_default();
    let excluded = if attach == Attach::Routed {
        Vec::new()
    } else {
        map.list("excluded", read_address_with_prefix)
    };
    networks.extend(&excluded);
    let addresses = networks.iter().map(IpNet::addr).collect();
    let prefixes = networks.iter().filter(|it| it.prefix_len() < it.max_prefix_len());
    let prefixes = prefixes.map(|it| (it.addr(), it.prefix_len())).collect();
    if attach == Attach::Routed {
        routed_vips::reject_holder_keys(&mut map);
        let mut routed = map.optional("routed", routed_vips::read).unwrap_or_default();
        let directors = map.list("directors", string);
        if routed.directors.is_empty() {
            routed.directors = directors;
        } else if !directors.is_empty() {
            let hint = "remove one of them";
            map.reject_key("directors", "means the same as `routed.directors`", hint);
        }
        let trial = map.optional("trial", super::grammar::boolean).unwrap_or_default();
        return Vip { prefixes, routed, trial, ..Vip::new_routed(&name, addresses) };
    }
    if map.contains_key("routed") {
        let hint = "set `attach: routed`, or remove the `routed` key";
        map.reject_key("routed", "needs `attach: routed`", hint);
    }
    let read_garp = |at: At<'_>, faults: &mut Faults| GARP_SETTINGS.read_map(at, faults);
    Vip {
        name,
        addresses,
        excluded: excluded.len(),
        interface: map.required("interface", string).unwrap_or_default(),
        attach,
        garp: map.optional("garp", read_garp).unwrap_or_default(),
        vrrp: map.required("vrrp", vrrp::read).unwrap_or_else(|| Vrrp::new(0)),
        prefixes,
        ..SETTINGS.read(&mut map)
    }
}

/// Reads an address with an optional prefix length.
fn read_address_with_prefix(at: At<'_>, faults: &mut Faults) -> IpNet {
    let Value::Text(text) = at.value else { return address(at, faults).into() };
    let parts = text
        .split_once('/')
        .and_then(|(address, length)| Some((address.parse::<IpAddr>().ok()?, length)));
    let Some((address, length)) = parts else { return address(at, faults).into() };
    let length = length.parse::<u8>().ok().filter(|length| *length > 0);
    let parsed = length.and_then(|length| IpNet::new(address, length).ok());
    parsed.unwrap_or_else(|| {
        let max_len = IpNet::from(address).prefix_len();
        let message = format!("{text:?} has an invalid prefix length: expected 1 to {max_len}");
        faults.add(&at.path, message);
        address.into()
    })
}

pub(super) fn write(vip: &Vip) -> Value {
    let excluded = &vip.addresses[vip.advertised().len()..];
    let has_holder = !vip.is_routed();
    let write_with_prefixes =
        |list: &[IpAddr]| write_list(list, |address| vip.format_address(*address).into());
    SETTINGS.write(
        vip,
        [
            Some(vip.name.as_str().into()),
            Some(write_with_prefixes(vip.advertised())),
            (!excluded.is_empty()).then(|| write_with_prefixes(excluded)),
            has_holder.then(|| vip.interface.as_str().into()),
            Some(vip.attach.name().into()),
            (vip.garp != Garp::default()).then(|| GARP_SETTINGS.write(&vip.garp, [])),
            has_holder.then(|| vrrp::write(&vip.vrrp)),
            (!has_holder).then(|| routed_vips::write(&vip.routed)),
        ],
    )
}

pub(super) fn validate(document: &Document, findings: &mut Findings) {
    let vips = &document.vips;
    validate_unique_names("vips", vips.iter().map(|vip| vip.name.as_str()), findings);
    let mut owners: AddressOwners<'_> = BTreeMap::new();
    let groups = groups_by_address(vips);
    let scoped_groups = groups_by_scoped_address(vips.iter());
    let mut routers = VirtualRouters::default();
    for (index, vip) in vips.iter().enumerate() {
        let path = format!("vips[{index}]");
        validate_addresses(&path, vip, &mut owners, findings);
        if vip.is_routed() {
            let directors_path = format!("{path}.routed.directors");
            validate_director_names(&directors_path, &vip.routed.directors, findings);
            routed_vips::validate_group(&path, vip, findings);
            continue;
        }
        validate_interface_name(&format!("{path}.interface"), &vip.interface, findings);
        validate_director_names(&format!("{path}.preference"), &vip.preference, findings);
        validate_director_names(&format!("{path}.directors"), &vip.directors, findings);
        validate_garp(&format!("{path}.garp"), &vip.garp, findings);
        vrrp::validate(&format!("{path}.vrrp"), &vip.vrrp, findings);
        vrrp::validate_unicast_peers(&path, vip, &groups, findings);
        vrrp::validate_sources(&path, vip, &groups, findings);
        validate_arbiters(&path, vip, &scoped_groups, findings);
        address_labels::validate(&path, vip, findings);
        routes_and_rules::validate(&path, vip, findings);
        if vip.advertised().is_empty() && vip.excluded > 0 {
            let message = "must not be empty if there are `excluded` addresses";
            findings.add(format!("{path}.addresses"), message);
        }
        if vip.vrrp.virtual_mac && vip.attach != Attach::Responder {
            findings
                .add(format!("{path}.vrrp.virtual_mac"), "needs `attach: responder`")
                .depends_on([format!("{path}.attach")]);
        }
        if vip.keep_prefix && vip.attach != Attach::Address {
            findings
                .add(format!("{path}.keep_prefix"), "needs `attach: address`")
                .hint("only then are the addresses on the holder's interface")
                .depends_on([format!("{path}.attach")]);
        }
        if vip.is_ipv6_only() {
            vrrp::validate_ipv6_only(&path, &vip.vrrp, findings);
        }
        routers.validate(vips, index, findings);
    }
}

/// Returns the name of the first group that has each address.
pub(super) fn groups_by_address(vips: &[Vip]) -> BTreeMap<IpAddr, &str> {
    let mut groups = BTreeMap::new();
    for vip in vips {
        for address in &vip.addresses {
            groups.entry(*address).or_insert(vip.name.as_str());
        }
    }
    groups
}

/// Returns the first group that has each [scoped](Vip::scoped) address.
pub(crate) fn groups_by_scoped_address<'a>(
    vips: impl Iterator<Item = &'a Vip>,
) -> BTreeMap<(IpAddr, Option<&'a str>), &'a Vip> {
    let mut groups = BTreeMap::new();
    for vip in vips {
        for address in &vip.addresses {
            groups.entry(vip.scoped(*address)).or_insert(vip);
        }
    }
    groups
}

/// The path at which each [scoped](Vip::scoped) address is first listed.
type AddressOwners<'a> = BTreeMap<(IpAddr, Option<&'a str>), String>;

fn validate_addresses<'a>(
    path: &str,
    vip: &'a Vip,
    owners: &mut AddressOwners<'a>,
    findings: &mut Findings,
) {
    let advertised_count = vip.advertised().len();
    let advertisable = 0..=max_advertised(vip.is_ipv6_only());
    let limit = if vip.is_routed() { &routed_vips::ADDRESS_COUNT } else { &advertisable };
    findings.validate_count(&format!("{path}.addresses"), "addresses", advertised_count, limit);
    let room = MAX_GROUP_ADDRESSES.saturating_sub(advertised_count).min(*EXCLUDED.end());
    findings.validate_count(&format!("{path}.excluded"), "addresses", vip.excluded, &(0..=room));
    for (index, &address) in vip.addresses.iter().enumerate() {
        let path = address_path(path, vip, index);
        findings.validate_unicast(&path, address);
        if address.is_ipv4() && address.is_loopback() {
            findings.report_loopback(&path, address);
        }
        if is_link_local(address) && vip.is_routed() {
            findings
                .report_link_local(&path, address)
                .hint("use a global or unique local address: routers do not forward to this one");
        }
        if let Some(owner) = owners.get(&vip.scoped(address)) {
            let owner = owner.clone();
            findings
                .add(path, format!("{address} is already listed as {owner}"))
                .depends_on([owner]);
        } else {
            owners.insert(vip.scoped(address), path);
        }
    }
}

/// Returns the path of `vip.addresses[index]`, which the document lists under `addresses` or `excluded`.
fn address_path(group_path: &str, vip: &Vip, index: usize) -> String {
    match index.checked_sub(vip.advertised().len()) {
        None => format!("{group_path}.addresses[{index}]"),
        Some(index) => format!("{group_path}.excluded[{index}]"),
    }
}

impl Vip {
    /// Whether `keep_prefix` would have an address to apply to.
    pub(super) fn can_keep_prefix(&self) -> bool {
        self.attach == Attach::Address && self.prefixes.keys().any(IpAddr::is_ipv4)
    }
}

impl Document {
    /// Returns a fault for each VIP that is a member's own address. The VIPs of `current` are exempt, so that a stored
    /// document with such an address can still be changed.
    ///
    /// Call this before proposing a change. Applying a log entry must not depend on it, because stored entries may
    /// break it.
    #[must_use]
    pub fn added_member_addresses<'a>(
        &self,
        current: &Self,
        members: impl Iterator<Item = &'a Member>,
    ) -> Vec<Fault> {
        let mut owners: BTreeMap<IpAddr, &str> = BTreeMap::new();
        for member in members {
            let advertised = [member.grpc.ip(), member.lease.ip()];
            for address in member.addresses.iter().copied().chain(advertised) {
                owners.insert(address, &member.name);
            }
        }
        let existing: BTreeSet<&IpAddr> =
            current.vips.iter().flat_map(|vip| &vip.addresses).collect();
        let mut faults = Faults::default();
        for (group_index, vip) in self.vips.iter().enumerate() {
            for (index, address) in vip.addresses.iter().enumerate() {
                if let Some(owner) = owners.get(address).filter(|_| !existing.contains(address)) {
                    faults.hint(
                        &address_path(&format!("vips[{group_index}]"), vip, index),
                        format!("{address} is an address of node `{owner}`"),
                        "use an address that no machine has",
                    );
                }
            }
        }
        faults.0
    }
}

fn validate_director_names(path: &str, names: &[String], findings: &mut Findings) {
    let mut seen = BTreeSet::new();
    for (index, name) in names.iter().enumerate() {
        let path = format!("{path}[{index}]");
        findings.validate_name(&path, name);
        if !seen.insert(name) {
            findings.add(path, format!("`{name}` is listed twice"));
        }
    }
}

fn validate_garp(path: &str, garp: &Garp, findings: &mut Findings) {
    findings.validate_range(&format!("{path}.repeat"), garp.repeat.into(), &GARP_REPEAT);
    if !garp.refresh.is_zero() {
        findings.validate_duration(&format!("{path}.refresh"), garp.refresh, &GARP_REFRESH);
    }
    findings.validate_duration(&format!("{path}.interval"), garp.interval, &GARP_INTERVAL);
}

fn validate_arbiters(
    path: &str,
    vip: &Vip,
    groups: &BTreeMap<(IpAddr, Option<&str>), &Vip>,
    findings: &mut Findings,
) {
    let path = format!("{path}.arbiters");
    findings.validate_count(&path, "arbiters", vip.arbiters.len(), &ARBITERS);
    let mut seen = BTreeSet::new();
    for (index, &arbiter) in vip.arbiters.iter().enumerate() {
        let path = format!("{path}[{index}]");
        findings.validate_unicast(&path, arbiter);
        if !seen.insert(arbiter) {
            findings.add(path.clone(), format!("{arbiter} is listed twice"));
        }
        if let Some(Vip { name: group, .. }) = groups.get(&vip.scoped(arbiter)) {
            findings
                .add(path, format!("{arbiter} is an address of VIP group `{group}`"))
                .hint("use a router or another host outside the fleet");
        }
    }
}

pub(super) fn diff(old: &Vip, new: &Vip, difference: &mut Difference) {
    difference.compare_list("address", old.advertised(), new.advertised(), ToString::to_string);
    let excluded = |vip: &Vip| vip.addresses[vip.advertised().len()..].to_vec();
    difference.compare_list("excluded", &excluded(old), &excluded(new), ToString::to_string);
    let prefixes =
        |vip: &Vip| vip.prefixes.keys().map(|it| vip.format_address(*it)).collect::<Vec<_>>();
    difference.compare_list("prefix", &prefixes(old), &prefixes(new), ToString::to_string);
    difference.compare_list("label", &old.labels, &new.labels, address_labels::describe);
    difference.compare_list("route", &old.routes, &new.routes, ToString::to_string);
    difference.compare_list("rule", &old.rules, &new.rules, ToString::to_string);
    SETTINGS.diff_keys("", "unnumbered probe", (old, new), difference);
    difference.compare_field("interface", &old.interface, &new.interface);
    difference.compare_field("attach", old.attach.name(), new.attach.name());
    SETTINGS.diff_keys("", "preference failover_set", (old, new), difference);
    difference.compare_by("directors", old, new, |vip| format_directors(&vip.directors));
    difference.compare_list("arbiter", &old.arbiters, &new.arbiters, ToString::to_string);
    GARP_SETTINGS.diff_bound_keys("garp.", &old.garp, &new.garp, difference);
    if !old.is_routed() && !new.is_routed() {
        vrrp::diff(&old.vrrp, &new.vrrp, difference);
    }
    routed_vips::diff(&old.routed, &new.routed, difference);
    SETTINGS.diff_appended_keys("", (old, new), difference);
}

pub(super) fn format_directors(names: &[String]) -> String {
    if names.is_empty() { "all".to_owned() } else { format_list(names) }
}
