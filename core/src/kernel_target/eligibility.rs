//! Decides which real servers of a pool are eligible for traffic, and why the others are not.

use std::net::IpAddr;

use super::connection_expiry::removes_unlisted_servers;
use super::directors_in_pools::has_several_directors;
use super::forwarding_setup;
use super::lookup_cache::{LookupCache, ReportedConfig};
use super::suspects::Suspicion;
use super::vip_tests::AWAITS_VIP_REASON;
use crate::command::{Drain, Override, Place, Verdict};
use crate::discovery::unlisted_reason;
use crate::document::routing_loop_message;
use crate::health::Unhealthy;
use crate::kernel_diff::RealServerConfig;
use crate::model::address_families::{allows_mixed_families, can_serve_vip};
use crate::model::{
    Forwarding, Listen, Member, NewServers, OnFailure, Pool, PoolSource, RealServer, Scheduler,
    Service,
};
use crate::state::State;
use crate::version::Feature;

const NODE_REMOVED_REASON: &str =
    "its node was removed from the fleet; rejoin the node, or remove the real server from the pool";

/// The eligibility decision for one real server and one VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assessment<'a> {
    pub(super) real_server: RealServer,
    /// The real server's node, or `None` if the real server is unmanaged.
    pub(super) node: Option<&'a Member>,
    /// The node that sets up an unmanaged real server, because it has reported the address.
    pub(super) reporting_node: Option<&'a Member>,
    /// Whether the real server is in the IPVS table, provided that its pool is the one that gets new connections.
    pub(super) serving: bool,
    /// Whether the real server serves despite a failing health check.
    pub(super) kept_by_min_healthy: bool,
    /// Why the real server does not serve, serves despite its health check, or gets no new connections.
    pub(super) reason: Option<String>,
    /// Whether `reason` describes an operator's action, which needs no warning.
    pub(super) is_intentional: bool,
    /// Set only in the active pool.
    pub(super) suspicion: Option<Suspicion<'a>>,
    pub(super) inputs: EligibilityInputs<'a>,
}

/// The inputs to a real server's eligibility decision, including those that did not affect the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EligibilityInputs<'a> {
    /// The weight from the document or the discovery source.
    pub(super) listed_weight: u32,
    pub(super) drain: Option<(&'a Place, &'a Drain)>,
    /// An operator's override of the weight or the health check result.
    pub(super) active_override: Option<&'a Override>,
    pub(super) health_failure: Option<&'a Unhealthy>,
    /// A setup problem that would stop the real server from handling packets.
    pub(super) obstacle: Option<Obstacle>,
}

impl Assessment<'_> {
    /// Whether the real server is up according to health checks, overrides and its agent. Ignores the weight.
    pub(super) fn is_up(&self) -> bool {
        let EligibilityInputs { active_override, health_failure, obstacle, .. } = &self.inputs;
        let up = match active_override.map(|active_override| active_override.verdict) {
            Some(Verdict::Up) => true,
            Some(Verdict::Down) => false,
            Some(Verdict::Weight(_)) | None => health_failure.is_none(),
        };
        up && obstacle.is_none()
    }

    /// Takes the real server out of the IPVS table, until the document is changed.
    pub(super) fn exclude(&mut self, reason: String) {
        self.serving = false;
        self.is_intentional = false;
        self.inputs.obstacle = Some(Remedy::EditDocument.into_obstacle(reason.clone()));
        self.reason = Some(reason);
    }

    /// Lets the real server serve if it only waits for its first health check. Returns whether it did.
    fn stop_waiting(&mut self) -> bool {
        let was_waiting =
            self.inputs.health_failure.take_if(|fault| **fault == Unhealthy::Unprobed).is_some();
        if was_waiting {
            (self.serving, self.is_intentional, self.reason) = (true, true, None);
        }
        was_waiting
    }
}

/// A setup problem that stops a real server from handling traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Obstacle {
    /// One-line description.
    pub(super) description: String,
    pub(super) remedy: Remedy,
}

/// How an [`Obstacle`] is resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Change the document, or follow the advice in the obstacle's description.
    EditDocument,
    /// Fix the real server's machine.
    FixMachine,
    /// Give the machine the VIP, with an agent or without.
    ConfigureVip,
    /// The obstacle should clear by itself.
    Wait,
}

impl Remedy {
    const fn into_obstacle(self, description: String) -> Obstacle {
        Obstacle { description, remedy: self }
    }
}

