//! Pools and their real servers.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{NewServers, OnFailure, Pool, PoolSource, RealServer};

use super::field_values::{filled, map, millis, number, span, values, word};
use super::{check, discovery, forwarding};
use crate::v1;

pub(super) fn tree(wire: &v1::Pool) -> Value {
    // The wire does not tell an empty list from none.
    let listed = wire.discovery.is_none() || !wire.real_servers.is_empty();
    map([
        ("name", filled(&wire.name)),
        ("real_servers", listed.then(|| values(&wire.real_servers, real_server))),
        ("discovery", wire.discovery.as_ref().map(discovery::tree)),
        ("check", checks(wire)),
        ("min_healthy", number(wire.min_healthy)),
        ("sorry", filled(&wire.sorry)),
        ("quorum", number(wire.quorum)),
        ("hysteresis", number(wire.hysteresis)),
        ("on_failure", word(wire.on_failure, "ON_FAILURE_", v1::OnFailure::as_str_name)),
        ("new_servers", word(wire.new_servers, "NEW_SERVERS_", v1::NewServers::as_str_name)),
        ("slow_start", span(wire.slow_start_ms)),
    ])
}

/// Earlier versions have one, in a field of its own.
fn checks(wire: &v1::Pool) -> Option<Value> {
    match (&wire.check, wire.more_checks.as_slice()) {
        (None, []) => None,
        (Some(check), []) => Some(check::tree(check)),
        (first, more) => Some(Value::List(first.iter().chain(more).map(check::tree).collect())),
    }
}

fn real_server(wire: &v1::RealServer) -> Value {
    map([
        ("address", filled(&wire.address)),
        ("port", wire.port.map(Value::from)),
        ("weight", wire.weight.map(Value::from)),
        ("upper_threshold", number(wire.upper_threshold)),
        ("lower_threshold", number(wire.lower_threshold)),
        ("forwarding", word(wire.forwarding, "FORWARDING_", v1::Forwarding::as_str_name)),
        ("tunnel", wire.tunnel.as_ref().map(forwarding::tunnel)),
    ])
}

impl From<&Pool> for v1::Pool {
    fn from(pool: &Pool) -> Self {
        let (real_servers, discovery) = match &pool.source {
            PoolSource::Listed(listed) => (listed.iter().map(Into::into).collect(), None),
            PoolSource::Discovery(discovery) => (Vec::new(), Some((discovery, pool.guard).into())),
        };
        let sorry = pool.sorry.as_ref();
        Self {
            name: pool.name.clone(),
            real_servers,
            discovery,
            check: pool.checks.first().map(Into::into),
            more_checks: pool.checks.iter().skip(1).map(Into::into).collect(),
            min_healthy: pool.min_healthy,
            sorry: pool.sorry_pool().unwrap_or_default().to_owned(),
            quorum: sorry.map(|sorry| sorry.quorum).unwrap_or_default(),
            hysteresis: sorry.map(|sorry| sorry.hysteresis).unwrap_or_default(),
            // Earlier versions know no such fields, and the defaults are what they do.
            on_failure: match pool.on_failure {
                OnFailure::Remove => v1::OnFailure::Unspecified,
                OnFailure::Drain => v1::OnFailure::Drain,
            }
            .into(),
            new_servers: match pool.new_servers {
                NewServers::Up => v1::NewServers::Unspecified,
                NewServers::Down => v1::NewServers::Down,
            }
            .into(),
            slow_start_ms: pool.slow_start.map(millis).unwrap_or_default(),
        }
    }
}

impl From<&RealServer> for v1::RealServer {
    fn from(server: &RealServer) -> Self {
        Self {
            address: server.address.to_string(),
            port: Some(server.port.into()),
            weight: Some(server.weight),
            upper_threshold: server.upper_threshold,
            lower_threshold: server.lower_threshold,
            forwarding: server
                .forwarding
                .map_or(v1::Forwarding::Unspecified, forwarding::method)
                .into(),
            tunnel: server.forwarding.and_then(forwarding::encapsulation),
        }
    }
}
