//! DNS discovery: SRV records (RFC 2782) and their targets' addresses, or A or AAAA records with a configured port.
//!
//! Each poll asks the name servers in their listed order, as resolv.conf(5) prescribes, and takes all its records from
//! the first that responds. A later one may have another view of the zone.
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
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::ProtoError;
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use lvsmesh_core::discovery::{DnsAnswer, Instances, RecentAnswers, Targets};
use lvsmesh_core::model::{DnsRecord, DnsSource, RealServer};
use lvsmesh_core::time::{Mono, nanos};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::source::Source;
pub(super) use name_servers::ResolvConf;
use name_servers::{NameServer, Session};

/// Time in which one name server must provide all records.
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for repeating a query whose answer lacks a server. A removal is delayed by at most this.
const REPEAT_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum DNS queries in flight: half of the resolver library's limit for one connection.
const MAX_CONCURRENT_QUERIES: usize = 16;

/// Discovery source that polls a DNS name.
pub(super) struct Dns {
    source: DnsSource,
    pub(super) resolv_conf: ResolvConf,
    name_servers: Vec<NameServer>,
    recent_answers: RecentAnswers,
    started_at: Instant,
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
            name_servers: Vec::new(),
            recent_answers: RecentAnswers::default(),
            started_at: Instant::now(),
        }
    }

    pub(super) fn with_recent_answers(self, recent_answers: RecentAnswers) -> Self {
        Self { recent_answers, ..self }
    }

    async fn poll(&mut self) -> Result<Targets, ResolveError> {
        let name = parse_fqdn(&self.source.name)?;
        // Read resolv.conf every time, because it may change while the previous servers still respond.
        let addresses = match self.source.servers.as_slice() {
            [] => self.resolv_conf.read_name_servers().await?,
            configured => configured.to_vec(),
        };
        if !self.name_servers.iter().map(|it| &it.address).eq(&addresses) {
            self.name_servers = addresses.into_iter().map(NameServer::new).collect();
        }
        let mut first_failure = None;
        for server in &mut self.name_servers {
            let session = server.start_poll(&name, record_type(self.source.record))?;
            let result = timeout(SERVER_TIMEOUT, resolve(&session, &name, &self.source)).await;
            match result.unwrap_or(Err(ResolveError::Timeout(SERVER_TIMEOUT))) {
                Err(error @ (ResolveError::Lookup(_) | ResolveError::Timeout(_))) => {
                    server.forget_tcp_failure();
                    first_failure.get_or_insert((server.address, error));
                }
                result => {
                    let warning = first_failure.map(|(failed, error)| {
                        format!(
                            "name server {failed}, for which {} answers: {error}",
                            server.address
                        )
                    });
                    let mut found = self.fill_in(result?, &session, &name).await;
                    found.ignored.extend(warning);
                    return Ok(found);
                }
            }
        }
        Err(first_failure.map_or(ResolveError::Lookup(NetError::NoConnections), |(_, error)| error))
    }

    /// Adds the servers that stay although `answer` lacks them. An empty answer stays empty, because it removes no
    /// server anyway.
    async fn fill_in(&mut self, answer: DnsAnswer, session: &Session, name: &Name) -> Targets {
        if answer.real_servers.is_empty() {
            return Targets::default();
        }
        let now = || Mono(nanos(self.started_at.elapsed()));
        self.recent_answers.record(&answer, now());
        let deadline = Instant::now() + REPEAT_TIMEOUT;
        while self.recent_answers.needs_repeat()
            && let Ok(Ok(answer)) = timeout_at(deadline, resolve(session, name, &self.source)).await
            && !answer.real_servers.is_empty()
        {
            self.recent_answers.record(&answer, now());
        }
        let (real_servers, warning) = self.recent_answers.finish_poll(session.may_be_partial());
        let mut found = Instances::healthy(real_servers).into_targets();
        found.ignored.extend(warning);
        found
    }
}

impl Source for Dns {
    type Error = DnsError;

    async fn wait_until_due(&mut self) {
        sleep(self.source.interval).await;
    }

    async fn snapshot(&mut self) -> Result<Targets, DnsError> {
        self.poll().await.map_err(|cause| DnsError { name: self.source.name.clone(), cause })
    }
}

const fn record_type(record: DnsRecord) -> RecordType {
    match record {
        DnsRecord::Srv => RecordType::SRV,
        DnsRecord::A => RecordType::A,
        DnsRecord::Aaaa => RecordType::AAAA,
    }
}

/// Looks up the source's real servers once.
async fn resolve(
    session: &Session,
    name: &Name,
    source: &DnsSource,
) -> Result<DnsAnswer, ResolveError> {
    let record_type = record_type(source.record);
    let Some(answer) = session.lookup(name, record_type).await? else {
        return Ok(DnsAnswer::default());
    };
    let real_servers = match source.record {
        DnsRecord::Srv => resolve_srv(session, &answer).await?,
        DnsRecord::A | DnsRecord::Aaaa => {
            let port = source.port.ok_or(ResolveError::MissingPort)?;
            let addresses = answer.answers().iter().filter_map(record_address);
            addresses.map(|address| RealServer::new(address, port, source.weight)).collect()
        }
    };
    let records = answer.answers().iter().filter(|it| it.record_type() == record_type);
    let ttl = Duration::from_secs(records.map(|it| it.ttl).min().unwrap_or_default().into());
    Ok(DnsAnswer { real_servers, ttl, is_authoritative: answer.message().metadata.authoritative })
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
    session: &Session,
    name: &Name,
    record_type: RecordType,
) -> Result<Vec<IpAddr>, ResolveError> {
    let answer = session.lookup(name, record_type).await?;
    Ok(answer.iter().flat_map(|answer| answer.answers()).filter_map(record_address).collect())
}

/// Resolves an SRV target to its IPv4 addresses, or to its IPv6 addresses if it has no IPv4 address.
async fn resolve_srv_target(
    session: &Session,
    name: Name,
) -> Result<(Name, Vec<IpAddr>), ResolveError> {
    let mut addresses = resolve_addresses(session, &name, RecordType::A).await?;
    if addresses.is_empty() {
        addresses = resolve_addresses(session, &name, RecordType::AAAA).await?;
    }
    if addresses.is_empty() {
        Err(ResolveError::TargetWithoutAddress(Box::new(name)))
    } else {
        Ok((name, addresses))
    }
}

async fn resolve_srv(session: &Session, answer: &Lookup) -> Result<Vec<RealServer>, ResolveError> {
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
    let queries = stream::iter(missing).map(|name| resolve_srv_target(session, name));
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
fn keep_preferred_records(mut services: Vec<SRV>) -> Vec<SRV> {
    let lowest = services.iter().map(|service| service.priority).min();
    services.retain(|service| Some(service.priority) == lowest && !service.target.is_root());
    services
}

/// Converts an SRV weight. Weight 0 becomes 1, because RFC 2782 gives it a small share and IPVS gives it none.
fn srv_to_ipvs_weight(srv_weight: u16) -> u32 {
    u32::from(srv_weight.max(1))
}
