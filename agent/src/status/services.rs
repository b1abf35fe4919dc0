//! Status and problems of services and their real servers.

use lvsmesh_core::kernel_target::{RealServerView, ServiceView};
use lvsmesh_core::model::PoolIndex;
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::{Facts, Level, Reason};
use lvsmesh_proto::internal::status::{RealServerState, Severity};
use lvsmesh_proto::v1;

use super::problems::{Problem, RealServerFault, Topic, TrafficEffect};
use crate::fleet::reports::fleet_service_health::health_checker_status;
use crate::fleet::reports::node_status::{NodeResponses, format_service_key};
use crate::raft::RaftStatus;

pub(super) fn service_status(view: &ServiceView, facts: &Facts) -> v1::ServiceStatus {
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let verdict = facts.verdict(view);
    let sorry = view.sorry.iter().map(|sorry| v1::SorryStatus {
        pool: sorry.pool.clone(),
        reason: sorry.because.clone().unwrap_or_default(),
        real_servers: real_server_statuses(&sorry.real_servers, sorry.because.is_some()),
    });
    v1::ServiceStatus {
        name: view.name.clone(),
        vip: view.vip.clone(),
        listens: view.listens.iter().map(format_service_key).collect(),
        scheduler: view.scheduler.to_owned(),
        ready: count(view.ready()),
        total: count(view.real_servers.len()),
        real_servers: real_server_statuses(&view.real_servers, view.active_sorry_pool().is_none()),
        sorry: sorry.collect(),
        verdict: verdict.level().name().to_owned(),
        reasons: verdict.0.iter().map(Into::into).collect(),
        pending_checks: 0,
    }
}

/// Returns how many of the service's real servers have no health check result yet. Counts all of them if the running
/// checks are for another revision, or if their results have not been replicated to this node.
pub(super) fn count_unchecked_real_servers(
    view: &ServiceView,
    pools: &PoolIndex<'_>,
    state: &State,
    raft: &RaftStatus,
    responses: &NodeResponses,
) -> u32 {
    let checker = health_checker_status(responses);
    let has_checks = pools.get(&view.pool).is_some_and(|pool| !pool.checks.is_empty());
    if !has_checks {
        return 0;
    }
    // Raft's index also counts membership changes and empty entries, which do not advance the state's.
    let applied = raft.applied.max(state.applied());
    let progress = checker.filter(|it| it.applied <= applied).and_then(|it| it.checks.as_ref());
    let count = match progress.filter(|it| it.revision == state.revision()) {
        Some(progress) => progress.undecided.get(&view.pool).map_or(Ok(0), |it| u32::try_from(*it)),
        None => u32::try_from(view.real_servers.len()),
    };
    count.unwrap_or(u32::MAX)
}

/// Builds the status of one pool's real servers. `pool_is_active` is whether this pool serves rather than another one.
fn real_server_statuses(
    views: &[RealServerView],
    pool_is_active: bool,
) -> Vec<v1::RealServerStatus> {
    let status = |view: &RealServerView| v1::RealServerStatus {
        address: view.address.to_string(),
        weight: view.weight,
        serving: view.serving,
        node: view.node.clone().unwrap_or_default(),
        reason: view.reason.clone().unwrap_or_default(),
        intended: Some(view.meant),
        state: match () {
            () if view.is_ready() => RealServerState::Serving,
            () if view.suspect => RealServerState::Suspect,
            () if view.drained && view.meant => RealServerState::Drained,
            () if !pool_is_active && !view.failing && (view.meant || view.reason.is_none()) => {
                RealServerState::Standby
            }
            () if view.reason.is_none() || view.is_spare_family => RealServerState::Idle,
            () if view.meant => RealServerState::Drained,
            () => RealServerState::Down,
        }
        .name()
        .to_owned(),
    };
    views.iter().map(status).collect()
}

/// Adds the problems of services and real servers that get no traffic.
pub(super) fn add_service_problems(
    problems: &mut Vec<Problem>,
    services: &[ServiceView],
    facts: &Facts,
) {
    for view in services {
        let is_on_trial = facts.trials.contains_key(&view.vip);
        // VIP groups, real servers and health checks have problems of their own.
        let is_service_reason = |it: &&Reason| {
            !it.is_about_vip()
                && !matches!(
                    it,
                    Reason::RealServersDown { .. }
                        | Reason::RealServersSuspect { .. }
                        | Reason::Unchecked { .. }
                )
        };
        for reason in facts.verdict(view).0.iter().filter(is_service_reason) {
            let weight =
                if reason.level() == Level::Down { Severity::Outage } else { Severity::Trouble };
            let verb = if matches!(reason, Reason::Path(_)) { "probe" } else { "explain" };
            let command = format!("lvsctl {verb} {}", view.name);
            let line = reason.describe_for_service(&view.name);
            problems.push(Problem::new(weight, command, line).about_trial(is_on_trial));
        }
        let servers =
            view.real_servers.iter().filter_map(|it| real_server_problem(view, it, false));
        problems
            .extend(servers.chain(spare_family_note(view)).map(|it| it.about_trial(is_on_trial)));
    }
    for view in services {
        let is_on_trial = facts.trials.contains_key(&view.vip);
        let servers = sorry_servers(view).filter_map(|it| real_server_problem(view, it, true));
        problems.extend(servers.map(|it| it.about_trial(is_on_trial)));
    }
}

fn sorry_servers(view: &ServiceView) -> impl Iterator<Item = &RealServerView> {
    view.sorry.iter().flat_map(|sorry| &sorry.real_servers)
}

/// Example: `real server 192.168.3.102:80 (lvs-2) gets no traffic: VIP 192.168.3.100 is not on lo`
fn real_server_problem(
    service: &ServiceView,
    server: &RealServerView,
    is_sorry_server: bool,
) -> Option<Problem> {
    // No problem if an operator intends this state, or the real server has just recovered. Its own status line shows
    // that.
    if server.meant || (server.serving && !server.failing && !server.suspect) {
        return None;
    }
    let (address, node, reason) = (server.address, server.node.clone(), server.reason.as_deref()?);
    let prefix = node.as_ref().map_or_default(|node| format!("{node}: "));
    let reason = reason.trim_prefix(&prefix).to_owned();
    let effect = match (server.serving, server.weight) {
        (true, 0) => TrafficEffect::NoNewConnections,
        (true, _) => TrafficEffect::KeptInService,
        (false, _) => TrafficEffect::NoTraffic,
    };
    let name = node.as_ref().map_or_default(|node| format!(" ({node})"));
    let line = format!("real server {address}{name} gets {} {reason}", effect.phrase());
    let command = format!("lvsctl explain {} {address}", service.name);
    let fault = RealServerFault { service: service.name.clone(), is_sorry_server, effect, reason };
    Some(Problem::trouble(command, line).about(Topic::RealServer { address, node, fault }))
}

fn spare_family_note(view: &ServiceView) -> Option<Problem> {
    let unused =
        view.real_servers.iter().chain(sorry_servers(view)).find(|it| it.is_spare_family)?;
    let family = if unused.address.is_ipv6() { "IPv6" } else { "IPv4" };
    let line = format!(
        "service {} has no {family} VIP, so its discovered {family} real servers get no traffic",
        view.name
    );
    Some(Problem::note(format!("lvsctl explain {}", view.name), line))
}
