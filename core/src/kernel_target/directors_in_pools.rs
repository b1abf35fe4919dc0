//! Directors whose own address is in a pool, although they lack the real server role.
//!
//! With direct routing and tunnels, the holder sends such a director packets that are still addressed to the VIP. If
//! the director had an IPVS service for the VIP, it would forward them again. It is therefore configured like a node
//! with both roles. It reports no readiness, so it counts as an unmanaged real server. NAT needs none of this.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::document_index::DocumentIndex;
use super::holdings::Holdings;
use super::real_server_setup::plan_real_server_config;
use crate::kernel_diff::ipvs_settings::BACKUP_ONLY;
use crate::kernel_diff::{Address, Method, NodePlan, RealServerConfig, Sysctl, Want};
use crate::model::{Document, Member, RealServer, Service, Vip};
use crate::node_fault;
use crate::node_fault::NodeFault;
use crate::state::State;

/// Whether directors can forward packets to each other. A sole director without the role needs no configuration, so its
/// IPVS table can outlive its agent.
pub(super) fn has_several_directors(state: &State) -> bool {
    state.members().filter(|member| member.is_director()).count() > 1
}

/// Whether a director at the address of `real_server` gets packets for the VIP from other directors. IPVS delivers to a
/// loopback address on the machine that schedules the packet.
pub(super) fn gets_vip_packets(service: &Service, real_server: &RealServer) -> bool {
    service.forwarding_to(real_server).keeps_ports() && !real_server.address.is_loopback()
}

/// Whether `member` is a real server with direct routing or a tunnel. A director then has the IPVS services of those
/// VIPs only while it is the holder.
#[must_use]
pub fn is_forwarded_to(state: &State, member: &Member) -> bool {
    let document = state.document();
    let config = plan_real_server_config(state, document, &DocumentIndex::new(document), member);
    !config.addresses.is_empty()
}

/// Whether a director with this configuration must not run the backup sync daemon, for the reason that
/// [`sync_loop`](crate::document::sync_loop) gives. Validation cannot rule this out, because discovery may
/// list a director at any time.
pub(super) fn must_not_receive_sync(document: &Document, config: &RealServerConfig) -> bool {
    document.named_sets().next().is_some()
        && document.held().flat_map(Vip::served).any(|address| config.addresses.contains(&address))
}

/// Returns a warning if the director with this `plan` gets no synchronized connections because it is a real server.
#[must_use]
pub fn paused_sync_warning(document: &Document, plan: &NodePlan) -> Option<NodeFault> {
    plan.director.globals.daemon.as_ref()?;
    must_not_receive_sync(document, &plan.real_server).then(|| {
        node_fault!(
            SyncPaused,
            "fleet.ipvs.sync: this director is also a real server, so with named failover sets it receives no \
             connections, and they may break when it takes over; remove it from the pool, or remove `sync`"
        )
    })
}

/// Returns a warning for each director that `document` uses as a real server although it lacks that role.
#[must_use]
pub fn missing_role_warnings(state: &State, document: &Document) -> Vec<String> {
    let directors: Vec<&Member> =
        state.members().filter(|it| it.is_director() && !it.is_real_server()).collect();
    let document_index = DocumentIndex::new(document);
    let mut first_uses = BTreeMap::new();
    for (index, service) in document.services.iter().enumerate() {
        let Some((_, pool)) = document_index.vip_and_pool(index, service) else { continue };
        for pool in document_index.pool_and_sorry_pools(pool) {
            let real_servers = state.real_servers(pool).iter();
            for real_server in real_servers.filter(|it| gets_vip_packets(service, it)) {
                let address = real_server.address;
                if let Some(director) = directors.iter().find(|it| it.addresses.contains(&address))
                {
                    first_uses.entry(&director.name).or_insert((&pool.name, address));
                }
            }
        }
    }
    let warnings = first_uses.into_iter().map(|(director, (pool, address))| {
        format!(
            "pools/{pool}: {address} is the director `{director}`, which lacks the role `realserver`, so it gets \
             traffic without reporting that it is ready; add the role in its agent.toml and rejoin it with \
             `lvs-agent join --replace`"
        )
    });
    warnings.collect()
}

/// Returns a fault for each real server in `plan` that is the machine itself, at an address that the fleet does not
/// know as one of `member`. The planner cannot prevent that loop. The services in `holdings` do not loop here.
#[must_use]
pub fn undeclared_address_faults(
    state: &State,
    member: &Member,
    plan: &NodePlan,
    holdings: &Holdings,
    local_addresses: &BTreeSet<Address>,
) -> Vec<NodeFault> {
    let backup_only = Sysctl(BACKUP_ONLY.to_owned());
    let globals = &plan.director.globals;
    let forwards_nothing = (globals.daemon.is_some() || globals.copy.is_some())
        && plan.director.sysctls.get(&backup_only) == Some(&Want::Exactly(1));
    if forwards_nothing || !has_several_directors(state) {
        return Vec::new();
    }
    let undeclared: BTreeSet<IpAddr> = local_addresses
        .iter()
        .map(|local| local.address)
        .filter(|address| !address.is_loopback() && !member.addresses.contains(address))
        .collect();
    let mut looping: BTreeSet<IpAddr> = BTreeSet::new();
    for (key, service) in &plan.table {
        for (real_server, destination) in &service.destinations {
            if destination.method != Method::Masq
                && undeclared.contains(&real_server.ip())
                && !holdings.includes_service(state.document(), key)
            {
                looping.insert(real_server.ip());
            }
        }
    }
    let faults = looping.into_iter().map(|address| {
        node_fault!(
            ForwardingLoop(address),
            "real server {address} is this director, so packets loop between the directors; if this lasts, add the \
             address to `addresses` in agent.toml and rejoin with `lvs-agent join --replace`"
        )
    });
    faults.collect()
}
