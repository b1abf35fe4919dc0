//! DNS discovery: SRV records (RFC 2782) and their targets' addresses, or A or AAAA records with a configured port.
//!
//! If the address of one target cannot be resolved, the whole snapshot fails. Leaving the target out would remove it
//! from the pool.

mod answer_size;
mod name_servers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hickory_resolver::net::NetError;
use hickory_resolver::proto::ProtoError;
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use lvsmesh_core::discovery::{Instances, RecentAnswers, Targets};
use lvsmesh_core::model::{DnsRecord, DnsSource, RealServer};
use tokio::time::{sleep, timeout};

use super::source::Source;
use name_servers::NameServers;
pub(super) use name_servers::ResolvConf;

const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum DNS queries in flight: half of the resolver library's limit for one connection.
const MAX_CONCURRENT_QUERIES: usize = 16;

/// Discovery source that polls a DNS name.
pub(super) struct Dns {
    source: DnsSource,
    pub(super) resolv_conf: ResolvConf,
    /// Cached resolvers. If `None`, the next snapshot creates them.
    name_servers: Option<NameServers>,
    recent_answers: RecentAnswers,
}

#[derive(Debug, thiserror::Error)]
#[error("{name}: {cause}")]
pub(super) struct DnsError {
    name: String,
    cause: ResolveError,
}

#[derive(Debug, thiserror::Error)]
enum ResolveError {
    #[error(transparent)]
    InvalidName(ProtoError),
    #[error("port: required for A and AAAA records")]
    MissingPort,
    #[error("{}: {cause}", path.display())]
    UnreadableResolvConf { path: PathBuf, cause: io::Error },
    #[error("{}: {cause}", path.display())]
    InvalidResolvConf { path: PathBuf, cause: Box<NetError> },
    #[error(transparent)]
    BuildResolver(NetError),
    #[error("{}", .0.to_string().lines().next().unwrap_or_default())]
    Lookup(NetError),
    #[error("target {0} has no address")]
    TargetWithoutAddress(Box<Name>),
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

impl Dns {
    pub(super) fn new(source: &DnsSource) -> Self {
        Self {
            source: source.clone(),
            resolv_conf: ResolvConf::default(),
            name_servers: None,
            recent_answers: RecentAnswers::default(),
        }
    }

    pub(super) fn with_recent_answers(self, recent_answers: RecentAnswers) -> Self {
        Self { recent_answers, ..self }
    }

    async fn resolve_real_servers(&mut self) -> Result<Vec<RealServer>, ResolveError> {
        let name = parse_fqdn(&self.source.name)?;
        // Read resolv.conf every time, because it may change while the previous servers still respond.
        let addresses = match self.source.servers.as_slice() {
            [] => self.resolv_conf.read_name_servers().await?,
            configured => configured.to_vec(),
        };
        let servers =
            match self.name_servers.take().filter(|servers| servers.has_addresses(&addresses)) {
                Some(servers) => servers,
                None => NameServers::new(addresses)?,
            };
        let servers = self.name_servers.insert(servers);
        let record_type = match self.source.record {
            DnsRecord::Srv => RecordType::SRV,
            DnsRecord::A => RecordType::A,
            DnsRecord::Aaaa => RecordType::AAAA,
        };
        servers.start_poll(&name, record_type)?;
        Ok(match self.source.record {
            DnsRecord::Srv => resolve_srv(servers, &name).await?,
            DnsRecord::A | DnsRecord::Aaaa => {
                let port = self.source.port.ok_or(ResolveError::MissingPort)?;
                resolve_addresses(servers, &name, record_type)
                    .await?
                    .into_iter()
                    .map(|address| RealServer::new(address, port, self.source.weight))
                    .collect()
            }
        })
    }
}

impl Source for Dns {
    type Error = DnsError;

