//! A draft gets names and becomes a document; what the document's own rules refuse is left out, and said.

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
use document_builder::{BuiltDocument, Used, VipOrigin};
use drop_invalid_objects::prune;
use split_vip_groups::{Part, parts};

/// What an import cannot find in what it reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// Name of the fleet, as `lvs-agent init` was told.
    pub fleet: String,
    /// The interface of addresses that no VIP group has.
    pub interface: Option<String>,
    /// Virtual router id of such a group; the lowest that is free if none is given.
    pub vrid: Option<u8>,
}

/// Names everything and leaves out what cannot stand.
pub fn assemble(
    draft: Draft,
    names: &Names,
    outcomes: &mut Outcomes,
    report: &mut Report,
) -> Document {
    let Draft { mut fleet, mut groups, mut entries } = draft;
    fleet.name.clone_from(&names.fleet);
    homeless(&mut groups, &mut entries, names, outcomes);
    let mut made = build(groups, &entries, outcomes, report);
    made.document.fleet = fleet;
    prune(&mut made, outcomes, report);
    let Document { vips, services, .. } = &mut made.document;
    for vip in vips {
        vip.prefixes.retain(|address, _| vip.addresses.contains(address));
        // Programs on a standby must reach the holder, and on a link without another address the kernel needs the VIP for its own ARP requests.
        let serves = services.iter().any(|service| service.vip == vip.name);
        if (!serves || vip.unnumbered) && !vip.vrrp.virtual_mac {
            vip.attach = Attach::Address;
        }
    }
    // What serves comes before what stands in.
    let pools = &mut made.document.pools;
    let behind = pools.iter().filter_map(|pool| pool.sorry_pool().map(ToOwned::to_owned));
    let behind: BTreeSet<String> = behind.collect();
    pools.sort_by_key(|pool| behind.contains(&pool.name));
    report.lead(behaviour_differences::document(&made.document));
    made.document
}

/// Gives addresses that no group has a group of their own, or leaves their services out.
fn homeless(
    groups: &mut Vec<Group>,
    entries: &mut Vec<Entry>,
    names: &Names,
    outcomes: &mut Outcomes,
) {
    let known: BTreeSet<IpAddr> =
        groups.iter().flat_map(|group| &group.addresses).map(|&(address, _)| address).collect();
    let Some(interface) = &names.interface else {
        entries.retain(|entry| {
            let Some(address) = entry.address else { return true };
            let at_home = known.contains(&address);
            if !at_home {
                let why = format!(
                    "skipped: no VIP group has {address}; specify its interface with --vip-interface"
                );
                outcomes.unsupported(entry.listen, why.clone());
                outcomes.unsupported(entry.origin, why);
            }
            at_home
        });
        return;
    };
    let mut addresses: Vec<(IpAddr, usize)> = Vec::new();
    let mut seen = known;
    let mut origin = None;
    for entry in entries.iter() {
        let Some(address) = entry.address else { continue };
        if seen.insert(address) {
            addresses.push((address, entry.listen));
            origin = origin.or(Some(entry.origin));
        }
    }
    // One family in one group, as adverts carry them.
    let (v4, v6): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|(address, _)| address.is_ipv4());
    for (addresses, version) in [(v4, VrrpVersion::V2), (v6, VrrpVersion::V3)] {
        let (Some(origin), false) = (origin, addresses.is_empty()) else { continue };
        let vrid = free_vrid(groups, interface, names.vrid.unwrap_or(1));
        let mut group = Group { addresses, ..Group::bare("imported", interface, vrid, origin) };
        group.vrrp.version = version;
        groups.push(group);
    }
}

/// The first id from `from` on that no group of the interface has.
fn free_vrid(groups: &[Group], interface: &str, from: u8) -> u8 {
    let used: BTreeSet<u8> = groups
        .iter()
        .filter(|group| group.interface == interface)
        .map(|group| group.vrrp.vrid)
        .collect();
    (from..=u8::MAX).chain(1..from).find(|vrid| !used.contains(vrid)).unwrap_or(from)
}

/// Makes a VIP group of each group, with the services of its addresses; of one that has too many addresses several.
fn build(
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
    let mut made = BuiltDocument::default();
    let mut vip_names = object_names::Taken::new();
    let mut used = Used::default();
    let mut taken: Vec<Group> = groups.clone();
    for group in groups {
        for (index, Part { addresses, excluded }) in parts(&group).into_iter().enumerate() {
            let mut vrrp = group.vrrp.clone();
            if index > 0 {
                vrrp.vrid = free_vrid(&taken, &group.interface, vrrp.vrid);
                // Only the VRID matters here; a copy of all addresses for each part would be quadratic.
                taken.push(Group::bare(&group.name, &group.interface, vrrp.vrid, group.origin));
                report.remark(format!(
                    "{}: too many addresses for one VIP group; {} of them were moved to a new group with VRID {}, which no other router on that network may use",
                    group.name,
                    addresses.len(),
                    vrrp.vrid
                ));
            }
            let (all, named) = (addresses.len(), addresses.len() - excluded);
            if addresses[named..].iter().any(|(address, _)| !group.excluded.contains(address)) {
                report.remark(format!(
                    "{}: adverts list {named} of {all} addresses; the others are in `vips[].excluded`",
                    group.name
                ));
            }
            let vip = Vip {
                name: object_names::unique(&group.name, "vip", &mut vip_names),
                addresses: addresses.iter().map(|&(address, _)| address).collect(),
                excluded,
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
                routed: Routed::default(),
                routes: if index == 0 { group.routes.clone() } else { Vec::new() },
                rules: if index == 0 { group.rules.clone() } else { Vec::new() },
                vrrp,
            };
            made.vips.push(VipOrigin {
                group: group.origin,
                addresses: addresses.iter().map(|&(_, origin)| origin).collect(),
            });
            made.services(&vip, &by_address, &mut used);
            made.document.vips.push(vip);
        }
    }
    made.marks(entries, &mut used, outcomes);
    made
}

#[cfg(test)]
mod tests;
