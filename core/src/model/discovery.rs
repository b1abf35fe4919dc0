//! Discovery sources for real servers.
//!
//! To add a source (search for `nacos` to see an example of each step):
//!
//! 1. Here: add a variant to [`Discovery`], and a struct for its settings.
//! 2. `core/src/document/discovery.rs` and a new file in `discovery/` there: declare, read, write, validate and
//!    describe its keys.
//! 3. `core/src/document/feature_level.rs`: give it a level.
//! 4. `core/src/change/preview/keys.rs`: classify what clients can notice when each key changes.
//! 5. `core/src/document/secrets.rs`: declare the secret keys. Its tests list the public ones.
//! 6. `proto/lvsmesh/v1/desired.proto` and `proto/src/convert/document/discovery.rs`: store and send it.
//! 7. `agent/src/discovery.rs` and a new file in `discovery/` there: implement the client.
//! 8. `agent/src/metrics/fleet_state.rs`: say whether it reports the health of its servers. If it can list a server as
//!    being in maintenance, add it to `has_maintenance_mode` in `core/src/model/pool.rs`; the compiler does not ask.
//! 9. Add examples to `core/src/document/arbitrary.rs`, `core/src/document/tests/every_key.rs` and
//!    `tests/tidy/manual/keys.rs`. Update the message that lists the sources in `core/src/document/tests.rs` and
//!    `proto/src/convert/document/tests.rs`. Test it against the real server in `tests/netns/integrations/discovery/`.
//! 10. `docs/guides/discovery.md`: describe it, add its limits to `docs/reference/limits.md` and `tests/limits.md`, and
//!     regenerate the reference (`CONTRIBUTING.md`).

use std::net::SocketAddr;
use std::time::Duration;

use super::TlsFiles;
use super::keywords::keyword_enum;

/// A source from which real servers are discovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// A watched file in Prometheus' `file_sd` format.
    File(FileSource),
    /// A DNS name that is resolved periodically.
    Dns(DnsSource),
    /// An HTTP endpoint in Prometheus' `http_sd` format.
    Http(HttpSource),
    Consul(ConsulSource),
    Etcd(EtcdSource),
    Kubernetes(KubernetesSource),
    Nacos(NacosSource),
    /// A client that calls `SyncPool`.
    Push,
}

/// Safeguards against sudden changes in a pool's discovery results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guard {
    /// How long a result that drops more than half of the pool's real servers must persist before it is applied; 0
    /// applies it at once.
    pub hold_back: Duration,
    /// Maximum time for which a real server that left the result keeps its open connections; 0 removes it at once.
    pub drain: Duration,
}

impl Default for Guard {
    fn default() -> Self {
        Self { hold_back: Duration::from_secs(30), drain: Duration::from_mins(5) }
    }
}

impl Discovery {
    /// Returns the TLS files of an HTTP-based source.
    #[must_use]
    pub const fn tls(&self) -> Option<&TlsFiles> {
        match self {
            Self::Http(HttpSource { tls, .. })
            | Self::Consul(ConsulSource { tls, .. })
            | Self::Etcd(EtcdSource { tls, .. })
            | Self::Kubernetes(KubernetesSource { tls, .. })
            | Self::Nacos(NacosSource { tls, .. }) => Some(tls),
            Self::File(_) | Self::Dns(_) | Self::Push => None,
        }
    }

    /// Returns the path of the source's token or password file.
    #[must_use]
    pub fn credential_file(&self) -> Option<&str> {
        match self {
            Self::Http(HttpSource { token_file: file, .. })
            | Self::Consul(ConsulSource { token_file: file, .. })
            | Self::Etcd(EtcdSource { password_file: file, .. })
            | Self::Kubernetes(KubernetesSource { token_file: file, .. })
            | Self::Nacos(NacosSource { password_file: file, .. }) => file.as_deref(),
            Self::File(_) | Self::Dns(_) | Self::Push => None,
        }
    }

    /// Returns the document key for this kind of source.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Dns(_) => "dns",
            Self::Http(_) => "http",
            Self::Consul(_) => "consul",
            Self::Etcd(_) => "etcd",
            Self::Kubernetes(_) => "kubernetes",
            Self::Nacos(_) => "nacos",
            Self::Push => "push",
        }
    }

    /// Whether both sources query the same real servers, ignoring polling intervals and registry server addresses.
    #[must_use]
    pub(crate) fn has_same_query(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(this), Self::File(other)) => this.path == other.path,
            (Self::Dns(this), Self::Dns(other)) => {
                (&this.name, this.record, this.port, this.weight)
                    == (&other.name, other.record, other.port, other.weight)
            }
            (Self::Http(this), Self::Http(other)) => this.url == other.url,
            (Self::Consul(this), Self::Consul(other)) => {
                (&this.service, &this.datacenter, &this.tags)
                    == (&other.service, &other.datacenter, &other.tags)
            }
            (Self::Etcd(this), Self::Etcd(other)) => this.prefix == other.prefix,
            (Self::Kubernetes(this), Self::Kubernetes(other)) => {
                (&this.service, &this.namespace, &this.port)
                    == (&other.service, &other.namespace, &other.port)
            }
            (Self::Nacos(this), Self::Nacos(other)) => {
                (&this.service, &this.group, &this.namespace, &this.clusters)
                    == (&other.service, &other.group, &other.namespace, &other.clusters)
            }
            (Self::Push, Self::Push) => true,
            (
                Self::File(_)
                | Self::Dns(_)
                | Self::Http(_)
                | Self::Consul(_)
                | Self::Etcd(_)
                | Self::Kubernetes(_)
                | Self::Nacos(_)
                | Self::Push,
                _,
            ) => false,
        }
    }
}

