//! Finds out whether other hosts use the addresses that a change would put on `lo`, on one interface of one director.
//!
//! *In*: ARP replies, neighbour advertisements and adverts. *Out*: address probes, and an [`AddressUse`] for each
//! address. Times are counted from the first call.
//!
//! An answer is no conflict if it comes from a VRRP router of the address's group, or from a network that answers every
//! request. Both are recognised by further probes, which are sent only after an answer.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::IpNet;

use crate::model::Vip;
use crate::packet::arp::Mac;
use crate::vip_engine::{AddressClaim, ReceivedAdvert};

/// Time from a probe to its repetition, and from that to the verdict that nobody answers.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);
/// Number of probes for an address that nobody answers for.
const PROBE_COUNT: u8 = 2;
/// Maximum number of probes from one call of [`AddressProber::take_due_probes`].
const MAX_BURST_LEN: usize = 64;
/// Number of control addresses in a block.
const CONTROL_COUNT: u128 = 5;
/// Maximum number of consecutive addresses that are considered for one control.
const MAX_CONTROL_CANDIDATES: u128 = 16;
/// Maximum number of MAC addresses that are stored for one address.
const MAX_ANSWERS: usize = 8;

/// The addresses of one VIP group that are new, and would go on `lo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewAddresses {
    pub group: Vip,
    pub addresses: Vec<IpAddr>,
}

/// Who uses an address. Of the results of several directors, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressUse {
    Free,
    /// Only a network that answers every request has answered, so the address may be free.
    AnsweringNetwork,
    Host(Mac),
    /// It is a director's default gateway.
    Gateway,
    /// A router with the group's VRID, from which the fleet would take the address over.
    VrrpRouter,
}

impl AddressUse {
    #[must_use]
    pub const fn is_conflict(self) -> bool {
        matches!(self, Self::Host(_) | Self::Gateway)
    }
}

/// The configuration of the probing machine.
#[derive(Clone, Debug, Default)]
pub struct LocalLink {
    pub mac: Mac,
    /// The addresses of the interface.
    pub addresses: Vec<IpNet>,
    pub gateways: BTreeSet<IpAddr>,
    /// The addresses of all interfaces if another VRRP daemon runs on the machine, and otherwise none.
    pub daemon_addresses: BTreeSet<IpAddr>,
    /// The greatest `garp.interval` of the interface's groups.
    pub frame_interval: Duration,
}

#[derive(Debug)]
struct Group {
    new: NewAddresses,
    /// The group's addresses that another router's adverts list. `None` until such an advert arrives.
    advertised: Option<BTreeSet<IpAddr>>,
}

impl Group {
    /// Returns addresses, which need not be new, for which the group's VRRP routers answer.
    fn router_probes(&self) -> impl Iterator<Item = IpAddr> {
        let vip = &self.new.group;
        vip.advertised().first().into_iter().chain(vip.vrrp.peers.listed()).copied()
    }
}

#[derive(Debug, Default)]
struct Target {
    is_scheduled: bool,
    attempts: u8,
    /// Number of attempts that could not be sent.
    failures: u8,
    answers: BTreeSet<Mac>,
}

#[derive(Debug)]
pub struct AddressProber {
    link: LocalLink,
    /// The interface's addresses, among which may be thousands of VIPs, and its subnets.
    own_addresses: BTreeSet<IpAddr>,
    subnets: Vec<IpNet>,
    groups: Vec<Group>,
    /// The index of each new address's group.
    group_indexes: BTreeMap<IpAddr, usize>,
    /// For each block with a new address: addresses that are spread so widely that no host has most of them.
    controls: BTreeMap<IpNet, BTreeSet<IpAddr>>,
    targets: BTreeMap<IpAddr, Target>,
    /// The pending probes, each with its earliest time.
    queue: BTreeSet<(Duration, IpAddr)>,
    last_probe_at: Option<Duration>,
}

impl AddressProber {
    /// `vips` are all addresses of the new document. A group with `probe: false` is only compared with the gateways.
    #[must_use]
    pub fn new(link: LocalLink, groups: Vec<NewAddresses>, vips: &BTreeSet<IpAddr>) -> Self {
        let is_subnet = |it: &IpNet| it.prefix_len() < it.max_prefix_len();
        let mut prober = Self {
            own_addresses: link.addresses.iter().map(IpNet::addr).collect(),
            subnets: link.addresses.iter().copied().filter(is_subnet).collect(),
            link,
            groups: Vec::new(),
            group_indexes: BTreeMap::new(),
            controls: BTreeMap::new(),
            targets: BTreeMap::new(),
            queue: BTreeSet::new(),
            last_probe_at: None,
        };
        for new in groups {
            let group = Group { new, advertised: None };
            if group.new.group.probe {
                prober.add_targets(&group, vips);
            }
            prober.groups.push(group);
        }
        prober
    }

