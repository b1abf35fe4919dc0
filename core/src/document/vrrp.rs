//! A VIP group's `vrrp` key: the settings of its VRRP adverts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, address, is_multiple_of, number,
    out_of_range_message, string, validate_interface_name, write_addresses, write_object,
};
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{
    Auth, Checksum, Coexist, Document, Keywords, NoQuorum, Peers, Vip, Vrrp, VrrpVersion, text,
};

settings! {
    VRRP, SETTINGS: Vrrp { version, auth, peers }
    Key::new("vrid", Kind::Number(&VRID), "Virtual router ID, unique on the interface").required() => vrid;
    Key::new("version", Kind::Number(&VRRP_VERSION),
        "VRRP version. An IPv6-only group needs 3. A dual-stack group is advertised over IPv4")
        .defaults_to(literal!(2));
    Key::new("advert_interval", Kind::Text("duration"),
        "Time between VRRP adverts. Version 2: 1s to 255s in whole seconds. Version 3: 10ms to 40950ms in steps of \
        10ms").defaults_to(literal!("1s")) => advert_interval;
    Key::new("priority", Kind::Number(&PRIORITY),
        "Priority in VRRP adverts. The same on every director, so that a keepalived outside the fleet sees no change \
        at a failover with a lease. At least 2 unless `no_quorum` is `strict`").defaults_to(literal!(200)) => priority;
    Key::new("auth", Kind::Map(&AUTH), "Authentication of version 2");
    Key::new("checksum", Kind::Word(&Checksum::KEYWORDS),
        "Version 3 over IPv4: whether the checksum covers a pseudo-header. Cisco and Juniper send `plain`")
        .defaults_to(literal!("pseudo")) => checksum;
    Key::new("coexist", Kind::Word(&Coexist::KEYWORDS), "What the holder does if a router outside the fleet is master")
        .defaults_to(literal!("yield")) => coexist;
    Key::new("peers", Kind::Word(&PEERS), "`unicast` sends adverts to the other directors and to `unicast_peers`")
        .defaults_to(literal!("multicast"));
    Key::new("unicast_peers", Kind::List(&Kind::Text("address")), "Up to 32 VRRP routers outside the fleet")
        .up_to(*UNICAST_PEERS.end());
    Key::new("virtual_mac", Kind::Boolean, "Use the VRRP virtual MAC address. Requires `attach: responder`")
        .defaults_to(literal!(false)) => virtual_mac.omit_default();
    Key::new("sources", Kind::List(&Kind::Text("address")),
        "Up to 32 source addresses for adverts, one for each director. A director uses the first one that it has")
        .up_to(*SOURCES.end())
        .default("the interface's first address") => sources.omit_default();
    Key::new("interface", Kind::Text("1 to 15 bytes"),
        "Network interface for adverts. Groups that set the same one, with the same VRID and IP version, are one \
         virtual router, and need the same `vrrp`, `failover_set` and `trial`. Cannot be combined with `virtual_mac`")
        .default("the group's") => interface.appended();
}

enum_fields!(Checksum, Coexist);

#[rustfmt::skip]
pub(crate) const AUTH: Object = Object { name: "Auth", planned: &["hmac"], keys: &[
    Key::new("pass", Kind::Text("1 to 8 bytes"), "Password, sent in plain text").required(),
] };

pub(crate) const PEERS: Keywords<&'static str> =
    Keywords { noun: "VRRP peer mode", all: &Peers::WORDS, name: std::convert::identity };

/// Valid virtual router IDs (RFC 9568 §5.2.3).
pub(super) const VRID: RangeInclusive<u64> = 1..=255;

pub(super) const VRRP_VERSION: RangeInclusive<u64> = 2..=3;

/// Valid VRRPv2 advert intervals, in steps of [`ADVERT_STEP_V2`] (RFC 3768 §5.3.7).
pub const ADVERT_V2: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(255);

/// Granularity of the VRRPv2 advert interval.
pub const ADVERT_STEP_V2: Duration = Duration::from_secs(1);

