//! Conversions for pools and their real servers.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{NewServers, OnFailure, Pool, PoolSource, RealServer};

use super::field_values::{
    duration_if_non_zero, enum_keyword, list_value, map_value, number_if_non_zero,
    string_if_non_empty, to_millis,
};
use super::{check, discovery, forwarding};
use crate::v1;

pub(super) fn to_value(wire: &v1::Pool) -> Value {
    // Protobuf cannot distinguish an empty list from an absent one.
    let has_static_list = wire.discovery.is_none() || !wire.real_servers.is_empty();
    map_value([
        ("name", string_if_non_empty(&wire.name)),
        (
            "real_servers",
            has_static_list.then(|| list_value(&wire.real_servers, real_server_value)),
        ),
        ("discovery", wire.discovery.as_ref().map(discovery::to_value)),
        ("check", checks_value(wire)),
        ("min_healthy", number_if_non_zero(wire.min_healthy)),
        ("sorry", string_if_non_empty(&wire.sorry)),
        ("quorum", number_if_non_zero(wire.quorum)),
        ("hysteresis", number_if_non_zero(wire.hysteresis)),
        ("on_failure", enum_keyword(wire.on_failure, "ON_FAILURE_", v1::OnFailure::as_str_name)),
        (
            "new_servers",
            enum_keyword(wire.new_servers, "NEW_SERVERS_", v1::NewServers::as_str_name),
        ),
        ("slow_start", duration_if_non_zero(wire.slow_start_ms)),
        ("suspect", wire.suspect.map(Value::Bool)),
    ])
}

/// Merges `check` and `more_checks`. They are separate fields because older versions support only one check.
fn checks_value(wire: &v1::Pool) -> Option<Value> {
    match (&wire.check, wire.more_checks.as_slice()) {
        (None, []) => None,
        (Some(check), []) => Some(check::to_value(check)),
        (first, more) => Some(Value::List(first.iter().chain(more).map(check::to_value).collect())),
    }
}

fn real_server_value(wire: &v1::RealServer) -> Value {
    map_value([
        ("address", string_if_non_empty(&wire.address)),
        ("port", wire.port.map(Value::from)),
        ("weight", wire.weight.map(Value::from)),
        ("upper_threshold", number_if_non_zero(wire.upper_threshold)),
        ("lower_threshold", number_if_non_zero(wire.lower_threshold)),
        ("forwarding", enum_keyword(wire.forwarding, "FORWARDING_", v1::Forwarding::as_str_name)),
        ("tunnel", wire.tunnel.as_ref().map(forwarding::tunnel_value)),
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
            // Older versions lack these fields and behave as with the defaults, so defaults are left unset.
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
            slow_start_ms: pool.slow_start.map(to_millis).unwrap_or_default(),
            suspect: (!pool.suspect).then_some(false),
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
                .map_or(v1::Forwarding::Unspecified, forwarding::encode_forwarding_method)
                .into(),
            tunnel: server.forwarding.and_then(forwarding::encode_tunnel),
        }
    }
}
