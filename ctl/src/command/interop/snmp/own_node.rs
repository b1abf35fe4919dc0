//! Finds out which node this machine is. Only root may ask the local agent.

use std::net::{IpAddr, Ipv6Addr, UdpSocket};

use lvsmesh_proto::v1;

use crate::error::{Exit, Failure};

/// Any port will do, because nothing is sent.
const DISCARD_PORT: u16 = 9;

/// Whether this machine has `address`. Binding alone proves nothing, because HAProxy hosts often set
/// `ip_nonlocal_bind`. IPv4 then still refuses to route from a foreign address, and IPv6 never selects one as a source.
pub(super) fn is_local(address: IpAddr) -> bool {
    let source = if address.is_ipv4() { address } else { Ipv6Addr::UNSPECIFIED.into() };
    let selected = UdpSocket::bind((source, 0)).and_then(|socket| {
        socket.connect((address, DISCARD_PORT))?;
        socket.local_addr()
    });
    selected.is_ok_and(|it| it.ip() == address)
}

/// Returns the name of the only node that has a local address.
pub(super) fn find(
    nodes: &[v1::NodeStatus],
    is_local: impl Fn(IpAddr) -> bool,
) -> Result<String, Failure> {
    let is_own = |node: &&v1::NodeStatus| {
        node.addresses.iter().flat_map(|it| it.parse::<IpAddr>()).any(&is_local)
    };
    match nodes.iter().filter(is_own).collect::<Vec<_>>().as_slice() {
        [node] => Ok(node.name.clone()),
        found => Err(Failure::new(
            Exit::NotFound,
            format!("{} nodes have an address of this machine: use --node", found.len()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_found_only_if_it_is_unambiguous() {
        let nodes =
            [("a", "192.0.2.1"), ("b", "192.0.2.2")].map(|(name, address)| v1::NodeStatus {
                name: name.into(),
                addresses: vec![address.into()],
                ..Default::default()
            });
        assert_eq!(find(&nodes, |it| it == IpAddr::from([192, 0, 2, 2])).unwrap(), "b");
        for is_local in [false, true] {
            assert!(find(&nodes, |_| is_local).unwrap_err().message.contains("--node"));
        }
    }
}
