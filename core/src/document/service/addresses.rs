//! A service's `addresses` key, and detection of services that listen for the same packets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::references::{Group, References};
use crate::document::grammar::{Difference, Findings, format_list, is_link_local, nearest};
use crate::document::vip::MAX_GROUP_ADDRESSES;
use crate::model::{Listen, Protocol, Service, Vip};

/// Returns the addresses on which a service listens. Ignores the excess of a group that is too large, because the group
/// has its own fault, and each of its services would repeat the work.
pub(super) fn served<'a>(service: &'a Service, vip: &'a Vip) -> impl Iterator<Item = IpAddr> + 'a {
    let is_selected =
        |address: &IpAddr| service.addresses.is_empty() || service.addresses.contains(address);
    vip.served().take(MAX_GROUP_ADDRESSES).filter(is_selected)
}

/// Checks that each address is listed once and is one that the VIP group serves.
pub(super) fn validate(
    path: &str,
    service: &Service,
    references: &References<'_>,
    findings: &mut Findings,
) {
    let Some(group) = references.group(&service.vip) else { return };
    let Group { index, vip, .. } = group;
    let vip_path = format!("{path}.vip");
    if vip.served().next().is_none() && !vip.is_routed() {
        findings
            .add(vip_path.clone(), format!("VIP group `{}` has no address to listen on", vip.name))
            .depends_on([format!("vips[{index}].addresses")]);
    }
    let mut seen = BTreeSet::new();
    for (position, address) in service.addresses.iter().enumerate() {
        let path = format!("{path}.addresses[{position}]");
        if !seen.insert(address) {
            findings.add(path, format!("{address} is listed twice"));
        } else if !group.addresses.contains(address) {
            let message = format!("{address} is not an address of VIP group `{}`", vip.name);
            let hint = unknown_address_hint(*address, group, references, findings);
            // The service may refer to a group address that failed to parse.
            findings
                .add(path, message)
                .hint(hint)
                .depends_on([vip_path.clone()])
                .depends_on(["addresses", "excluded"].map(|key| format!("vips[{index}].{key}[*]")));
        } else if is_link_local(*address) {
            findings
                .report_link_local(&path, *address)
                .hint("remove it: no service can listen on it");
        }
    }
}

/// Returns a hint for an address that `group` does not have.
fn unknown_address_hint(
    address: IpAddr,
    group: &Group<'_>,
    references: &References<'_>,
    findings: &mut Findings,
) -> String {
    if let Some(other) = references.groups_by_address.get(&address) {
        return format!(
            "that address is in VIP group `{other}`; a service can use only one VIP group"
        );
    }
    if findings.may_compare(group.addresses.len()) {
        let served: Vec<String> = group.vip.served().map(|it| it.to_string()).collect();
        if let Some(closest) = nearest(&address.to_string(), served.iter().map(String::as_str)) {
            return format!("did you mean {closest}?");
        }
    }
    format!("use one of `vips[{}].addresses`, or omit `addresses` to use all", group.index)
}

/// A listen address or firewall mark that only one service may use.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Port(IpAddr, u16, Protocol),
    Mark { ipv6: bool, mark: u32 },
}

/// Maps each listen address or firewall mark seen so far to the index of the service that uses it.
#[derive(Default)]
pub(super) struct Claims(BTreeMap<Claim, usize>);

impl Claims {
    /// Records the listen addresses or marks of the service at `index`, and reports any that an earlier service uses.
    pub(super) fn add(
        &mut self,
        index: usize,
        references: &References<'_>,
        findings: &mut Findings,
    ) {
        let document = references.document;
        let service = &document.services[index];
        let Some(vip) = references.vip(&service.vip) else { return };
        let mut conflict = None;
        // Skip the placeholders of unparsable addresses.
        for address in served(service, vip).filter(|address| !address.is_unspecified()) {
            let claim = match service.listen {
                Listen::Port { protocol, port } => Claim::Port(address, port, protocol),
                Listen::Mark { mark, .. } => Claim::Mark { ipv6: address.is_ipv6(), mark },
            };
            let first = *self.0.entry(claim).or_insert(index);
            if first != index {
                conflict = conflict.or(Some((first, claim)));
            }
        }
        let Some((first, claim)) = conflict else { return };
        let (message, keys): (_, &[&str]) = match claim {
            Claim::Port(address, port, protocol) => {
                let both_use_all_addresses =
                    [first, index].iter().all(|&it| document.services[it].addresses.is_empty());
                let target = if both_use_all_addresses {
                    format!("VIP group `{}`", vip.name)
                } else {
                    address.to_string()
                };
                let protocol = protocol.name();
                (
                    format!("services[{first}] already uses {protocol} port {port} of {target}"),
                    &["vip", "addresses", "port", "protocol"],
                )
            }
            Claim::Mark { mark, .. } => (
                format!("services[{first}] already uses firewall mark {mark}"),
                &["vip", "addresses", "fwmark"],
            ),
        };
        let dependencies =
            |service| keys.iter().map(move |key| format!("services[{service}].{key}"));
        findings
            .add(format!("services[{index}]"), message)
            .depends_on(dependencies(first))
            .depends_on(dependencies(index));
    }
}

pub(super) fn diff(old: &Service, new: &Service, difference: &mut Difference) {
    let describe_addresses = |service: &Service| match service.addresses.as_slice() {
        [] => "all".to_owned(),
        listed => format_list(listed),
    };
    difference.compare_field("addresses", describe_addresses(old), describe_addresses(new));
}
