//! Drains, and the real servers that they apply to.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::model::RealServer;

/// The target of a drain or override: a real server address, optionally narrowed to a port, a service and a pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    pub address: IpAddr,
    /// `None` matches any port.
    pub port: Option<u16>,
    /// Service name; `None` matches any service.
    pub service: Option<String>,
    /// Pool name; `None` matches any pool. A team's drains and overrides always name one.
    pub pool: Option<String>,
}

impl Place {
    /// Returns a drain or override target for all ports and services of an address.
    #[must_use]
    pub const fn all_ports(address: IpAddr) -> Self {
        Self { address, port: None, service: None, pool: None }
    }

    /// Returns a drain or override target for one address and port, in all services.
    #[must_use]
    pub const fn at(real_server: SocketAddr) -> Self {
        Self {
            address: real_server.ip(),
            port: Some(real_server.port()),
            service: None,
            pool: None,
        }
    }

    /// Whether the real server's address and port match. The service and the pool are ignored.
    #[must_use]
    pub fn has(&self, real_server: &RealServer) -> bool {
        self.address == real_server.address && self.port.is_none_or(|port| port == real_server.port)
    }

    /// Like [`Self::has`], for a real server of `pool`.
    #[must_use]
    pub fn has_in(&self, pool: &str, real_server: &RealServer) -> bool {
        self.has(real_server) && self.pool.as_deref().is_none_or(|own| own == pool)
    }

    /// Returns ` in pool NAME` for messages, or an empty string.
    #[must_use]
    pub fn pool_suffix(&self) -> String {
        self.pool.as_ref().map_or_default(|pool| format!(" in pool {pool}"))
    }

    /// Whether this place matches everything that `other` matches.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.address == other.address
            && self.port.is_none_or(|port| other.port == Some(port))
            && (self.service.is_none() || self.service == other.service)
            && (self.pool.is_none() || self.pool == other.pool)
    }

    /// Formats the address and optional port: `192.0.2.3` or `192.0.2.3:80`.
    #[must_use]
    pub fn real_server(&self) -> String {
        match self.port {
            None => self.address.to_string(),
            Some(port) => SocketAddr::new(self.address, port).to_string(),
        }
    }
}

impl fmt::Display for Place {
    /// Formats the place as on the command line: `192.0.2.3`, `192.0.2.3:80`, `192.0.2.3:80 --service web`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.real_server())?;
        self.service.iter().try_for_each(|service| write!(f, " --service {service}"))
    }
}

/// The author, time and reason of a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drain {
    /// The operator, in the same format as a revision's author.
    pub author: String,
    /// Start of the drain in Unix milliseconds.
    pub unix_ms: u64,
    /// The author's reason; may be empty.
    pub message: String,
    /// Whether the machine drained itself at shutdown. It then undrains itself when it is up again.
    pub for_reboot: bool,
    /// Whether the remaining connections were ended, by taking the real server out of the IPVS table.
    pub closed: bool,
}

impl Drain {
    /// Returns `drained`, or `drained and closed`.
    pub(crate) const fn participle(&self) -> &'static str {
        if self.closed { "drained and closed" } else { "drained" }
    }
}

impl fmt::Display for Drain {
    /// Example: `drained by operator/ann: new kernel`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {}", self.participle(), self.author)?;
        if self.message.is_empty() { Ok(()) } else { write!(f, ": {}", self.message) }
    }
}
