//! Decides how far a holder can follow discovery while the log cannot commit.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::eligibility::{Remedy, assess_real_servers};
use super::lookup_cache::LookupCache;
use crate::command::Command;
use crate::discovery::merge_discovery_result;
use crate::model::{Discovery, Document, PoolSource, RealServer, Service};
use crate::state::State;

pub(super) fn services_using<'a>(
    document: &'a Document,
    pool: &'a str,
) -> impl Iterator<Item = &'a Service> {
    document.services.iter().filter(move |it| document.tiers(it).any(|tier| tier.name == pool))
}

/// Returns why the discovery of `pool` is paused while there is no leader, if it is.
#[must_use]
pub fn discovery_pause(state: &State, pool: &str, has_holder: bool) -> Option<&'static str> {
    let document = state.document();
    let PoolSource::Discovery(source) = &document.pool(pool)?.source else { return None };
    if *source == Discovery::Push {
        Some("`push` needs a leader")
    } else if services_using(document, pool).any(|it| document.routed_group(it).is_some()) {
        Some("the directors of a routed VIP group need a leader to keep their tables equal")
    } else {
        (!has_holder).then_some("there is neither a leader nor a holder")
    }
}

/// Returns the servers in `found` that could not serve in `pool` until the log has told their agents to set them up.
#[must_use]
pub fn servers_awaiting_setup(
    state: &State,
    pool: &str,
    found: &[RealServer],
) -> BTreeSet<SocketAddr> {
    let (mut next, mut waiting) = (state.clone(), BTreeSet::new());
    let discovered = merge_discovery_result(pool, Ok(found.to_vec()), None);
    next.apply_locally(0, Command::Discovered(discovered));
    let (document, mut lookup) = (next.document(), LookupCache::new(&next));
    let Some(pool) = document.pool(pool) else { return waiting };
    for service in services_using(document, &pool.name) {
        for vip in document.vip(&service.vip).into_iter().flat_map(|group| service.served(group)) {
            let assessments = assess_real_servers(&mut lookup, service, pool, vip).into_iter();
            let unready = assessments.filter(|it| {
                it.inputs.obstacle.as_ref().is_some_and(|it| it.remedy == Remedy::Wait)
            });
            waiting.extend(unready.map(|it| it.real_server.socket_addr()));
        }
    }
    waiting
}
