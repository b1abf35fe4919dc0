//! `vrrp` of a VIP group: how its holder is announced.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, Words, address, addresses, number,
    object, outside, secret, whole,
};
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind};
use crate::model::{
    Auth, Checksum, Coexist, Document, NoQuorum, Peers, Vip, Vrrp, VrrpVersion, text,
};

settings! {
    VRRP, SETTINGS: Vrrp { version, auth, peers }
    Key::new("vrid", Kind::Number(&VRID), "Virtual router ID, unique on the interface").required() => vrid;
    Key::new("version", Kind::Number(&VRRP_VERSION),
        "VRRP version. An IPv6-only group needs 3. A dual-stack group is advertised over IPv4").default("`2`");
    Key::new("advert_interval", Kind::Text("duration"),
        "Time between VRRP adverts. Version 2: 1s to 255s in whole seconds. Version 3: 10ms to 40950ms in steps of \
        10ms").default("`1s`") => advert_interval;
    Key::new("priority", Kind::Number(&PRIORITY),
        "Priority in VRRP adverts. The same on every director, so that a keepalived outside the fleet sees no change \
        at a failover. At least 2 unless `no_quorum` is `strict`").default("`200`") => priority;
    Key::new("auth", Kind::Map(&AUTH), "Authentication of version 2");
    Key::new("checksum", Kind::Word(&CHECKSUM),
        "Version 3 over IPv4: whether the checksum covers a pseudo-header. Cisco and Juniper send `plain`")
        .default("`pseudo`") => checksum;
    Key::new("coexist", Kind::Word(&COEXIST), "What the holder does if a router outside the fleet is master")
        .default("`yield`") => coexist;
    Key::new("peers", Kind::Word(&PEERS), "`unicast` sends adverts to the other directors and to `unicast_peers`")
        .default("`multicast`");
    Key::new("unicast_peers", Kind::List(&Kind::Text("address")), "Up to 32 VRRP routers outside the fleet");
    Key::new("virtual_mac", Kind::Boolean, "Use the VRRP virtual MAC address. Requires `attach: responder`")
        .default("`false`") => virtual_mac.omit_default();
}

enum_fields!(Checksum: CHECKSUM, Coexist: COEXIST);

/// `vrrp.auth`.
#[rustfmt::skip]
pub(crate) const AUTH: Object = Object { name: "Auth", planned: &["hmac"], keys: &[
    Key::new("pass", Kind::Text("1 to 8 bytes"), "Password, sent in plain text").required(),
] };

pub(crate) const CHECKSUM: Words<Checksum> =
    Words { noun: "checksum", all: &Checksum::ALL, name: Checksum::name, planned: &[] };

pub(crate) const COEXIST: Words<Coexist> =
    Words { noun: "coexist policy", all: &Coexist::ALL, name: Coexist::name, planned: &[] };

pub(crate) const PEERS: Words<&'static str> = Words {
    noun: "VRRP peer mode",
    all: &Peers::WORDS,
    name: std::convert::identity,
    planned: &[],
};

/// Virtual router ids (RFC 9568 §5.2.3).
pub const VRID: RangeInclusive<u64> = 1..=255;

/// VRRP versions.
pub const VRRP_VERSION: RangeInclusive<u64> = 2..=3;

/// Advert interval of version 2, in steps of [`ADVERT_STEP_V2`] (RFC 3768 §5.3.7).
pub const ADVERT_V2: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(255);

/// Step of version 2's interval.
pub const ADVERT_STEP_V2: Duration = Duration::from_secs(1);

/// Advert interval of version 3, in steps of [`ADVERT_STEP_V3`]: 12 bits (RFC 9568 §5.2.7).
pub const ADVERT_V3: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_millis(40_950);

/// Step of version 3's interval.
pub const ADVERT_STEP_V3: Duration = Duration::from_millis(10);

/// VRRP priorities of a holder: 0 announces the end of one, 255 an owner of the address (RFC 9568 §5.2.4).
pub const PRIORITY: RangeInclusive<u64> = 1..=254;

/// VRRP priorities of a fleet in which a node may hold without a quorum: it announces itself below the holder under a lease.
pub const PRIORITY_ABOVE_FALLBACK: RangeInclusive<u64> = 2..=254;

/// Bytes of a VRRP password (RFC 2338 §5.3.10).
pub const PASS: RangeInclusive<usize> = 1..=8;

