//! Compares a change with what the holders use now: the ports of their own programs, and their open connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use super::client_effects::{ClientEffect, Impact, LiveDirectors, by_name};
use super::services::{Listeners, ports};
use crate::kernel_target::{ServiceView, socket_accepts};
use crate::model::PoolIndex;
use crate::model::{
    Document, NodeId, Pool, PoolSource, Protocol, Scheduler, Service, SetName, Vip,
};
use crate::state::State;

/// What a director reports only on request, because reading it takes time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The sockets on which the director's own programs listen.
    pub listeners: BTreeSet<(Protocol, SocketAddr)>,
    /// By the text of the IPVS service's key.
    pub connections: BTreeMap<String, OpenConnections>,
    /// The names of the new schedulers whose kernel modules the director lacks.
    pub missing_schedulers: BTreeSet<String>,
}

/// The connections of all real servers of an IPVS service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenConnections {
    pub active: u64,
    pub inactive: u64,
}

/// What the preview of a change needs from the directors besides their status.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NeededDetails {
    pub listeners: bool,
    pub connections: bool,
    /// The named sets that get other directors. A status has the tracked items only of the sets that it may hold now.
    pub tracked_sets: BTreeSet<SetName>,
    /// The names of the schedulers that services get.
    pub schedulers: BTreeSet<&'static str>,
}

impl NeededDetails {
    #[must_use]
    pub fn of_change(old: &Document, new: &Document) -> Self {
        let has_thresholds =
            |pool: &Pool| pool.source.listed().iter().any(|it| it.upper_threshold > 0);
        let has_limits = new.services.iter().any(|it| it.scheduler == Scheduler::Ovf)
            || new.pools.iter().any(has_thresholds);
        let placements: BTreeSet<_> =
            old.held().map(|it| (&it.failover_set, &it.directors)).collect();
        let moved =
            new.held().filter(|it| !placements.contains(&(&it.failover_set, &it.directors)));
        let sets = moved.map(|it| &it.failover_set).filter(|it| !it.is_default());
        Self {
            listeners: !new_ports(old, new).is_empty(),
            connections: has_limits && (old.services != new.services || old.pools != new.pools),
            tracked_sets: sets.cloned().collect(),
            schedulers: rescheduled_services(old, new).map(|it| it.scheduler.name()).collect(),
        }
    }
}

/// Returns the services that are new, or get another scheduler.
fn rescheduled_services<'a>(
    old: &'a Document,
    new: &'a Document,
) -> impl Iterator<Item = &'a Service> {
    let before = by_name(&old.services, |service| &service.name);
    let is_changed =
        move |it: &&Service| before.get(&it.name).is_none_or(|old| old.scheduler != it.scheduler);
    new.services.iter().filter(is_changed)
}

/// Reports the services that a director could not forward, because its kernel lacks their scheduler.
pub(super) fn missing_schedulers(
    old: &State,
    new: &State,
    directors: &LiveDirectors,
) -> Vec<ClientEffect> {
    let effect = |service: &Service| {
        let scheduler = service.scheduler.name();
        let lacking =
            directors.usage.iter().filter(|(_, it)| it.missing_schedulers.contains(scheduler));
        let document = new.document();
        let director = lacking.filter_map(|(id, _)| new.member(*id)).find(|director| {
            document.set_of(service).is_none_or(|set| document.may_hold(set, director))
        })?;
        let description = format!(
            "{} cannot forward service {}: its kernel has no module ip_vs_{scheduler}; install it, or set another \
             `scheduler`",
            director.name, service.name
        );
        Some(ClientEffect::new(Impact::Outage, description))
    };
    rescheduled_services(old.document(), new.document()).filter_map(effect).collect()
}

/// A single port that gets a service, on an address that is held already.
struct NewPort<'a> {
    service: &'a Service,
    /// The address's group before the change.
    group: &'a Vip,
    protocol: Protocol,
    address: SocketAddr,
}

fn new_ports<'a>(old: &'a Document, new: &'a Document) -> Vec<NewPort<'a>> {
    if old.services == new.services && old.vips == new.vips {
        return Vec::new();
    }
    let before = Listeners::new(old);
    let old_groups: BTreeMap<_, _> =
        old.held().flat_map(|vip| vip.served().map(move |address| (address, vip))).collect();
    let groups = by_name(&new.vips, |vip| &vip.name);
    let mut found = Vec::new();
    for service in &new.services {
        let Some((vip, (protocol, ranges))) = groups.get(&service.vip).zip(ports(service)) else {
            continue;
        };
        for address in service.served(vip) {
            let Some(group) = old_groups.get(&address) else { continue };
            let single = ranges.iter().filter(|it| it.first == it.last);
            let addresses = single.map(|it| SocketAddr::new(address, it.first));
            let unused = addresses.filter(|it| !before.may_serve(protocol, *it));
            found.extend(unused.map(|address| NewPort { service, group, protocol, address }));
        }
    }
    found
}

