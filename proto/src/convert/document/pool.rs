//! Conversions for pools and their real servers.

use lvsmesh_core::model::{NewServers, OnFailure, Pool, PoolSource, RealServer};

use super::field_values::to_millis;
use super::forwarding;
use crate::v1;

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
            quorum: sorry.map_or_default(|sorry| sorry.quorum),
            hysteresis: sorry.map_or_default(|sorry| sorry.hysteresis),
            // The default is left unset, so that stored bytes and state hashes stay the same.
            on_failure: match pool.on_failure {
                OnFailure::Remove => v1::OnFailure::Unspecified,
                OnFailure::Drain => v1::OnFailure::Drain,
            }
            .into(),
            new_servers: match pool.new_servers {
                NewServers::Up => v1::NewServers::Unspecified,
                NewServers::Down => v1::NewServers::Down,
                NewServers::Auto => v1::NewServers::Auto,
            }
            .into(),
            slow_start_ms: pool.slow_start.map_or_default(to_millis),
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
