//! The IPVS services that a director has for a VIP that it serves as a real server, but does not hold.
//!
//! It normally has none, because it would schedule the holder's packets a second time. There are two exceptions:
//!
//! - Just after a failover, clients' packets still arrive. Without a service, the node's own TCP would reset them.
//! - The kernel neither counts a synchronized connection nor uses a template unless it has the real server. While
//!   `backup_only` makes its kernel ignore the table, a standby therefore keeps all services under the copy, and the
//!   persistent ones with `sync`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::directors_in_pools::has_several_directors;
use super::document_index::DocumentIndex;
use super::holdings::GroupRoles;
use super::ipvs_table::service_key;
use super::real_server_setup::plan_real_server_config;
use crate::kernel_diff::{NodePlan, RealServerConfig, ServiceKey};
use crate::model::{Document, Scheduler, Service, Vip};
use crate::state::State;

/// How long a former holder goes on forwarding. It covers the successor's election and its announcements.
pub const HANDOVER_TIME: Duration = Duration::from_secs(3);

/// What such a director has in its table for a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StandbyService {
    Absent,
    /// The same as the holder.
    Complete,
    /// Weight 0 for the other machines. Known connections go to their real servers, and all others stay here.
    KnownConnections,
}

impl StandbyService {
    pub(super) fn new(state: &State, service: &Service, vip: &Vip, roles: &GroupRoles) -> Self {
        if roles.released.contains(&vip.name) {
            Self::after_release(state, service, roles.runs_copy)
        } else if roles.has_idle_table
            && (roles.runs_copy || !service.persistence.timeout.is_zero())
        {
            Self::Complete
        } else {
            Self::Absent
        }
    }

    fn after_release(state: &State, service: &Service, runs_copy: bool) -> Self {
        let ipvs = &state.document().fleet.ipvs;
        if !ipvs.connections.are_kept() || !has_several_directors(state) {
            Self::Absent
        } else if service.hashes_alike() {
            // The successor sends only what this table also gives to this machine.
            Self::Complete
        } else if (runs_copy || ipvs.sync.is_some()) && service.scheduler != Scheduler::Dh {
            Self::KnownConnections
        } else {
            Self::Absent
        }
    }
}

/// The IPVS services that a real server with this plan keeps for [`HANDOVER_TIME`] after a tenure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandedOverServices {
    pub unchanged: BTreeSet<ServiceKey>,
    /// Those in which the other machines get weight 0.
    pub for_known_connections: BTreeSet<ServiceKey>,
}

impl HandedOverServices {
    #[must_use]
    pub fn new(state: &State, plan: &NodePlan) -> Self {
        let (mut found, runs_copy) = (Self::default(), plan.director.globals.copy.is_some());
        for (service, keys) in own_services(state.document(), &plan.real_server) {
            match StandbyService::after_release(state, service, runs_copy) {
                StandbyService::Absent => {}
                StandbyService::Complete => found.unchanged.extend(keys),
                StandbyService::KnownConnections => found.for_known_connections.extend(keys),
            }
        }
        found
    }
}

/// Returns the services on the VIPs that a real server has on `lo`, each with its IPVS keys there.
fn own_services<'a>(
    document: &'a Document,
    config: &'a RealServerConfig,
) -> impl Iterator<Item = (&'a Service, Vec<ServiceKey>)> {
    let is_own = |vip: &&Vip| vip.served().any(|it| config.addresses.contains(&it));
    let groups: BTreeMap<&String, &Vip> =
        document.held().filter(is_own).map(|vip| (&vip.name, vip)).collect();
    document.services.iter().filter_map(move |service| {
        let own =
            service.served(groups.get(&service.vip)?).filter(|it| config.addresses.contains(it));
        let keys: Vec<ServiceKey> = own.map(|address| service_key(service, address)).collect();
        (!keys.is_empty()).then_some((service, keys))
    })
}

/// Whether a standby forwards nothing for the fleet, and the document leaves `backup_only` to lvsmesh.
pub(super) fn allows_backup_only(document: &Document, runs_copy: bool) -> bool {
    let ipvs = &document.fleet.ipvs;
    let keeps_by_sync = ipvs.sync.is_some()
        && ipvs.connections.are_kept()
        && ipvs.sysctls.values.get("backup_only") != Some(&0);
    (runs_copy || keeps_by_sync)
        && !document.has_named_sets()
        && document.vips.iter().all(|vip| !vip.is_routed() && !vip.trial)
}

/// Whether a director with this configuration as a real server needs `backup_only` for its persistent services.
pub(super) fn needs_backup_only(document: &Document, config: &RealServerConfig) -> bool {
    own_services(document, config).any(|(service, _)| !service.persistence.timeout.is_zero())
}

/// Returns a warning if `document` has `sync`, but a failover in this fleet would move persistent clients anyway.
#[must_use]
pub fn lost_persistence_warning(state: &State, document: &Document) -> Option<String> {
    if document.fleet.ipvs.sync.is_none()
        || allows_backup_only(document, false)
        || !has_several_directors(state)
    {
        return None;
    }
    let index = DocumentIndex::new(document);
    let director = state.members().filter(|it| it.is_director()).find(|director| {
        needs_backup_only(document, &plan_real_server_config(state, document, &index, director))
    })?;
    Some(format!(
        "fleet.ipvs.sync: persistent clients change their real server when {} takes over, because it is also a real \
         server; to keep them it needs `backup_only`, which `connections: drop`, named failover sets, routed groups \
         and trials rule out",
        director.name
    ))
}