/// Routers outside the fleet that are sent adverts by unicast.
pub const UNICAST_PEERS: RangeInclusive<usize> = 0..=32;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Vrrp {
    let mut map = Map::open(at, &VRRP, faults);
    let bound = SETTINGS.read(&mut map);
    Vrrp {
        version: map.optional("version", version).unwrap_or_default(),
        auth: map.optional("auth", auth),
        peers: peers(&mut map),
        ..bound
    }
}

fn peers(map: &mut Map<'_, '_>) -> Peers {
    let unicast = map.word("peers", &PEERS).unwrap_or_default() == Peers::WORDS[1];
    let listed = map.list("unicast_peers", address);
    if unicast {
        return Peers::Unicast(listed);
    }
    if map.has("unicast_peers") {
        map.refuse(
            "unicast_peers",
            "has no effect with multicast adverts",
            "set `peers: unicast`, or remove it",
        );
    }
    Peers::Multicast
}

fn version(at: At<'_>, faults: &mut Faults) -> VrrpVersion {
    let path = at.path.clone();
    match number::<u64>(&VRRP_VERSION)(at, faults) {
        2 => VrrpVersion::V2,
        3 => VrrpVersion::V3,
        other => {
            let unread = faults.0.last().is_some_and(|last| last.path == path);
            if !unread {
                faults.add(&path, outside(other, VRRP_VERSION.start(), VRRP_VERSION.end()));
            }
            VrrpVersion::default()
        }
    }
}

fn auth(at: At<'_>, faults: &mut Faults) -> Auth {
    let mut map = Map::open(at, &AUTH, faults);
    Auth::Pass(map.required("pass", secret).unwrap_or_default())
}

pub(super) fn write(vrrp: &Vrrp) -> Value {
    let auth = |Auth::Pass(pass): &Auth| object(&AUTH, [Some(Value::from(pass.as_str()))]);
    SETTINGS.write(
        vrrp,
        [
            Some(u32::from(vrrp.version.number()).into()),
            vrrp.auth.as_ref().map(auth),
            Some(vrrp.peers.name().into()),
            (!vrrp.peers.listed().is_empty()).then(|| addresses(vrrp.peers.listed())),
        ],
    )
}

pub(super) fn rules(path: &str, vrrp: &Vrrp, found: &mut Findings) {
    found.within(&format!("{path}.vrid"), vrrp.vrid.into(), &VRID);
    if !PRIORITY.contains(&vrrp.priority.into()) {
        let path = format!("{path}.priority");
        let message = outside(vrrp.priority, PRIORITY.start(), PRIORITY.end());
        found
            .add(path, message)
            .hint("in VRRP, priority 0 tells backups to take over, and 255 is reserved for the address owner");
    }

    let version = format!("{path}.version");
    let (range, step) = match vrrp.version {
        VrrpVersion::V2 => (ADVERT_V2, ADVERT_STEP_V2),
        VrrpVersion::V3 => (ADVERT_V3, ADVERT_STEP_V3),
    };
    let interval = format!("{path}.advert_interval");
    let number = vrrp.version.number();
    if !range.contains(&vrrp.advert_interval) || !whole(vrrp.advert_interval, step) {
        let message = format!(
            "{} is not valid in VRRP version {number}: expected {} to {} in steps of {}",
            text::duration(vrrp.advert_interval),
            text::duration(*range.start()),
            text::duration(*range.end()),
            text::duration(step),
        );
        found.add(interval, message).about([version.clone()]);
    }

    if let Some(Auth::Pass(pass)) = &vrrp.auth {
        let path = format!("{path}.auth.pass");
        // The password itself is not repeated.
        if !PASS.contains(&pass.len()) {
            found.length(&path, pass.len(), "bytes", &PASS);
        } else if pass.contains('\0') {
            found.add(path, "contains a NUL byte, which would truncate the password");
        }
    }
    if vrrp.auth.is_some() && vrrp.version != VrrpVersion::V2 {
        found
            .add(format!("{path}.auth"), format!("VRRP version {number} has no authentication"))
            .hint("remove it, or set `version: 2`")
            .about([version.clone()]);
    }
    if vrrp.checksum != Checksum::Pseudo && vrrp.version != VrrpVersion::V3 {
        let message = format!("VRRP version {number} has only one checksum format");
        found
            .add(format!("{path}.checksum"), message)
            .hint("remove it, or set `version: 3`")
            .about([version]);
    }
}

