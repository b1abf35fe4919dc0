//! Pools of real servers.

use std::iter::successors;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::keywords::keyword_enum;
use super::{Check, Discovery, Forwarding, Guard};

/// Real servers behind one or more services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    /// 1 to 63 characters of `[a-z0-9-]`, unique among pools.
    pub name: String,
    pub source: PoolSource,
    /// Safeguards for discovery results. Has the default value if the real servers are listed.
    pub guard: Guard,
    /// Health checks that the leader runs. A real server is up while all of them pass, and always if there are none.
    pub checks: Vec<Check>,
    pub on_failure: OnFailure,
    /// Whether a new real server is up or down until its health checks have a result.
    pub new_servers: NewServers,
    /// Whether a real server's agent can make it suspect, so that it gets no new connections before it is down.
    pub suspect: bool,
    /// Time over which a recovered real server's weight ramps up, in steps of 10%. `None` restores it at once.
    pub slow_start: Option<Duration>,
    /// Minimum number of real servers that stay in service even if they fail their health checks. Default 0.
    pub min_healthy: u32,
    /// The pool's quorum and sorry pool. If `None`, the pool serves with whichever real servers are up.
    pub sorry: Option<Sorry>,
}

keyword_enum!(
    /// The action for a real server that fails a health check.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum OnFailure as "failure action" {
        /// Removes the real server from the IPVS table, which ends its connections.
        #[default]
        Remove = "remove",
        /// Sets the weight to 0, so that open connections continue and no new ones arrive.
        Drain = "drain",
    }
);

keyword_enum!(
    /// The state of a new real server before its first health check result.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum NewServers as "state" {
        /// The real server gets traffic immediately.
        #[default]
        Up = "up",
        /// The real server gets traffic once its health checks have passed.
        Down = "down",
        /// Like `Down` while the ready real servers are enough for the pool, and otherwise like `Up`.
        Auto = "auto",
    }
);

/// A pool's quorum, and the sorry pool that serves while the pool is below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sorry {
    /// Name of the sorry pool. If `None`, losing the quorum only triggers scripts.
    pub pool: Option<String>,
    /// Total weight that must be up for the pool to serve; at least 1, which is the default.
    pub quorum: u32,
    /// The pool stops serving below `quorum - hysteresis` and resumes at `quorum + hysteresis`. Must be less than
    /// `quorum`; default 0.
    pub hysteresis: u32,
}

impl Sorry {
    /// Uses `pool` as the sorry pool when no real server is up.
    #[must_use]
    pub fn new(pool: &str) -> Self {
        Self { pool: Some(pool.to_owned()), quorum: 1, hysteresis: 0 }
    }

    /// Returns the total weight that must be up for the pool to serve, including hysteresis.
    #[must_use]
    pub(crate) fn required_weight(&self, was_below_quorum: bool) -> u64 {
        let (quorum, hysteresis) = (u64::from(self.quorum), u64::from(self.hysteresis));
        if was_below_quorum {
            quorum + hysteresis
        } else {
            quorum.saturating_sub(hysteresis).max(1)
        }
    }
}

/// Maximum length of a chain of a pool and its sorry pools.
pub const TIERS: usize = 8;

/// Returns `first` followed by its chain of sorry pools.
pub fn tiers<'a>(
    first: &'a Pool,
    find_pool: impl Fn(&str) -> Option<&'a Pool>,
) -> impl Iterator<Item = &'a Pool> {
    successors(Some(first), move |pool| find_pool(pool.sorry_pool()?)).take(TIERS)
}

impl Pool {
    /// Returns the name of the sorry pool.
    #[must_use]
    pub fn sorry_pool(&self) -> Option<&str> {
        self.sorry.as_ref()?.pool.as_deref()
    }

    /// Whether the pool's source can list a server as being in maintenance mode.
    pub(crate) const fn has_maintenance_mode(&self) -> bool {
        matches!(self.source, PoolSource::Discovery(Discovery::Consul(_)))
    }

    /// Creates a pool with listed real servers and default settings.
    #[must_use]
    pub fn new(name: &str, listed: Vec<RealServer>) -> Self {
        Self {
            name: name.to_owned(),
            source: PoolSource::Listed(listed),
            guard: Guard::default(),
            checks: Vec::new(),
            on_failure: OnFailure::default(),
            new_servers: NewServers::default(),
            suspect: true,
            slow_start: None,
            min_healthy: 0,
            sorry: None,
        }
    }
}

/// Where a pool's real servers come from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "a document has one for each pool")]
pub enum PoolSource {
    /// Listed in the document.
    Listed(Vec<RealServer>),
    /// Discovered by the leader.
    Discovery(Discovery),
}

impl PoolSource {
    /// Returns the real servers that the document lists, which are none with discovery.
    pub(crate) fn listed(&self) -> &[RealServer] {
        match self {
            Self::Listed(listed) => listed,
            Self::Discovery(_) => &[],
        }
    }

    /// Whether the source tells which of its real servers are healthy.
    #[must_use]
    pub const fn reports_health(&self) -> bool {
        let Self::Discovery(source) = self else { return false };
        match source {
            Discovery::Consul(_) | Discovery::Kubernetes(_) | Discovery::Nacos(_) => true,
            Discovery::File(_)
            | Discovery::Dns(_)
            | Discovery::Http(_)
            | Discovery::Etcd(_)
            | Discovery::Push => false,
        }
    }
}

/// One real server of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RealServer {
    /// The real server's IP address. If it belongs to a fleet member, that node must report ready to get traffic.
    pub address: IpAddr,
    /// 0 keeps the port that the client used. Except with NAT, any other port must equal the service's.
    pub port: u16,
    /// 0 to 2^31-1; 0 gets no new connections. Default 1.
    pub weight: u32,
    /// Connection count above which the real server gets no new connections. 0, the default, is unlimited.
    pub upper_threshold: u32,
    /// Connection count below which new connections resume; at most `upper_threshold`. 0, the default, uses three
    /// quarters of `upper_threshold`.
    pub lower_threshold: u32,
    /// Overrides the service's forwarding method.
    pub forwarding: Option<Forwarding>,
}

impl RealServer {
    /// Creates a real server with default thresholds and forwarding.
    #[must_use]
    pub const fn new(address: IpAddr, port: u16, weight: u32) -> Self {
        Self { address, port, weight, upper_threshold: 0, lower_threshold: 0, forwarding: None }
    }

    #[must_use]
    pub const fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}
