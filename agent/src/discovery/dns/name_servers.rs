//! DNS client that avoids truncated answers.
//!
//! A truncated list is worse than none, because the pool loses healthy members. Some servers truncate UDP answers, at a
//! varying position, without setting the TC flag (Consul, unless `enable_truncate` is set). Queries therefore use TCP
//! first, which every server must support (RFC 7766 §5), and fall back to UDP with EDNS. While UDP is in use, each
//! poll tries TCP again in the background, so that a firewall that drops TCP delays no poll.
//!
//! A connection lasts for one poll, because a server may have only a few for all its clients (RFC 7766 §6.2).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;
use tokio::task::JoinSet;

use super::ResolveError;
use super::answer_size::{FULL_TCP_LEN, FULL_UDP_LEN, records_len};

/// Timeout for one query over one protocol.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Advertised UDP payload size in bytes. Larger answers are retried over TCP.
const EDNS_PAYLOAD_LEN: u16 = 4_096;

/// Location of the system's resolver configuration.
#[derive(Clone, Debug)]
pub(in crate::discovery) struct ResolvConf {
    pub(in crate::discovery) path: PathBuf,
    /// Port of all name servers listed in the file.
    pub(in crate::discovery) port: u16,
}

impl Default for ResolvConf {
    fn default() -> Self {
        Self { path: PathBuf::from("/etc/resolv.conf"), port: 53 }
    }
}

impl ResolvConf {
    /// Reads the current name server addresses from the file.
    pub(super) async fn read_name_servers(&self) -> Result<Vec<SocketAddr>, ResolveError> {
        let text = tokio::fs::read(&self.path).await.map_err(|cause| {
            ResolveError::UnreadableResolvConf { path: self.path.clone(), cause }
        })?;
        let (config, _) = parse_resolv_conf(text).map_err(|cause| {
            ResolveError::InvalidResolvConf { path: self.path.clone(), cause: Box::new(cause) }
        })?;
        let servers = config.name_servers().iter();
        Ok(servers.map(|server| SocketAddr::new(server.ip, self.port)).collect())
    }
}

/// One name server, and what earlier polls have shown about it.
pub(super) struct NameServer {
    pub(super) address: SocketAddr,
    tcp: Arc<TcpHistory>,
    /// At most one background query, which tests whether TCP works again.
    tcp_retry: JoinSet<()>,
}

#[derive(Default)]
struct TcpHistory {
    has_worked: AtomicBool,
    /// Set when a query has failed over TCP and succeeded over UDP, until TCP works again.
    is_failing: AtomicBool,
}

/// The TCP and UDP resolvers of one poll. Dropping it closes the connection.
pub(super) struct Session {
    tcp_resolver: TokioResolver,
    udp_resolver: TokioResolver,
    tcp: Arc<TcpHistory>,
    may_be_partial: AtomicBool,
}

impl NameServer {
    pub(super) fn new(address: SocketAddr) -> Self {
        Self { address, tcp: Arc::default(), tcp_retry: JoinSet::new() }
    }

    /// Makes the next poll try TCP first.
    pub(super) fn forget_tcp_failure(&self) {
        self.tcp.is_failing.store(false, Ordering::Relaxed);
    }

    /// Starts a series of lookups. If TCP is failing, retries it with this query, without waiting for the result.
    pub(super) fn start_poll(
        &mut self,
        name: &Name,
        record_type: RecordType,
    ) -> Result<Session, ResolveError> {
        let (tcp, udp) = (ConnectionConfig::tcp, ConnectionConfig::udp);
        while self.tcp_retry.try_join_next().is_some() {}
        if self.tcp.is_failing.load(Ordering::Relaxed) && self.tcp_retry.is_empty() {
            let resolver = build_resolver(self.address, vec![tcp()])?;
            let name = name.clone();
            let history = Arc::clone(&self.tcp);
            self.tcp_retry.spawn(async move {
                if no_records_as_none(resolver.lookup(name, record_type).await).is_ok() {
                    history.has_worked.store(true, Ordering::Relaxed);
                    history.is_failing.store(false, Ordering::Relaxed);
                }
            });
        }
        Ok(Session {
            tcp_resolver: build_resolver(self.address, vec![tcp()])?,
            udp_resolver: build_resolver(self.address, vec![udp(), tcp()])?,
            tcp: Arc::clone(&self.tcp),
            may_be_partial: AtomicBool::new(false),
        })
    }
}

impl Session {
    /// Whether one of the answers may lack records.
    pub(super) fn may_be_partial(&self) -> bool {
        self.may_be_partial.load(Ordering::Relaxed)
    }

    /// Queries the name server. Returns `None` if there are no such records.
    pub(super) async fn lookup(
        &self,
        name: &Name,
        record_type: RecordType,
    ) -> Result<Option<Lookup>, ResolveError> {
        let is_full =
            |answer: Option<&Lookup>, len| answer.is_some_and(|it| records_len(it) >= len);
        let tries_tcp = !self.tcp.is_failing.load(Ordering::Relaxed);
        if tries_tcp
            && let Ok(answer) =
                no_records_as_none(self.tcp_resolver.lookup(name.clone(), record_type).await)
        {
            self.tcp.has_worked.store(true, Ordering::Relaxed);
            self.may_be_partial.fetch_or(is_full(answer.as_ref(), FULL_TCP_LEN), Ordering::Relaxed);
            return Ok(answer);
        }
        let answer = no_records_as_none(self.udp_resolver.lookup(name.clone(), record_type).await)
            .map_err(ResolveError::Lookup)?;
        self.tcp.is_failing.fetch_or(tries_tcp, Ordering::Relaxed);
        // One failure does not show that the site has no TCP, because a new leader may start during an outage.
        let expects_tcp = tries_tcp || self.tcp.has_worked.load(Ordering::Relaxed);
        let may_be_partial = expects_tcp || is_full(answer.as_ref(), FULL_UDP_LEN);
        self.may_be_partial.fetch_or(may_be_partial, Ordering::Relaxed);
        Ok(answer)
    }
}

/// Maps a "no records" error to `Ok(None)`, because it is a valid answer.
fn no_records_as_none(outcome: Result<Lookup, NetError>) -> Result<Option<Lookup>, NetError> {
    match outcome {
        Ok(lookup) => Ok(Some(lookup)),
        Err(error) if error.is_no_records_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Builds a resolver for one server. With several, the library would believe the fastest, or let a silent one use up
/// the time of all.
fn build_resolver(
    address: SocketAddr,
    mut connections: Vec<ConnectionConfig>,
) -> Result<TokioResolver, ResolveError> {
    for connection in &mut connections {
        connection.port = address.port();
    }
    let server = NameServerConfig::new(address.ip(), true, connections);
    let config = ResolverConfig::from_parts(None, vec![], vec![server]);
    let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let options = builder.options_mut();
    // No cache: the source's interval alone determines how often the server is queried.
    options.cache_size = 0;
    options.use_hosts_file = ResolveHosts::Never;
    options.timeout = QUERY_TIMEOUT;
    // This counts further attempts. UDP follows TCP, and retransmits within its timeout.
    options.attempts = 0;
    options.edns0 = true;
    options.edns_payload_len = EDNS_PAYLOAD_LEN;
    builder.build().map_err(ResolveError::BuildResolver)
}
