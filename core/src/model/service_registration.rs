//! Where others find the fleet's services.

use std::net::SocketAddr;
use std::time::Duration;

use super::{ConsulSource, EtcdSource, TlsFiles};

/// A registry in which the fleet publishes services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// Which one.
    pub registry: Registry,
    /// Names of services; empty: all.
    pub services: Vec<String>,
    /// How long what is published counts when the fleet says nothing any more, or in DNS how long others may remember it; default [`Self::TTL`].
    pub ttl: Duration,
}

impl Publication {
    /// Longer than a failover takes.
    pub const TTL: Duration = Duration::from_secs(30);
}

/// A kind of registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registry {
    /// A Consul: each service is one there.
    Consul(ConsulAgent),
    /// A zone that takes updates: each service is a name in it.
    Dns(DnsZone),
    /// An etcd: each service has keys below the prefix.
    Etcd(EtcdSource),
}

impl Registry {
    /// The document's key for that kind.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Consul(_) => "consul",
            Self::Dns(_) => "dns",
            Self::Etcd(_) => "etcd",
        }
    }

    /// Its certificates, if it uses HTTP.
    #[must_use]
    pub const fn tls(&self) -> Option<&TlsFiles> {
        match self {
            Self::Consul(ConsulAgent { tls, .. }) | Self::Etcd(EtcdSource { tls, .. }) => Some(tls),
            Self::Dns(_) => None,
        }
    }

    /// The file with its token, password or TSIG key.
    #[must_use]
    pub fn credential_file(&self) -> Option<&str> {
        match self {
            Self::Consul(ConsulAgent { token_file: file, .. })
            | Self::Etcd(EtcdSource { password_file: file, .. })
            | Self::Dns(DnsZone { key_file: file, .. }) => file.as_deref(),
        }
    }

    /// The registry in a few words, as people know it.
    #[must_use]
    pub fn place(&self) -> String {
        match self {
            Self::Consul(agent) => format!("consul at {}", agent.url),
            Self::Dns(zone) => format!("dns zone {} at {}", zone.zone, zone.server),
            Self::Etcd(etcd) => format!("etcd {} at {}", etcd.prefix, etcd.endpoints.join(", ")),
        }
    }

    /// Whether both are one place, so that each would take out what the other has put there.
    #[must_use]
    pub fn is_at(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Consul(one), Self::Consul(other)) => bare(&one.url) == bare(&other.url),
            (Self::Dns(one), Self::Dns(other)) => {
                one.server == other.server && self.may_be(&Self::Dns(other.clone()))
            }
            (Self::Etcd(one), Self::Etcd(other)) => {
                let shared = |url: &String| other.endpoints.iter().any(|it| bare(it) == bare(url));
                one.prefix == other.prefix && one.endpoints.iter().any(shared)
            }
            (Self::Consul(_) | Self::Dns(_) | Self::Etcd(_), _) => false,
        }
    }

    /// Whether both may be one place that is reached in two ways: by another address, or with encryption.
    #[must_use]
    pub fn may_be(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Consul(_), Self::Consul(_)) => true,
            (Self::Dns(one), Self::Dns(other)) => one
                .zone
                .trim_end_matches('.')
                .eq_ignore_ascii_case(other.zone.trim_end_matches('.')),
            (Self::Etcd(one), Self::Etcd(other)) => one.prefix == other.prefix,
            (Self::Consul(_) | Self::Dns(_) | Self::Etcd(_), _) => false,
        }
    }
}

fn bare(url: &str) -> &str {
    url.trim_end_matches('/')
}

/// The agent of a Consul, which puts what is registered there into the catalogue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsulAgent {
    /// Of its HTTP API; default [`ConsulSource::URL`].
    pub url: String,
    /// Each service gets them.
    pub tags: Vec<String>,
    /// As of an [`HttpSource`](super::HttpSource).
    pub token_file: Option<String>,
    /// As of an [`HttpSource`](super::HttpSource).
    pub verify: bool,
    /// A private CA and a client certificate.
    pub tls: TlsFiles,
}

impl Default for ConsulAgent {
    fn default() -> Self {
        let url = ConsulSource::URL.to_owned();
        Self { url, tags: Vec::new(), token_file: None, verify: true, tls: TlsFiles::default() }
    }
}

/// A DNS zone (RFC 2136).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsZone {
    /// Its name; a trailing dot is implied.
    pub zone: String,
    /// Its primary server.
    pub server: SocketAddr,
    /// A file on the directors whose first line is a key as `dig -y` takes it; `None`: updates are not signed.
    pub key_file: Option<String>,
}
