//! Adds services, and the pools that they share, to the document under construction.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{Document, Listen, Pool, PoolSource, Protocol, RealServer, Service, Vip};

use crate::import::intermediate_model::Entry;
use crate::import::object_names;
use crate::import::statement_results::Outcomes;

/// An imported document, and for each of its objects the IDs of the input statements that define it.
#[derive(Debug, Default)]
pub(super) struct BuiltDocument {
    pub(super) document: Document,
    pub(super) vip_statement_ids: Vec<VipStatementIds>,
    /// Statement IDs, indexed by pool and then by real server.
    pub(super) real_server_statement_ids: Vec<Vec<BTreeSet<usize>>>,
    /// Statement IDs, indexed by service.
    pub(super) service_statement_ids: Vec<BTreeSet<usize>>,
}

#[derive(Debug)]
pub(super) struct VipStatementIds {
    pub(super) group_statement_id: usize,
    pub(super) address_statement_ids: Vec<usize>,
}

/// Names in use and existing pools, for generating unique names and sharing identical pools.
#[derive(Debug, Default)]
pub(super) struct BuilderIndex {
    service_names: object_names::UsedNames,
    pool_names: object_names::UsedNames,
    pool_indexes_by_real_servers: BTreeMap<Vec<RealServer>, Vec<usize>>,
}

/// A service whose addresses are still being collected.
struct PendingService<'a> {
    entry: &'a Entry,
    pool_index: usize,
    addresses: Vec<IpAddr>,
    statement_ids: BTreeSet<usize>,
}

/// Returns a service name such as `web-80`, `web-53-udp`, `web-all` or `mark-7`.
fn service_name(vip: &str, service: &Service) -> String {
    let (protocol, port) = match &service.listen {
        Listen::Mark { mark, .. } => return format!("mark-{mark}"),
        Listen::Port { protocol, port: 0 } => (*protocol, "all".to_owned()),
        Listen::Port { protocol, port } => (*protocol, port.to_string()),
    };
    match protocol {
        Protocol::Tcp => format!("{vip}-{port}"),
        Protocol::Udp | Protocol::Sctp => format!("{vip}-{port}-{}", protocol.name()),
    }
}

impl BuiltDocument {
    /// Adds the services of a VIP group. Entries that differ only in their address become one service.
    pub(super) fn add_services(
        &mut self,
        vip: &Vip,
        by_address: &BTreeMap<IpAddr, Vec<&Entry>>,
        builder_index: &mut BuilderIndex,
    ) {
        let mut pending_services: Vec<PendingService<'_>> = Vec::new();
        let mut by_listen_and_pool: BTreeMap<(&Listen, usize), Vec<usize>> = BTreeMap::new();
        for address in &vip.addresses {
            for &entry in by_address.get(address).into_iter().flatten() {
                let pool_index =
                    self.add_pools(entry, &service_name(&vip.name, &entry.service), builder_index);
                let candidates =
                    by_listen_and_pool.entry((&entry.service.listen, pool_index)).or_default();
                let existing = candidates
                    .iter()
                    .find(|&&index| pending_services[index].entry.service == entry.service);
                let index = existing.copied().unwrap_or_else(|| {
                    candidates.push(pending_services.len());
                    pending_services.push(PendingService {
                        entry,
                        pool_index,
                        addresses: Vec::new(),
                        statement_ids: BTreeSet::new(),
                    });
                    pending_services.len() - 1
                });
                let pending = &mut pending_services[index];
                if pending.addresses.last() != Some(address) {
                    pending.addresses.push(*address);
                }
                pending.statement_ids.extend([entry.origin, entry.listen]);
            }
        }
        for pending in pending_services {
            self.add_service(vip, pending, builder_index);
        }
    }

    /// Adds a service to the document. Its addresses are listed explicitly only if it does not use all of the VIP
    /// group's.
    fn add_service(
        &mut self,
        vip: &Vip,
        pending: PendingService<'_>,
        builder_index: &mut BuilderIndex,
    ) {
        let PendingService { entry, pool_index, mut addresses, statement_ids } = pending;
        if vip.served().all(|address| addresses.contains(&address)) {
            addresses.clear();
        }
        let base_name = service_name(&vip.name, &entry.service);
        let name =
            object_names::unique_name(&base_name, "service", &mut builder_index.service_names);
        self.service_statement_ids.push(statement_ids);
        self.document.services.push(Service {
            name,
            vip: vip.name.clone(),
            addresses,
            pool: self.document.pools[pool_index].name.clone(),
            ..entry.service.clone()
        });
    }

