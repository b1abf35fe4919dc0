//! Name servers, and how they are asked so that an answer is whole.
//!
//! A list of real servers that is cut off is worse than none: the pool loses members that are well. Some servers cut what does not fit a datagram and do not
//! say so (Consul, unless `enable_truncate` is set), each time at another place. So questions go over TCP first, which every server has to
//! answer (RFC 7766 §5), and over UDP with EDNS where it does not.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;

/// For one question to one server.
const ANSWER: Duration = Duration::from_secs(2);

/// Bytes of a datagram that are asked for: what does not fit is asked for over TCP again.
const DATAGRAM: u16 = 4_096;

/// Where the machine says whom to ask.
#[derive(Clone, Debug)]
pub(in crate::discovery) struct System {
    /// `/etc/resolv.conf`.
    pub(in crate::discovery) file: PathBuf,
    /// The port of every server that it names.
    pub(in crate::discovery) port: u16,
}

impl Default for System {
    fn default() -> Self {
        Self { file: PathBuf::from("/etc/resolv.conf"), port: 53 }
    }
}

impl System {
    /// The servers that the file names now.
    pub(super) async fn servers(&self) -> Result<Vec<SocketAddr>, String> {
        let wrong = |error: String| format!("{}: {error}", self.file.display());
        let text = tokio::fs::read(&self.file).await.map_err(|error| wrong(error.to_string()))?;
        let (config, _) = parse_resolv_conf(text).map_err(|error| wrong(error.to_string()))?;
        let servers = config.name_servers().iter();
        Ok(servers.map(|server| SocketAddr::new(server.ip, self.port)).collect())
    }
}

/// Some name servers, and connections to them.
pub(super) struct Servers {
    addresses: Vec<SocketAddr>,
    streams: TokioResolver,
    datagrams: TokioResolver,
    /// They answer over UDP only.
    no_streams: AtomicBool,
}

impl Servers {
    pub(super) fn new(addresses: Vec<SocketAddr>) -> Result<Self, String> {
        Ok(Self {
            streams: resolver(&addresses, &[ConnectionConfig::tcp()])?,
            datagrams: resolver(&addresses, &[ConnectionConfig::udp(), ConnectionConfig::tcp()])?,
            addresses,
            no_streams: AtomicBool::new(false),
        })
    }

    pub(super) fn are(&self, addresses: &[SocketAddr]) -> bool {
        self.addresses == addresses
    }

    /// What they say about a name; `None` if that is nothing.
    pub(super) async fn ask(
        &self,
        name: &Name,
        kind: RecordType,
    ) -> Result<Option<Lookup>, String> {
        if !self.no_streams.load(Ordering::Relaxed)
            && let Ok(answer) = said(self.streams.lookup(name.clone(), kind).await)
        {
            return Ok(answer);
        }
        let answer = said(self.datagrams.lookup(name.clone(), kind).await);
        if answer.is_ok() {
            self.no_streams.store(true, Ordering::Relaxed);
        }
        answer.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())
    }
}

/// That there is no such name is an answer.
fn said(outcome: Result<Lookup, NetError>) -> Result<Option<Lookup>, NetError> {
    match outcome {
        Ok(lookup) => Ok(Some(lookup)),
        Err(error) if error.is_no_records_found() => Ok(None),
        Err(error) => Err(error),
    }
}

fn resolver(
    servers: &[SocketAddr],
    connections: &[ConnectionConfig],
) -> Result<TokioResolver, String> {
    let server = |at: &SocketAddr| {
        let mut connections = connections.to_vec();
        for connection in &mut connections {
            connection.port = at.port();
        }
        NameServerConfig::new(at.ip(), true, connections)
    };
    let config = ResolverConfig::from_parts(None, vec![], servers.iter().map(server).collect());
    let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let options = builder.options_mut();
    // No cache: the interval says how often the server is asked.
    options.cache_size = 0;
    options.use_hosts_file = ResolveHosts::Never;
    options.timeout = ANSWER;
    options.attempts = 1;
    options.edns0 = true;
    options.edns_payload_len = DATAGRAM;
    builder.build().map_err(|error| error.to_string())
}
