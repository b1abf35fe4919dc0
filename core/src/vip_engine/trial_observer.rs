//! Finds out who serves the VIP groups that are on trial (ADR 0007).
//!
//! *In*: adverts, ARP packets and neighbour advertisements, and the state of each group's interface. *Out*: probes, and
//! an [`Observation`] of each group. No output can claim or advertise an address.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::model::{Peers, Vip};
use crate::node_fault::NodeFault;
use crate::packet::arp::Mac;
use crate::time::Mono;
use crate::vip_engine::{Packet, ReceivedAdvert};
use crate::vrrp::advert_comparison::{rejection, shares_only_vrid};
use crate::vrrp::virtual_router::share_adverts;
use crate::vrrp::{PRIORITY_GOODBYE, TTL};

/// Minimum interval between the probes of one group.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum time between two probes on one interface, to stay below the ARP rate limits of switches.
const PROBE_SPACING: Duration = Duration::from_millis(200);
/// Number of unanswered probes after which nobody serves a group.
const PROBE_COUNT: u8 = 3;
/// Advert intervals after which a master has expired. This covers the skew time of any priority.
const MASTER_DOWN_INTERVALS: u32 = 4;

/// Who serves a group, as far as one director can tell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Server {
    /// A result follows within seconds.
    Pending,
    /// Another program on this machine has an address of the group.
    ThisMachine,
    /// The source address of the group's adverts.
    Router(IpAddr),
    /// A host that answers for an address, although no adverts arrive.
    Host(Mac),
    Unserved,
    /// This director cannot find out. Holds the reason.
    Unknown(String),
}

/// What one director knows about a group on trial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub server: Server,
    /// The priority in the other master's adverts.
    pub external_priority: Option<u8>,
    /// Why that master cannot accept the fleet's adverts.
    pub advert_rejection: Option<String>,
    /// Why this director cannot use the group's interface.
    pub interface_fault: Option<NodeFault>,
}

/// The state of a group's interface on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InterfaceState {
    /// Why packets cannot be sent or received on it.
    pub fault: Option<NodeFault>,
    /// Whether it has one of the group's addresses.
    pub has_address: bool,
}

/// Observes all groups on trial on one director.
#[derive(Debug, Default)]
pub struct TrialObserver {
    groups: BTreeMap<String, Group>,
    /// The earliest time of the next probe, by interface name.
    next_probe_at: BTreeMap<String, Mono>,
}

#[derive(Debug)]
struct Group {
    vip: Vip,
    /// The addresses of all groups of its virtual router.
    router_addresses: Vec<IpAddr>,
    interface: InterfaceState,
    /// Since when the absence of adverts means that no router sends any.
    listening_since: Mono,
    master: Option<AdvertisingMaster>,
    probes: Probes,
}

#[derive(Debug)]
struct AdvertisingMaster {
    source: IpAddr,
    priority: u8,
    rejection: Option<String>,
    expires_at: Mono,
}

#[derive(Debug, Default)]
struct Probes {
    due_at: Mono,
    /// Number of probes since the last answer.
    sent: u8,
    answered_by: Option<Mac>,
}

impl TrialObserver {
    /// Replaces the groups and the state of their interfaces. A group keeps its evidence while it is the same virtual
    /// router with the same addresses.
    pub fn set_groups(&mut self, now: Mono, groups: Vec<(Vip, InterfaceState)>) {
        let identity = |vip: &Vip| {
            (
                vip.interface.clone(),
                vip.advert_interface().to_owned(),
                vip.vrrp.vrid,
                vip.addresses.clone(),
            )
        };
        let addresses_of_router = |vip: &Vip| -> Vec<IpAddr> {
            let router = groups.iter().filter(|(other, _)| share_adverts(vip, other));
            router.flat_map(|(other, _)| &other.addresses).copied().collect()
        };
        let routers: Vec<_> = groups.iter().map(|(vip, _)| addresses_of_router(vip)).collect();
        let mut previous = std::mem::take(&mut self.groups);
        for ((vip, interface), router_addresses) in groups.into_iter().zip(routers) {
            let old = previous
                .remove(&vip.name)
                .filter(|old| identity(&old.vip) == identity(&vip) && old.interface == interface);
            let name = vip.name.clone();
            let group = match old {
                Some(old) => Group { vip, router_addresses, ..old },
                None => Group {
                    vip,
                    router_addresses,
                    interface,
                    listening_since: now,
                    master: None,
                    probes: Probes::default(),
                },
            };
            self.groups.insert(name, group);
        }
    }