    fn add_targets(&mut self, group: &Group, vips: &BTreeSet<IpAddr>) {
        for address in group.router_probes() {
            self.targets.entry(address).or_default();
        }
        for address in group.new.addresses.iter().copied() {
            self.group_indexes.insert(address, self.groups.len());
            self.schedule(address);
            let block = self.block_of(address);
            if !self.controls.contains_key(&block) {
                let controls = controls_in(block, |it| vips.contains(&it) || self.is_local(it));
                for control in &controls {
                    self.targets.entry(*control).or_default();
                }
                self.controls.insert(block, controls);
            }
        }
    }

    fn is_local(&self, address: IpAddr) -> bool {
        self.own_addresses.contains(&address)
    }

    /// Returns the /24 or /64 around an address, or its subnet if that is smaller.
    fn block_of(&self, address: IpAddr) -> IpNet {
        let widest = IpNet::new_assert(address, if address.is_ipv4() { 24 } else { 64 });
        let blocks = self.subnets.iter().copied().filter(|it| it.contains(&address));
        blocks.chain([widest]).max_by_key(IpNet::prefix_len).unwrap_or(widest).trunc()
    }

    fn schedule(&mut self, address: IpAddr) {
        let target = self.targets.entry(address).or_default();
        if !std::mem::replace(&mut target.is_scheduled, true) {
            self.queue.insert((Duration::ZERO, address));
        }
    }

    /// Returns all addresses that may be probed.
    pub fn watched(&self) -> impl Iterator<Item = IpAddr> {
        self.targets.keys().copied()
    }

