//! The same decisions in words.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::eligibility::{self, Assessment};
use super::ipvs_table::key;
use super::lookup_cache::Lookup;
use super::sorry_pools;
use crate::model::{NodeName, Pool, Service, Vip};
use crate::plan::ServiceKey;
use crate::state::State;

/// One service, as a status shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceView {
    /// Name.
    pub name: String,
    /// Name of its VIP group.
    pub vip: String,
    /// Name of its own pool.
    pub pool: String,
    /// One for each address that it listens on; for a firewall mark one for each IP version of these.
    pub listens: Vec<ServiceKey>,
    /// The scheduler's name.
    pub scheduler: &'static str,
    /// All of the pool, in its order.
    pub real_servers: Vec<RealServerView>,
    /// How much of its own pool is up, if that serves below its quorum, on one address at least.
    pub shortage: Option<String>,
    /// The pools that stand in for it, in their order.
    pub sorry: Vec<SorryView>,
}

/// A pool that stands in for a service's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SorryView {
    /// Its name.
    pub pool: String,
    /// Why it gets the service's new connections, on one address at least; `None`: it does not.
    pub because: Option<String>,
    /// All of it, in its order. One that does not serve and has no reason stands by.
    pub real_servers: Vec<RealServerView>,
}

/// One real server of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct RealServerView {
    /// Where it answers.
    pub address: SocketAddr,
    /// As asked for, or as an operator has said in place of that; 0 while it is drained, or while another pool stands in for its own.
    pub weight: u32,
    /// The node that it is; `None`: unmanaged.
    pub node: Option<NodeName>,
    /// Its check fails.
    pub failing: bool,
    /// In the forwarding table, for every address of the service that it can be behind.
    pub serving: bool,
    /// Why it does not serve, serves although its check fails, or gets no or fewer new connections, in one line; or what an operator says of it.
    pub reason: Option<String>,
    /// The reason is what an operator wants.
    pub meant: bool,
    /// An operator has drained it.
    pub drained: bool,
}

impl ServiceView {
    /// Real servers of its own pool that get new connections: in the table, with a weight.
    #[must_use]
    pub fn ready(&self) -> usize {
        self.real_servers.iter().filter(|view| view.is_ready()).count()
    }

    /// The pool that stands in for its own, if one does.
    #[must_use]
    pub fn stand_in(&self) -> Option<&SorryView> {
        self.sorry.iter().find(|view| view.because.is_some())
    }
}

impl RealServerView {
    /// Whether it fails its check or cannot answer, and no operator has overruled that.
    #[must_use]
    pub const fn is_down(&self) -> bool {
        !self.meant && (self.failing || !self.serving)
    }

    /// Whether it gets new connections.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.serving && self.weight > 0
    }
}

/// For each service of the document in force, in its order: each real server, whether it serves, and why not.
#[must_use]
pub fn explain(state: &State) -> Vec<ServiceView> {
    let document = state.document();
    let mut lookup = Lookup::new(state);
    let mut views = Vec::new();
    for (index, service) in document.services.iter().enumerate() {
        let Some((vip, pool)) = lookup.names.parts(index, service) else { continue };
        let pools: Vec<&Pool> = lookup.names.tiers(pool).collect();
        let mut listings: Vec<(Listing, Option<String>)> =
            pools.iter().map(|_| (Listing::default(), None)).collect();
        let mut short = None;
        for address in service.served(vip) {
            let tiers = sorry_pools::assess(&mut lookup, service, pool, address);
            let shortage = tiers.first().map(sorry_pools::Tier::shortage);
            if tiers.first().is_some_and(|own| own.serves && own.is_short()) {
                short = short.or_else(|| shortage.clone());
            }
            for (tier, (listing, because)) in tiers.into_iter().zip(&mut listings) {
                if tier.serves && because.is_none() {
                    because.clone_from(&shortage);
                }
                tier.assessments.into_iter().for_each(|assessment| listing.add(assessment));
            }
        }
        let listed = pools.into_iter().zip(listings).map(|(pool, (listing, because))| SorryView {
            pool: pool.name.clone(),
            because,
            real_servers: listing.finish(state, pool),
        });
        let mut listed = listed.collect::<Vec<_>>().into_iter();
        let real_servers = listed.next().map(|own| own.real_servers).unwrap_or_default();
        views.push(ServiceView {
            name: service.name.clone(),
            vip: vip.name.clone(),
            pool: pool.name.clone(),
            listens: listened(service, vip),
            scheduler: service.scheduler.name(),
            real_servers,
            shortage: short,
            sorry: listed.collect(),
        });
    }
    views
}