fn holder_usage<'a>(directors: &'a LiveDirectors, group: &Vip) -> Option<(NodeId, &'a Usage)> {
    let holder = *directors.holders.get(&group.failover_set).filter(|_| !group.is_routed())?;
    Some((holder, directors.usage.get(&holder)?))
}

/// Reports the services that take a port away from a program on the holder. `is_down` tells by its name whether a
/// service has no real server after the change.
pub(super) fn displaced_programs(
    old: &State,
    new: &State,
    directors: &LiveDirectors,
    is_down: impl Fn(&str) -> bool,
) -> Vec<ClientEffect> {
    if directors.usage.values().all(|it| it.listeners.is_empty()) {
        return Vec::new();
    }
    let pools = PoolIndex::new(new.document());
    let effect = |NewPort { service, group, protocol, address }: NewPort<'_>| {
        let (holder, usage) = holder_usage(directors, group)?;
        let holder = old.member(holder)?;
        let own_addresses = old.machine_addresses(holder);
        let is_listening = (usage.listeners.iter())
            .any(|(other, socket)| *other == protocol && socket_accepts(*socket, address));
        let mut servers = pools.tiers(service).flat_map(|it| new.real_servers(it));
        if !is_listening
            || directors.unserved_groups.contains(&group.name)
            || servers.any(|it| own_addresses.contains(&it.address))
        {
            return None;
        }
        let description = format!(
            "service {} takes {} {} port {} away from a program on {}",
            service.name,
            protocol.name(),
            address.ip(),
            address.port(),
            holder.name
        );
        let awaits_discovery = pools.tiers(service).any(|it| {
            matches!(it.source, PoolSource::Discovery(_)) && new.discovered(&it.name).is_none()
        });
        if is_down(&service.name) && !awaits_discovery {
            let description = format!("{description}, and has no real server that gets traffic");
            return Some(ClientEffect::new(Impact::Outage, description));
        }
        Some(ClientEffect::new(Impact::Unpredictable, description))
    };
    new_ports(old.document(), new.document()).into_iter().filter_map(effect).collect()
}

/// How many connections a service accepts.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Capacity {
    /// With `ovf`: the number of active connections at which every real server is full.
    active: Option<u64>,
    /// If every real server has an `upper_threshold`: their sum. The kernel counts inactive connections too.
    total: Option<u64>,
}

impl Capacity {
    pub(super) fn of(
        state: &State,
        pools: &PoolIndex<'_>,
        service: &Service,
        view: &ServiceView,
    ) -> Self {
        let servers = pools.get(&service.pool).map_or(&[][..], |it| state.real_servers(it));
        let is_ovf = service.scheduler == Scheduler::Ovf;
        if view.ready() == 0 || !(is_ovf || servers.iter().any(|it| it.upper_threshold > 0)) {
            return Self::default();
        }
        let thresholds: BTreeMap<SocketAddr, u32> =
            servers.iter().map(|it| (it.socket_addr(), it.upper_threshold)).collect();
        let ready = || view.real_servers.iter().filter(|it| it.is_ready());
        let threshold = |address| thresholds.get(address).copied().filter(|it| *it > 0);
        Self {
            active: is_ovf.then(|| ready().map(|it| u64::from(it.weight) + 1).sum()),
            total: ready().map(|it| threshold(&it.address).map(u64::from)).sum(),
        }
    }

    /// Returns the effect if the service accepts fewer connections than `before`. `old` is the service before the
    /// change, and `group` its VIP group.
    pub(super) fn effect(
        self,
        before: Self,
        name: &str,
        (old, group): (&ServiceView, &Vip),
        directors: &LiveDirectors,
    ) -> Option<ClientEffect> {
        let lowered =
            |old: Option<u64>, new: Option<u64>| new.filter(|new| old.is_none_or(|old| *new < old));
        let active_limit = lowered(before.active, self.active);
        let total_limit = lowered(before.total, self.total);
        active_limit.or(total_limit)?;
        let (active, total) = busiest_address(old, holder_usage(directors, group).map(|it| it.1));
        if let Some(limit) = total_limit.filter(|limit| total >= *limit) {
            let description = format!(
                "service {name} refuses new connections: it has {total} now, and `upper_threshold` allows {limit}"
            );
            return Some(ClientEffect::new(Impact::Outage, description));
        }
        let limit = active_limit?;
        if active >= limit {
            let description = format!(
                "service {name} refuses new connections: it has {active} active ones now, and with `ovf` its weights \
                 allow {limit}"
            );
            return Some(ClientEffect::new(Impact::Outage, description));
        }
        let description = format!(
            "service {name} accepts at most {limit} active connections, with `ovf` and its weights"
        );
        Some(ClientEffect::new(Impact::Unpredictable, description))
    }
}

/// Returns the highest number of active connections, and of all connections, among the service's addresses.
fn busiest_address(service: &ServiceView, usage: Option<&Usage>) -> (u64, u64) {
    let counts = service.listens.iter().filter_map(|key| usage?.connections.get(&key.to_string()));
    counts.fold((0, 0), |(active, total), it| {
        (active.max(it.active), total.max(it.active.saturating_add(it.inactive)))
    })
}
