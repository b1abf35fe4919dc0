//! `forwarding` of a service or a real server, and `tunnel` beside it.

use super::grammar::limits::PORT;
use super::grammar::{At, Faults, Map, Object, Value, Words, number, object};
use crate::document::grammar::{Key, Kind};
use crate::model::{Encapsulation, Forwarding, TunnelChecksum};

#[rustfmt::skip]
pub(crate) const TUNNEL: Object = Object { name: "Tunnel", planned: &[], keys: &[
    Key::new("kind", Kind::Word(&TUNNEL_KIND), "Encapsulation").default("`ipip`"),
    Key::new("port", Kind::Number(&PORT), "UDP port on the real servers").default("required with `gue`"),
    Key::new("checksum", Kind::Word(&TUNNEL_CHECKSUM), "Tunnel checksum mode for `gue` and `gre`; `remcsum` is only for `gue`. GUE to IPv6 real servers needs `csum`").default("`none`"),
] };

pub(crate) const FORWARDING: Words<Forwarding> = Words {
    noun: "forwarding method",
    all: &[Forwarding::Dr, Forwarding::Nat, Forwarding::Tunnel(Encapsulation::Ipip)],
    name: Forwarding::name,
    planned: &[],
};

pub(crate) const TUNNEL_KIND: Words<Encapsulation> = Words {
    noun: "tunnel kind",
    all: &[
        Encapsulation::Ipip,
        Encapsulation::Gue { port: 0, checksum: TunnelChecksum::None },
        Encapsulation::Gre { checksum: TunnelChecksum::None },
    ],
    name: Encapsulation::name,
    planned: &[],
};

pub(crate) const TUNNEL_CHECKSUM: Words<TunnelChecksum> = Words {
    noun: "tunnel checksum",
    all: &TunnelChecksum::ALL,
    name: TunnelChecksum::name,
    planned: &[],
};

/// `forwarding`, and `tunnel` with it.
pub(super) fn read(map: &mut Map<'_, '_>) -> Option<Forwarding> {
    let forwarding = map.word("forwarding", &FORWARDING);
    let encapsulation = map.optional("tunnel", tunnel);
    match (forwarding, encapsulation) {
        (Some(Forwarding::Tunnel(_)), Some(encapsulation)) => {
            Some(Forwarding::Tunnel(encapsulation))
        }
        (forwarding, Some(_)) => {
            map.refuse(
                "tunnel",
                "only valid with `forwarding: tunnel`",
                "set `forwarding: tunnel` at the same level as `tunnel`",
            );
            forwarding
        }
        (forwarding, None) => forwarding,
    }
}

fn tunnel(at: At<'_>, faults: &mut Faults) -> Encapsulation {
    let mut map = Map::open(at, &TUNNEL, faults);
    let kind = map.word("kind", &TUNNEL_KIND).unwrap_or_default();
    let port = map.optional("port", number(&PORT));
    let (has_checksum, checksum) = (map.has("checksum"), map.word("checksum", &TUNNEL_CHECKSUM));
    let checksum = checksum.unwrap_or_default();
    if !matches!(kind, Encapsulation::Gue { .. }) && port.is_some() {
        map.refuse("port", &format!("{} has no port", kind.name()), "remove it");
    }
    match kind {
        Encapsulation::Ipip => {
            if has_checksum && checksum != TunnelChecksum::None {
                map.refuse("checksum", "ipip has no checksum", "remove it");
            }
            Encapsulation::Ipip
        }
        Encapsulation::Gue { .. } => {
            if port.is_none() {
                map.missing(
                    "port",
                    "set `port` to the UDP port on which the real servers receive GUE packets",
                );
            }
            Encapsulation::Gue { port: port.unwrap_or_default(), checksum }
        }
        Encapsulation::Gre { .. } => {
            if checksum == TunnelChecksum::Remcsum {
                map.refuse(
                    "checksum",
                    "gre has no remote checksum offload",
                    "use `csum` or `none`",
                );
            }
            Encapsulation::Gre { checksum }
        }
    }
}

/// What packets are put into, if they are.
pub(super) fn write_tunnel(forwarding: Forwarding) -> Option<Value> {
    let Forwarding::Tunnel(encapsulation) = forwarding else { return None };
    let (port, checksum) = match encapsulation {
        Encapsulation::Ipip => (None, None),
        Encapsulation::Gue { port, checksum } => (Some(port), Some(checksum)),
        Encapsulation::Gre { checksum } => (None, Some(checksum)),
    };
    Some(object(
        &TUNNEL,
        [
            Some(encapsulation.name().into()),
            port.map(|port| u32::from(port).into()),
            checksum.map(|checksum| checksum.name().into()),
        ],
    ))
}

/// `dr`, `tunnel gue port 6080 csum`.
pub(super) fn told(forwarding: Forwarding) -> String {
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
