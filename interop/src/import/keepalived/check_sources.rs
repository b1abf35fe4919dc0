//! Translates `bindto`, the source address of a health check.
//!
//! Each director's file names its own address, but all directors share the document. A check's `source` therefore
//! becomes the smallest network that contains every director's address, and each `agent.toml` lists the director's own
//! addresses, from which that network selects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::model::Protocol;

use super::interpret::{Check, DirectorConfig, Listen};
use crate::import::statement_results::Outcomes;

/// Identifies the same health check in the files of different directors.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CheckKey {
    listen: Option<Listen>,
    protocol: Option<Protocol>,
    real_server: IpAddr,
    port: Option<u16>,
    position: usize,
}

/// Sets the `source` of each check that has a usable `bindto` in every file, and each director's source addresses.
/// `extra_vips` are the VIPs that the files do not name.
pub(super) fn assign_source_networks(
    directors: &mut [DirectorConfig],
    extra_vips: &[IpAddr],
    outcomes: &mut Outcomes,
) {
    let mut vips: BTreeSet<IpAddr> = directors.iter().flat_map(vips_of).collect();
    vips.extend(extra_vips);
    let lacks_other_files = directors.len() == 1;
    let mut addresses_by_check: BTreeMap<CheckKey, Vec<Option<IpAddr>>> = BTreeMap::new();
    for (key, check) in directors.iter_mut().flat_map(checks_with_keys) {
        discard_unusable_address(check, key.real_server, &vips, outcomes);
        let address = check.source_address.map(|(address, _)| address);
        addresses_by_check.entry(key).or_default().push(address);
    }
    addresses_by_check.retain(|_, addresses| addresses.len() >= directors.len());
    for director in directors {
        let mut own_addresses: Vec<IpAddr> = Vec::new();
        for (key, check) in checks_with_keys(director) {
            let Some((address, id)) = check.source_address else { continue };
            let Some(network) = addresses_by_check.get(&key).and_then(|all| smallest_network(all))
            else {
                outcomes.mark_unsupported(id, "another file has no usable `bindto` in this check");
                continue;
            };
            check.settings.source = Some(network);
            if !own_addresses.contains(&address) {
                own_addresses.push(address);
            }
            let selected = own_addresses.iter().copied().find(|it| network.contains(it));
            if let Some(other) = selected.filter(|it| *it != address) {
                let note = format!(
                    "probes come from {other} instead of {address}: `source: {network}` selects the director's first \
                     address in that network"
                );
                outcomes.mark_behaviour_change(id, note);
            } else if lacks_other_files {
                let note = format!(
                    "only a director with the address {address} can run this health check: import the files of all \
                     directors together, or widen the check's `source`"
                );
                outcomes.mark_behaviour_change(id, note);
            }
        }
        director.source_addresses = own_addresses;
    }
}

/// Returns the addresses of a director's VRRP instances and virtual servers.
fn vips_of(director: &DirectorConfig) -> Vec<IpAddr> {
    let of_instances = director.instances.iter().flat_map(|instance| &instance.addresses);
    let targets = director.virtual_servers.iter().flat_map(|server| &server.listen_targets);
    let of_servers = targets.filter_map(|&(listen, _)| match listen {
        Listen::Address(address, _) => Some(address),
        Listen::Mark(..) => None,
    });
    of_instances.map(|it| it.address).chain(of_servers).collect()
}

fn checks_with_keys(director: &mut DirectorConfig) -> Vec<(CheckKey, &mut Check)> {
    let mut checks = Vec::new();
    for server in &mut director.virtual_servers {
        let listen = server.listen_targets.first().map(|(listen, _)| *listen);
        let protocol = server.protocol;
        for config in &mut server.real_servers {
            let (real_server, port) = (config.address, config.port);
            for (position, check) in config.checks.iter_mut().enumerate() {
                checks.push((CheckKey { listen, protocol, real_server, port, position }, check));
            }
        }
    }
    checks
}

/// Reports and removes a source address from which not every director can probe `real_server`.
fn discard_unusable_address(
    check: &mut Check,
    real_server: IpAddr,
    vips: &BTreeSet<IpAddr>,
    outcomes: &mut Outcomes,
) {
    let Some((address, id)) = check.source_address else { return };
    if address.is_ipv6() != real_server.is_ipv6() {
        outcomes.mark_invalid(id, "its IP version differs from the real server's");
        check.source_address = None;
    } else if vips.contains(&address) {
        outcomes.mark_unsupported(id, "standbys probe too, and get no replies at a VIP");
        check.source_address = None;
    }
}

/// Returns the smallest network that contains all `addresses`, or `None` if one is missing.
fn smallest_network(addresses: &[Option<IpAddr>]) -> Option<IpNet> {
    let mut network = IpNet::from((*addresses.first()?)?);
    for &address in addresses {
        let address = address?;
        while !network.contains(&address) {
            network = network.supernet()?;
        }
    }
    Some(network)
}