    async fn wait_until_due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, DnsError> {
        let result = timeout(SNAPSHOT_TIMEOUT, self.resolve_real_servers())
            .await
            .unwrap_or(Err(ResolveError::Timeout(SNAPSHOT_TIMEOUT)));
        if result.is_err() {
            // Reconnect for the next snapshot.
            self.name_servers = self.name_servers.take().and_then(|it| it.reconnect().ok());
        }
        let real_servers =
            result.map_err(|cause| DnsError { name: self.source.name.clone(), cause })?;
        let mut found = Instances::healthy(real_servers).into_targets();
        let may_be_partial = self.name_servers.as_ref().is_some_and(NameServers::may_be_partial);
        found.ignored.extend(self.recent_answers.fill_in(&mut found.real_servers, may_be_partial));
        Ok(found)
    }
}

fn parse_fqdn(name: &str) -> Result<Name, ResolveError> {
    // `from_ascii` accepts `_web._tcp`, which IDNA would reject.
    let mut name = Name::from_ascii(name).map_err(ResolveError::InvalidName)?;
    name.set_fqdn(true);
    Ok(name)
}

/// Returns the address of an A or AAAA record. Skips other types, because an answer may include a CNAME chain.
fn record_address(record: &Record) -> Option<IpAddr> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "an open set: DNS record types")]
    match &record.data {
        RData::A(address) => Some(IpAddr::V4(address.0)),
        RData::AAAA(address) => Some(IpAddr::V6(address.0)),
        _ => None,
    }
}

async fn resolve_addresses(
    servers: &NameServers,
    name: &Name,
    record_type: RecordType,
) -> Result<Vec<IpAddr>, ResolveError> {
    let answer = servers.lookup(name, record_type).await?;
    Ok(answer.iter().flat_map(|answer| answer.answers()).filter_map(record_address).collect())
}

/// Resolves an SRV target to its IPv4 addresses, or to its IPv6 addresses if it has no IPv4 address.
async fn resolve_srv_target(
    servers: &NameServers,
    name: Name,
) -> Result<(Name, Vec<IpAddr>), ResolveError> {
    let mut addresses = resolve_addresses(servers, &name, RecordType::A).await?;
    if addresses.is_empty() {
        addresses = resolve_addresses(servers, &name, RecordType::AAAA).await?;
    }
    if addresses.is_empty() {
        Err(ResolveError::TargetWithoutAddress(Box::new(name)))
    } else {
        Ok((name, addresses))
    }
}

async fn resolve_srv(servers: &NameServers, name: &Name) -> Result<Vec<RealServer>, ResolveError> {
    let Some(answer) = servers.lookup(name, RecordType::SRV).await? else {
        return Ok(Vec::new());
    };
    #[expect(clippy::wildcard_enum_match_arm, reason = "an open set: DNS record types")]
    let services = answer.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(service) => Some(service.clone()),
        _ => None,
    });
    let mut services = keep_preferred_records(services.collect());
    // Servers shuffle their records, so the first of two with the same address would differ from poll to poll.
    services.sort_by_cached_key(|service| (service.target.clone(), Reverse(service.weight)));
    // Most servers include the addresses in the additional section. Missing addresses are queried.
    let mut targets: BTreeMap<Name, Vec<IpAddr>> = BTreeMap::new();
    for record in answer.additionals() {
        if let Some(address @ IpAddr::V4(_)) = record_address(record) {
            targets.entry(record.name.clone()).or_default().push(address);
        }
    }
    let missing: BTreeSet<Name> = services
        .iter()
        .map(|service| service.target.clone())
        .filter(|name| !targets.contains_key(name))
        .collect();
    let queries = stream::iter(missing).map(|name| resolve_srv_target(servers, name));
    let resolved: Vec<_> = queries.buffered(MAX_CONCURRENT_QUERIES).try_collect().await?;
    targets.extend(resolved);

    let mut found = Vec::new();
    for service in services {
        for address in targets.get(&service.target).into_iter().flatten() {
            found.push(RealServer::new(*address, service.port, srv_to_ipvs_weight(service.weight)));
        }
    }
    Ok(found)
}

/// Keeps the SRV records with the lowest priority number. The others are backups (RFC 2782), which a pool does not use.
/// Drops the target `.`, which marks the service as unavailable.
fn keep_preferred_records(services: Vec<SRV>) -> Vec<SRV> {
    let lowest = services.iter().map(|service| service.priority).min();
    services
        .into_iter()
        .filter(|service| Some(service.priority) == lowest && !service.target.is_root())
        .collect()
}

/// Converts an SRV weight. Weight 0 becomes 1, because RFC 2782 gives it a small share and IPVS gives it none.
fn srv_to_ipvs_weight(srv_weight: u16) -> u32 {
    u32::from(srv_weight.max(1))
}
