//! The `forwarding` and `tunnel` keys of a service or a real server.

use super::grammar::limits::PORT;
use super::grammar::{At, Faults, Map, Object, Value, number, write_object};
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{Encapsulation, Forwarding, Keywords, TunnelChecksum};

#[rustfmt::skip]
pub(crate) const TUNNEL: Object = Object { name: "Tunnel", planned: &[], keys: &[
    Key::new("kind", Kind::Word(&TUNNEL_KIND), "Encapsulation").defaults_to(literal!("ipip")),
    Key::new("port", Kind::Number(&PORT), "UDP port on the real servers").default("required with `gue`"),
    Key::new("checksum", Kind::Word(&TunnelChecksum::KEYWORDS),
        "Tunnel checksum mode for `gue` and `gre`; `remcsum` is only for `gue`. GUE to IPv6 real servers needs \
        `csum`")
        .defaults_to(literal!("none")),
] };

pub(crate) const FORWARDING: Keywords<Forwarding> = Keywords {
    noun: "forwarding method",
    all: &[Forwarding::Dr, Forwarding::Nat, Forwarding::Tunnel(Encapsulation::Ipip)],
    name: Forwarding::name,
};

pub(crate) const TUNNEL_KIND: Keywords<Encapsulation> = Keywords {
    noun: "tunnel kind",
    all: &[
        Encapsulation::Ipip,
        Encapsulation::Gue { port: 0, checksum: TunnelChecksum::None },
        Encapsulation::Gre { checksum: TunnelChecksum::None },
    ],
    name: Encapsulation::name,
};

/// Reads the `forwarding` and `tunnel` keys.
pub(super) fn read(map: &mut Map<'_, '_>) -> Option<Forwarding> {
    let forwarding = map.optional_keyword("forwarding", &FORWARDING);
    let encapsulation = map.optional("tunnel", read_tunnel);
    match (forwarding, encapsulation) {
        (Some(Forwarding::Tunnel(_)), Some(encapsulation)) => {
            Some(Forwarding::Tunnel(encapsulation))
        }
        (forwarding, Some(_)) => {
            let hint = "set `forwarding: tunnel` at the same level as `tunnel`";
            map.reject_key("tunnel", "only valid with `forwarding: tunnel`", hint);
            forwarding
        }
        (forwarding, None) => forwarding,
    }
}

fn read_tunnel(at: At<'_>, faults: &mut Faults) -> Encapsulation {
    let mut map = Map::open(at, &TUNNEL, faults);
    let kind = map.optional_keyword("kind", &TUNNEL_KIND).unwrap_or_default();
    let port = map.optional("port", number(&PORT));
    let has_checksum = map.contains_key("checksum");
    let checksum = map.optional_keyword("checksum", &TunnelChecksum::KEYWORDS);
    let checksum = checksum.unwrap_or_default();
    if !matches!(kind, Encapsulation::Gue { .. }) && port.is_some() {
        map.reject_key("port", &format!("{} has no port", kind.name()), "remove it");
    }
    match kind {
        Encapsulation::Ipip => {
            if has_checksum && checksum != TunnelChecksum::None {
                map.reject_key("checksum", "ipip has no checksum", "remove it");
            }
            Encapsulation::Ipip
        }
        Encapsulation::Gue { .. } => {
            if port.is_none() {
                map.report_missing(
                    "port",
                    "set `port` to the UDP port on which the real servers receive GUE packets",
                );
            }
            Encapsulation::Gue { port: port.unwrap_or_default(), checksum }
        }
        Encapsulation::Gre { .. } => {
            if checksum == TunnelChecksum::Remcsum {
                let hint = "use `csum` or `none`";
                map.reject_key("checksum", "gre has no remote checksum offload", hint);
            }
            Encapsulation::Gre { checksum }
        }
    }
}

/// Returns the value of the `tunnel` key; `None` unless the forwarding method is a tunnel.
pub(super) fn write_tunnel(forwarding: Forwarding) -> Option<Value> {
    let Forwarding::Tunnel(encapsulation) = forwarding else { return None };
    let (port, checksum) = match encapsulation {
        Encapsulation::Ipip => (None, None),
        Encapsulation::Gue { port, checksum } => (Some(port), Some(checksum)),
        Encapsulation::Gre { checksum } => (None, Some(checksum)),
    };
    let port = port.map(|port| Value::from(u32::from(port)));
    let checksum = checksum.map(|checksum| Value::from(checksum.name()));
    Some(write_object(&TUNNEL, [Some(encapsulation.name().into()), port, checksum]))
}

/// Formats a forwarding method: `dr`, `tunnel gue port 6080 checksum csum`.
pub(super) fn describe(forwarding: Forwarding) -> String {
    let Forwarding::Tunnel(encapsulation) = forwarding else {
        return forwarding.name().to_owned();
    };
    let kind = encapsulation.name();
    match encapsulation {
        Encapsulation::Ipip => format!("tunnel {kind}"),
        Encapsulation::Gue { port, checksum } => {
            format!("tunnel {kind} port {port} checksum {}", checksum.name())
        }
        Encapsulation::Gre { checksum } => format!("tunnel {kind} checksum {}", checksum.name()),
    }
}
