//! Predicts which working services go down after a change, and which of their ports are no longer served.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::client_effects::{ClientEffect, Impact, LiveDirectors, by_name};
use super::direct_routing::{NewServers, new_servers};
use super::successions::Succession;
use super::trying::PathFinding;
use super::usage::{Capacity, displaced_programs, missing_schedulers};
use super::{Findings, ProjectedState};
use crate::kernel_target::{ServiceView, explain};
use crate::model::PoolIndex;
use crate::model::text::summarize;
use crate::model::{Document, Listen, PortRange, Protocol, Service, Vip};
use crate::state::State;
use crate::verdict::service_health::{Facts, Reason, Verdict};

type Views = BTreeMap<String, ServiceView>;

pub(super) fn effects(
    state: &State,
    projected: &ProjectedState,
    directors: &LiveDirectors,
    successions: &[Succession<'_>],
    findings: &Findings,
) -> Vec<ClientEffect> {
    let facts = Facts::held(true);
    let mut working = views_by_name(state);
    working.retain(|_, view| {
        !directors.unserved_groups.contains(&view.vip) && !facts.verdict(view).is_outage()
    });
    let next = &projected.next;
    let mut effects = unserved_ports(state.document(), next.document(), &working);

    let immediate = views_by_name(next);
    let untried = views_by_name(&projected.settled);
    let tried =
        findings.apply_to(&projected.settled).map(|states| states.each_ref().map(views_by_name));
    let [known, at_best] = tried.as_ref().map_or([&untried; 2], <[Views; 2]>::each_ref);

    let old_groups = by_name(&state.document().vips, |vip| &vip.name);
    let old_pools = PoolIndex::new(state.document());
    let new_pools = PoolIndex::new(next.document());
    let mut successors = BTreeSet::new();
    for Succession { old, new } in successions {
        let name = &new.name;
        let Some((before, view)) = working.get(&old.name).zip(at_best.get(name)) else { continue };
        successors.insert(name);
        let verdict_before = facts.verdict(before);
        let failure =
            |views: &Views| new_failure(&verdict_before, &facts.verdict(views.get(name)?)).cloned();
        // An unknown result neither causes an outage, nor refutes one that is predicted without trying.
        let predicted = failure(&untried);
        if let Some(failure) = failure(at_best).or_else(|| predicted.as_ref().and(failure(known))) {
            let pools: Vec<&String> = new_pools.tiers(new).map(|it| &it.name).collect();
            let cause = findings
                .failure_in(&pools)
                .map(|(server, fault)| format!("; {server} fails its health check: {fault}"));
            let description = failure.describe_for_service(name) + &cause.unwrap_or_default();
            effects.push(ClientEffect::new(Impact::Outage, description));
            continue;
        }
        if failure(&immediate).is_some() {
            let event = match predicted {
                Some(_) => "its real servers have passed their health checks",
                None => "its real servers' agents have applied the change",
            };
            let description = format!("service {name} waits until {event}");
            effects.push(ClientEffect::new(Impact::Gap, description));
        }
        if ready_servers(before).is_disjoint(&ready_servers(view)) {
            let description =
                format!("service {name} gets only real servers that do not serve it now");
            effects.push(ClientEffect::new(Impact::Unpredictable, description));
        }
        if let Some(group) = old_groups.get(&old.vip) {
            let capacity_before = Capacity::of(state, &old_pools, old, before);
            let capacity = Capacity::of(next, &new_pools, new, view);
            let mut effect = capacity.effect(capacity_before, name, (before, group), directors);
            // The connections of a server that leaves do not count against the limits of the others.
            if !ready_servers(before).is_subset(&ready_servers(view)) {
                effect = effect.map(|_| {
                    let description =
                        format!("service {name} accepts fewer connections than before");
                    ClientEffect::new(Impact::Unpredictable, description)
                });
            }
            effects.extend(effect);
        }
    }

    for new in new_servers(state, next) {
        if !new.had_service || successors.contains(&new.service) {
            effects.extend(direct_routing_effects(&new, findings));
        }
    }
    let is_down = |name: &str| at_best.get(name).is_some_and(|it| facts.verdict(it).is_outage());
    effects.extend(displaced_programs(state, next, directors, is_down));
    effects.extend(missing_schedulers(state, next, directors));
    effects
}

/// Returns the services, as they are `before`, that get new clients then and not `after`. Sorry servers count.
#[must_use]
pub fn services_left_without_servers(before: &State, after: &State) -> Vec<ServiceView> {
    let facts = Facts::held(true);
    let after = views_by_name(after);
    let is_lost = |view: &ServiceView| {
        !facts.verdict(view).is_outage()
            && after.get(&view.name).is_some_and(|it| facts.verdict(it).is_outage())
    };
    explain(before).into_iter().filter(is_lost).collect()
}

/// Reports the new direct-routing servers that are not known to accept connections to the VIP.
fn direct_routing_effects(new: &NewServers, findings: &Findings) -> Vec<ClientEffect> {
    let mut lacking = Vec::new();
    let mut unknown = Vec::new();
    for server in &new.servers {
        match findings.path(new.address, server.address) {
            Some(PathFinding::Accepts) => {}
            Some(PathFinding::LacksVip) if !server.is_sorry => lacking.push(server.address),
            Some(
                PathFinding::LacksVip | PathFinding::LacksVipAndFailsCheck | PathFinding::Silent,
            )
            | None => {
                unknown.push(server.address);
            }
        }
    }
    let NewServers { service, address, .. } = new;
    let mut effects = Vec::new();
    if !lacking.is_empty() {
        let description = format!(
            "service {service} loses the connections that go to {}: port {} accepts them at the server's own address, \
             but not at {}; add the VIP to the server's `lo`, or run an agent there",
            summarize(lacking.iter()),
            address.port(),
            address.ip()
        );
        effects.push(ClientEffect::new(Impact::Outage, description));
    }
    if !unknown.is_empty() {
        let description = format!(
            "service {service} routes directly to {}, where no agent adds the VIP {}",
            summarize(unknown.iter()),
            address.ip()
        );
        effects.push(ClientEffect::new(Impact::Unpredictable, description));
    }
    effects
}

/// Returns the failure in `after` if clients are worse off than `before`. A service that has failed can still carry
/// traffic, for example below its quorum.
fn new_failure<'a>(before: &Verdict, after: &'a Verdict) -> Option<&'a Reason> {
    after.failure().filter(|_| after.is_outage() || before.failure().is_none())
}

