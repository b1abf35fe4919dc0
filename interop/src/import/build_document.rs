//! Builds a document from a draft: names its objects, then drops and reports those that fail validation.

mod document_builder;
mod drop_invalid_objects;
mod split_vip_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::Routed;
use lvsmesh_core::model::{Attach, Document, Vip, VrrpVersion};

use super::behaviour_differences;
use super::intermediate_model::{Draft, Entry, Group};
use super::object_names;
use super::report::Report;
use super::statement_results::Outcomes;
use document_builder::{BuilderIndex, BuiltDocument, VipStatementIds};
use drop_invalid_objects::drop_invalid_objects;
use split_vip_groups::{GroupPart, split_group};

/// Inputs of an import that the source configuration does not contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportSettings {
    /// Name of the fleet, as passed to `lvs-agent init`.
    pub fleet: String,
    /// Interface of the VIP group that is created for service addresses that belong to no group.
    pub interface: Option<String>,
    /// VRID of the VIP group that is created for ungrouped addresses. Defaults to the lowest free VRID.
    pub vrid: Option<u8>,
}

/// Builds a document from `draft`: names all objects and drops the invalid ones.
pub fn assemble(
    draft: Draft,
    settings: &ImportSettings,
    outcomes: &mut Outcomes,
    report: &mut Report,
) -> Document {
    let Draft { mut fleet, mut groups, mut entries } = draft;
    fleet.name.clone_from(&settings.fleet);
    group_orphan_addresses(&mut groups, &mut entries, settings, outcomes);
    let mut built = build_vips_and_services(groups, &entries, outcomes, report);
    built.document.fleet = fleet;
    drop_invalid_objects(&mut built, outcomes, report);
    let Document { vips, services, .. } = &mut built.document;
    for vip in vips {
        vip.prefixes.retain(|address, _| vip.addresses.contains(address));
        // Without services, programs on a standby must reach the holder at the VIP. On a link without another address,
        // the kernel needs the VIP for its own ARP requests.
        let has_services = services.iter().any(|service| service.vip == vip.name);
        if (!has_services || vip.unnumbered) && !vip.vrrp.virtual_mac {
            vip.attach = Attach::Address;
        }
    }
    // List primary pools before sorry pools.
    let pools = &mut built.document.pools;
    let sorry_pools = pools.iter().filter_map(|pool| pool.sorry_pool().map(ToOwned::to_owned));
    let sorry_pools: BTreeSet<String> = sorry_pools.collect();
    pools.sort_by_key(|pool| sorry_pools.contains(&pool.name));
    report.prepend_remarks(behaviour_differences::document_remarks(&built.document));
    built.document
}

/// Creates VIP groups for service addresses that belong to none. If no interface is given, drops their services.
fn group_orphan_addresses(
    groups: &mut Vec<Group>,
    entries: &mut Vec<Entry>,
    settings: &ImportSettings,
    outcomes: &mut Outcomes,
) {
    let grouped: BTreeSet<IpAddr> =
        groups.iter().flat_map(|group| &group.addresses).map(|&(address, _)| address).collect();
    let Some(interface) = &settings.interface else {
        entries.retain(|entry| {
            let Some(address) = entry.address else { return true };
            let has_group = grouped.contains(&address);
            if !has_group {
                let reason = format!(
                    "skipped: no VIP group has {address}; specify its interface with --vip-interface"
                );
                outcomes.mark_unsupported(entry.listen, reason.clone());
                outcomes.mark_unsupported(entry.origin, reason);
            }
            has_group
        });
        return;
    };
    let mut addresses: Vec<(IpAddr, usize)> = Vec::new();
    let mut seen = grouped;
    let mut origin = None;
    for entry in entries.iter() {
        let Some(address) = entry.address else { continue };
        if seen.insert(address) {
            addresses.push((address, entry.listen));
            origin = origin.or(Some(entry.origin));
        }
    }
    // One group per address family, because an advert carries only one family.
    let (v4, v6): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|(address, _)| address.is_ipv4());
    for (addresses, version) in [(v4, VrrpVersion::V2), (v6, VrrpVersion::V3)] {
        let (Some(origin), false) = (origin, addresses.is_empty()) else { continue };
        let vrid = find_free_vrid(groups, interface, settings.vrid.unwrap_or(1));
        let mut group =
            Group { addresses, ..Group::with_defaults("imported", interface, vrid, origin) };
        group.vrrp.version = version;
        groups.push(group);
    }
}

