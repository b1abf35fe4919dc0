//! What the replicated state says of real servers, services and nodes.

use std::net::SocketAddr;

use lvsmesh_core::command::SourceStatus;
use lvsmesh_core::kernel_planner::{explain, sorry_pool_activity};
use lvsmesh_core::model::PoolSource;
use lvsmesh_core::service_health::{Facts, Level};
use lvsmesh_core::state::State;

use super::sample::{Sample, labelled};

/// Only pools with a check: the others are not probed, so a 1 would be misleading.
pub(super) fn real_servers(state: &State) -> Vec<Sample> {
    let mut samples = Vec::new();
    for pool in state.document().pools.iter().filter(|pool| !pool.checks.is_empty()) {
        let found = state.discovered(&pool.name);
        let real_servers = match &pool.source {
            PoolSource::Listed(listed) => listed.as_slice(),
            PoolSource::Discovery(_) => found.map_or(&[][..], |found| &found.real_servers),
        };
        for real_server in real_servers {
            let address = SocketAddr::new(real_server.address, real_server.port);
            let up = state.fault(&pool.name, address).is_none();
            let labels = [("pool", pool.name.as_str()), ("real_server", &address.to_string())];
            samples.extend(labelled(&labels, f64::from(u8::from(up))));
        }
    }
    samples
}

/// Only services whose pool has a sorry pool.
pub(super) fn sorry(state: &State) -> Vec<Sample> {
    let sample =
        |(service, on): (&str, bool)| labelled(&[("service", service)], f64::from(u8::from(on)));
    sorry_pool_activity(state).into_iter().flat_map(sample).collect()
}

/// One sample for each service and verdict.
pub(super) fn services(state: &State, facts: &Facts) -> Vec<Sample> {
    explain(state)
        .iter()
        .flat_map(|view| verdict(("service", &view.name), facts.verdict(view).level()))
        .collect()
}

/// One sample for each VIP group and verdict.
pub(super) fn groups(state: &State, facts: &Facts) -> Vec<Sample> {
    let level = |group: &str| facts.of_group(group).map_or(Level::Serving, |reason| reason.level());
    state
        .document()
        .vips
        .iter()
        .flat_map(|vip| verdict(("vip", &vip.name), level(&vip.name)))
        .collect()
}

fn verdict(object: (&'static str, &str), found: Level) -> Vec<Sample> {
    Level::ALL
        .map(|level| labelled(&[object, ("verdict", level.name())], f64::from(level == found)))
        .concat()
}

/// Only pools whose discovery source has been asked.
pub(super) fn sources(state: &State) -> Vec<Sample> {
    let found = state.document().pools.iter().filter_map(|pool| state.discovered(&pool.name));
    found
        .flat_map(|it| {
            labelled(&[("pool", &it.pool)], f64::from(u8::from(it.status != SourceStatus::Synced)))
        })
        .collect()
}

pub(super) fn nodes(state: &State) -> Vec<Sample> {
    state
        .members()
        .filter(|member| member.is_real_server())
        .flat_map(|member| {
            let ready = state
                .readiness(member.id)
                .is_some_and(|said| said.fault.is_none() && !said.is_adopted());
            labelled(&[("node_name", &member.name)], f64::from(u8::from(ready)))
        })
        .collect()
}
