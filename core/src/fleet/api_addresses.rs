//! The local addresses at which an agent refuses connections to its API.

use std::net::IpAddr;

use crate::model::NodeId;
use crate::state::State;

/// Whether `node` must close a connection that has arrived at its address `local`, because that is a VIP, which clients
/// can reach.
///
/// Every declared group counts: a real server has the VIP on `lo`, and another program may serve a group on trial. The
/// address at which the members call the node is never refused, and neither is a loopback address.
#[must_use]
pub fn is_closed_to_api(state: &State, node: NodeId, local: IpAddr) -> bool {
    let local = local.to_canonical();
    let is_registered = state.member(node).is_some_and(|it| it.grpc.ip().to_canonical() == local);
    !is_registered
        && !local.is_loopback()
        && state.declared_document().vips.iter().any(|group| group.addresses.contains(&local))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Apply, Candidate, Command};
    use crate::model::{Document, Fleet, Role, Vip};

    #[test]
    fn vips_are_closed_unless_they_are_the_nodes_address_or_loopback() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let own = ip("192.0.2.11");
        let node = Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director].into(),
            addresses: vec![own],
            grpc: (own, 7400).into(),
            lease: (own, 7401).into(),
        };
        let served = vec![ip("192.0.2.1"), ip("2001:db8::1"), ip("127.0.0.9"), own];
        let document = Document {
            fleet: Fleet { name: "blue".into(), ..Fleet::default() },
            vips: vec![
                Vip::new("web", "eth0", 1, served),
                Vip { trial: true, ..Vip::new("old", "eth0", 2, vec![ip("192.0.2.2")]) },
            ],
            ..Document::default()
        };
        let (author, message) = (String::new(), String::new());
        let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
        let mut state = State::init("blue", node);
        state.apply(1, Command::Apply(apply));

        for closed in ["192.0.2.1", "::ffff:192.0.2.1", "2001:db8::1", "192.0.2.2"] {
            assert!(is_closed_to_api(&state, NodeId(1), ip(closed)), "{closed}");
        }
        for open in ["192.0.2.11", "::ffff:192.0.2.11", "127.0.0.9", "192.0.2.12"] {
            assert!(!is_closed_to_api(&state, NodeId(1), ip(open)), "{open}");
        }
    }
}