fn views_by_name(state: &State) -> Views {
    explain(state).into_iter().map(|view| (view.name.clone(), view)).collect()
}

/// Returns the IPVS destinations that get new connections.
fn ready_servers(view: &ServiceView) -> BTreeSet<SocketAddr> {
    let destination = |server| view.listens.first().map_or(server, |key| key.destination(server));
    view.real_servers.iter().filter(|it| it.is_ready()).map(|it| destination(it.address)).collect()
}

/// Reports the ports of the `working` services that no service has afterwards. An address that goes away altogether is
/// reported for its VIP group.
fn unserved_ports(old: &Document, new: &Document, working: &Views) -> Vec<ClientEffect> {
    if old.services == new.services && old.vips == new.vips {
        return Vec::new();
    }
    let listeners = Listeners::new(new);
    let old_groups = by_name(&old.vips, |vip| &vip.name);
    let mut effects = Vec::new();
    for service in old.services.iter().filter(|it| working.contains_key(&it.name)) {
        let Some(vip) = old_groups.get(&service.vip) else { continue };
        effects.extend(listeners.effect_on(service, vip));
    }
    effects
}

/// Returns the protocol and ports of a service, unless the operator's own rules mark its packets.
pub(super) fn ports(service: &Service) -> Option<(Protocol, Vec<PortRange>)> {
    match &service.listen {
        Listen::Port { protocol, port: 0 } => {
            Some((*protocol, vec![PortRange { first: 1, last: u16::MAX }]))
        }
        Listen::Port { protocol, port } => {
            Some((*protocol, vec![PortRange { first: *port, last: *port }]))
        }
        Listen::Mark { marking, .. } => marking.as_ref().map(|it| (it.protocol, it.ports.clone())),
    }
}

