//! Parses forwarding methods (`lvs_method`, `lb_kind`).

use lvsmesh_core::model::{Encapsulation, Forwarding, TunnelChecksum};

use super::value;
use crate::import::keepalived::syntax_tree::Node;
use crate::import::statement_results::Outcomes;

pub(super) fn parse_forwarding(node: &Node, outcomes: &mut Outcomes) -> Option<Forwarding> {
    match node.value(1) {
        Some("NAT") => Some(Forwarding::Nat),
        Some("DR") => Some(Forwarding::Dr),
        Some("TUN") => parse_tunnel_options(node, outcomes).map(Forwarding::Tunnel),
        other => {
            let other = other.unwrap_or_default();
            let note = format!("unknown forwarding method `{other}`: expected NAT, DR or TUN");
            outcomes.mark_invalid(node.id, note);
            None
        }
    }
}

/// Parses the options after `TUN`: `type {ipip|gue port NUM|gre} [nocsum|csum|remcsum]`.
fn parse_tunnel_options(node: &Node, outcomes: &mut Outcomes) -> Option<Encapsulation> {
    let mut kind = Encapsulation::Ipip;
    let mut checksum = TunnelChecksum::None;
    let mut words = node.words.iter().skip(2);
    while let Some(word) = words.next() {
        let no_checksum = TunnelChecksum::None;
        let parsed = match word.as_str() {
            "type" => match words.next().map(String::as_str) {
                Some("ipip") => Some(Encapsulation::Ipip),
                Some("gre") => Some(Encapsulation::Gre { checksum: no_checksum }),
                Some("gue") if words.next().is_some_and(|word| word == "port") => {
                    value::parse_next(&mut words)
                        .map(|port| Encapsulation::Gue { port, checksum: no_checksum })
                }
                _ => None,
            }
            .map(|parsed| kind = parsed),
            other => match other {
                "nocsum" => Some(TunnelChecksum::None),
                "csum" => Some(TunnelChecksum::Csum),
                "remcsum" => Some(TunnelChecksum::Remcsum),
                _ => None,
            }
            .map(|parsed| checksum = parsed),
        };
        if parsed.is_none() {
            outcomes.mark_invalid(node.id, format!("invalid tunnel option `{word}`"));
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
            outcomes.mark_invalid(node.id, format!("{kind} tunnels have no {checksum}"));
            None
        }
    }
}