/// VRRP over IPv6 has one version and one kind of checksum.
pub(super) fn over_ipv6(path: &str, vrrp: &Vrrp, found: &mut Findings) {
    let addresses = format!("{path}.addresses");
    if vrrp.version != VrrpVersion::V3 {
        found
            .add(
                format!("{path}.vrrp.version"),
                "version 2 supports only IPv4; an IPv6-only group needs version 3 (RFC 9568)",
            )
            .hint("set `version: 3`")
            .about([addresses.clone()]);
    }
    if vrrp.checksum != Checksum::Pseudo {
        found
            .add(
                format!("{path}.vrrp.checksum"),
                "over IPv6 a checksum always covers the pseudo-header (RFC 9568 §5.2.8)",
            )
            .hint("remove it")
            .about([addresses]);
    }
}

/// A holder without a lease has to be outranked by one with a lease.
pub(super) fn no_quorum(document: &Document, found: &mut Findings) {
    if document.fleet.no_quorum == NoQuorum::Strict {
        return;
    }
    let limit = &PRIORITY_ABOVE_FALLBACK;
    for (index, vip) in document.vips.iter().enumerate() {
        let priority = u64::from(vip.vrrp.priority);
        if PRIORITY.contains(&priority) && !limit.contains(&priority) {
            let policy = document.fleet.no_quorum.name();
            let message = outside(priority, limit.start(), limit.end());
            found
                .add(
                    format!("vips[{index}].vrrp.priority"),
                    format!("{message} under `no_quorum: {policy}`"),
                )
                .hint("without a quorum, a holder advertises a priority below this one, so it must be at least 2")
                .about(["fleet.no_quorum".to_owned()]);
        }
    }
}

/// Those outside the fleet: what members there are, the document does not know.
pub(super) fn unicast_peers(path: &str, vip: &Vip, vips: &[Vip], found: &mut Findings) {
    let listed = vip.vrrp.peers.listed();
    let (addresses, path) = (format!("{path}.addresses"), format!("{path}.vrrp.unicast_peers"));
    found.count(&path, "peers", listed.len(), &UNICAST_PEERS);
    for (index, &peer) in listed.iter().enumerate() {
        let path = format!("{path}[{index}]");
        found.unicast(&path, peer);
        if listed[..index].contains(&peer) {
            found.add(path.clone(), format!("{peer} is listed twice"));
        }
        if let Some(vip) = vips.iter().find(|vip| vip.addresses.contains(&peer)) {
            found
                .add(path.clone(), format!("{peer} is an address of VIP group `{}`", vip.name))
                .hint("use the router's own address");
        }
        let (goes, is) = match (vip.is_ipv6_only(), peer.is_ipv6()) {
            (true, false) => ("IPv6", "IPv4"),
            (false, true) => ("IPv4", "IPv6"),
            (true, true) | (false, false) => continue,
        };
        found
            .add(path, format!("{peer} is {is}, but the group's adverts use {goes}"))
            .hint("use an address of the same family as the adverts")
            .about([addresses.clone()]);
    }
}

pub(super) fn differences(old: &Vrrp, new: &Vrrp, difference: &mut Difference) {
    SETTINGS.compare("vrrp.", "virtual_mac vrid", (old, new), difference);
    difference.field("vrrp.version", old.version.number(), new.version.number());
    SETTINGS.compare("vrrp.", "advert_interval priority", (old, new), difference);
    match (&old.auth, &new.auth) {
        (None, Some(Auth::Pass(_))) => difference.0.push("vrrp.auth added".to_owned()),
        (Some(Auth::Pass(_)), None) => difference.0.push("vrrp.auth removed".to_owned()),
        (Some(old), Some(new)) if old != new => {
            difference.0.push("vrrp.auth changed".to_owned());
        }
        (None, None) | (Some(_), Some(_)) => {}
    }
    SETTINGS.compare("vrrp.", "checksum coexist", (old, new), difference);
    difference.field("vrrp.peers", old.peers.name(), new.peers.name());
    let (old, new) = (old.peers.listed(), new.peers.listed());
    difference.list("vrrp.unicast_peer", old, new, ToString::to_string);
}
