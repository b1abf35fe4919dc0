//! Finds the directors that are also real servers.
//!
//! A keepalived configuration names the directors' addresses only as sources and unicast peers of its adverts.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::model::{Document, Forwarding, PoolSource};

use super::syntax_tree::Node;

/// Which directors need the real server role.
pub(super) struct DirectorRoles {
    /// For each file, whether its director needs the role.
    pub is_real_server: Vec<bool>,
    /// One line of the report for each director's address that is in a pool.
    pub remarks: Vec<String>,
}

/// Matches the addresses in each file's VRRP instances with the document's real servers.
pub(super) fn find_roles(trees: &[Vec<Node>], document: &Document) -> DirectorRoles {
    let files: Vec<AdvertAddresses> = trees.iter().map(|it| AdvertAddresses::of(it)).collect();
    let own_addresses: Vec<_> = files.iter().map(|file| file.own_addresses(&files)).collect();
    let (with_vip, with_nat) = real_server_addresses(document);
    // With the role, a director gets no traffic from a NAT service without `gateway`.
    let needs_role =
        |own: &BTreeSet<IpAddr>| !own.is_disjoint(&with_vip) && own.is_disjoint(&with_nat);
    let directors: BTreeSet<&IpAddr> =
        files.iter().flat_map(|file| file.sources.iter().chain(&file.peers)).collect();
    let mut remarks = Vec::new();
    for address in directors.into_iter().filter(|it| with_vip.contains(it)) {
        let hint = match own_addresses.iter().find(|own| own.contains(address)) {
            Some(own) if needs_role(own) => " (`--out` writes them)",
            None if !with_nat.contains(address) => "",
            Some(_) | None => continue,
        };
        remarks.push(format!(
            "{address} is a director and a real server: give its agent the roles `director,realserver`{hint}"
        ));
    }
    DirectorRoles { is_real_server: own_addresses.iter().map(needs_role).collect(), remarks }
}

/// The directors' addresses that one file names.
#[derive(Default)]
struct AdvertAddresses {
    sources: BTreeSet<IpAddr>,
    peers: BTreeSet<IpAddr>,
}

impl AdvertAddresses {
    fn of(nodes: &[Node]) -> Self {
        let parse = |text: &str| text.parse::<IpAddr>().ok();
        let mut found = Self::default();
        let instances = nodes.iter().filter(|node| node.keyword() == "vrrp_instance");
        for node in instances.flat_map(|instance| &instance.children) {
            match node.keyword() {
                "unicast_src_ip" | "mcast_src_ip" => {
                    found.sources.extend(node.value(1).and_then(parse));
                }
                "unicast_peer" => {
                    found.peers.extend(node.children.iter().filter_map(|it| parse(it.keyword())));
                }
                _ => {}
            }
        }
        found
    }

    /// Returns this director's addresses: its sources, and the peers that every other file lists but this one omits.
    fn own_addresses(&self, files: &[Self]) -> BTreeSet<IpAddr> {
        let omitted_only_here = |peer: &&IpAddr| {
            !self.peers.is_empty()
                && !self.peers.contains(peer)
                && files.iter().filter(|file| !file.peers.contains(peer)).count() == 1
                && files.iter().all(|file| !file.sources.contains(peer))
        };
        let peers = files.iter().flat_map(|file| &file.peers).filter(omitted_only_here);
        self.sources.iter().chain(peers).copied().collect()
    }
}

/// Returns the addresses of the real servers that use direct routing or a tunnel, and of those that use NAT.
fn real_server_addresses(document: &Document) -> (BTreeSet<IpAddr>, BTreeSet<IpAddr>) {
    let (mut with_vip, mut with_nat) = (BTreeSet::new(), BTreeSet::new());
    for service in &document.services {
        for pool in document.tiers(service) {
            let PoolSource::Listed(real_servers) = &pool.source else { continue };
            for real_server in real_servers {
                let is_nat = service.forwarding_to(real_server) == Forwarding::Nat;
                let addresses = if is_nat { &mut with_nat } else { &mut with_vip };
                addresses.insert(real_server.address);
            }
        }
    }
    (with_vip, with_nat)
}