/// Valid VRRPv3 advert intervals: 12 bits, in steps of [`ADVERT_STEP_V3`] (RFC 9568 §5.2.7).
pub const ADVERT_V3: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(40_950);

/// Granularity of the VRRPv3 advert interval.
pub const ADVERT_STEP_V3: Duration = Duration::from_millis(10);

/// Valid VRRP priorities. 0 is reserved for a resigning master, and 255 for the address owner (RFC 9568 §5.2.4).
pub(super) const PRIORITY: RangeInclusive<u64> = 1..=254;

/// Valid VRRP priorities if a node may hold the VIPs without a quorum. That node must advertise a lower priority than a
/// holder with a lease.
pub(super) const PRIORITY_ABOVE_FALLBACK: RangeInclusive<u64> = 2..=254;

/// Valid VRRP password lengths in bytes (RFC 2338 §5.3.10).
pub const PASS: RangeInclusive<usize> = 1..=8;

/// Valid numbers of routers outside the fleet that receive unicast adverts.
pub const UNICAST_PEERS: RangeInclusive<usize> = 0..=32;

/// Valid numbers of source addresses for adverts.
const SOURCES: RangeInclusive<usize> = 0..=32;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Vrrp {
    let mut map = Map::open(at, &VRRP, faults);
    let bound_fields = SETTINGS.read(&mut map);
    Vrrp {
        version: map.optional("version", read_version).unwrap_or_default(),
        auth: map.optional("auth", read_auth),
        peers: read_peers(&mut map),
        ..bound_fields
    }
}

fn read_peers(map: &mut Map<'_, '_>) -> Peers {
    let unicast = map.optional_keyword("peers", &PEERS).unwrap_or_default() == Peers::WORDS[1];
    let listed = map.list("unicast_peers", address);
    if unicast {
        return Peers::Unicast(listed);
    }
    if map.contains_key("unicast_peers") {
        let hint = "set `peers: unicast`, or remove it";
        map.reject_key("unicast_peers", "has no effect with multicast adverts", hint);
    }
    Peers::Multicast
}

fn read_version(at: At<'_>, faults: &mut Faults) -> VrrpVersion {
    let path = at.path.clone();
    match number::<u64>(&VRRP_VERSION)(at, faults) {
        2 => VrrpVersion::V2,
        3 => VrrpVersion::V3,
        other => {
            let already_reported = faults.0.last().is_some_and(|last| last.path == path);
            if !already_reported {
                let message = out_of_range_message(other, VRRP_VERSION.start(), VRRP_VERSION.end());
                faults.add(&path, message);
            }
            VrrpVersion::default()
        }
    }
}

fn read_auth(at: At<'_>, faults: &mut Faults) -> Auth {
    let mut map = Map::open(at, &AUTH, faults);
    Auth::Pass(map.required("pass", string).unwrap_or_default())
}

pub(super) fn write(vrrp: &Vrrp) -> Value {
    let auth = |Auth::Pass(pass): &Auth| write_object(&AUTH, [Some(Value::from(pass.as_str()))]);
    let auth = vrrp.auth.as_ref().map(auth);
    let version = Value::from(u32::from(vrrp.version.number()));
    let listed = (!vrrp.peers.listed().is_empty()).then(|| write_addresses(vrrp.peers.listed()));
    SETTINGS.write(vrrp, [Some(version), auth, Some(vrrp.peers.name().into()), listed])
}

