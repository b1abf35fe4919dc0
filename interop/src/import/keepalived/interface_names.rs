//! Maps the document's interface names, which come from the first file that has them, to each director's own.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lvsmesh_core::document::faults;
use lvsmesh_core::model::{Document, Vip, VipRoute, VipRule};

use super::interpret::{DirectorConfig, RoutingLine, VrrpInstance};
use crate::import::statement_results::Outcomes;

/// An interface's name in the document, and in a director's file.
type NamePair<'a> = (&'a String, &'a String);

/// Returns the group that has the instance's routes and runs its notify scripts.
pub(super) fn find_vip_group<'a>(
    instance: &VrrpInstance,
    document: &'a Document,
) -> Option<&'a Vip> {
    let groups = document.vips.iter().filter(|vip| match instance.main_address() {
        Some(address) => is_imported_into(vip, address, instance, document),
        None => vip.addresses.is_empty() && vip.vrrp.vrid == instance.vrrp.vrid,
    });
    groups.min_by_key(|vip| vip.interface != instance.interface)
}

/// Whether an address of `instance` is in `vip`. Of several groups with the same link-local address, that is the one
/// most like the instance.
fn is_imported_into(
    vip: &Vip,
    address: IpAddr,
    instance: &VrrpInstance,
    document: &Document,
) -> bool {
    let has_address = |group: &Vip| group.addresses.contains(&address);
    if !has_address(vip) || vip.scoped(address).1.is_none() {
        return has_address(vip);
    }
    let lines = || instance.addresses.iter();
    let is_like = |group: &Vip| {
        let shares_other = group.served().any(|other| lines().any(|it| it.address == other));
        let mut interfaces = lines()
            .filter(|it| it.address == address)
            .map(|it| it.interface.as_ref().unwrap_or(&instance.interface));
        (
            shares_other,
            group.vrrp.vrid == instance.vrrp.vrid,
            interfaces.any(|it| *it == group.interface),
        )
    };
    document.vips.iter().filter(|it| has_address(it)).map(is_like).max() == Some(is_like(vip))
}

/// Returns the `interfaces` table of the director's `agent.toml`. Reports the names that it cannot map.
pub(super) fn interface_mapping(
    director: &DirectorConfig,
    document: &Document,
    outcomes: &mut Outcomes,
) -> BTreeMap<String, String> {
    // Addresses come first, so that they win a conflict.
    let mut pairs: Vec<(NamePair<'_>, usize)> = Vec::new();
    for pairs_of in [address_pairs, advert_pairs, routing_pairs] {
        for instance in &director.instances {
            pairs.extend(
                pairs_of(instance, document).into_iter().map(|it| (it, instance.statement_id)),
            );
        }
    }
    if let (Some(sync), Some(daemon)) = (&document.fleet.ipvs.sync, &director.sync_daemon) {
        pairs.push(((&sync.interface, &daemon.interface), daemon.statement_id));
    }
    let mut mapping: BTreeMap<String, String> = BTreeMap::new();
    for ((name, local), id) in pairs {
        let fault = match mapping.get(name) {
            Some(earlier) if earlier == local => continue,
            Some(earlier) => format!("it is {earlier} elsewhere in this file"),
            None if name != local && !(is_mappable(name) && is_mappable(local)) => {
                "`interfaces` in `agent.toml` does not accept these names".to_owned()
            }
            None if mapping
                .iter()
                .any(|(other, it)| it == local && share_vrid(name, other, document)) =>
            {
                "two VIP groups would have the same VRID there".to_owned()
            }
            None => {
                mapping.insert(name.clone(), local.clone());
                continue;
            }
        };
        let note = format!("cannot map the document's {name} to this director's {local}: {fault}");
        outcomes.mark_behaviour_change(id, note);
    }
    mapping.retain(|name, local| name != local);
    mapping
}

fn address_pairs<'a>(instance: &'a VrrpInstance, document: &'a Document) -> Vec<NamePair<'a>> {
    if instance.addresses.is_empty() {
        let vip = find_vip_group(instance, document);
        return Vec::from_iter(vip.map(|vip| (&vip.interface, &instance.interface)));
    }
    let local_names: BTreeMap<_, _> = instance
        .addresses
        .iter()
        .map(|it| (it.address, it.interface.as_ref().unwrap_or(&instance.interface)))
        .collect();
    let mut pairs = Vec::new();
    for vip in document.held() {
        let is_identifying = |address: &&IpAddr| match vip.scoped(**address) {
            (_, None) => true,
            // The instance may list a link-local address on several interfaces.
            (_, Some(_)) => {
                vip.served().next().is_none()
                    && instance.addresses.iter().filter(|it| it.address == **address).count() == 1
                    && is_imported_into(vip, **address, instance, document)
            }
        };
        let names =
            vip.addresses.iter().filter(is_identifying).filter_map(|it| local_names.get(it));
        pairs.extend(names.map(|local| (&vip.interface, *local)));
    }
    pairs
}

fn advert_pairs<'a>(instance: &'a VrrpInstance, document: &'a Document) -> Vec<NamePair<'a>> {
    let name = find_vip_group(instance, document).and_then(|vip| vip.vrrp.interface.as_ref());
    Vec::from_iter(name.map(|name| (name, &instance.interface)))
}

fn routing_pairs<'a>(instance: &'a VrrpInstance, document: &'a Document) -> Vec<NamePair<'a>> {
    let Some(vip) = find_vip_group(instance, document) else { return Vec::new() };
    let mut pairs = pair_equal_items(&vip.routes, &instance.routes, |route| {
        Some((route.interface.as_ref()?, VipRoute { interface: None, ..route.clone() }))
    });
    pairs.extend(pair_equal_items(&vip.rules, &instance.rules, |rule| {
        Some((rule.interface.as_ref()?, VipRule { interface: None, ..rule.clone() }))
    }));
    pairs
}

/// Pairs the interfaces of items that are otherwise equal. `split` returns an item's interface and the rest of it.
fn pair_equal_items<'a, T: PartialEq>(
    in_document: &'a [T],
    in_file: &'a [RoutingLine<T>],
    split: impl Fn(&'a T) -> Option<(&'a String, T)>,
) -> Vec<NamePair<'a>> {
    let mut unpaired: Vec<(&String, T)> =
        in_file.iter().filter_map(|line| split(&line.item)).collect();
    let pairs = in_document.iter().filter_map(&split).filter_map(|(name, item)| {
        let equal = unpaired.iter().enumerate().filter(|(_, (_, other))| *other == item);
        let (index, _) = equal.min_by_key(|(_, (local, _))| *local != name)?;
        Some((name, unpaired.remove(index).0))
    });
    pairs.collect()
}

fn is_mappable(name: &str) -> bool {
    let trial =
        Document { vips: vec![Vip::new("trial", name, 1, Vec::new())], ..Document::default() };
    name != "lo" && faults(&trial).iter().all(|fault| fault.path != "vips[0].interface")
}

/// Whether two of the document's interfaces have groups with the same VRID and address family.
fn share_vrid(first: &str, second: &str, document: &Document) -> bool {
    let key = |vip: &Vip| (vip.vrrp.vrid, vip.addresses.first().is_some_and(|it| it.is_ipv6()));
    let advertised_on = |name| document.held().filter(move |vip| vip.advert_interface() == name);
    let keys: Vec<_> = advertised_on(first).map(key).collect();
    advertised_on(second).any(|vip| keys.contains(&key(vip)))
}