/// Decides the eligibility of each real server of `pool` that can serve `vip`, in pool order. A real server of the
/// other IP version is included only if it uses a tunnel and the pool has no real server of the VIP's version.
///
/// - A real server whose node has not confirmed its configuration is never in the IPVS table.
/// - An unhealthy real server is left out, or gets weight 0 if the pool drains on failure.
/// - `min_healthy` keeps enough unhealthy real servers to reach the minimum, in pool order. Real servers with weight 0
///   do not count, because they get no new connections.
/// - A real server that has never been checked is up, unless `new_servers` makes it wait.
/// - A discovered real server that lacks the VIP waits, while the pool has enough others.
/// - A real server that has left its list or its discovery source is omitted if the service does not drain it.
/// - A real server whose drain is closed is not in the IPVS table, but see [`relies_on_hashing`].
/// - Overrides take precedence over the document's weight and the health check.
pub(super) fn assess_real_servers<'a>(
    lookup: &mut LookupCache<'a>,
    service: &Service,
    pool: &'a Pool,
    vip: IpAddr,
) -> Vec<Assessment<'a>> {
    let mut failed: Vec<usize> = Vec::new();
    let mut forced_down: Vec<usize> = Vec::new();

    let mut assessments: Vec<Assessment<'a>> = Vec::new();
    let state = lookup.state;
    let real_servers = state.real_servers(pool);
    let mixed = allows_mixed_families(state.document(), real_servers, vip);
    let routed_group = lookup.document_index.vip_group(service).filter(|group| group.is_routed());
    // Without named sets, a held group follows the leader, which is its holder.
    let uses_local_results = || {
        routed_group.is_some() || state.document().held().any(|it| !it.failover_set.is_default())
    };
    let removed = state
        .discovered(&pool.name)
        .filter(|_| removes_unlisted_servers(state.document(), service, pool))
        .map(|discovered| &discovered.unlisted);
    for listed in real_servers {
        let removal = state.removal(&pool.name, listed.socket_addr());
        if removed.is_some_and(|removed| removed.contains(&listed.socket_addr()))
            || removal.is_some_and(|removal| !removal.drain.applies_to(service))
        {
            continue;
        }
        let listed = state.dynamic_weights().with_dynamic_weight(&pool.name, listed);
        let name = Some(service.name.as_str());
        let drained = state.drained(&pool.name, &listed, name);
        let active_override = state.overridden(&pool.name, &listed);
        let weight = if removal.is_some() {
            0
        } else {
            state.weight_after_overrides(&pool.name, &listed, name)
        };
        let real_server = RealServer { weight, ..listed };
        let forwarding = service.forwarding_to(&real_server);
        if !can_serve_vip(service, &real_server, vip, mixed) {
            continue;
        }
        let index = assessments.len();
        let node = lookup.real_server_node_at(real_server.address);
        let unroutable = routed_group.and_then(|group| {
            let director =
                lookup.director_at(real_server.address).filter(|it| group.routed.includes(it));
            let nat = (forwarding == Forwarding::Nat)
                .then(|| "`nat` cannot be used with a routed VIP group".to_owned());
            director.map(|director| routing_loop_message(director, group)).or(nat)
        });
        let config_obstacle = unroutable
            .or_else(|| service_incompatibility(service, pool, forwarding, &real_server))
            .map(|description| Remedy::EditDocument.into_obstacle(description));
        let obstacle = config_obstacle.or_else(|| match node {
            Some(node) => readiness_obstacle(lookup, service, &real_server, node, vip),
            None => {
                let was_removed = state.has_left(real_server.address);
                was_removed
                    .then(|| Remedy::EditDocument.into_obstacle(NODE_REMOVED_REASON.to_owned()))
            }
        });
        let socket_addr = real_server.socket_addr();
        let local_failure =
            state.local_failure(&pool.name, socket_addr).filter(|_| uses_local_results());
        let health_failure = state.fault(&pool.name, socket_addr).or(local_failure);
        let verdict = active_override.map(|active_override| active_override.verdict);
        let effective_fault = health_failure.filter(|_| verdict != Some(Verdict::Up));
        let down_override = active_override.filter(|_| verdict == Some(Verdict::Down));
        let mut is_intentional = false;
        let reason = match (&obstacle, down_override, effective_fault) {
            (Some(obstacle), ..) => Some(obstacle.description.clone()),
            (None, Some(down_override), _) => {
                forced_down.push(index);
                is_intentional = true;
                Some(down_override.to_string())
            }
            (None, None, Some(fault)) => {
                failed.push(index);
                Some(fault.reason())
            }
            (None, None, None) => None,
        };
        let serving = reason.is_none();
        is_intentional |= serving || removal.is_some();
        let drains = state.drains_of(&pool.name, &listed, name).map(|(_, drain)| drain.to_string());
        let drain = drained.map(|_| Vec::from_iter(drains).join("; "));
        let operator_reason = || drain.or_else(|| active_override.map(ToString::to_string));
        let removal_reason = || removal.and_then(|_| unlisted_reason(state, pool, socket_addr));
        let reason = reason.or_else(removal_reason).or_else(operator_reason);
        let inputs = EligibilityInputs {
            listed_weight: listed.weight,
            drain: drained,
            active_override,
            health_failure,
            obstacle,
        };
        let kept_by_min_healthy = false;
        assessments.push(Assessment {
            real_server,
            node,
            reporting_node: lookup.reporting_node_at(real_server.address),
            serving,
            kept_by_min_healthy,
            reason,
            is_intentional,
            suspicion: None,
            inputs,
        });
    }

    hold_back_servers_without_vip(state, service, pool, &mut assessments);
    if pool.new_servers == NewServers::Auto && !can_new_servers_wait(state, pool, &assessments) {
        failed.retain(|index| !assessments[*index].stop_waiting());
    }
    let is_healthy = |it: &&Assessment<'_>| it.serving && it.real_server.weight > 0;
    let healthy_count: u32 = assessments.iter().filter(is_healthy).map(|_| 1).sum();
    let mut missing = pool.min_healthy.saturating_sub(healthy_count);
    for index in failed {
        let assessment = &mut assessments[index];
        // Removing the real server would cut its connections, and change the hash order on this director only.
        let is_local_failure = uses_local_results()
            && !service.is_udp()
            && state.has_no_replicated_fault(&pool.name, assessment.real_server.socket_addr());
        let is_restarting = assessment.inputs.drain.is_some() && relies_on_hashing(state, service);
        let keeps_hash_position = is_local_failure || is_restarting;
        if missing > 0 && assessment.real_server.weight > 0 {
            (assessment.serving, assessment.kept_by_min_healthy) = (true, true);
            missing -= 1;
        } else if drains_on_failure(pool, service) || keeps_hash_position {
            (assessment.serving, assessment.real_server.weight) = (true, 0);
        }
    }
    if drains_on_failure(pool, service) {
        for index in forced_down {
            (assessments[index].serving, assessments[index].real_server.weight) = (true, 0);
        }
    }
    for assessment in &mut assessments {
        // A machine that shuts down closes its TCP connections itself.
        let is_removed =
            |it: &Drain| it.closed && !(it.for_reboot && relies_on_hashing(state, service));
        assessment.serving &= !assessment.inputs.drain.is_some_and(|(_, drain)| is_removed(drain));
    }
    assessments
}