/// Returns the first VRID that is unused on `interface`, starting at `from` and wrapping around.
fn find_free_vrid(groups: &[Group], interface: &str, from: u8) -> u8 {
    let used: BTreeSet<u8> = groups
        .iter()
        .filter(|group| group.interface == interface)
        .map(|group| group.vrrp.vrid)
        .collect();
    (from..=u8::MAX).chain(1..from).find(|vrid| !used.contains(vrid)).unwrap_or(from)
}

/// Builds a VIP group and its services from each draft group. Splits a group that has too many addresses.
fn build_vips_and_services(
    groups: Vec<Group>,
    entries: &[Entry],
    outcomes: &mut Outcomes,
    report: &mut Report,
) -> BuiltDocument {
    let mut by_address: BTreeMap<IpAddr, Vec<&Entry>> = BTreeMap::new();
    for entry in entries {
        if let Some(address) = entry.address {
            by_address.entry(address).or_default().push(entry);
        }
    }
    let mut built = BuiltDocument::default();
    let mut vip_names = object_names::UsedNames::new();
    let mut builder_index = BuilderIndex::default();
    let mut groups_with_vrids: Vec<Group> = groups.clone();
    for group in groups {
        for (index, GroupPart { addresses, excluded_count }) in
            split_group(&group).into_iter().enumerate()
        {
            let mut vrrp = group.vrrp.clone();
            if index > 0 {
                vrrp.vrid = find_free_vrid(&groups_with_vrids, &group.interface, vrrp.vrid);
                // Only the VRID matters here; a copy of all addresses for each part would be quadratic.
                groups_with_vrids.push(Group::with_defaults(
                    &group.name,
                    &group.interface,
                    vrrp.vrid,
                    group.origin,
                ));
                report.remark(format!(
                    "{}: too many addresses for one VIP group; {} of them were moved to a new group with VRID {}, which no other router on that network may use",
                    group.name,
                    addresses.len(),
                    vrrp.vrid
                ));
            }
            let (total, advertised) = (addresses.len(), addresses.len() - excluded_count);
            if addresses[advertised..].iter().any(|(address, _)| !group.excluded.contains(address))
            {
                report.remark(format!(
                    "{}: adverts list {advertised} of {total} addresses; the others are in `vips[].excluded`",
                    group.name
                ));
            }
            let vip = Vip {
                name: object_names::unique_name(&group.name, "vip", &mut vip_names),
                addresses: addresses.iter().map(|&(address, _)| address).collect(),
                excluded: excluded_count,
                interface: group.interface.clone(),
                attach: Attach::default(),
                preference: group.preference.clone(),
                garp: group.garp,
                arbiters: Vec::new(),
                prefixes: addresses
                    .iter()
                    .filter_map(|(it, _)| Some((*it, *group.prefixes.get(it)?)))
                    .collect(),
                unnumbered: group.unnumbered,
                probe: true,
                labels: Vec::new(),
                routed: Routed::default(),
                routes: if index == 0 { group.routes.clone() } else { Vec::new() },
                rules: if index == 0 { group.rules.clone() } else { Vec::new() },
                vrrp,
            };
            built.vip_statement_ids.push(VipStatementIds {
                group_statement_id: group.origin,
                address_statement_ids: addresses.iter().map(|&(_, origin)| origin).collect(),
            });
            built.add_services(&vip, &by_address, &mut builder_index);
            built.document.vips.push(vip);
        }
    }
    built.add_fwmark_services(entries, &mut builder_index, outcomes);
    built
}

pub use crate::released_paths::aliases::import_build_document::*;

#[cfg(test)]
mod tests;
