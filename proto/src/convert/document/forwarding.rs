//! `forwarding` of services and real servers, and `tunnel` beside it.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{Encapsulation, Forwarding, TunnelChecksum};

use super::field_values::{map, number, word};
use crate::v1;

pub(super) fn tunnel(wire: &v1::Tunnel) -> Value {
    map([
        ("kind", word(wire.kind, "TUNNEL_KIND_", v1::TunnelKind::as_str_name)),
        ("port", number(wire.port)),
        ("checksum", word(wire.checksum, "TUNNEL_CHECKSUM_", v1::TunnelChecksum::as_str_name)),
    ])
}

pub(super) fn method(forwarding: Forwarding) -> v1::Forwarding {
    match forwarding {
        Forwarding::Dr => v1::Forwarding::Dr,
        Forwarding::Nat => v1::Forwarding::Nat,
        Forwarding::Tunnel(_) => v1::Forwarding::Tunnel,
    }
}

/// What packets are put into, if they are.
pub(super) fn encapsulation(forwarding: Forwarding) -> Option<v1::Tunnel> {
    let Forwarding::Tunnel(encapsulation) = forwarding else { return None };
    let (kind, port, checksum) = match encapsulation {
        Encapsulation::Ipip => (v1::TunnelKind::Ipip, 0, TunnelChecksum::None),
        Encapsulation::Gue { port, checksum } => (v1::TunnelKind::Gue, port, checksum),
        Encapsulation::Gre { checksum } => (v1::TunnelKind::Gre, 0, checksum),
    };
    let checksum = match checksum {
        TunnelChecksum::None => v1::TunnelChecksum::None,
        TunnelChecksum::Csum => v1::TunnelChecksum::Csum,
        TunnelChecksum::Remcsum => v1::TunnelChecksum::Remcsum,
    };
    Some(v1::Tunnel { kind: kind.into(), port: port.into(), checksum: checksum.into() })
}
