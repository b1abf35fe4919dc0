//! What each node must have in place in order to answer for the services of a document.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::document_index::Names;
use super::forwarding_setup;
use crate::model::address_families::{allows_mixed_families, can_serve_vip};
use crate::model::{Document, Member, NodeId};
use crate::plan::{RealServerSide, arp_sysctls};
use crate::state::State;

/// By node; of members that may be real servers.
pub(super) type Sides = BTreeMap<NodeId, RealServerSide>;

/// What that member needs in order to answer for the services of a document, with the pools that sources have filled so far.
pub(super) fn real_server_side(
    state: &State,
    document: &Document,
    names: &Names<'_>,
    member: &Member,
) -> RealServerSide {
    let mut sides = real_server_sides(state, document, names, std::iter::once(member));
    sides.remove(&member.id).unwrap_or_default()
}

/// The same of each of these members that may be a real server, in one pass.
pub(super) fn real_server_sides<'a>(
    state: &State,
    document: &Document,
    names: &Names<'_>,
    members: impl Iterator<Item = &'a Member>,
) -> Sides {
    let mut sides = Sides::new();
    let mut owners: BTreeMap<IpAddr, Vec<&Member>> = BTreeMap::new();
    for member in members.filter(|member| member.is_real_server()) {
        sides.insert(member.id, RealServerSide::default());
        for address in &member.addresses {
            owners.entry(*address).or_default().push(member);
        }
    }
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = names.parts(index, service) else { continue };
        // Those of a pool that stands in must be ready before it has to.
        for pool in names.tiers(pool) {
            let all = state.real_servers(pool);
            for own in all {
                let owners = owners.get(&own.address).into_iter().flatten();
                for member in owners.filter(|it| !(vip.is_routed() && vip.routed.includes(it))) {
                    let side = sides.entry(member.id).or_default();
                    if service.forwarding_to(own).keeps_ports() {
                        side.addresses.extend(service.served(vip));
                    }
                    for address in service.served(vip) {
                        let mixed = allows_mixed_families(document, all, address);
                        if can_serve_vip(service, own, address, mixed) {
                            side.paths.merge(
                                forwarding_setup::share(document, service, address, own, member)
                                    .paths,
                            );
                        }
                    }
                }
            }
        }
    }
    for side in sides.values_mut() {
        side.sysctls = arp_sysctls(&side.addresses).collect();
    }
    sides
}
