//! What a director's kernel has of the VIP groups. It outlives the agent, but not a power cut.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::packet::arp::Mac;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vip_engine::HostAddress;

use crate::world::{MS, Time};

/// The lifetimes that an agent gives an address, with and without the egress filter.
const FILTERED_LIFETIME: Time = 10_000 * MS;
const UNFILTERED_LIFETIME: Time = 2_000 * MS;
/// The kernel checks lifetimes once a second.
const EXPIRY_DELAY: Time = 1_000 * MS;

#[derive(Clone, Debug)]
pub(crate) struct Kernel {
    pub(crate) mac: Mac,
    /// Whether addresses keep lvsmesh's protocol mark, as from Linux 5.18 on.
    pub(crate) has_protocol_mark: bool,
    pub(crate) has_egress_filter: bool,
    /// The addresses that an agent has added.
    pub(crate) addresses: BTreeMap<IpAddr, Address>,
    /// The addresses that somebody else has added.
    pub(crate) permanent_addresses: BTreeSet<IpAddr>,
    /// For each group in the egress filter: the deadline after which the kernel's answers are dropped.
    pub(crate) filter: BTreeMap<usize, Mono>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Address {
    pub(crate) group: usize,
    valid_until: Time,
    /// Whether the address awaits its removal, and the egress filter blocks it.
    is_blocked: bool,
}

impl Kernel {
    pub(crate) fn new(node: usize, has_protocol_mark: bool) -> Self {
        Self {
            mac: [2, 0, 0, 0, 0, u8::try_from(node).unwrap()],
            has_protocol_mark,
            has_egress_filter: true,
            addresses: BTreeMap::new(),
            permanent_addresses: BTreeSet::new(),
            filter: BTreeMap::new(),
        }
    }

    /// Adds or renews an address. Returns whether it is new.
    pub(crate) fn add(&mut self, group: usize, address: IpAddr, now: Time) -> bool {
        let lifetime = if self.has_egress_filter { FILTERED_LIFETIME } else { UNFILTERED_LIFETIME };
        self.addresses
            .insert(address, Address { group, valid_until: now + lifetime, is_blocked: false })
            .is_none()
    }

    pub(crate) fn remove_group(&mut self, group: usize) {
        self.addresses.retain(|_, address| address.group != group);
    }

    /// Leaves a group's addresses to [`Self::remove_blocked`].
    pub(crate) fn block_group(&mut self, group: usize) {
        self.addresses.values_mut().for_each(|it| it.is_blocked |= it.group == group);
    }

    /// Forgets which addresses of the selected groups are blocked, as a new egress filter does.
    pub(crate) fn unblock(&mut self, is_selected: impl Fn(usize) -> bool) {
        self.addresses.values_mut().for_each(|it| it.is_blocked &= !is_selected(it.group));
    }

    /// Removes up to `limit` blocked addresses. Returns whether any remain.
    pub(crate) fn remove_blocked(&mut self, limit: usize) -> bool {
        self.addresses.extract_if(.., |_, it| it.is_blocked).take(limit).for_each(drop);
        self.addresses.values().any(|it| it.is_blocked)
    }

    pub(crate) fn clear(&mut self) {
        self.addresses.clear();
        self.filter.clear();
    }

    pub(crate) fn get(&self, address: IpAddr, now: Time) -> Option<&Address> {
        self.addresses.get(&address).filter(|it| now < it.valid_until + EXPIRY_DELAY)
    }

    /// Whether an answer for an agent's address would leave the machine. `local` is the machine's clock at `now`.
    pub(crate) fn answers_for(&self, address: IpAddr, now: Time, local: Mono) -> bool {
        self.get(address, now)
            .filter(|it| !it.is_blocked)
            .is_some_and(|it| self.filter.get(&it.group).is_none_or(|deadline| local < *deadline))
    }

    /// Lists the agents' addresses of the groups that `is_selected` accepts.
    pub(crate) fn list(&self, now: Time, is_selected: impl Fn(usize) -> bool) -> Vec<HostAddress> {
        let listed =
            self.addresses.keys().filter_map(|address| Some((*address, self.get(*address, now)?)));
        listed
            .filter(|(_, it)| is_selected(it.group))
            .map(|(address, it)| HostAddress {
                address,
                lifetime: Duration::from_nanos(it.valid_until.saturating_sub(now)),
                is_marked: self.has_protocol_mark,
            })
            .collect()
    }
}
