//! Decides which packets a director drops while a mandatory tracked item excludes it, and from when.
//!
//! Releasing a VIP does not take it off `lo`. If no other director announces it, clients that have this machine's MAC
//! address would still reach its applications and its IPVS table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::conntrack_rules::{ALL_PORTS, matched_ports};
use super::director_settings::merge_adjacent_ranges;
use super::directors_in_pools::has_several_directors;
use super::document_index::DocumentIndex;
use crate::model::{Attach, Listen, NodeId, PortRange, Protocol, SetName, Through, Vip};
use crate::state::State;
use crate::time::Mono;

/// Time for clients to learn the successor's MAC address.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(1500);
/// Maximum time for which an excluded director serves while it waits for a successor.
const MAX_TAKEOVER_WAIT: Duration = Duration::from_secs(10);

/// The VIPs to which packets from other machines are dropped, each with the ports that stay open. Port ranges neither
/// overlap nor touch.
pub type BlockedVips = BTreeMap<IpAddr, BTreeMap<Protocol, BTreeSet<PortRange>>>;

/// Returns the VIPs that `node` blocks while it is excluded from `set`: those of the set that stay on its `lo`. The
/// ports on which it receives packets for a VIP as a real server stay open.
#[must_use]
pub fn blocked_vips(state: &State, node: NodeId, set: &SetName) -> BlockedVips {
    let Some(member) = state.member(node).filter(|member| member.is_director()) else {
        return BlockedVips::new();
    };
    let document = state.document();
    let document_index = DocumentIndex::new(document);
    let responder_groups = document.groups_in(set).filter(|vip| vip.attach == Attach::Responder);
    let mut blocked: BlockedVips =
        responder_groups.flat_map(Vip::served).map(|address| (address, BTreeMap::new())).collect();
    if !member.is_real_server() && !has_several_directors(state) {
        return blocked;
    }
    let own_addresses = state.machine_addresses(member);
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = document_index.vip_and_pool(index, service) else { continue };
        if vip.is_routed() || vip.failover_set != *set {
            continue;
        }
        let mut open_ports = Vec::new();
        for pool in document_index.pool_and_sorry_pools(pool) {
            let own_real_servers = state.real_servers(pool).iter().filter(|real_server| {
                own_addresses.contains(&real_server.address)
                    && service.forwarding_to(real_server).keeps_ports()
            });
            for real_server in own_real_servers {
                open_ports.extend(forwarded_ports(&service.listen));
                for check in pool.checks.iter().filter(|check| check.through == Through::Vip) {
                    let port = check.port.unwrap_or(real_server.port);
                    open_ports.push((Protocol::Tcp, PortRange { first: port, last: port }));
                }
            }
        }
        for address in service.served(vip) {
            for &(protocol, ports) in &open_ports {
                blocked.entry(address).or_default().entry(protocol).or_default().insert(ports);
            }
        }
    }
    for ranges in blocked.values_mut().flat_map(BTreeMap::values_mut) {
        let unmerged: Vec<PortRange> = ranges.iter().copied().collect();
        *ranges = merge_adjacent_ranges(&unmerged);
    }
    blocked
}

/// Returns the destination ports of the packets that a service can forward.
fn forwarded_ports(listen: &Listen) -> Vec<(Protocol, PortRange)> {
    match matched_ports(listen) {
        Some((protocol, ports)) => ports.into_iter().map(|(_, range)| (protocol, range)).collect(),
        // The operator's own rules can mark any packet.
        None => Protocol::ALL.into_iter().map(|protocol| (protocol, ALL_PORTS)).collect(),
    }
}

/// Whether a director blocks its VIPs because of a mandatory tracked item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Exclusion {
    /// No item excludes the director.
    #[default]
    None,
    /// The director is excluded, and still serves clients until they can reach its successor.
    HandingOver { since: Mono, block_at: Mono },
    /// The director blocks its VIPs until the exclusion ends.
    Blocking,
}

impl Exclusion {
    /// Returns the next state. `awaits_takeover` is whether another director can take the VIPs and has not yet.
    #[must_use]
    pub fn step(self, now: Mono, is_excluded: bool, awaits_takeover: bool) -> Self {
        if !is_excluded {
            return Self::None;
        }
        let (since, mut block_at) = match self {
            Self::None => (now, now),
            Self::HandingOver { since, block_at } => (since, block_at),
            Self::Blocking => return self,
        };
        if awaits_takeover {
            block_at = now.after(ANNOUNCEMENT_DELAY).min(since.after(MAX_TAKEOVER_WAIT));
        }
        if now < block_at { Self::HandingOver { since, block_at } } else { Self::Blocking }
    }
}
