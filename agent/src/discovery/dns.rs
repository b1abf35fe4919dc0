//! Real servers from DNS: SRV (RFC 2782) with the addresses of its targets, or A or AAAA with a port from the document.
//!
//! If the address of one target cannot be resolved, the whole snapshot fails. Leaving the target out would remove it from the pool.

mod name_servers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::{DnsRecord, DnsSource, RealServer};
use tokio::time::{sleep, timeout};

use super::source::Source;
use name_servers::Servers;
pub(super) use name_servers::System;

/// For a whole snapshot; after that it has failed.
const SNAPSHOT: Duration = Duration::from_secs(10);

/// Questions under way at a time: half of what the resolver lets one connection carry.
const AT_ONCE: usize = 16;

/// A name and whom to ask about it.
pub(super) struct Dns {
    source: DnsSource,
    pub(super) system: System,
    /// `None`: the next snapshot connects.
    servers: Option<Servers>,
}

impl Dns {
    pub(super) fn new(source: &DnsSource) -> Self {
        Self { source: source.clone(), system: System::default(), servers: None }
    }

    async fn ask(&mut self) -> Result<Vec<RealServer>, String> {
        let name = absolute(&self.source.name)?;
        // The file may have changed, also where the servers that it named go on answering.
        let addresses = match self.source.servers.as_slice() {
            [] => self.system.servers().await?,
            given => given.to_vec(),
        };
        let servers = match self.servers.take().filter(|servers| servers.are(&addresses)) {
            Some(servers) => servers,
            None => Servers::new(addresses)?,
        };
        let servers = self.servers.insert(servers);
        let found = match self.source.record {
            DnsRecord::Srv => services(servers, &name).await?,
            DnsRecord::A | DnsRecord::Aaaa => {
                let port = self.source.port.ok_or("port: required for A and AAAA records")?;
                addresses_of(servers, &name, self.source.record == DnsRecord::Aaaa)
                    .await?
                    .into_iter()
                    .map(|address| (SocketAddr::new(address, port), self.source.weight))
                    .collect()
            }
        };
        Ok(found
            .into_iter()
            .map(|(at, weight)| RealServer::new(at.ip(), at.port(), weight))
            .collect())
    }
}

impl Source for Dns {
    async fn due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        let answer = timeout(SNAPSHOT, self.ask())
            .await
            .unwrap_or_else(|_| Err(format!("no response within {SNAPSHOT:?}")));
        if answer.is_err() {
            // Other connections may do better.
            self.servers = None;
        }
        let real_servers = answer.map_err(|fault| format!("{}: {fault}", self.source.name))?;
        Ok(Targets { real_servers, ignored: Vec::new(), unhealthy: [].into() })
    }
}

fn absolute(name: &str) -> Result<Name, String> {
    // `from_ascii` takes `_web._tcp` as it is, which IDNA would not.
    let mut name = Name::from_ascii(name).map_err(|error| error.to_string())?;
    name.set_fqdn(true);
    Ok(name)
}

/// A chain of CNAMEs may lead to the records and is part of the answer.
fn address(record: &Record) -> Option<IpAddr> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "an open set: DNS record types")]
    match &record.data {
        RData::A(address) => Some(IpAddr::V4(address.0)),
        RData::AAAA(address) => Some(IpAddr::V6(address.0)),
        _ => None,
    }
}

async fn addresses_of(servers: &Servers, name: &Name, v6: bool) -> Result<Vec<IpAddr>, String> {
    let kind = if v6 { RecordType::AAAA } else { RecordType::A };
    let answer = servers.ask(name, kind).await?;
    Ok(answer.iter().flat_map(|answer| answer.answers()).filter_map(address).collect())
}

/// A target's addresses: the IPv4 ones if it has any.
async fn target(servers: &Servers, name: Name) -> Result<(Name, Vec<IpAddr>), String> {
    let mut addresses = addresses_of(servers, &name, false).await?;
    if addresses.is_empty() {
        addresses = addresses_of(servers, &name, true).await?;
    }
    if addresses.is_empty() {
        Err(format!("target {name} has no address"))
    } else {
        Ok((name, addresses))
    }
}

async fn services(servers: &Servers, name: &Name) -> Result<BTreeMap<SocketAddr, u32>, String> {
    let Some(answer) = servers.ask(name, RecordType::SRV).await? else {
        return Ok(BTreeMap::new());
    };
    #[expect(clippy::wildcard_enum_match_arm, reason = "an open set: DNS record types")]
    let services = answer.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(service) => Some(service.clone()),
        _ => None,
    });
    let services = most_preferred(services.collect());
    // Most servers send the addresses along; the others are asked for them.
    let mut targets: BTreeMap<Name, Vec<IpAddr>> = BTreeMap::new();
    for record in answer.additionals() {
        if let Some(address @ IpAddr::V4(_)) = address(record) {
            targets.entry(record.name.clone()).or_default().push(address);
        }
    }
    let missing: BTreeSet<Name> = services
        .iter()
        .map(|service| service.target.clone())
        .filter(|name| !targets.contains_key(name))
        .collect();
    let questions = stream::iter(missing).map(|name| target(servers, name));
    let asked: Vec<_> = questions.buffered(AT_ONCE).try_collect().await?;
    targets.extend(asked);

    let mut found = BTreeMap::new();
    for service in services {
        for address in targets.get(&service.target).into_iter().flatten() {
            found.insert(SocketAddr::new(*address, service.port), weight(service.weight));
        }
    }
    Ok(found)
}

/// RFC 2782: clients use the lowest priority number that answers, so the others are reserves, which a pool has no use for. A lone target `.`
/// says that there is no such service.
fn most_preferred(services: Vec<SRV>) -> Vec<SRV> {
    let lowest = services.iter().map(|service| service.priority).min();
    services
        .into_iter()
        .filter(|service| Some(service.priority) == lowest && !service.target.is_root())
        .collect()
}

/// RFC 2782 gives weight 0 a small chance; IPVS gives it none.
fn weight(srv: u16) -> u32 {
    u32::from(srv.max(1))
}
