//! How packets get from a director to a real server.

use lvsmesh_core::model::{Encapsulation, Forwarding, TunnelChecksum};

use super::value;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

pub(super) fn forwarding(node: &Node, outcomes: &mut Outcomes) -> Option<Forwarding> {
    match node.value(1) {
        Some("NAT") => Some(Forwarding::Nat),
        Some("DR") => Some(Forwarding::Dr),
        Some("TUN") => tunnel(node, outcomes).map(Forwarding::Tunnel),
        other => {
            let other = other.unwrap_or_default();
            outcomes.wrong(
                node.id,
                format!("unknown forwarding method `{other}`: expected NAT, DR or TUN"),
            );
            None
        }
    }
}

/// `type {ipip|gue port NUM|gre} [nocsum|csum|remcsum]`
fn tunnel(node: &Node, outcomes: &mut Outcomes) -> Option<Encapsulation> {
    let mut kind = Encapsulation::Ipip;
    let mut checksum = TunnelChecksum::None;
    let mut words = node.words.iter().skip(2);
    while let Some(word) = words.next() {
        let none = TunnelChecksum::None;
        let read = match word.as_str() {
            "type" => match words.next().map(String::as_str) {
                Some("ipip") => Some(Encapsulation::Ipip),
                Some("gre") => Some(Encapsulation::Gre { checksum: none }),
                Some("gue") if words.next().is_some_and(|word| word == "port") => {
                    value::next(&mut words).map(|port| Encapsulation::Gue { port, checksum: none })
                }
                _ => None,
            }
            .map(|read| kind = read),
            other => match other {
                "nocsum" => Some(TunnelChecksum::None),
                "csum" => Some(TunnelChecksum::Csum),
                "remcsum" => Some(TunnelChecksum::Remcsum),
                _ => None,
            }
            .map(|read| checksum = read),
        };
        if read.is_none() {
            outcomes.wrong(node.id, format!("invalid tunnel option `{word}`"));
            return None;
        }
    }
    match (kind, checksum) {
        (Encapsulation::Ipip, TunnelChecksum::None) => Some(kind),
        (Encapsulation::Gue { port, .. }, checksum) => Some(Encapsulation::Gue { port, checksum }),
        (Encapsulation::Gre { .. }, TunnelChecksum::None | TunnelChecksum::Csum) => {
            Some(Encapsulation::Gre { checksum })
        }
        (Encapsulation::Ipip | Encapsulation::Gre { .. }, _) => {
            let (kind, checksum) = (kind.name(), checksum.name());
            outcomes.wrong(node.id, format!("{kind} tunnels have no {checksum}"));
            None
        }
    }
}
