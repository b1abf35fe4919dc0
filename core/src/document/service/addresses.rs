//! `addresses` of a service: on which of its VIP group's it listens, and that no other service has the same.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::document::grammar::{Difference, Findings, names, nearest};
use crate::model::{Document, Listen, Protocol, Service};

/// Each named address is one that the group serves, and named once.
pub(super) fn rules(path: &str, service: &Service, document: &Document, found: &mut Findings) {
    let Some(index) = document.vips.iter().position(|vip| vip.name == service.vip) else { return };
    let vip = &document.vips[index];
    let named = vip.advertised().len();
    // It may be the address that could not be read.
    let about = (0..vip.addresses.len()).map(|at| match at.checked_sub(named) {
        None => format!("vips[{index}].addresses[{at}]"),
        Some(at) => format!("vips[{index}].excluded[{at}]"),
    });
    let of = format!("{path}.vip");
    if vip.addresses.is_empty() && !vip.is_routed() {
        found
            .add(of.clone(), format!("VIP group `{}` has no address to listen on", vip.name))
            .about([format!("vips[{index}].addresses")]);
    }
    for (at, address) in service.addresses.iter().enumerate() {
        let path = format!("{path}.addresses[{at}]");
        if service.addresses[..at].contains(address) {
            found.add(path, format!("{address} is listed twice"));
        } else if !vip.addresses.contains(address) {
            let message = format!("{address} is not an address of VIP group `{}`", vip.name);
            let hint = suggestion(*address, index, document);
            found.add(path, message).hint(hint).about([of.clone()]).about(about.clone());
        } else if vip.served().all(|served| served != *address) {
            found.link_local(&path, *address).hint("remove it: no service can listen on it");
        }
    }
}

/// What was probably meant instead of an address that the VIP group at `index` does not have.
fn suggestion(address: IpAddr, index: usize, document: &Document) -> String {
    if let Some(other) = document.vips.iter().find(|vip| vip.addresses.contains(&address)) {
        return format!(
            "that address is in VIP group `{}`; a service can use only one VIP group",
            other.name
        );
    }
    let has: Vec<String> = document.vips[index].served().map(|it| it.to_string()).collect();
    match nearest(&address.to_string(), has.iter().map(String::as_str)) {
        Some(meant) => format!("did you mean {meant}?"),
        None => format!("use one of `vips[{index}].addresses`, or omit `addresses` to use all"),
    }
}

/// What only one service may have.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Port(IpAddr, u16, Protocol),
    Mark { ipv6: bool, mark: u32 },
}

/// What the services so far have, each with the place of its service.
#[derive(Default)]
pub(super) struct Claims(BTreeMap<Claim, usize>);

impl Claims {
    /// Adds the service at `index`; finds one before it that listens for the same packets.
    pub(super) fn add(&mut self, index: usize, document: &Document, found: &mut Findings) {
        let service = &document.services[index];
        let Some(vip) = document.vip(&service.vip) else { return };
        let mut clash = None;
        // An address that could not be read is unspecified.
        for address in service.served(vip).filter(|address| !address.is_unspecified()) {
            let claim = match service.listen {
                Listen::Port { protocol, port } => Claim::Port(address, port, protocol),
                Listen::Mark { mark, .. } => Claim::Mark { ipv6: address.is_ipv6(), mark },
            };
            let first = *self.0.entry(claim).or_insert(index);
            if first != index {
                clash = clash.or(Some((first, claim)));
            }
        }
        let Some((first, claim)) = clash else { return };
        let (message, keys): (_, &[&str]) = match claim {
            Claim::Port(address, port, protocol) => {
                let all =
                    [first, index].iter().all(|&it| document.services[it].addresses.is_empty());
                let whose =
                    if all { format!("VIP group `{}`", vip.name) } else { address.to_string() };
                let protocol = protocol.name();
                (
                    format!("services[{first}] already uses {protocol} port {port} of {whose}"),
                    &["vip", "addresses", "port", "protocol"],
                )
            }
            Claim::Mark { mark, .. } => (
                format!("services[{first}] already uses firewall mark {mark}"),
                &["vip", "addresses", "fwmark"],
            ),
        };
        let about = |service| keys.iter().map(move |key| format!("services[{service}].{key}"));
        found.add(format!("services[{index}]"), message).about(about(first)).about(about(index));
    }
}

pub(super) fn differences(old: &Service, new: &Service, difference: &mut Difference) {
    let told = |service: &Service| match service.addresses.as_slice() {
        [] => "all".to_owned(),
        some => names(some),
    };
    difference.field("addresses", told(old), told(new));
}