    /// Returns the addresses to probe now. The caller's polling interval limits the rate.
    pub fn take_due_probes(&mut self, now: Duration) -> Vec<IpAddr> {
        let interval = self.link.frame_interval;
        if self.last_probe_at.is_some_and(|last| now < last + interval) {
            return Vec::new();
        }
        let limit = if interval.is_zero() { MAX_BURST_LEN } else { 1 };
        let mut due = Vec::new();
        while due.len() < limit && self.queue.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, address)) = self.queue.pop_first() else { break };
            let target = self.targets.entry(address).or_default();
            if target.attempts > 0 && !target.answers.is_empty() {
                continue;
            }
            target.attempts += 1;
            if target.attempts < PROBE_COUNT {
                self.queue.insert((now + REPLY_TIMEOUT, address));
            }
            self.last_probe_at = Some(now);
            due.push(address);
        }
        due
    }

    /// Records that a probe from [`Self::take_due_probes`] has not left, as on an interface that is down.
    pub fn record_send_failure(&mut self, address: IpAddr) {
        self.targets.entry(address).or_default().failures += 1;
    }

    pub fn receive_claim(&mut self, claim: AddressClaim) {
        // A real server may send requests from an address that it does not answer for.
        let Some(target) = self.targets.get_mut(&claim.address).filter(|_| !claim.is_request)
        else {
            return;
        };
        if target.answers.len() < MAX_ANSWERS {
            target.answers.insert(claim.mac);
        }
        let Some(index) = self.group_indexes.get(&claim.address) else { return };
        let controls = self.controls.get(&self.block_of(claim.address)).into_iter().flatten();
        let further: Vec<IpAddr> =
            self.groups[*index].router_probes().chain(controls.copied()).collect();
        further.into_iter().for_each(|address| self.schedule(address));
    }

    /// Records an advert that has arrived on the advert interface of the groups that `is_on_its_link` selects.
    pub fn receive_advert(
        &mut self,
        packet: &ReceivedAdvert,
        is_on_its_link: impl Fn(&Vip) -> bool,
    ) {
        let Ok(received) = &packet.decoded else { return };
        let listed = &received.advert.addresses;
        for Group { new, advertised } in &mut self.groups {
            if new.group.vrrp.vrid != received.advert.vrid || !is_on_its_link(&new.group) {
                continue;
            }
            // The fleet's own holder advertises the group's present addresses.
            if !packet.marked || new.addresses.iter().any(|it| listed.contains(it)) {
                let shared = new.group.addresses.iter().filter(|it| listed.contains(it));
                advertised.get_or_insert_default().extend(shared);
            }
        }
    }

    /// Whether every probe has had time for its answer, and no conflict is left that an advert could still resolve.
    #[must_use]
    pub fn is_finished(&self, now: Duration) -> bool {
        self.queue.is_empty()
            && self.last_probe_at.is_none_or(|last| now >= last + REPLY_TIMEOUT)
            && !self.results().any(|(_, result)| result.is_conflict())
    }

    /// Returns the results so far. An address that was not probed has none, unless it is known to be in use.
    pub fn results(&self) -> impl Iterator<Item = (IpAddr, AddressUse)> {
        self.groups.iter().flat_map(move |group| {
            let routers = self.router_macs(group);
            let addresses = group.new.addresses.iter().copied();
            addresses.filter_map(move |it| Some((it, self.result(group, &routers, it)?)))
        })
    }

    fn answers(&self, address: IpAddr) -> impl Iterator<Item = Mac> {
        self.targets.get(&address).into_iter().flat_map(|it| &it.answers).copied()
    }

    /// Unicast peers count without an advert, because they may not send theirs to the directors yet.
    fn router_macs(&self, group: &Group) -> BTreeSet<Mac> {
        let vrrp = &group.new.group.vrrp;
        let addresses = group.advertised.iter().flatten().chain(vrrp.peers.listed());
        let virtual_macs = [1, 2].map(|family| [0, 0, 0x5e, 0, family, vrrp.vrid]);
        addresses.flat_map(|it| self.answers(*it)).chain(virtual_macs).collect()
    }

    fn result(
        &self,
        group: &Group,
        routers: &BTreeSet<Mac>,
        address: IpAddr,
    ) -> Option<AddressUse> {
        let vip = &group.new.group;
        // A group without advertised addresses belongs to a router that advertises those of another interface.
        let is_advertised = group
            .advertised
            .as_ref()
            .is_some_and(|listed| listed.contains(&address) || vip.advertised().is_empty());
        let is_routers = |mac: Mac| routers.contains(&mac) && !self.answers_for_all(mac, address);
        if is_advertised
            || self.link.daemon_addresses.contains(&address)
            || self.answers(address).any(is_routers)
        {
            return Some(AddressUse::VrrpRouter);
        }
        if self.link.gateways.contains(&address) {
            return Some(AddressUse::Gateway);
        }
        let target =
            self.targets.get(&address).filter(|it| vip.probe && it.attempts > it.failures)?;
        let host = self.answers(address).find(|mac| !self.answers_for_all(*mac, address));
        Some(match host.or_else(|| self.is_local(address).then_some(self.link.mac)) {
            Some(mac) => AddressUse::Host(mac),
            None if target.answers.is_empty() => AddressUse::Free,
            None => AddressUse::AnsweringNetwork,
        })
    }

    /// Whether an answer from `mac` for `address` is that of a network that answers every request.
    fn answers_for_all(&self, mac: Mac, address: IpAddr) -> bool {
        let controls = self.controls.get(&self.block_of(address));
        let Some(controls) = controls.filter(|it| it.len() > 1) else { return false };
        let answers_for_most = |mac: Mac| {
            let answered = controls.iter().filter(|it| self.answers(**it).any(|it| it == mac));
            2 * answered.count() > controls.len()
        };
        // Some networks make up a MAC address for each address. They also answer for the block's own address.
        let has_made_up_macs = || {
            controls.iter().all(|it| self.answers(*it).next().is_some())
                && !controls.iter().flat_map(|it| self.answers(*it)).any(answers_for_most)
        };
        answers_for_most(mac) || has_made_up_macs()
    }
}

/// Returns evenly spaced addresses of a block, starting with its network address.
fn controls_in(block: IpNet, is_excluded: impl Fn(IpAddr) -> bool) -> BTreeSet<IpAddr> {
    let size = 1_u128 << (block.max_prefix_len() - block.prefix_len());
    let address_at = |offset: u128| -> Option<IpAddr> {
        Some(match block.network() {
            IpAddr::V4(first) => {
                Ipv4Addr::from_bits(first.to_bits() + u32::try_from(offset).ok()?).into()
            }
            IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits() + offset).into(),
        })
    };
    let control = |position: u128| {
        let start = size * position / CONTROL_COUNT;
        let offsets = start..size.min(start + MAX_CONTROL_CANDIDATES);
        offsets.filter_map(address_at).find(|it| !is_excluded(*it))
    };
    (0..CONTROL_COUNT).filter_map(control).collect()
}
