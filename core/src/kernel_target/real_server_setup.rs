//! Computes the network configuration that each real server node needs for a document's services.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::directors_in_pools::{gets_vip_packets, has_several_directors};
use super::document_index::DocumentIndex;
use super::forwarding_setup::required_config;
use crate::kernel_diff::{RealServerConfig, arp_sysctls};
use crate::model::address_families::{allows_mixed_families, can_serve_vip};
use crate::model::{Document, Forwarding, Member, NodeId};
use crate::state::State;

/// The required configuration of each member as a real server.
pub(super) type RealServerConfigs = BTreeMap<NodeId, RealServerConfig>;

/// Members with the reported addresses at which they have a tunnel appended to their registered ones.
///
/// A tunnel is named by the position of its address. Other reported addresses must not count, because a change of them
/// would rename the tunnel.
#[derive(Default)]
struct TunnelEnds(BTreeMap<NodeId, Member>);

impl TunnelEnds {
    fn including<'a>(&'a mut self, member: &'a Member, address: IpAddr) -> &'a Member {
        if member.addresses.contains(&address) {
            return member;
        }
        let extended = self.0.entry(member.id).or_insert_with(|| member.clone());
        if !extended.addresses.contains(&address) {
            extended.addresses.push(address);
        }
        extended
    }
}

/// Returns the configuration that `member` needs for the services of `document`, using the real servers discovered so
/// far.
pub(super) fn plan_real_server_config(
    state: &State,
    document: &Document,
    document_index: &DocumentIndex<'_>,
    member: &Member,
) -> RealServerConfig {
    let mut configs =
        plan_real_server_configs(state, document, document_index, std::iter::once(member));
    configs.remove(&member.id).unwrap_or_default()
}

/// Computes in one pass the configuration of each of `members` as a real server. A member without that role is
/// configured only where it [gets packets for a VIP](gets_vip_packets) from another director.
pub(super) fn plan_real_server_configs<'a>(
    state: &State,
    document: &Document,
    document_index: &DocumentIndex<'_>,
    members: impl Iterator<Item = &'a Member>,
) -> RealServerConfigs {
    let mut configs = RealServerConfigs::new();
    let mut owners: BTreeMap<IpAddr, Vec<&Member>> = BTreeMap::new();
    for member in members {
        configs.insert(member.id, RealServerConfig::default());
        for address in &member.addresses {
            owners.entry(*address).or_default().push(member);
        }
    }
    for (address, member) in state.reported_owners() {
        if configs.contains_key(&member.id) {
            owners.entry(address).or_default().push(member);
        }
    }
    let mut tunnel_ends = TunnelEnds::default();
    let can_loop = has_several_directors(state);
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = document_index.vip_and_pool(index, service) else { continue };
        // Real servers of a sorry pool must be ready before the pool becomes active.
        for pool in document_index.pool_and_sorry_pools(pool) {
            let real_servers = state.real_servers(pool);
            for real_server in real_servers {
                let owners = owners.get(&real_server.address).into_iter().flatten();
                let implies_role = can_loop && gets_vip_packets(service, real_server);
                let owners = owners.filter(|it| it.is_real_server() || implies_role);
                for member in owners.filter(|it| !(vip.is_routed() && vip.routed.includes(it))) {
                    let config = configs.entry(member.id).or_default();
                    let member = match service.forwarding_to(real_server) {
                        Forwarding::Tunnel(_) => tunnel_ends.including(member, real_server.address),
                        Forwarding::Dr | Forwarding::Nat => member,
                    };
                    if service.forwarding_to(real_server).keeps_ports() {
                        config.addresses.extend(service.served(vip));
                    }
                    for address in service.served(vip) {
                        let mixed = allows_mixed_families(document, real_servers, address);
                        if can_serve_vip(service, real_server, address, mixed) {
                            let required =
                                required_config(document, service, address, real_server, member);
                            config.paths.merge(required.paths);
                        }
                    }
                }
            }
        }
    }
    for config in configs.values_mut() {
        config.sysctls = arp_sysctls(&config.addresses).collect();
    }
    configs
}