/// Takes the real servers that await the VIP out of the table, if the others are enough for `pool`.
fn hold_back_servers_without_vip(
    state: &State,
    service: &Service,
    pool: &Pool,
    assessments: &mut [Assessment<'_>],
) {
    let awaiting = state.discovered(&pool.name).map(|it| &it.awaiting_vip);
    let Some(awaiting) = awaiting.filter(|it| !it.is_empty()) else { return };
    let awaits_vip = |it: &&mut Assessment<'_>| {
        awaiting.contains(&it.real_server.socket_addr())
            && service.forwarding_to(&it.real_server) == Forwarding::Dr
            && it.inputs.active_override.is_none_or(|it| it.verdict != Verdict::Up)
    };
    let (waiting, ready): (Vec<_>, Vec<_>) =
        assessments.iter_mut().filter(|it| it.serving).partition(awaits_vip);
    let ready_weight: u64 = ready.iter().map(|it| u64::from(it.real_server.weight)).sum();
    if ready_weight < state.required_weight(pool) || ready.len() < pool.min_healthy as usize {
        return;
    }
    for assessment in waiting {
        (assessment.serving, assessment.is_intentional) = (false, false);
        assessment.reason = Some(AWAITS_VIP_REASON.to_owned());
        assessment.inputs.obstacle =
            Some(Remedy::ConfigureVip.into_obstacle(AWAITS_VIP_REASON.to_owned()));
    }
}

