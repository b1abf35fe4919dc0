//! Decides which VIPs keep their prefix length on the holder, and reports those that do not.
//!
//! The prefix matters only in a subnet where the machine has no address of its own, and a file does not list those. The
//! agent finds that out for `keep_prefix`, so every group that can have the key gets it, unless the file shows
//! such an address. A group with
//! `attach: responder` cannot, and is changed or fails the import only if it seems to be a router's way out.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::model::{Attach, Document, MAIN_TABLE, Vip};
use lvsmesh_core::vip_engine::prefix_candidates;

use super::interpret::{DirectorConfig, VrrpInstance};
use crate::import::behaviour_differences::abbreviate_list;
use crate::import::report::Report;
use crate::import::statement_results::Outcomes;

/// Sets `keep_prefix`, and makes each group's `attach` final.
pub(super) fn keep_prefixes(
    directors: &[DirectorConfig],
    document: &mut Document,
    outcomes: &mut Outcomes,
    report: &mut Report,
) {
    let instances = Vec::from_iter(directors.iter().flat_map(|director| &director.instances));
    let own_addresses = Vec::from_iter(instances.iter().flat_map(|it| it.advert_addresses()));
    let routes = instances.iter().flat_map(|it| &it.routes);
    let default_routes = routes.filter(|line| line.item.to.prefix_len() == 0);
    let gateways = Vec::from_iter(default_routes.filter_map(|it| Some((it.item.via?, it))));
    let is_foreign = |subnet: &IpNet| !own_addresses.iter().any(|it| subnet.contains(it));
    report_lost_sources(&instances, is_foreign, outcomes);
    for vip in &mut document.vips {
        let uplink = ipv4_subnets(vip).filter(is_foreign).find_map(|subnet| {
            let in_subnet = gateways.iter().filter(|(it, _)| subnet.contains(it));
            let &(_, route) = in_subnet.min_by_key(|(_, it)| it.item.table != MAIN_TABLE)?;
            Some((subnet, route))
        });
        match uplink.filter(|_| vip.attach == Attach::Responder) {
            // Another table usually only routes the VIP's own replies.
            Some((_, route)) if vip.vrrp.virtual_mac && route.item.table != MAIN_TABLE => {}
            Some((subnet, route)) if vip.vrrp.virtual_mac => {
                let note = format!(
                    "`masquerade` does not use {subnet}, because it has a virtual MAC. Unless the directors have \
                     their own addresses in that subnet, use `snat` to the VIP"
                );
                outcomes.mark_behaviour_change(route.statement_id, note);
            }
            Some((subnet, _)) => {
                vip.attach = Attach::Address;
                report.remark(format!(
                    "{}: a default route leads through {subnet}, so the group has `attach: address`; if the directors \
                     have their own addresses in that subnet, you can remove `attach` and `keep_prefix`",
                    vip.name
                ));
            }
            None => {}
        }
        vip.keep_prefix =
            vip.attach == Attach::Address && ipv4_subnets(vip).any(|it| is_foreign(&it));
    }
}

/// Reports the addresses with `noprefixroute` whose subnet has a route's gateway. They are imported without their
/// prefix, by which the kernel would choose them as the source.
fn report_lost_sources(
    instances: &[&VrrpInstance],
    is_foreign: impl Fn(&IpNet) -> bool,
    outcomes: &mut Outcomes,
) {
    let routes = instances.iter().flat_map(|it| &it.routes);
    let gateways = Vec::from_iter(routes.filter_map(|line| line.item.via));
    let addresses = instances.iter().flat_map(|it| &it.addresses);
    for line in addresses.filter(|it| !it.has_prefix_route && it.address.is_ipv4()) {
        let subnet = line.prefix.and_then(|length| IpNet::new(line.address, length).ok());
        let Some(subnet) = subnet.filter(&is_foreign) else { continue };
        if let Some(gateway) = gateways.iter().find(|it| subnet.contains(*it)) {
            let note = format!(
                "{subnet} has `noprefixroute` and becomes a /32, so neither `masquerade` nor a route without `src` \
                 prefers it towards {gateway}: use `snat` and `src`"
            );
            outcomes.mark_behaviour_change(line.statement_id, note);
        }
    }
}

/// Returns the group's IPv4 addresses that have a prefix length.
fn ipv4_subnets(vip: &Vip) -> impl Iterator<Item = IpNet> {
    let prefixes = vip.prefixes.iter().filter(|(address, _)| address.is_ipv4());
    prefixes.filter_map(|(address, length)| IpNet::new(*address, *length).ok())
}

/// Returns the remarks on VIPs that the kernel treats differently from keepalived's.
pub(super) fn remarks(document: &Document) -> Vec<String> {
    let remark = |applies: fn(&Vip) -> bool, text: &str| {
        let names = Vec::from_iter(document.held().filter(|vip| applies(vip)).map(|vip| &vip.name));
        (!names.is_empty()).then(|| format!("{}: {text}", abbreviate_list(&names)))
    };
    let remarks = [
        remark(
            |vip| vip.keep_prefix,
            "IPv4 VIPs are /32 addresses, except one in each subnet where the machine has no address of its own; \
             that needs `keep_prefix`",
        ),
        remark(
            |vip| vip.attach == Attach::Responder && ipv4_subnets(vip).next().is_some(),
            "`masquerade` does not use VIPs on `lo`, nor does a gateway's route without `src`, and DHCP servers see \
             them as /32; this matters only in a subnet where the machine has no address of its own",
        ),
        remark(
            |vip| vip.addresses.iter().any(IpAddr::is_ipv6),
            "IPv6 VIPs are /128 addresses, and the kernel prefers the link's own address as a source unless a route \
             has `src`; for NAT, use `snat` instead of `masquerade`",
        ),
    ];
    remarks.into_iter().flatten().chain(other_source_remarks(document)).collect()
}

/// Returns a remark for each subnet in which several groups of a failover set have a VIP that keeps its prefix.
fn other_source_remarks(document: &Document) -> Vec<String> {
    let mut first_by_subnet = BTreeMap::new();
    let mut remarks = Vec::new();
    for vip in &document.vips {
        for address in prefix_candidates(vip) {
            let subnet = (&vip.failover_set, &vip.interface, address.trunc());
            let first = *first_by_subnet.entry(subnet).or_insert(address);
            if first != address {
                remarks.push(format!(
                    "if the directors have no address of their own in {}, the source address there is {} or {}, \
                     whichever the holder adds first",
                    address.trunc(),
                    first.addr(),
                    address.addr()
                ));
            }
        }
    }
    remarks
}
