//! Builds a document from a draft: names its objects, then drops and reports those that fail validation.

mod document_builder;
mod drop_invalid_objects;
mod routed_groups;
mod split_vip_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportSettings {
    /// Name of the fleet, as passed to `lvs-agent init`.
    pub fleet: String,
    /// Interface of the VIP group that is created for service addresses that belong to no group.
    pub interface: Option<String>,
    /// VRID of the VIP group that is created for ungrouped addresses. Defaults to the lowest free VRID.
    pub vrid: Option<u8>,
    /// Whether ungrouped addresses go to a routed VIP group. If so, `interface` and `vrid` are not used.
    pub routed: bool,
    /// Further ungrouped addresses, which the input does not name: those of its fwmark services.
    pub addresses: Vec<IpAddr>,
}

/// The statement ID of the addresses in [`ImportSettings::addresses`], which no statement defines.
const NO_STATEMENT: usize = usize::MAX;

/// Builds a document from `draft`: names all objects and drops the invalid ones.
pub(crate) fn assemble(
    draft: Draft,
    settings: &ImportSettings,
    outcomes: &mut Outcomes,
    report: &mut Report,
) -> Document {
    let Draft { mut fleet, mut groups, mut entries } = draft;
    fleet.name.clone_from(&settings.fleet);
    drop_repeated_addresses(&mut groups, outcomes);
    let mut orphans = find_orphan_addresses(&groups, &entries, settings);
    if !settings.routed {
        let orphans = std::mem::take(&mut orphans);
        group_orphan_addresses(orphans, &mut groups, &mut entries, settings, outcomes);
    }
    let mut built = build_vips_and_services(groups, &orphans, &entries, outcomes, report);
    built.document.fleet = fleet;
    built.adapt_routed_schedulers(outcomes, report);
    drop_invalid_objects(&mut built, outcomes, report);
    if let Some((_, reason)) = outcomes.get(NO_STATEMENT) {
        report.add_error(&format!("--vip-address: {reason}"));
    }
    outcomes.mark_used(used_statement_ids(&built, &entries));
    let Document { vips, services, .. } = &mut built.document;
    for vip in vips.iter_mut().filter(|vip| !vip.is_routed()) {
        vip.prefixes.retain(|address, _| vip.addresses.contains(address));
        // Without services, programs on a standby must reach the holder at the VIP. On a link without another address,
        // the kernel needs the VIP for its own ARP requests. A link-local address works only on its own interface.
        let has_services = services.iter().any(|service| service.vip == vip.name);
        let has_link_local = vip.served().count() < vip.addresses.len();
        if (!has_services || vip.unnumbered || has_link_local) && !vip.vrrp.virtual_mac {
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

/// Keeps only the first listing of each address, which gets the address's services. Drops a group that has no other.
fn drop_repeated_addresses(groups: &mut Vec<Group>, outcomes: &mut Outcomes) {
    let mut owners: BTreeMap<(IpAddr, Option<String>), String> = BTreeMap::new();
    groups.retain_mut(|group| {
        let mut last_reason = None;
        group.addresses.retain(|&(address, id)| {
            let is_link_local = matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
            let scoped = (address, is_link_local.then(|| group.interface.clone()));
            let Some(owner) = owners.get(&scoped) else {
                owners.insert(scoped, group.name.clone());
                return true;
            };
            let reason = format!("{address} is already listed in {owner}");
            outcomes.mark_unsupported(id, format!("address skipped: {reason}"));
            last_reason = Some(reason);
            false
        });
        let Some(reason) = last_reason.filter(|_| group.addresses.is_empty()) else { return true };
        outcomes.mark_unsupported(group.origin, format!("VIP group skipped: {reason}"));
        false
    });
}

/// Returns the IDs of the statements that define the document's VIP groups, addresses, services and real servers.
fn used_statement_ids(built: &BuiltDocument, entries: &[Entry]) -> Vec<usize> {
    // An ungrouped address has the ID of a service, which does not count as imported for that alone.
    let service_ids = entries.iter().flat_map(|entry| [entry.origin, entry.listen]);
    let borrowed_ids: BTreeSet<usize> = service_ids.chain([NO_STATEMENT]).collect();
    let mut ids = Vec::new();
    for vip in &built.vip_statement_ids {
        ids.push(vip.group_statement_id);
        ids.extend_from_slice(&vip.address_statement_ids);
    }
    ids.retain(|id| !borrowed_ids.contains(id));
    let real_servers = built.real_server_statement_ids.iter().flatten();
    ids.extend(built.service_statement_ids.iter().chain(real_servers).flatten().copied());
    ids
}

/// Returns the addresses of services and settings that belong to no VIP group, each with its statement ID.
fn find_orphan_addresses(
    groups: &[Group],
    entries: &[Entry],
    settings: &ImportSettings,
) -> Vec<(IpAddr, usize)> {
    let mut seen: BTreeSet<IpAddr> =
        groups.iter().flat_map(|group| &group.addresses).map(|&(address, _)| address).collect();
    let of_services = entries.iter().filter_map(|entry| Some((entry.address?, entry.listen)));
    let of_settings = settings.addresses.iter().map(|&address| (address, NO_STATEMENT));
    of_services.chain(of_settings).filter(|(address, _)| seen.insert(*address)).collect()
}

/// Creates VIP groups for the addresses that belong to none. If no interface is given, drops their services.
fn group_orphan_addresses(
    orphans: Vec<(IpAddr, usize)>,
    groups: &mut Vec<Group>,
    entries: &mut Vec<Entry>,
    settings: &ImportSettings,
    outcomes: &mut Outcomes,
) {
    let Some(interface) = &settings.interface else {
        let orphans: BTreeSet<IpAddr> = orphans.into_iter().map(|(address, _)| address).collect();
        entries.retain(|entry| {
            let Some(address) = entry.address.filter(|it| orphans.contains(it)) else { return true };
            let reason = format!(
                "skipped: no VIP group has {address}; add `--vip-interface NAME` with the directors' interface on \
                 that network, or `--vip-routed` if a routing daemon announces it"
            );
            outcomes.mark_unsupported(entry.listen, reason.clone());
            outcomes.mark_unsupported(entry.origin, reason);
            false
        });
        return;
    };
    // One group per address family, because an advert carries only one family.
    let (v4, v6): (Vec<_>, Vec<_>) =
        orphans.into_iter().partition(|(address, _)| address.is_ipv4());
    for (addresses, version) in [(v4, VrrpVersion::V2), (v6, VrrpVersion::V3)] {
        let Some(&(_, origin)) = addresses.first() else { continue };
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
        .filter(|group| group.advert_interface() == interface)
        .map(|group| group.vrrp.vrid)
        .collect();
    (from..=u8::MAX).chain(1..from).find(|vrid| !used.contains(vrid)).unwrap_or(from)
}

/// Builds a VIP group and its services from each draft group, and from `routed_addresses`. Splits a group that has too
/// many addresses.
fn build_vips_and_services(
    groups: Vec<Group>,
    routed_addresses: &[(IpAddr, usize)],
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
                let interface = group.advert_interface();
                vrrp.vrid = find_free_vrid(&groups_with_vrids, interface, vrrp.vrid);
                // Only the VRID matters here; a copy of all addresses for each part would be quadratic.
                let part = Group::with_defaults(&group.name, interface, vrrp.vrid, group.origin);
                groups_with_vrids.push(part);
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
            let name = object_names::unique_name(&group.name, "vip", &mut vip_names);
            let bare_addresses = addresses.iter().map(|&(address, _)| address).collect();
            let defaults = Vip::new(&name, &group.interface, vrrp.vrid, bare_addresses);
            let vip = Vip {
                excluded: excluded_count,
                preference: group.preference.clone(),
                failover_set: group.failover_set.clone(),
                directors: group.directors.clone(),
                garp: group.garp,
                prefixes: addresses
                    .iter()
                    .filter_map(|(it, _)| Some((*it, *group.prefixes.get(it)?)))
                    .collect(),
                unnumbered: group.unnumbered,
                routes: if index == 0 { group.routes.clone() } else { Vec::new() },
                rules: if index == 0 { group.rules.clone() } else { Vec::new() },
                vrrp,
                ..defaults
            };
            built.vip_statement_ids.push(VipStatementIds {
                group_statement_id: group.origin,
                address_statement_ids: addresses.iter().map(|&(_, origin)| origin).collect(),
            });
            built.add_services(&vip, &by_address, &mut builder_index);
            built.document.vips.push(vip);
        }
    }
    built.add_routed_groups(routed_addresses, &by_address, &mut vip_names, &mut builder_index);
    built.add_fwmark_services(entries, &mut builder_index, outcomes);
    built
}

#[cfg(test)]
mod tests;