/// Each service that has a sorry pool, and whether one serves in place of its own, on one address at least.
#[must_use]
pub fn on_sorry(state: &State) -> Vec<(&str, bool)> {
    let mut lookup = Lookup::new(state);
    let mut found = Vec::new();
    for (index, service) in state.document().services.iter().enumerate() {
        let Some((vip, pool)) = lookup.names.parts(index, service) else { continue };
        if pool.sorry_pool().is_some() {
            let elsewhere = service.served(vip).any(|address| {
                let tiers = sorry_pools::assess(&mut lookup, service, pool, address);
                tiers.iter().skip(1).any(|tier| tier.serves)
            });
            found.push((service.name.as_str(), elsewhere));
        }
    }
    found
}

/// Each service as directors have it, and whether its own pool has its quorum; without one, whether anything is up.
#[must_use]
pub fn quorums(state: &State) -> Vec<Quorum> {
    let mut lookup = Lookup::new(state);
    let mut found: BTreeMap<ServiceKey, bool> = BTreeMap::new();
    for (index, service) in state.document().services.iter().enumerate() {
        let Some((vip, pool)) = lookup.names.parts(index, service) else { continue };
        for address in service.served(vip) {
            let tiers = sorry_pools::assess(&mut lookup, service, pool, address);
            let up = tiers.first().is_some_and(sorry_pools::Tier::is_quorate);
            *found.entry(key(service, address)).or_default() |= up;
        }
    }
    found.into_iter().map(|(service, up)| Quorum { service, up }).collect()
}

/// Each real server of each service's own pool as directors have them, and whether it is up.
#[must_use]
pub fn standings(state: &State) -> Vec<Standing> {
    let mut lookup = Lookup::new(state);
    let mut found = Vec::new();
    for (index, service) in state.document().services.iter().enumerate() {
        let Some((vip, pool)) = lookup.names.parts(index, service) else { continue };
        for address in service.served(vip) {
            let assessments = eligibility::assess(&mut lookup, service, pool, address);
            found.extend(assessments.iter().map(|it| Standing {
                service: key(service, address),
                real_server: it.real_server.socket_addr(),
                up: it.is_up(),
            }));
        }
    }
    found
}

/// The real servers of one pool, each once for all addresses of a service.
#[derive(Default)]
struct Listing {
    views: Vec<RealServerView>,
    places: BTreeMap<SocketAddr, usize>,
}

impl Listing {
    /// Adds what is decided for one address; what is wrong with one counts for all.
    fn add(&mut self, assessment: Assessment<'_>) {
        let Assessment { real_server, node, serving, reason, meant, grounds, .. } = assessment;
        let at = real_server.socket_addr();
        let known = self.places.get(&at).and_then(|&place| self.views.get_mut(place));
        if let Some(view) = known {
            if view.serving && !serving {
                view.serving = false;
                (view.reason, view.meant) = (reason, meant);
            }
            return;
        }
        self.places.insert(at, self.views.len());
        self.views.push(RealServerView {
            address: at,
            weight: real_server.weight,
            node: node.map(|node| node.name.clone()),
            failing: grounds.fault.is_some(),
            serving,
            reason,
            meant,
            drained: grounds.drain.is_some(),
        });
    }

    /// What no address can use is shown all the same.
    fn finish(mut self, state: &State, pool: &Pool) -> Vec<RealServerView> {
        for (place, real_server) in state.real_servers(pool).iter().enumerate() {
            let at = real_server.socket_addr();
            if !self.places.contains_key(&at) {
                let view = RealServerView {
                    address: at,
                    weight: real_server.weight,
                    node: None,
                    failing: false,
                    serving: false,
                    reason: Some(stranded(at)),
                    meant: false,
                    drained: false,
                };
                self.views.insert(place.min(self.views.len()), view);
            }
        }
        self.views
    }
}

/// What a service is in the tables, one for each address that it listens on; for a firewall mark one for each IP version of these.
#[must_use]
pub fn listened(service: &Service, vip: &Vip) -> Vec<ServiceKey> {
    let mut listens: Vec<ServiceKey> = Vec::new();
    for key in service.served(vip).map(|address| key(service, address)) {
        if !listens.contains(&key) {
            listens.push(key);
        }
    }
    listens
}

/// Why no address of a service can use a real server.
pub(super) fn stranded(at: SocketAddr) -> String {
    let version = if at.is_ipv6() { "IPv6" } else { "IPv4" };
    format!(
        "it is {version}, but the service has no VIP of that address family; only tunnels without connection synchronization can mix address families"
    )
}

/// Whether the pool behind a service has its quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The service on one address.
    pub service: ServiceKey,
    /// It has.
    pub up: bool,
}

/// Whether a real server is up for a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Standing {
    /// The service on one address.
    pub service: ServiceKey,
    /// Where it answers.
    pub real_server: SocketAddr,
    /// It is up.
    pub up: bool,
}
