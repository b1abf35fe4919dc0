//! Interprets the entries of the IPVS connection table, and finds the connections that the kernel's counters miss.
//!
//! The counters of a real server miss two kinds:
//!
//! - An *inherited* connection was synced to a standby that had no IPVS service for it, as on a director that is also a
//!   real server. Its entry forwards packets, but is not bound to the real server (`ip_vs_proc_conn`).
//! - After a takeover without sync, an *idle* connection has no entry until its next packet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::ipvs_table::service_key;
use super::{is_forwarded_to, service_keys};
use crate::events::{Event, Kind};
use crate::kernel_diff::{Counters, ServiceKey};
use crate::model::{Document, Listen, Marking, Member, Protocol, Scheduler, SetName};
use crate::state::State;

/// Finds the IPVS service of an entry, which the kernel does not list.
#[derive(Debug, Default)]
pub struct ServiceIndex {
    keys: BTreeSet<ServiceKey>,
    /// The firewall mark services of each VIP. The ports are unknown if another program sets the mark.
    marks: BTreeMap<IpAddr, Vec<(ServiceKey, Option<Marking>)>>,
}

impl ServiceIndex {
    #[must_use]
    pub fn new(document: &Document) -> Self {
        let groups: BTreeMap<&String, _> = document.vips.iter().map(|it| (&it.name, it)).collect();
        let mut index = Self::default();
        for service in &document.services {
            let Some(group) = groups.get(&service.vip) else { continue };
            for address in service.served(group) {
                let key = service_key(service, address);
                index.keys.insert(key);
                if let Listen::Mark { marking, .. } = &service.listen {
                    index.marks.entry(address).or_default().push((key, marking.clone()));
                }
            }
        }
        index
    }

    /// Returns the service of an entry with this protocol, as the kernel spells it, and virtual address.
    #[must_use]
    pub fn service_of(&self, protocol: &str, virtual_address: SocketAddr) -> Option<ServiceKey> {
        let protocol =
            Protocol::ALL.into_iter().find(|it| it.name().eq_ignore_ascii_case(protocol));
        self.service_at(protocol, virtual_address)
    }

    /// Like [`Self::service_of`]. The template of a firewall mark has no protocol.
    pub(crate) fn service_at(
        &self,
        protocol: Option<Protocol>,
        virtual_address: SocketAddr,
    ) -> Option<ServiceKey> {
        let (address, port) = (virtual_address.ip(), virtual_address.port());
        let existing = |key: ServiceKey| self.keys.contains(&key).then_some(key);
        let Some(protocol) = protocol else { return existing(mark_of_template(address)) };
        let marks = self.marks.get(&address).map_or(&[][..], Vec::as_slice);
        let is_marked = |marking: &Marking| {
            marking.protocol == protocol
                && marking.ports.iter().any(|range| (range.first..=range.last).contains(&port))
        };
        let marked = marks.iter().find(|(_, marking)| marking.as_ref().is_some_and(is_marked));
        // The order is that of `ip_vs_service_find`, except for marks whose ports are unknown.
        marked
            .map(|(key, _)| *key)
            .or_else(|| existing(ServiceKey::Address { protocol, address, port }))
            .or_else(|| existing(ServiceKey::Address { protocol, address, port: 0 }))
            .or_else(|| marks.iter().find(|(_, marking)| marking.is_none()).map(|(key, _)| *key))
    }
}

/// Returns the firewall mark service of a persistence template, whose virtual address begins with the mark.
#[must_use]
pub fn mark_of_template(virtual_address: IpAddr) -> ServiceKey {
    match virtual_address {
        IpAddr::V4(mark) => ServiceKey::Mark { ipv6: false, mark: mark.to_bits() },
        IpAddr::V6(mark) => {
            let [a, b, c, d, ..] = mark.octets();
            ServiceKey::Mark { ipv6: true, mark: u32::from_be_bytes([a, b, c, d]) }
        }
    }
}

/// The open connections that a scan has found, by service and real server.
#[derive(Debug, Default)]
pub struct ScannedConnections(BTreeMap<(ServiceKey, SocketAddr), Tally>);

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    open: u64,
    /// How many of the open connections came from another director.
    synced: u64,
    is_udp: bool,
}

impl ScannedConnections {
    /// Records a connection in this `state`, unless it is opening or closing.
    pub fn add(&mut self, service: ServiceKey, server: SocketAddr, state: &str, is_synced: bool) {
        let is_udp = state == "UDP";
        if is_udp || state == "ESTABLISHED" {
            let tally = self.0.entry((service, server)).or_default();
            tally.open += 1;
            tally.synced += u64::from(is_synced);
            tally.is_udp |= is_udp;
        }
    }

    /// Returns the numbers of synced connections that `counters` do not include.
    #[must_use]
    pub fn inherited(
        &self,
        counters: &BTreeMap<(ServiceKey, SocketAddr), Counters>,
    ) -> BTreeMap<(ServiceKey, SocketAddr), u64> {
        let mut tallies: BTreeMap<_, Tally> = BTreeMap::new();
        for (&(service, server), tally) in &self.0 {
            // The entries of a real server with port 0 have the port that each client connected to.
            let any_port = (service, SocketAddr::new(server.ip(), 0));
            let key = if counters.contains_key(&any_port) { any_port } else { (service, server) };
            let sum = tallies.entry(key).or_default();
            sum.open += tally.open;
            sum.synced += tally.synced;
            sum.is_udp |= tally.is_udp;
        }
        let uncounted = |(key, tally): (_, Tally)| {
            let Counters { active, inactive, .. } = counters.get(&key).copied().unwrap_or_default();
            let counted = u64::from(active) + if tally.is_udp { u64::from(inactive) } else { 0 };
            let inherited = tally.open.saturating_sub(counted).min(tally.synced);
            (inherited > 0).then_some((key, inherited))
        };
        tallies.into_iter().filter_map(uncounted).collect()
    }
}

/// Whether `director` can have inherited connections.
#[must_use]
pub fn may_inherit_connections(state: &State, director: &Member) -> bool {
    state.document().fleet.ipvs.sync.is_some()
        && (director.is_real_server() || is_forwarded_to(state, director))
}

/// Returns the services that may have idle connections without an entry, if the holder accepts packets in mid-stream:
/// those that hash, and whose VIPs have moved without sync less than `tcp_timeout` before `now_ms`.
#[must_use]
pub fn services_with_uncounted_idle_connections<'a>(
    document: &Document,
    events: impl Iterator<Item = &'a Event>,
    now_ms: u64,
    tcp_timeout: Duration,
) -> BTreeSet<ServiceKey> {
    let is_recent_takeover = |event: &&Event| {
        event.kind == Kind::VipsMoved
            && !event.from.is_empty()
            && event.from != event.node
            && Duration::from_millis(now_ms.saturating_sub(event.unix_ms)) < tcp_timeout
    };
    let moved: BTreeSet<SetName> =
        events.filter(is_recent_takeover).filter_map(Event::holder_set).collect();
    if moved.is_empty() || document.fleet.ipvs.sync.is_some() {
        return BTreeSet::new();
    }
    let groups = document.held().filter(|group| moved.contains(&group.failover_set));
    let groups: BTreeMap<&String, _> = groups.map(|group| (&group.name, group)).collect();
    let hashing = document.services.iter().filter(|service| {
        !service.is_udp()
            && [Scheduler::Mh, Scheduler::Sh, Scheduler::Dh].contains(&service.scheduler)
    });
    hashing.filter_map(|it| Some(service_keys(it, groups.get(&it.vip)?))).flatten().collect()
}