    /// Adds the fwmark services. They have no address, so each goes to the first VIP group that serves its address
    /// family. Any group of the right failover set works, but the input does not say which set that is.
    pub(super) fn add_fwmark_services(
        &mut self,
        entries: &[Entry],
        builder_index: &mut BuilderIndex,
        outcomes: &mut Outcomes,
    ) {
        let mut service_indexes: BTreeMap<(&Listen, bool, usize), usize> = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.address.is_none()) {
            let serves_family = |vip: &&Vip| vip.served().any(|it| it.is_ipv6() == entry.ipv6);
            let mut candidates = self.document.vips.iter().filter(serves_family);
            let Some(vip) = candidates.next().cloned() else {
                let family = if entry.ipv6 { "IPv6" } else { "IPv4" };
                let reason = format!(
                    "a fwmark service needs a VIP group, and none has an {family} address: name the \
                     address that clients use with --vip-address"
                );
                outcomes.mark_unsupported(entry.origin, reason.clone());
                outcomes.mark_unsupported(entry.listen, reason);
                continue;
            };
            let other_sets: Vec<_> = candidates.map(|other| &other.failover_set).collect();
            let name = &vip.name;
            if other_sets.iter().any(|set| **set != vip.failover_set) {
                let reason = format!(
                    "the service was assigned to VIP group {name} and follows its holder: check its `vip`, and use a \
                     separate mark for each failover set"
                );
                outcomes.mark_behaviour_change(entry.listen, reason);
            } else if !other_sets.is_empty() {
                let reason = format!(
                    "the service was assigned to VIP group {name}; the other candidates move with it"
                );
                outcomes.mark_changed(entry.listen, reason);
            }
            let pool_index =
                self.add_pools(entry, &service_name(&vip.name, &entry.service), builder_index);
            let statement_ids = BTreeSet::from([entry.origin, entry.listen]);
            let key = (&entry.service.listen, entry.ipv6, pool_index);
            if let Some(&index) = service_indexes.get(&key) {
                self.service_statement_ids[index].extend(statement_ids);
                continue;
            }
            service_indexes.insert(key, self.service_statement_ids.len());
            let addresses = vip.served().filter(|it| it.is_ipv6() == entry.ipv6).collect();
            let pending = PendingService { entry, pool_index, addresses, statement_ids };
            self.add_service(&vip, pending, builder_index);
        }
    }

    /// Adds or reuses the pool of `entry`, and a pool for its sorry server. Returns the index of the primary pool.
    fn add_pools(
        &mut self,
        entry: &Entry,
        base_name: &str,
        builder_index: &mut BuilderIndex,
    ) -> usize {
        let mut pool = entry.pool.clone();
        if let (Some(sorry), Some((real_server, origin))) = (&mut pool.sorry, &entry.sorry) {
            let sorry_pool = Pool::new("", vec![*real_server]);
            let name = format!("{base_name}-sorry");
            let sorry_index = self.find_or_add_pool(sorry_pool, &[*origin], &name, builder_index);
            sorry.pool = Some(self.document.pools[sorry_index].name.clone());
        }
        self.find_or_add_pool(pool, &entry.real_servers, base_name, builder_index)
    }

    /// Returns the index of an identical existing pool, or adds `pool` and returns its index.
    fn find_or_add_pool(
        &mut self,
        pool: Pool,
        origins: &[usize],
        base_name: &str,
        builder_index: &mut BuilderIndex,
    ) -> usize {
        let real_servers = match &pool.source {
            PoolSource::Listed(real_servers) => real_servers.clone(),
            PoolSource::Discovery(_) => Vec::new(),
        };
        let candidates =
            builder_index.pool_indexes_by_real_servers.entry(real_servers).or_default();
        let is_identical = |&&candidate: &&usize| {
            let existing = &self.document.pools[candidate];
            *existing == Pool { name: existing.name.clone(), ..pool.clone() }
        };
        let index = candidates.iter().find(is_identical).copied().unwrap_or_else(|| {
            let name = object_names::unique_name(base_name, "pool", &mut builder_index.pool_names);
            self.document.pools.push(Pool { name, ..pool });
            self.real_server_statement_ids.push(vec![BTreeSet::new(); origins.len()]);
            candidates.push(self.real_server_statement_ids.len() - 1);
            self.real_server_statement_ids.len() - 1
        });
        for (existing, &origin) in self.real_server_statement_ids[index].iter_mut().zip(origins) {
            existing.insert(origin);
        }
        index
    }
}
