//! Decides when clients are moved off a real server that no longer serves, if the document names no sysctl profile.
//!
//! With the kernel's defaults, a connection entry outlives its real server: its packets are dropped, and a client that
//! reuses the port returns to a drained real server. `expire_nodest_conn` fixes both (`ip_vs_in_hook` in
//! `ip_vs_core.c`), and leaves established connections and persistence templates alone while the weight is 0.

use std::collections::BTreeSet;

use super::document_index::DocumentIndex;
use super::ipvs_sysctls::{
    EXPIRE_NODEST_CONN, EXPIRE_QUIESCENT_TEMPLATE, fleet_sysctl, has_connections_without_profile,
};
use crate::model::{Document, OnFailure, Pool, PoolSource, Service, SysctlProfile};

/// Whether directors set [`EXPIRE_NODEST_CONN`] because the document says nothing about it.
fn expires_connections_by_default(document: &Document) -> bool {
    has_connections_without_profile(document)
        && !document.fleet.ipvs.sysctls.values.contains_key(EXPIRE_NODEST_CONN)
}

/// Whether directors end the connections of a real server that leaves the IPVS table. Otherwise those hang.
#[must_use]
pub fn expires_connections(document: &Document) -> bool {
    fleet_sysctl(document, EXPIRE_NODEST_CONN) == Some(1)
}

/// Whether `service` removes a real server of `pool` as soon as it leaves its discovery source, instead of draining it.
///
/// Persistent clients ignore weight 0, unless `expire_quiescent_template` is set. That sysctl would also move them off
/// every drained real server, so it is not a default. The drain stays if the document decides on either sysctl, which
/// `on_failure: drain` also does.
pub(super) fn removes_unlisted_servers(
    document: &Document,
    service: &Service,
    pool: &Pool,
) -> bool {
    let sysctls = &document.fleet.ipvs.sysctls;
    !service.persistence.timeout.is_zero()
        && sysctls.profile == SysctlProfile::Unset
        && sysctls.values.get(EXPIRE_NODEST_CONN) != Some(&0)
        && !sysctls.values.contains_key(EXPIRE_QUIESCENT_TEMPLATE)
        && (pool.name != service.pool || pool.on_failure != OnFailure::Drain)
}

/// Returns a warning for each default that starts to affect existing services if the fleet changes to `document`.
#[must_use]
pub fn connection_expiry_warnings(current: &Document, document: &Document) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_set_already = expires_connections(current);
    if !current.services.is_empty() && !is_set_already && expires_connections_by_default(document) {
        warnings.push(format!(
            "fleet.ipvs.sysctls: {EXPIRE_NODEST_CONN} is set to 1 by default. Connections to a removed real server are \
             then reset, also after a false health check failure. This sysctl affects every IPVS service on the \
             directors; set it to 0 under `values` to keep it disabled"
        ));
    }
    let removing = services_that_remove_unlisted_servers(document);
    let removing_now = services_that_remove_unlisted_servers(current);
    let mut existing = current.services.iter().map(|service| service.name.as_str());
    if existing.any(|name| removing.contains(name) && !removing_now.contains(name)) {
        warnings.push(
            "fleet.ipvs.sysctls: a persistent service removes a real server as soon as it leaves its discovery \
             source, which resets its connections; set expire_quiescent_template under `values` to keep draining it"
                .to_owned(),
        );
    }
    warnings
}

fn services_that_remove_unlisted_servers(document: &Document) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let document_index = DocumentIndex::new(document);
    for (index, service) in document.services.iter().enumerate() {
        let Some((_, pool)) = document_index.vip_and_pool(index, service) else { continue };
        let removes = document_index.pool_and_sorry_pools(pool).any(|pool| {
            matches!(pool.source, PoolSource::Discovery(_))
                && removes_unlisted_servers(document, service, pool)
        });
        if removes {
            names.insert(service.name.as_str());
        }
    }
    names
}
