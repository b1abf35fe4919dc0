//! Decides whether real servers can take over traffic in a deployment: after a drain, or from those that they replace.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::eligibility::{Assessment, assess_real_servers};
use super::local_discovery::services_using;
use super::lookup_cache::LookupCache;
use crate::command::{Command, Discovered, Verdict};
use crate::discovery::merge_discovery_result;
use crate::model::{Pool, RealServer};
use crate::state::State;

/// Returns the healthy servers among `retiring` that a service still needs, because too few of the `listed` ones can
/// serve yet. `unhealthy` is the source's report, and `has_passed` tells whether a server has passed its health checks.
#[must_use]
pub fn servers_still_needed(
    state: &State,
    pool: &str,
    listed: &[RealServer],
    retiring: &[RealServer],
    unhealthy: &BTreeSet<SocketAddr>,
    has_passed: impl Fn(SocketAddr) -> bool,
) -> BTreeSet<SocketAddr> {
    let both = merge_discovery_result(pool, Ok([retiring, listed].concat()), None);
    let mut next = state.clone();
    next.apply_locally(0, Command::Discovered(Discovered { unhealthy: unhealthy.clone(), ..both }));
    let (document, mut lookup) = (next.document(), LookupCache::new(&next));
    let mut needed = BTreeSet::new();
    let Some(pool) = document.pool(pool) else { return needed };
    let retiring: BTreeSet<SocketAddr> = retiring.iter().map(RealServer::socket_addr).collect();
    let can_serve = |it: &&Assessment<'_>| {
        it.is_up()
            && (!depends_on_checks(&next, pool, &it.real_server)
                || has_passed(it.real_server.socket_addr()))
    };
    let weight = |it: &Assessment<'_>| u64::from(it.real_server.weight);
    for service in services_using(document, &pool.name) {
        for vip in document.vip(&service.vip).into_iter().flat_map(|group| service.served(group)) {
            let (old, new): (Vec<_>, Vec<_>) = assess_real_servers(&mut lookup, service, pool, vip)
                .into_iter()
                .filter(is_meant_to_serve)
                .partition(|it| retiring.contains(&it.real_server.socket_addr()));
            // Waiting cannot provide more than the listed weight.
            let required = next.required_weight(pool).min(new.iter().map(weight).sum());
            if new.iter().filter(can_serve).map(weight).sum::<u64>() < required {
                needed.extend(
                    old.iter().filter(|it| it.is_up()).map(|it| it.real_server.socket_addr()),
                );
            }
        }
    }
    needed
}

/// Whether neither its weight nor an operator keeps new connections away from a server.
fn is_meant_to_serve(server: &Assessment<'_>) -> bool {
    let inputs = &server.inputs;
    inputs.drain.is_none()
        && match inputs.active_override.map(|it| it.verdict) {
            Some(Verdict::Down) => false,
            Some(Verdict::Weight(weight)) => weight > 0,
            Some(Verdict::Up) | None => inputs.listed_weight > 0,
        }
}

fn depends_on_checks(state: &State, pool: &Pool, server: &RealServer) -> bool {
    pool.checks.iter().any(|check| check.is_for(server.socket_addr()))
        && state.overridden(server).is_none_or(|it| it.verdict != Verdict::Up)
}
