//! Metrics about real servers, services and nodes, derived from the replicated state.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use lvsmesh_core::command::SourceStatus;
use lvsmesh_core::doctor::LongLivedCertificate;
use lvsmesh_core::failover::Hold;
use lvsmesh_core::kernel_target::discovery_pause;
use lvsmesh_core::kernel_target::{explain, sorry_pool_activity};
use lvsmesh_core::model::{Pool, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::service_health::{Facts, Level};
use lvsmesh_kernel::clock::unix_ms;

use super::sample::{Sample, labelled_sample};
use super::{Sources, raft_status, served_state};

/// Returns the health of each real server. Skips pools that neither a health check nor their source can mark down,
/// where a 1 would be misleading.
pub(super) fn real_server_up_samples(state: &State) -> Vec<Sample> {
    let mut samples = Vec::new();
    let has_health = |pool: &&Pool| !pool.checks.is_empty() || pool.source.reports_health();
    for pool in state.document().pools.iter().filter(has_health) {
        for real_server in state.real_servers(pool) {
            let address = SocketAddr::new(real_server.address, real_server.port);
            let is_up = state.fault(&pool.name, address).is_none();
            let labels = [("pool", pool.name.as_str()), ("real_server", &address.to_string())];
            samples.push(labelled_sample(&labels, is_up));
        }
    }
    samples
}

pub(super) fn suspect_samples(state: &State) -> Vec<Sample> {
    let sample = |(pool, address, _): (&str, SocketAddr, &str)| {
        labelled_sample(&[("pool", pool), ("real_server", &address.to_string())], 1.0)
    };
    state.suspects().map(sample).collect()
}

/// Returns, for each service whose pool has a sorry pool, whether the sorry pool is serving.
pub(super) fn sorry_pool_samples(state: &State) -> Vec<Sample> {
    let services = sorry_pool_activity(state).into_iter();
    services.map(|(name, is_serving)| labelled_sample(&[("service", name)], is_serving)).collect()
}

/// Returns whether this node holds each failover set that has a VIP group, if the fleet has named sets. Every node has
/// these samples, so that an alert can fire even if all of a set's directors are down.
pub(super) fn set_holding_samples(state: &State, held: &BTreeSet<SetName>) -> Vec<Sample> {
    if !state.document().has_named_sets() {
        return Vec::new();
    }
    let sample = |set: &SetName| labelled_sample(&[("set", &set.to_string())], held.contains(set));
    state.document().failover_sets().into_iter().map(sample).collect()
}

/// Returns one sample for each service of `groups` and health verdict, with the value 1 for the current verdict.
pub(super) fn service_verdict_samples(
    state: &State,
    facts: &Facts,
    groups: &BTreeSet<&str>,
) -> Vec<Sample> {
    explain(state)
        .iter()
        .filter(|view| groups.contains(view.vip.as_str()))
        .flat_map(|view| {
            verdict_level_samples(("service", &view.name), facts.verdict(view).level())
        })
        .collect()
}

/// Returns one sample for each of `groups` and health verdict, with the value 1 for the current verdict.
pub(super) fn vip_verdict_samples(
    state: &State,
    facts: &Facts,
    groups: &BTreeSet<&str>,
) -> Vec<Sample> {
    let level = |group: &str| facts.of_group(group).map_or(Level::Serving, |reason| reason.level());
    let vips = state.document().vips.iter().filter(|vip| groups.contains(vip.name.as_str()));
    vips.flat_map(|vip| verdict_level_samples(("vip", &vip.name), level(&vip.name))).collect()
}

/// Returns one sample for each of `groups` that is not fully healthy, with the kind of its worst reason.
pub(super) fn vip_reason_samples(_: &State, facts: &Facts, groups: &BTreeSet<&str>) -> Vec<Sample> {
    let reasons = groups.iter().filter_map(|group| Some((*group, facts.of_group(group)?)));
    reasons
        .map(|(group, reason)| labelled_sample(&[("vip", group), ("reason", reason.kind())], 1.0))
        .collect()
}

fn verdict_level_samples(object: (&'static str, &str), current: Level) -> Vec<Sample> {
    let sample =
        |level: Level| labelled_sample(&[object, ("verdict", level.name())], level == current);
    Level::ALL.map(sample).into()
}

/// Returns whether each pool's discovery is paused, or with `or_failing` not in sync for any reason. Skips sources that
/// have not been queried yet.
pub(super) fn discovery_samples(sources: &Sources, or_failing: bool) -> Vec<Sample> {
    let (state, has_leader) = (served_state(sources), raft_status(sources).leader.is_some());
    let failover = sources.observer.failover_state.borrow().clone();
    // Only voters can tell that there is no holder.
    let mut nodes = failover.views.values().flat_map(|view| view.nodes.values());
    let has_holder = !raft_status(sources).is_voter() || nodes.any(|node| node.hold != Hold::No);
    let discovered = state.document().pools.iter().filter_map(|pool| state.discovered(&pool.name));
    discovered
        .map(|it| {
            let is_paused = !has_leader && discovery_pause(&state, &it.pool, has_holder).is_some();
            let is_failing = or_failing && it.status != SourceStatus::Synced;
            labelled_sample(&[("pool", &it.pool)], is_paused || is_failing)
        })
        .collect()
}

pub(super) fn operator_expiry_samples(state: &State) -> Vec<Sample> {
    let sample = |it: &LongLivedCertificate<'_>| {
        labelled_sample(&[("operator", &it.operator.name)], it.finding(unix_ms()).is_some())
    };
    LongLivedCertificate::all(state).iter().map(sample).collect()
}

pub(super) fn node_ready_samples(state: &State) -> Vec<Sample> {
    let mut samples = Vec::new();
    for member in state.members().filter(|member| member.is_real_server()) {
        let readiness = state.readiness(member.id);
        let is_ready = readiness.is_some_and(|it| it.fault.is_none() && !it.is_adopted());
        samples.push(labelled_sample(&[("node_name", &member.name)], is_ready));
    }
    samples
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{TestFleet, document_with_named_set};

    #[test]
    fn set_holding_exists_only_with_named_sets() {
        let held = BTreeSet::from([SetName::new("db")]);
        assert!(set_holding_samples(&TestFleet::new().state, &held).is_empty());
        let samples =
            set_holding_samples(&TestFleet::with_document(document_with_named_set()).state, &held);
        let expected =
            [labelled_sample(&[("set", "default")], 0.0), labelled_sample(&[("set", "db")], 1.0)];
        assert_eq!(samples, expected);
    }
}