/// What the services of a document listen on.
#[derive(Default)]
pub(super) struct Listeners {
    vips: BTreeSet<IpAddr>,
    /// Sorted ranges, which neither overlap nor touch.
    ports: BTreeMap<(IpAddr, Protocol), Vec<PortRange>>,
    /// The marks that the operator's own rules set. They may cover any port.
    foreign_marks: BTreeMap<IpAddr, BTreeSet<u32>>,
}

impl Listeners {
    pub(super) fn new(document: &Document) -> Self {
        let mut listeners = Self::default();
        for vip in &document.vips {
            listeners.vips.extend(vip.served());
        }
        let groups = by_name(&document.vips, |vip| &vip.name);
        for service in &document.services {
            let Some(vip) = groups.get(&service.vip) else { continue };
            let ports = ports(service);
            for address in service.served(vip) {
                if let Some((protocol, ranges)) = &ports {
                    listeners.ports.entry((address, *protocol)).or_default().extend(ranges);
                } else if let Listen::Mark { mark, .. } = service.listen {
                    listeners.foreign_marks.entry(address).or_default().insert(mark);
                }
            }
        }
        for ranges in listeners.ports.values_mut() {
            ranges.sort_unstable();
            ranges.dedup_by(|next, merged| {
                let touches = next.first <= merged.last.saturating_add(1);
                if touches {
                    merged.last = merged.last.max(next.last);
                }
                touches
            });
        }
        listeners
    }

    /// Whether a service gets the packets for `address`, or may get them through the operator's own marks.
    pub(super) fn may_serve(&self, protocol: Protocol, address: SocketAddr) -> bool {
        let port = PortRange { first: address.port(), last: address.port() };
        self.foreign_marks.contains_key(&address.ip())
            || self.missing(address.ip(), protocol, port).is_empty()
    }

    /// Returns the parts of `wanted` on which nothing listens.
    fn missing(&self, address: IpAddr, protocol: Protocol, wanted: PortRange) -> Vec<PortRange> {
        let ranges = self.ports.get(&(address, protocol)).map_or(&[][..], Vec::as_slice);
        let relevant = &ranges[ranges.partition_point(|it| it.last < wanted.first)..];
        let mut missing = Vec::new();
        let mut first = wanted.first;
        for range in relevant.iter().take_while(|it| it.first <= wanted.last) {
            if range.first > first {
                missing.push(PortRange { first, last: range.first - 1 });
            }
            if range.last >= wanted.last {
                return missing;
            }
            first = range.last + 1;
        }
        missing.push(PortRange { first, last: wanted.last });
        missing
    }

    fn effect_on(&self, service: &Service, vip: &Vip) -> Option<ClientEffect> {
        let ports = ports(service);
        let mut lost: Vec<String> = Vec::new();
        let mut may_be_marked = true;
        for address in service.served(vip).filter(|it| self.vips.contains(it)) {
            let marks = self.foreign_marks.get(&address);
            let count_before = lost.len();
            if let Some((protocol, ranges)) = &ports {
                let missing = ranges.iter().flat_map(|it| self.missing(address, *protocol, *it));
                lost.extend(
                    missing.map(|range| format!("{} {address} port {range}", protocol.name())),
                );
            } else if let Listen::Mark { mark, .. } = service.listen
                && !marks.is_some_and(|it| it.contains(&mark))
            {
                lost.push(format!("fwmark {mark} of {address}"));
            }
            may_be_marked &= marks.is_some() || lost.len() == count_before;
        }
        if lost.is_empty() {
            return None;
        }
        let description = format!("service {} no longer serves {}", service.name, lost.join(", "));
        if !may_be_marked {
            return Some(ClientEffect::new(Impact::Outage, description));
        }
        let caveat = ", unless your firewall marks that traffic for another service";
        Some(ClientEffect::new(Impact::Unpredictable, description + caveat))
    }
}