/// Whether the real servers that serve are enough for `pool`.
fn can_new_servers_wait(state: &State, pool: &Pool, assessments: &[Assessment<'_>]) -> bool {
    let serving = assessments.iter().filter(|it| it.serving);
    let ready_weight: u64 = serving.map(|it| u64::from(it.real_server.weight)).sum();
    let needed_weight =
        if state.allows(Feature::ENOUGH_SERVERS) { state.required_weight(pool) } else { 1 };
    ready_weight >= needed_weight
}

/// Whether only hashing keeps the service's connections through a failover. A drained real server then stays in the
/// table while it restarts. It would return at another position, and the other servers' connections would hash
/// differently.
fn relies_on_hashing(state: &State, service: &Service) -> bool {
    let ipvs = &state.document().fleet.ipvs;
    service.is_tcp()
        && service.scheduler == Scheduler::Mh
        && service.persistence.timeout.is_zero()
        && ipvs.connections.are_kept()
        && ipvs.sync.is_none()
        && state.rules().stabilizes_hash_tables
        && has_several_directors(state)
}

/// Whether unhealthy real servers stay in the table with weight 0 for their open connections. Never for `dh`, whose
/// hash table includes weight 0 entries and refuses the clients that map to them. Never for UDP, because a flow does
/// not end and would stay on the dead server.
pub(super) fn drains_on_failure(pool: &Pool, service: &Service) -> bool {
    pool.on_failure == OnFailure::Drain && service.scheduler != Scheduler::Dh && !service.is_udp()
}

/// Returns why a discovered real server is incompatible with the service. Document validation covers statically listed
/// real servers.
fn service_incompatibility(
    service: &Service,
    pool: &Pool,
    forwarding: Forwarding,
    real_server: &RealServer,
) -> Option<String> {
    if let Some(reason) = forwarding_setup::unsupported_forwarding_reason(forwarding, real_server) {
        return Some(reason);
    }
    let Listen::Port { port, .. } = service.listen else { return None };
    // Only the document can leave the port to the service. From a source, port 0 is a mistake.
    let uses_service_port = real_server.port == 0 && matches!(pool.source, PoolSource::Listed(_));
    (forwarding.keeps_ports() && real_server.port != port && !uses_service_port).then(|| {
        let method = forwarding.name();
        format!(
            "port {} differs from the service's port {port}, and {method} does not translate ports",
            real_server.port
        )
    })
}

/// Returns why the node is not ready to serve `vip` as this real server, or `None` if it is ready.
///
/// Only the settings that this service needs are considered. A readiness report for an earlier revision that has no
/// per-setting results still confirms the settings that both revisions require. Otherwise, adding a VIP would empty
/// every pool until each node has reported again.
fn readiness_obstacle(
    lookup: &mut LookupCache<'_>,
    service: &Service,
    real_server: &RealServer,
    node: &Member,
    vip: IpAddr,
) -> Option<Obstacle> {
    let name = &node.name;
    let required =
        forwarding_setup::required_config(lookup.state.document(), service, vip, real_server, node);
    if let Some(reason) = node_incompatibility(lookup, service, real_server, node, &required) {
        return Some(Remedy::EditDocument.into_obstacle(reason));
    }
    // Only a preview plans a group on trial. No agent configures anything for it, so there is no report to wait for.
    if lookup.document_index.vip_group(service).is_some_and(|group| group.trial) {
        return None;
    }
    let Some(report) = lookup.state.readiness(node.id) else {
        return Some(Remedy::Wait.into_obstacle(format!("{name}: no readiness report yet")));
    };
    let (fault, is_confirmed) = match &report.items {
        Some(items) => {
            let needed: Vec<_> = required.items().iter().map(|(key, _)| items.get(key)).collect();
            (
                needed.iter().flatten().find_map(|fault| fault.as_ref()),
                needed.iter().all(Option::is_some),
            )
        }
        None if report.is_adopted() => (None, true),
        None => (
            report.fault.as_ref(),
            report.fault.is_none()
                && match lookup.reported_config(node, report.digest) {
                    ReportedConfig::Current => true,
                    ReportedConfig::Earlier(confirmed_config) => confirmed_config.covers(&required),
                    ReportedConfig::Unknown => false,
                },
        ),
    };
    if let Some(fault) = fault {
        return Some(Remedy::FixMachine.into_obstacle(format!("{name}: {fault}")));
    }
    let revision = lookup.state.revision();
    (!is_confirmed).then(|| {
        Remedy::Wait.into_obstacle(format!("{name}: revision {revision} not confirmed yet"))
    })
}

/// Returns why `node` cannot act as this real server however it is configured, or `None` if it can.
fn node_incompatibility(
    lookup: &mut LookupCache<'_>,
    service: &Service,
    real_server: &RealServer,
    node: &Member,
    required: &RealServerConfig,
) -> Option<String> {
    let name = &node.name;
    if service.forwarding_to(real_server) == Forwarding::Nat
        && service.gateway.is_none()
        && !service.source_nat
        && node.is_director()
    {
        return Some(format!(
            "{name} is also a director, so its NAT replies would bypass the VIP holder: set `gateway` or \
             `source_nat` in service `{}`",
            service.name
        ));
    }
    // Only GRE tunnels can have conflicting settings.
    let mut tunnels =
        required.paths.tunnels.iter().filter(|(_, tunnel)| tunnel.is_gre()).peekable();
    tunnels.peek()?;
    let node_config = lookup.real_server_config(node);
    tunnels.find_map(|(device, desired)| {
        let existing = node_config.paths.tunnels.get(device)?;
        (existing.checksum != desired.checksum).then(|| {
            let with_or_without = |checksum| if checksum { "with" } else { "without" };
            format!(
                "{name}: another service sends it GRE {} checksums and this service {} them, but the kernel allows only one checksum setting for {}",
                with_or_without(existing.checksum),
                with_or_without(desired.checksum),
                desired.local
            )
        })
    })
}
