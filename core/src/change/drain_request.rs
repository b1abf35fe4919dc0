//! Decides whether a change can honour a request to drain what it removes.

use std::collections::{BTreeMap, BTreeSet};

use crate::kernel_diff::ServiceKey;
use crate::kernel_target::service_keys;
use crate::model::{Document, Pool, PoolIndex, PoolSource, RealServer, Scheduler, Service};

/// Why a change cannot drain what it removes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrainRefusal {
    #[error("service {service} stops serving {listener}, and only real servers can drain")]
    RemovedListener { service: String, listener: ServiceKey },
    #[error("service {service} stops using pool {pool}, and a real server drains only in its pool")]
    ReplacedPool { service: String, pool: String },
    #[error("service {service} cannot drain a real server, because `dh` would refuse its clients")]
    DestinationHashing { service: String },
}

impl DrainRefusal {
    /// Returns the remedy.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::ReplacedPool { .. } => {
                "keep the service's pool and replace the real servers in it, or cut their connections with --drain 0"
            }
            Self::RemovedListener { .. } => {
                "move the clients away, wait until `lvsctl ipvs conns` lists none there, and omit --drain"
            }
            Self::DestinationHashing { .. } => "omit --drain, or choose another scheduler",
        }
    }
}

/// Checks a change from `old` to `new` whose author has asked for a drain.
///
/// # Errors
///
/// If the change would cut connections at once.
pub fn check(old: &Document, new: &Document) -> Result<(), DrainRefusal> {
    let (old_pools, new_pools) = (PoolIndex::new(old), PoolIndex::new(new));
    let successors = listeners(new);
    for (listener, old_service) in listeners(old) {
        let service = old_service.name.clone();
        let Some(successor) = successors.get(&listener) else {
            return Err(DrainRefusal::RemovedListener { service, listener });
        };
        for old_pool in old_pools.tiers(old_service) {
            let new_pool = new_pools.tiers(successor).find(|it| it.name == old_pool.name);
            if !loses_servers(old_pool, new_pools.tiers(successor)) {
                continue;
            }
            if new_pool.is_none() {
                return Err(DrainRefusal::ReplacedPool { service, pool: old_pool.name.clone() });
            }
            if successor.scheduler == Scheduler::Dh {
                return Err(DrainRefusal::DestinationHashing { service });
            }
        }
    }
    Ok(())
}

/// Returns the service of each IPVS service, except those on trial.
fn listeners(document: &Document) -> BTreeMap<ServiceKey, &Service> {
    let groups: BTreeMap<&String, _> =
        document.vips.iter().filter(|group| !group.trial).map(|it| (&it.name, it)).collect();
    let mut listeners = BTreeMap::new();
    for service in &document.services {
        let keys = groups.get(&service.vip).map(|group| service_keys(service, group));
        listeners.extend(keys.into_iter().flatten().map(|key| (key, service)));
    }
    listeners
}

/// Whether `old` may have a real server that none of the `new` pools has.
fn loses_servers<'a>(old: &Pool, new: impl Iterator<Item = &'a Pool>) -> bool {
    let mut kept = BTreeSet::new();
    for pool in new {
        match &pool.source {
            source if *source == old.source => return false,
            PoolSource::Listed(listed) => kept.extend(listed.iter().map(RealServer::socket_addr)),
            PoolSource::Discovery(_) => {}
        }
    }
    match &old.source {
        PoolSource::Listed(listed) => listed.iter().any(|it| !kept.contains(&it.socket_addr())),
        PoolSource::Discovery(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Vip;

    fn document(vip: u8, pool: &str, servers: &[u8]) -> Document {
        let server = |host: &u8| RealServer::new([10, 0, 0, *host].into(), 80, 1);
        Document {
            vips: vec![Vip::new("web", "eth0", 51, vec![[192, 0, 2, vip].into()])],
            pools: vec![Pool::new(pool, servers.iter().map(server).collect())],
            services: vec![Service::new("web", "web", 80, pool)],
            ..Document::default()
        }
    }

    #[test]
    fn drain_is_refused_if_the_change_would_cut_connections_at_once() {
        let old = document(100, "blue", &[1, 2]);
        let smaller = document(100, "blue", &[1]);
        assert_eq!(check(&old, &smaller), Ok(()));
        assert_eq!(check(&old, &document(100, "renamed", &[1, 2])), Ok(()));

        let mut hashing = smaller.clone();
        hashing.services[0].scheduler = Scheduler::Dh;
        let cases = [
            (document(200, "blue", &[1, 2]), "stops serving"),
            (Document { services: Vec::new(), ..smaller }, "stops serving"),
            (document(100, "green", &[3]), "stops using pool blue"),
            (hashing, "`dh`"),
        ];
        for (new, expected) in cases {
            let refusal = check(&old, &new).unwrap_err().to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}