/// A watched file on the leader's machine: JSON or YAML, `[{"targets": ["10.0.0.1:80"], "labels": {"weight": "3"}}]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileSource {
    /// Absolute path.
    pub path: String,
    /// Maximum time between reads of the file, 100 ms to 1 h; default 5 s.
    pub interval: Duration,
}

/// An HTTP endpoint that the leader polls. It returns JSON in the format of a [`FileSource`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpSource {
    /// `http://HOST[:PORT]/PATH` or `https://HOST[:PORT]/PATH`.
    pub url: String,
    /// A file on the directors whose first line is sent as a bearer token.
    pub token_file: Option<String>,
    /// Whether an `https` server's certificate must be valid for the URL's host. Default true, even without TLS.
    pub verify: bool,
    pub tls: TlsFiles,
    /// Polling interval, 100 ms to 1 h; default 5 s.
    pub interval: Duration,
}

/// The instances of a service in the Consul catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsulSource {
    pub service: String,
    /// URL of Consul's HTTP API; default [`Self::URL`].
    pub url: String,
    /// `None` uses the datacenter of the queried Consul agent.
    pub datacenter: Option<String>,
    /// Tags that an instance must all have.
    pub tags: Vec<String>,
    /// A file on the directors whose first line is sent as a bearer token.
    pub token_file: Option<String>,
    /// Whether the server's TLS certificate is verified. Default true.
    pub verify: bool,
    pub tls: TlsFiles,
}

impl ConsulSource {
    /// Default URL, which is the local Consul agent.
    pub const URL: &str = "http://127.0.0.1:8500";
}

/// etcd keys with a common prefix. Each value has the format of a target group of a [`FileSource`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdSource {
    pub prefix: String,
    /// Client URLs of the etcd members, any of which may be used; default [`Self::ENDPOINT`].
    pub endpoints: Vec<String>,
    /// User name for password authentication; `None` connects anonymously.
    pub user: Option<String>,
    /// A file on the directors whose first line is the password.
    pub password_file: Option<String>,
    /// Whether the server's TLS certificate is verified. Default true.
    pub verify: bool,
    pub tls: TlsFiles,
}

impl EtcdSource {
    /// Default endpoint, which is the local etcd member.
    pub const ENDPOINT: &str = "http://127.0.0.1:2379";
}

/// The endpoints of a Kubernetes service, read from its endpoint slices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesSource {
    pub service: String,
    /// `None` uses the namespace of the agent's pod, or `default`.
    pub namespace: Option<String>,
    /// Name of the service's port. May be `None` if the service has only one port.
    pub port: Option<String>,
    /// URL of the API server; `None` uses the cluster in which the agent runs.
    pub url: Option<String>,
    /// Path of the bearer token file. If this and `url` are `None`, the pod's own token is used.
    pub token_file: Option<String>,
    /// Whether the server's TLS certificate is verified. Default true.
    pub verify: bool,
    pub tls: TlsFiles,
}

/// The enabled instances of a Nacos service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NacosSource {
    pub service: String,
    /// URL of the Nacos HTTP API, including the context path.
    pub url: String,
    /// The service's Nacos group.
    pub group: String,
    /// Namespace ID; `None` uses the public namespace.
    pub namespace: Option<String>,
    /// An instance must be in one of these clusters. Empty matches any cluster.
    pub clusters: Vec<String>,
    /// User name for password authentication; `None` connects anonymously.
    pub user: Option<String>,
    /// A file on the directors whose first line is the password.
    pub password_file: Option<String>,
    /// Whether the server's TLS certificate is verified. Default true.
    pub verify: bool,
    pub tls: TlsFiles,
    /// Polling interval.
    pub interval: Duration,
}

/// A DNS name that is resolved periodically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsSource {
    /// The name to resolve; a trailing dot is implied.
    pub name: String,
    pub record: DnsRecord,
    /// Port for A and AAAA records, which carry none: 1 to 65535.
    pub port: Option<u16>,
    /// Weight for A and AAAA records; default 1. SRV records carry their own.
    pub weight: u32,
    /// Name servers to query. Empty uses those in `/etc/resolv.conf`.
    pub servers: Vec<SocketAddr>,
    /// Polling interval, 100 ms to 1 h; default 5 s.
    pub interval: Duration,
}

keyword_enum!(
    /// DNS record types that discovery supports.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum DnsRecord as "DNS record type" {
        /// RFC 2782: targets with ports and weights.
        Srv = "srv",
        A = "a",
        Aaaa = "aaaa",
    }
);
