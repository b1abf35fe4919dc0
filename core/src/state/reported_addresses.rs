//! The addresses that members' machines have besides those with which they joined.
//!
//! An operator has admitted a member's registered addresses, but nobody has checked the ones that it reports. A
//! reported address therefore decides only what the member does to its own kernel, and what an operator's command for
//! the node covers. The member's readiness, its own drains, its silence and the checks that it runs do not apply to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::State;
use crate::model::{Member, NodeId};

impl State {
    /// Returns the node's latest report, including the addresses that do not count as its own.
    #[must_use]
    pub fn reported_addresses(&self, node: NodeId) -> &BTreeSet<IpAddr> {
        static NONE: BTreeSet<IpAddr> = BTreeSet::new();
        self.reported_addresses.get(&node).unwrap_or(&NONE)
    }

    /// Returns the member to which each reported address belongs. A VIP, a registered address and an address that
    /// several members report belong to none.
    pub(crate) fn reported_owners(&self) -> BTreeMap<IpAddr, &Member> {
        let (mut owners, mut shared) = (BTreeMap::new(), Vec::new());
        for (node, addresses) in self.reported_addresses.iter() {
            let Some(member) = self.member(*node) else { continue };
            for address in addresses {
                if owners.insert(*address, member).is_some() {
                    shared.push(*address);
                }
            }
        }
        if owners.is_empty() {
            return owners;
        }
        let registered = self.members().flat_map(|member| &member.addresses);
        let vips = self.document().vips.iter().flat_map(|vip| &vip.addresses);
        for address in shared.iter().chain(registered).chain(vips) {
            owners.remove(address);
        }
        owners
    }

    /// Returns the member's registered addresses, followed by the reported ones that belong to it.
    #[must_use]
    pub fn machine_addresses(&self, member: &Member) -> Vec<IpAddr> {
        let mut addresses = member.addresses.clone();
        if self.reported_addresses.contains_key(&member.id) {
            let owners = self.reported_owners().into_iter();
            addresses
                .extend(owners.filter(|(_, it)| it.id == member.id).map(|(address, _)| address));
        }
        addresses
    }

    /// Takes constant time for copies of one state.
    pub(crate) fn has_same_reported_addresses(&self, other: &Self) -> bool {
        self.reported_addresses == other.reported_addresses
    }

    /// Replaces a node's report. Ignores one from a node that has since been removed.
    pub(super) fn record_addresses(&mut self, node: NodeId, addresses: BTreeSet<IpAddr>) {
        if *self.reported_addresses(node) == addresses {
            return;
        }
        let reports = Arc::make_mut(&mut self.reported_addresses);
        if addresses.is_empty() {
            reports.remove(&node);
        } else if self.members.contains_key(&node) {
            reports.insert(node, addresses);
        }
    }
}
