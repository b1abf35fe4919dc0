//! The document as it grows: services, and the pools that they share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{Document, Listen, Pool, PoolSource, Protocol, RealServer, Service, Vip};

use crate::import::intermediate_model::Entry;
use crate::import::object_names;
use crate::import::statement_results::Outcomes;

/// A document with the statements that its objects come from.
#[derive(Debug, Default)]
pub(super) struct BuiltDocument {
    pub(super) document: Document,
    pub(super) vips: Vec<VipOrigin>,
    /// Statements of each pool's real servers.
    pub(super) pools: Vec<Vec<BTreeSet<usize>>>,
    /// Statements of each service.
    pub(super) services: Vec<BTreeSet<usize>>,
}

#[derive(Debug)]
pub(super) struct VipOrigin {
    pub(super) group: usize,
    pub(super) addresses: Vec<usize>,
}

/// What is there already.
#[derive(Debug, Default)]
pub(super) struct Used {
    services: object_names::Taken,
    pools: object_names::Taken,
    /// Places of the pools that have these real servers.
    alike: BTreeMap<Vec<RealServer>, Vec<usize>>,
}

/// A service, while the addresses that it is on are still being found.
struct Found<'a> {
    entry: &'a Entry,
    pool: usize,
    addresses: Vec<IpAddr>,
    origins: BTreeSet<usize>,
}

/// `web-80`, `web-53-udp`, `web-all`, `mark-7`.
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
    /// Adds the services of a VIP group. What is alike on several of its addresses is one service.
    pub(super) fn services(
        &mut self,
        vip: &Vip,
        by_address: &BTreeMap<IpAddr, Vec<&Entry>>,
        used: &mut Used,
    ) {
        let mut all: Vec<Found<'_>> = Vec::new();
        let mut alike: BTreeMap<(&Listen, usize), Vec<usize>> = BTreeMap::new();
        for address in &vip.addresses {
            for &entry in by_address.get(address).into_iter().flatten() {
                let pool = self.pool(entry, &service_name(&vip.name, &entry.service), used);
                let known = alike.entry((&entry.service.listen, pool)).or_default();
                let same = known.iter().find(|&&at| all[at].entry.service == entry.service);
                let at = same.copied().unwrap_or_else(|| {
                    known.push(all.len());
                    all.push(Found {
                        entry,
                        pool,
                        addresses: Vec::new(),
                        origins: BTreeSet::new(),
                    });
                    all.len() - 1
                });
                all[at].addresses.push(*address);
                all[at].origins.extend([entry.origin, entry.listen]);
            }
        }
        for found in all {
            self.service(vip, found, used);
        }
    }

    /// Adds one service; it names its addresses unless they are all that the group serves.
    fn service(&mut self, vip: &Vip, found: Found<'_>, used: &mut Used) {
        let Found { entry, pool, mut addresses, origins } = found;
        if vip.served().all(|address| addresses.contains(&address)) {
            addresses.clear();
        }
        let wanted = service_name(&vip.name, &entry.service);
        self.services.push(origins);
        self.document.services.push(Service {
            name: object_names::unique(&wanted, "service", &mut used.services),
            vip: vip.name.clone(),
            addresses,
            pool: self.document.pools[pool].name.clone(),
            ..entry.service.clone()
        });
    }

    /// Services of firewall marks have no address; they go to the first VIP group that has one of their family, with which all others move.
    pub(super) fn marks(&mut self, entries: &[Entry], used: &mut Used, outcomes: &mut Outcomes) {
        for entry in entries.iter().filter(|entry| entry.address.is_none()) {
            let of_family = |vip: &&Vip| vip.served().any(|it| it.is_ipv6() == entry.ipv6);
            let mut possible = self.document.vips.iter().filter(of_family);
            let (first, another) = (possible.next().cloned(), possible.next().is_some());
            let Some(vip) = first else {
                let family = if entry.ipv6 { "IPv6" } else { "IPv4" };
                let why =
                    format!("a fwmark service needs a VIP group, and none has an {family} address");
                outcomes.unsupported(entry.origin, why.clone());
                outcomes.unsupported(entry.listen, why);
                continue;
            };
            if another {
                let name = &vip.name;
                let why = format!(
                    "the service was assigned to VIP group {name}; all VIP groups fail over together"
                );
                outcomes.changed(entry.listen, why);
            }
            let pool = self.pool(entry, &service_name(&vip.name, &entry.service), used);
            let addresses = vip.served().filter(|it| it.is_ipv6() == entry.ipv6).collect();
            let origins = BTreeSet::from([entry.origin, entry.listen]);
            self.service(&vip, Found { entry, pool, addresses, origins }, used);
        }
    }

    /// The place of an entry's pool, with one behind it for its sorry server.
    fn pool(&mut self, entry: &Entry, wanted: &str, used: &mut Used) -> usize {
        let mut pool = entry.pool.clone();
        if let (Some(sorry), Some((real_server, origin))) = (&mut pool.sorry, &entry.sorry) {
            let page = Pool::new("", vec![*real_server]);
            let place = self.place(page, &[*origin], &format!("{wanted}-sorry"), used);
            sorry.pool = Some(self.document.pools[place].name.clone());
        }
        self.place(pool, &entry.real_servers, wanted, used)
    }

    /// The place of a pool: one that is there already, or a new one.
    fn place(&mut self, pool: Pool, origins: &[usize], wanted: &str, used: &mut Used) -> usize {
        let listed = match &pool.source {
            PoolSource::Listed(listed) => listed.clone(),
            PoolSource::Discovery(_) => Vec::new(),
        };
        let alike = used.alike.entry(listed).or_default();
        let same = |&&at: &&usize| {
            let known = &self.document.pools[at];
            *known == Pool { name: known.name.clone(), ..pool.clone() }
        };
        let index = alike.iter().find(same).copied().unwrap_or_else(|| {
            let name = object_names::unique(wanted, "pool", &mut used.pools);
            self.document.pools.push(Pool { name, ..pool });
            self.pools.push(vec![BTreeSet::new(); origins.len()]);
            alike.push(self.pools.len() - 1);
            self.pools.len() - 1
        });
        for (known, &origin) in self.pools[index].iter_mut().zip(origins) {
            known.insert(origin);
        }
        index
    }
}