pub(super) fn validate(path: &str, vrrp: &Vrrp, findings: &mut Findings) {
    findings.validate_range(&format!("{path}.vrid"), vrrp.vrid.into(), &VRID);
    if !PRIORITY.contains(&vrrp.priority.into()) {
        let path = format!("{path}.priority");
        let message = out_of_range_message(vrrp.priority, PRIORITY.start(), PRIORITY.end());
        findings
            .add(path, message)
            .hint("in VRRP, priority 0 tells backups to take over, and 255 is reserved for the address owner");
    }
    if let Some(interface) = &vrrp.interface {
        let interface_path = format!("{path}.interface");
        validate_interface_name(&interface_path, interface, findings);
        if vrrp.virtual_mac {
            findings
                .add(interface_path, "cannot be combined with `virtual_mac`")
                .hint("switches learn the virtual MAC address from adverts on the group's own interface")
                .depends_on([format!("{path}.virtual_mac")]);
        }
    }

    let version_path = format!("{path}.version");
    let (range, step) = match vrrp.version {
        VrrpVersion::V2 => (ADVERT_V2, ADVERT_STEP_V2),
        VrrpVersion::V3 => (ADVERT_V3, ADVERT_STEP_V3),
    };
    let interval_path = format!("{path}.advert_interval");
    let version_number = vrrp.version.number();
    if !range.contains(&vrrp.advert_interval) || !is_multiple_of(vrrp.advert_interval, step) {
        let message = format!(
            "{} is not valid in VRRP version {version_number}: expected {} to {} in steps of {}",
            text::duration(vrrp.advert_interval),
            text::duration(*range.start()),
            text::duration(*range.end()),
            text::duration(step),
        );
        findings.add(interval_path, message).depends_on([version_path.clone()]);
    }

    if let Some(Auth::Pass(pass)) = &vrrp.auth {
        let path = format!("{path}.auth.pass");
        // Do not echo the password.
        if !PASS.contains(&pass.len()) {
            findings.report_length(&path, pass.len(), "bytes", &PASS);
        } else if pass.contains('\0') {
            findings.add(path, "contains a NUL byte, which would truncate the password");
        }
    }
    if vrrp.auth.is_some() && vrrp.version != VrrpVersion::V2 {
        let message = format!("VRRP version {version_number} has no authentication");
        findings
            .add(format!("{path}.auth"), message)
            .hint("remove it, or set `version: 2`")
            .depends_on([version_path.clone()]);
    }
    if vrrp.checksum != Checksum::Pseudo && vrrp.version != VrrpVersion::V3 {
        let message = format!("VRRP version {version_number} has only one checksum format");
        findings
            .add(format!("{path}.checksum"), message)
            .hint("remove it, or set `version: 3`")
            .depends_on([version_path]);
    }
}

/// Checks that an IPv6-only group uses version 3 and the pseudo-header checksum.
pub(super) fn validate_ipv6_only(path: &str, vrrp: &Vrrp, findings: &mut Findings) {
    let addresses_path = format!("{path}.addresses");
    if vrrp.version != VrrpVersion::V3 {
        let message = "version 2 supports only IPv4; an IPv6-only group needs version 3 (RFC 9568)";
        findings
            .add(format!("{path}.vrrp.version"), message)
            .hint("set `version: 3`")
            .depends_on([addresses_path.clone()]);
    }
    if vrrp.checksum != Checksum::Pseudo {
        let message = "over IPv6 a checksum always covers the pseudo-header (RFC 9568 §5.2.8)";
        findings
            .add(format!("{path}.vrrp.checksum"), message)
            .hint("remove it")
            .depends_on([addresses_path]);
    }
}

/// Checks that each VRRP priority is at least 2 unless `no_quorum` is `strict`, because a holder without a lease must
/// advertise a lower priority.
pub(super) fn validate_no_quorum_priority(document: &Document, findings: &mut Findings) {
    if document.fleet.no_quorum == NoQuorum::Strict {
        return;
    }
    let limit = &PRIORITY_ABOVE_FALLBACK;
    for (index, vip) in document.vips.iter().enumerate() {
        let priority = u64::from(vip.vrrp.priority);
        if PRIORITY.contains(&priority) && !limit.contains(&priority) {
            let policy = document.fleet.no_quorum.name();
            let problem = out_of_range_message(priority, limit.start(), limit.end());
            let message = format!("{problem} under `no_quorum: {policy}`");
            findings
                .add(format!("vips[{index}].vrrp.priority"), message)
                .hint("without a quorum, a holder advertises a priority below this one, so it must be at least 2 unless `no_quorum` is `strict`")
                .depends_on(["fleet.no_quorum".to_owned()]);
        }
    }
}

