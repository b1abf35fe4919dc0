//! Metrics about real servers, services and nodes, derived from the replicated state.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use lvsmesh_core::command::SourceStatus;
use lvsmesh_core::kernel_planner::{explain, sorry_pool_activity};
use lvsmesh_core::model::PoolSource;
use lvsmesh_core::model::internal::SetName;
use lvsmesh_core::service_health::{Facts, Level};
use lvsmesh_core::state::State;

use super::sample::{Sample, labelled_sample};

/// Returns the health of each real server. Skips pools without health checks, where a 1 would be misleading.
pub(super) fn real_server_up_samples(state: &State) -> Vec<Sample> {
    let mut samples = Vec::new();
    for pool in state.document().pools.iter().filter(|pool| !pool.checks.is_empty()) {
        let discovered = state.discovered(&pool.name);
        let real_servers = match &pool.source {
            PoolSource::Listed(listed) => listed.as_slice(),
            PoolSource::Discovery(_) => {
                discovered.map_or(&[][..], |discovered| &discovered.real_servers)
            }
        };
        for real_server in real_servers {
            let address = SocketAddr::new(real_server.address, real_server.port);
            let is_up = state.fault(&pool.name, address).is_none();
            let labels = [("pool", pool.name.as_str()), ("real_server", &address.to_string())];
            samples.extend(labelled_sample(&labels, f64::from(u8::from(is_up))));
        }
    }
    samples
}

pub(super) fn suspect_samples(state: &State) -> Vec<Sample> {
    let sample = |(pool, address, _): (&str, SocketAddr, &str)| {
        labelled_sample(&[("pool", pool), ("real_server", &address.to_string())], 1.0)
    };
    state.suspects().flat_map(sample).collect()
}

/// Returns, for each service whose pool has a sorry pool, whether the sorry pool is serving.
pub(super) fn sorry_pool_samples(state: &State) -> Vec<Sample> {
    let sample = |(service, is_serving): (&str, bool)| {
        labelled_sample(&[("service", service)], f64::from(u8::from(is_serving)))
    };
    sorry_pool_activity(state).into_iter().flat_map(sample).collect()
}

/// Returns whether this node holds each failover set that has a VIP group, if the fleet has named sets. Every node has
/// these samples, so that an alert can fire even if all of a set's directors are down.
pub(super) fn set_holding_samples(state: &State, held: &BTreeSet<SetName>) -> Vec<Sample> {
    if !state.document().has_named_sets() {
        return Vec::new();
    }
    let sample = |set: &SetName| {
        labelled_sample(&[("set", &set.to_string())], f64::from(held.contains(set)))
    };
    state.document().failover_sets().into_iter().flat_map(sample).collect()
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
    state
        .document()
        .vips
        .iter()
        .filter(|vip| groups.contains(vip.name.as_str()))
        .flat_map(|vip| verdict_level_samples(("vip", &vip.name), level(&vip.name)))
        .collect()
}

fn verdict_level_samples(object: (&'static str, &str), current: Level) -> Vec<Sample> {
    Level::ALL
        .map(|level| {
            labelled_sample(&[object, ("verdict", level.name())], f64::from(level == current))
        })
        .concat()
}

/// Returns whether each pool's discovery source is failing. Skips sources that have not been queried yet.
pub(super) fn discovery_failure_samples(state: &State) -> Vec<Sample> {
    let discovered = state.document().pools.iter().filter_map(|pool| state.discovered(&pool.name));
    discovered
        .flat_map(|it| {
            labelled_sample(
                &[("pool", &it.pool)],
                f64::from(u8::from(it.status != SourceStatus::Synced)),
            )
        })
        .collect()
}

pub(super) fn node_ready_samples(state: &State) -> Vec<Sample> {
    state
        .members()
        .filter(|member| member.is_real_server())
        .flat_map(|member| {
            let ready = state
                .readiness(member.id)
                .is_some_and(|readiness| readiness.fault.is_none() && !readiness.is_adopted());
            labelled_sample(&[("node_name", &member.name)], f64::from(u8::from(ready)))
        })
        .collect()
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
        assert_eq!(samples, expected.concat());
    }
}
