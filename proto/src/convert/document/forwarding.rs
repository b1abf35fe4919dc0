//! Conversions for `forwarding` and `tunnel` of services and real servers.

use lvsmesh_core::model::{Encapsulation, Forwarding, TunnelChecksum};

use crate::v1;

pub(super) fn encode_forwarding_method(forwarding: Forwarding) -> v1::Forwarding {
    match forwarding {
        Forwarding::Dr => v1::Forwarding::Dr,
        Forwarding::Nat => v1::Forwarding::Nat,
        Forwarding::Tunnel(_) => v1::Forwarding::Tunnel,
    }
}

/// Returns the tunnel settings, or `None` unless the forwarding method is a tunnel.
pub(super) fn encode_tunnel(forwarding: Forwarding) -> Option<v1::Tunnel> {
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