/// Validates `unicast_peers`. It lists only routers outside the fleet, because the document does not contain the
/// membership.
pub(super) fn validate_unicast_peers(
    path: &str,
    vip: &Vip,
    groups: &BTreeMap<IpAddr, &str>,
    findings: &mut Findings,
) {
    let (listed, key) = (vip.vrrp.peers.listed(), "unicast_peers");
    findings.validate_count(&format!("{path}.vrrp.{key}"), "peers", listed.len(), &UNICAST_PEERS);
    validate_router_addresses(path, (key, listed), vip, groups, findings);
}

pub(super) fn validate_sources(
    path: &str,
    vip: &Vip,
    groups: &BTreeMap<IpAddr, &str>,
    findings: &mut Findings,
) {
    let (listed, key) = (vip.vrrp.sources.as_slice(), "sources");
    findings.validate_count(&format!("{path}.vrrp.{key}"), "addresses", listed.len(), &SOURCES);
    validate_router_addresses(path, (key, listed), vip, groups, findings);
    for (index, &source) in listed.iter().enumerate() {
        if source.is_ipv4() && source.is_loopback() {
            findings.report_loopback(&format!("{path}.vrrp.{key}[{index}]"), source);
        }
    }
}

/// Checks that the addresses under `key` are distinct unicast addresses of the adverts' family, and no VIPs.
fn validate_router_addresses(
    path: &str,
    (key, listed): (&str, &[IpAddr]),
    vip: &Vip,
    groups: &BTreeMap<IpAddr, &str>,
    findings: &mut Findings,
) {
    let (addresses_path, path) = (format!("{path}.addresses"), format!("{path}.vrrp.{key}"));
    let is_ipv6_only = vip.is_ipv6_only();
    let mut seen = BTreeSet::new();
    for (index, &router) in listed.iter().enumerate() {
        let path = format!("{path}[{index}]");
        findings.validate_unicast(&path, router);
        if !seen.insert(router) {
            findings.add(path.clone(), format!("{router} is listed twice"));
        }
        if let Some(group) = groups.get(&router) {
            findings
                .add(path.clone(), format!("{router} is an address of VIP group `{group}`"))
                .hint("use the router's own address");
        }
        let (advert_family, family) = match (is_ipv6_only, router.is_ipv6()) {
            (true, false) => ("IPv6", "IPv4"),
            (false, true) => ("IPv4", "IPv6"),
            (true, true) | (false, false) => continue,
        };
        findings
            .add(path, format!("{router} is {family}, but the group's adverts use {advert_family}"))
            .hint("use an address of the same family as the adverts")
            .depends_on([addresses_path.clone()]);
    }
}

pub(super) fn diff(old: &Vrrp, new: &Vrrp, difference: &mut Difference) {
    SETTINGS.diff_keys("vrrp.", "virtual_mac vrid", (old, new), difference);
    difference.compare_field("vrrp.version", old.version.number(), new.version.number());
    SETTINGS.diff_keys("vrrp.", "advert_interval priority", (old, new), difference);
    match (&old.auth, &new.auth) {
        (None, Some(Auth::Pass(_))) => difference.0.push("vrrp.auth added".to_owned()),
        (Some(Auth::Pass(_)), None) => difference.0.push("vrrp.auth removed".to_owned()),
        (Some(old), Some(new)) if old != new => {
            difference.0.push("vrrp.auth changed".to_owned());
        }
        (None, None) | (Some(_), Some(_)) => {}
    }
    SETTINGS.diff_keys("vrrp.", "checksum coexist", (old, new), difference);
    difference.compare_field("vrrp.peers", old.peers.name(), new.peers.name());
    difference.compare_list("vrrp.source", &old.sources, &new.sources, ToString::to_string);
    let (old_peers, new_peers) = (old.peers.listed(), new.peers.listed());
    difference.compare_list("vrrp.unicast_peer", old_peers, new_peers, ToString::to_string);
    SETTINGS.diff_appended_keys("vrrp.", (old, new), difference);
}
