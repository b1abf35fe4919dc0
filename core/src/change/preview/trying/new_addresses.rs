//! Selects the new VIPs that are probed, and describes those that are in use.
//!
//! A machine with an address on `lo` cannot reach another host that has it, even while the holder yields to that host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::TryResults;
use crate::change::preview::client_effects::{ClientEffect, Impact, LiveDirectors};
use crate::model::text::summarize;
use crate::model::{Attach, PoolIndex, VipIndex};
use crate::packet::arp::DisplayMac;
use crate::state::State;
use crate::vip_engine::address_prober::{AddressUse, NewAddresses};

/// Time by which an advert may be late.
const ADVERT_MARGIN: Duration = Duration::from_millis(200);

/// Returns the addresses that are in no group of `old`, and that `new` puts on `lo`.
pub(super) fn select(old: &State, new: &State) -> Vec<NewAddresses> {
    if old.declared_document().vips == new.declared_document().vips {
        return Vec::new();
    }
    let known = old.declared_document().all_vips();
    let on_real_servers = addresses_on_real_servers(new);
    let mut selected = Vec::new();
    for group in new.document().held() {
        let is_on_lo =
            |it: &IpAddr| group.attach == Attach::Responder || on_real_servers.contains(it);
        let addresses: Vec<IpAddr> =
            group.served().filter(|it| !known.contains(it)).filter(is_on_lo).collect();
        if !addresses.is_empty() {
            selected.push(NewAddresses { group: group.clone(), addresses });
        }
    }
    selected
}

/// A service counts even without real servers, because discovery or a later change adds them.
fn addresses_on_real_servers(state: &State) -> BTreeSet<IpAddr> {
    let document = state.document();
    let groups = VipIndex::new(document);
    let pools = PoolIndex::new(document);
    let mut addresses = BTreeSet::new();
    for service in &document.services {
        let group = groups.get(&service.vip).filter(|it| it.attach == Attach::Address);
        let Some(group) = group else { continue };
        let mut servers = pools.tiers(service).flat_map(|it| state.real_servers(it));
        if service.forwarding.keeps_ports()
            || servers.any(|it| service.forwarding_to(it).keeps_ports())
        {
            addresses.extend(service.served(group));
        }
    }
    addresses
}

/// The new addresses of one group that another host uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Conflict {
    group: String,
    users: BTreeMap<IpAddr, AddressUse>,
    /// Whether the time was too short for an advert at the group's interval.
    may_be_takeover: bool,
}

/// Combines the directors' results, and returns the conflicts with a summary for the operator.
pub(super) fn judge<'a>(
    groups: &[NewAddresses],
    reports: impl Iterator<Item = &'a TryResults> + Clone,
) -> (Vec<Conflict>, Vec<String>) {
    let listened = reports.clone().map(|it| it.listened_for).max().unwrap_or_default();
    let mut conflicts = Vec::new();
    let mut by_result: BTreeMap<&str, Vec<IpAddr>> = BTreeMap::new();
    for NewAddresses { group, addresses } in groups {
        let mut users = BTreeMap::new();
        for address in addresses {
            let result = reports.clone().filter_map(|it| it.addresses.get(address)).max().copied();
            let text = match result {
                None if !group.probe => continue,
                None => "no result for",
                Some(AddressUse::Free) => "no host answers for",
                Some(AddressUse::AnsweringNetwork) => {
                    "the network answers every request, so there is no result for"
                }
                Some(AddressUse::Host(_) | AddressUse::Gateway) => "another host has",
                Some(AddressUse::VrrpRouter) => "a VRRP router of the same group has",
            };
            by_result.entry(text).or_default().push(*address);
            users.extend(result.filter(|it| it.is_conflict()).map(|it| (*address, it)));
        }
        if !users.is_empty() {
            let may_be_takeover = listened < group.vrrp.advert_interval + ADVERT_MARGIN;
            conflicts.push(Conflict { group: group.name.clone(), users, may_be_takeover });
        }
    }
    let line = |(text, addresses)| format!("new VIPs: {text} {}", summarize(addresses));
    (conflicts, by_result.into_iter().map(line).collect())
}

impl Conflict {
    /// `state` is the state before the change.
    pub(super) fn effect(&self, state: &State, directors: &LiveDirectors) -> ClientEffect {
        let group = &self.group;
        let describe = |(address, user): (&IpAddr, &AddressUse)| {
            let AddressUse::Host(mac) = user else {
                return format!("{address} (a director's gateway)");
            };
            format!("{address} (used by {})", DisplayMac(*mac))
        };
        let description = format!(
            "VIP group {group} puts {} on `lo`, which cuts directors or real servers off from that host",
            summarize(self.users.iter().map(describe))
        );
        let is_served =
            state.document().vip(group).is_some() && !directors.unserved_groups.contains(group);
        if self.may_be_takeover && !is_served {
            let doubt = "unless it is the group's VRRP master, whose next advert was not due yet";
            return ClientEffect::new(Impact::Unpredictable, format!("{description}, {doubt}"));
        }
        ClientEffect::new(Impact::Outage, description)
    }
}