    pub fn receive(&mut self, now: Mono, group: &str, packet: &Packet) {
        let Some(group) = self.groups.get_mut(group) else { return };
        match packet {
            Packet::Advert(advert) => group.receive_advert(now, advert),
            // A real server may send requests from a VIP that it does not answer for.
            Packet::AddressClaim(claim) if !claim.is_request => {
                group.probes.sent = 0;
                group.probes.answered_by = Some(claim.mac);
            }
            Packet::AddressClaim(_) | Packet::FromArbiter => {}
        }
    }

    /// Returns the groups to probe now, each with the address. On one interface, the groups take turns.
    pub fn take_due_probes(&mut self, now: Mono) -> Vec<(String, IpAddr)> {
        let mut due = Vec::new();
        for group in self.groups.values_mut() {
            if !group.needs_probes(now) {
                group.probes = Probes::default();
            } else if group.probes.due_at <= now {
                due.push(group);
            }
        }
        due.sort_by_key(|group| group.probes.due_at);
        let mut probes = Vec::new();
        for Group { vip, probes: state, .. } in due {
            let next_probe_at = self.next_probe_at.entry(vip.interface.clone()).or_default();
            if let Some(address) = probed_address(vip).filter(|_| *next_probe_at <= now) {
                *next_probe_at = now.after(PROBE_SPACING.max(vip.garp.interval));
                state.due_at = now.after(PROBE_INTERVAL);
                state.sent = state.sent.saturating_add(1);
                probes.push((vip.name.clone(), address));
            }
        }
        probes
    }

    /// Returns the observation of each group, by name.
    #[must_use]
    pub fn observations(&self, now: Mono) -> BTreeMap<String, Observation> {
        self.groups.iter().map(|(name, group)| (name.clone(), group.observation(now))).collect()
    }
}

/// Returns the address that stands for the group. A link-local one is skipped, because the master may have another.
fn probed_address(vip: &Vip) -> Option<IpAddr> {
    vip.served().next().filter(|_| vip.probe)
}

impl Group {
    fn receive_advert(&mut self, now: Mono, packet: &ReceivedAdvert) {
        let Ok(received) = &packet.decoded else { return };
        let advert = &received.advert;
        // Unicast peers may be several hops away.
        let is_routed = packet.ttl != TTL && self.vip.vrrp.peers == Peers::Multicast;
        if is_routed || shares_only_vrid(&self.router_addresses, advert) {
            return;
        }
        let source = packet.source;
        if advert.priority == PRIORITY_GOODBYE {
            self.master.take_if(|master| master.source == source);
            return;
        }
        let is_outranked = self.master(now).is_some_and(|master| {
            master.source != source && (master.priority, master.source) > (advert.priority, source)
        });
        if !is_outranked {
            self.master = Some(AdvertisingMaster {
                source,
                priority: advert.priority,
                rejection: rejection(&self.vip, advert, source, packet.destination),
                expires_at: now.after(master_down_interval(advert.interval)),
            });
        }
    }

    fn master(&self, now: Mono) -> Option<&AdvertisingMaster> {
        self.master.as_ref().filter(|master| now < master.expires_at)
    }

    fn needs_probes(&self, now: Mono) -> bool {
        self.interface == InterfaceState::default() && self.master(now).is_none()
    }

    fn observation(&self, now: Mono) -> Observation {
        let master = self.master(now);
        Observation {
            server: self.server(now),
            external_priority: master.map(|master| master.priority),
            advert_rejection: master.and_then(|master| master.rejection.clone()),
            interface_fault: self.interface.fault.clone(),
        }
    }

    fn server(&self, now: Mono) -> Server {
        if let Some(fault) = &self.interface.fault {
            return Server::Unknown(fault.to_string());
        }
        if self.interface.has_address {
            return Server::ThisMachine;
        }
        if let Some(master) = self.master(now) {
            return Server::Router(master.source);
        }
        if probed_address(&self.vip).is_some() {
            // The last probe has not had time for an answer yet.
            return match self.probes.sent > PROBE_COUNT {
                true => Server::Unserved,
                false => self.probes.answered_by.map_or(Server::Pending, Server::Host),
            };
        }
        if now.since(self.listening_since) < master_down_interval(self.vip.vrrp.advert_interval) {
            return Server::Pending;
        }
        Server::Unknown("no adverts arrive, and the group has no address to probe".to_owned())
    }
}

/// The minimum allows for a caller that reads its sockets only several times a second.
fn master_down_interval(advert_interval: Duration) -> Duration {
    (advert_interval * MASTER_DOWN_INTERVALS).max(Duration::from_secs(1))
}
