//! Sources that real servers are found by.
//!
//! To add a source, add it to [`Discovery`]. Its keys get a file in `core/src/document/discovery/`, its client one in `agent/src/discovery/`,
//! and its message goes into `proto/lvsmesh/v1/desired.proto`. Describe it in `docs/guides/discovery.md`.

use std::net::SocketAddr;
use std::time::Duration;

use super::TlsFiles;

/// How real servers are found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// A watched file in the form of Prometheus' `file_sd`.
    File(FileSource),
    /// A DNS name that is asked at an interval.
    Dns(DnsSource),
    /// A web page in the form of Prometheus' `http_sd`.
    Http(HttpSource),
    /// A service that is registered in a Consul.
    Consul(ConsulSource),
    /// Keys of an etcd.
    Etcd(EtcdSource),
    /// The endpoints of a service in a Kubernetes.
    Kubernetes(KubernetesSource),
    /// A service that is registered in a Nacos.
    Nacos(NacosSource),
    /// A client that calls `SyncPool`.
    Push,
}

/// What protects a pool from what its source says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guard {
    /// An answer with less than half of the real servers counts once the source has stood by it for so long; 0: at once.
    pub hold_back: Duration,
    /// A real server that the source names no more keeps its open connections for so long at most; 0: it leaves at once.
    pub drain: Duration,
}

impl Default for Guard {
    fn default() -> Self {
        Self { hold_back: Duration::from_secs(30), drain: Duration::from_secs(300) }
    }
}

impl Discovery {
    /// Its certificates, if it uses HTTP.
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

    /// The file with its token or password.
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

    /// The document's key for that kind of source.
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

    /// Whether it asks for the same thing as another, be it at another interval or through other servers.
    #[must_use]
    pub fn asks_the_same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File(one), Self::File(other)) => one.path == other.path,
            (Self::Dns(one), Self::Dns(other)) => {
                (&one.name, one.record, one.port, one.weight)
                    == (&other.name, other.record, other.port, other.weight)
            }
            (Self::Http(one), Self::Http(other)) => one.url == other.url,
            (Self::Consul(one), Self::Consul(other)) => {
                (&one.service, &one.datacenter, &one.tags)
                    == (&other.service, &other.datacenter, &other.tags)
            }
            (Self::Etcd(one), Self::Etcd(other)) => one.prefix == other.prefix,
            (Self::Kubernetes(one), Self::Kubernetes(other)) => {
                (&one.service, &one.namespace, &one.port)
                    == (&other.service, &other.namespace, &other.port)
            }
            (Self::Nacos(one), Self::Nacos(other)) => {
                (&one.service, &one.group, &one.namespace, &one.clusters)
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
    /// The file is read again at least this often, 100 ms to 1 h; default 5 s.
    pub interval: Duration,
}

/// A web page that the leader asks for: JSON as in a [`FileSource`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpSource {
    /// `http://HOST[:PORT]/PATH`, or the same with `https`.
    pub url: String,
    /// A file on the directors whose first line is sent as a bearer token.
    pub token_file: Option<String>,
    /// With `https`: whether the certificate must be valid for the URL's host. Default true, also where there is no TLS.
    pub verify: bool,
    /// A private CA and a client certificate.
    pub tls: TlsFiles,
    /// Asked this often, 100 ms to 1 h; default 5 s.
    pub interval: Duration,
}

/// The instances of a service in a Consul's catalogue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsulSource {
    /// Name of the service.
    pub service: String,
    /// Of Consul's HTTP API; default [`Self::URL`].
    pub url: String,
    /// `None`: that of the Consul that is asked.
    pub datacenter: Option<String>,
    /// An instance must have all of them.
    pub tags: Vec<String>,
    /// As of an [`HttpSource`].
    pub token_file: Option<String>,
    /// As of an [`HttpSource`].
    pub verify: bool,
    /// A private CA and a client certificate.
    pub tls: TlsFiles,
}

impl ConsulSource {
    /// The agent that runs beside this one.
    pub const URL: &str = "http://127.0.0.1:8500";
}

/// Keys with a common beginning, whose values have the form of a [`FileSource`]'s groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdSource {
    /// How the keys begin.
    pub prefix: String,
    /// URLs of the members' client ports, any of which is asked; default [`Self::ENDPOINT`].
    pub endpoints: Vec<String>,
    /// Who asks, with a password; `None`: nobody in particular.
    pub user: Option<String>,
    /// A file on the directors whose first line is the password.
    pub password_file: Option<String>,
    /// As of an [`HttpSource`].
    pub verify: bool,
    /// A private CA and a client certificate.
    pub tls: TlsFiles,
}

impl EtcdSource {
    /// The member on the same machine.
    pub const ENDPOINT: &str = "http://127.0.0.1:2379";
}

/// The endpoints of a service, as a Kubernetes keeps them in its endpoint slices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesSource {
    /// Name of the service.
    pub service: String,
    /// `None`: that of the pod in which the agent runs, or `default`.
    pub namespace: Option<String>,
    /// Name of the service's port; `None`: it has only one.
    pub port: Option<String>,
    /// Of the API server; `None`: that of the Kubernetes in which the agent runs.
    pub url: Option<String>,
    /// As of an [`HttpSource`]; `None` without a URL: the pod's own.
    pub token_file: Option<String>,
    /// As of an [`HttpSource`].
    pub verify: bool,
    /// A private CA and a client certificate.
    pub tls: TlsFiles,
}

/// The instances of a service in a Nacos that are enabled there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NacosSource {
    /// Name of the service.
    pub service: String,
    /// Of its HTTP API, with the context path.
    pub url: String,
    /// Of the service.
    pub group: String,
    /// Its id; `None`: the public one.
    pub namespace: Option<String>,
    /// An instance must be in one of them; empty: in any.
    pub clusters: Vec<String>,
    /// As of an [`EtcdSource`].
    pub user: Option<String>,
    /// As of an [`EtcdSource`].
    pub password_file: Option<String>,
    /// As of an [`HttpSource`].
    pub verify: bool,
    /// A private CA and a client certificate.
    pub tls: TlsFiles,
    /// As of an [`HttpSource`].
    pub interval: Duration,
}

/// A DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsSource {
    /// Name to ask for; a trailing dot is implied.
    pub name: String,
    /// What to ask for.
    pub record: DnsRecord,
    /// For A and AAAA, which carry no port: 1 to 65535.
    pub port: Option<u16>,
    /// Weight of each real server found by A or AAAA; SRV carries its own. Default 1.
    pub weight: u32,
    /// Servers to ask; empty: those of `/etc/resolv.conf`.
    pub servers: Vec<SocketAddr>,
    /// Asked this often, 100 ms to 1 h; default 5 s.
    pub interval: Duration,
}

/// DNS record types that name real servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DnsRecord {
    /// RFC 2782: targets with ports and weights.
    Srv,
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
}

impl DnsRecord {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Srv, Self::A, Self::Aaaa];

    /// The document's word: the record type in lower case.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Srv => "srv",
            Self::A => "a",
            Self::Aaaa => "aaaa",
        }
    }
}
