//! Publishing services in external registries.

use std::net::SocketAddr;
use std::time::Duration;

use super::{ConsulSource, EtcdSource, TlsFiles};

/// A registry in which the fleet publishes services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    pub registry: Registry,
    /// Names of the services to publish. Empty publishes all.
    pub services: Vec<String>,
    /// How long an entry stays valid without a refresh, or the record TTL for DNS. Default [`Self::TTL`].
    pub ttl: Duration,
}

impl Publication {
    /// Default TTL, which is longer than a failover.
    pub const TTL: Duration = Duration::from_secs(30);
}

/// A service registry and its connection settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registry {
    /// Registers each service as a Consul service.
    Consul(ConsulAgent),
    /// Adds a name for each service to a zone that accepts dynamic updates.
    Dns(DnsZone),
    /// Writes keys for each service under the etcd prefix.
    Etcd(EtcdSource),
}

impl Registry {
    /// Returns the document key for this kind of registry.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Consul(_) => "consul",
            Self::Dns(_) => "dns",
            Self::Etcd(_) => "etcd",
        }
    }

    /// Returns the TLS files of an HTTP-based registry.
    #[must_use]
    pub const fn tls(&self) -> Option<&TlsFiles> {
        match self {
            Self::Consul(ConsulAgent { tls, .. }) | Self::Etcd(EtcdSource { tls, .. }) => Some(tls),
            Self::Dns(_) => None,
        }
    }

    /// Returns the path of the registry's token, password or TSIG key file.
    #[must_use]
    pub fn credential_file(&self) -> Option<&str> {
        match self {
            Self::Consul(ConsulAgent { token_file: file, .. })
            | Self::Etcd(EtcdSource { password_file: file, .. })
            | Self::Dns(DnsZone { key_file: file, .. }) => file.as_deref(),
        }
    }

    /// Returns a short human-readable description of the registry.
    #[must_use]
    pub fn description(&self) -> String {
        match self {
            Self::Consul(agent) => format!("consul at {}", agent.url),
            Self::Dns(zone) => format!("dns zone {} at {}", zone.zone, zone.server),
            Self::Etcd(etcd) => format!("etcd {} at {}", etcd.prefix, etcd.endpoints.join(", ")),
        }
    }

    /// Whether `self` and `other` are the same registry. Two publications there would delete each other's entries.
    #[must_use]
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Consul(this), Self::Consul(other)) => {
                trim_trailing_slashes(&this.url) == trim_trailing_slashes(&other.url)
            }
            (Self::Dns(this), Self::Dns(other)) => {
                this.server == other.server && self.may_be_same_as(&Self::Dns(other.clone()))
            }
            (Self::Etcd(this), Self::Etcd(other)) => {
                let is_shared = |url: &String| {
                    let url = trim_trailing_slashes(url);
                    other.endpoints.iter().any(|it| trim_trailing_slashes(it) == url)
                };
                this.prefix == other.prefix && this.endpoints.iter().any(is_shared)
            }
            (Self::Consul(_) | Self::Dns(_) | Self::Etcd(_), _) => false,
        }
    }

    /// Whether `self` and `other` may be the same registry, reached by another address or with different encryption.
    #[must_use]
    pub fn may_be_same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Consul(_), Self::Consul(_)) => true,
            (Self::Dns(this), Self::Dns(other)) => this
                .zone
                .trim_end_matches('.')
                .eq_ignore_ascii_case(other.zone.trim_end_matches('.')),
            (Self::Etcd(this), Self::Etcd(other)) => this.prefix == other.prefix,
            (Self::Consul(_) | Self::Dns(_) | Self::Etcd(_), _) => false,
        }
    }
}

fn trim_trailing_slashes(url: &str) -> &str {
    url.trim_end_matches('/')
}

/// A Consul agent, which syncs its registered services to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsulAgent {
    /// URL of the agent's HTTP API; default [`ConsulSource::URL`].
    pub url: String,
    /// Tags added to each service.
    pub tags: Vec<String>,
    /// A file on the directors whose first line is sent as a bearer token.
    pub token_file: Option<String>,
    /// Whether the server's TLS certificate is verified. Default true.
    pub verify: bool,
    pub tls: TlsFiles,
}

impl Default for ConsulAgent {
    fn default() -> Self {
        let url = ConsulSource::URL.to_owned();
        Self { url, tags: Vec::new(), token_file: None, verify: true, tls: TlsFiles::default() }
    }
}

/// A DNS zone that accepts dynamic updates (RFC 2136).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsZone {
    /// The zone name; a trailing dot is implied.
    pub zone: String,
    /// The zone's primary server.
    pub server: SocketAddr,
    /// A file on the directors whose first line is a TSIG key in the format of `dig -y`. `None` sends unsigned updates.
    pub key_file: Option<String>,
}
