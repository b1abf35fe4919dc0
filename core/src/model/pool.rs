//! Real servers behind services.

use std::iter::successors;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::{Check, Discovery, Forwarding, Guard};

/// Real servers behind one or more services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    /// 1 to 63 characters of `[a-z0-9-]`, unique among pools.
    pub name: String,
    /// Listed, or found.
    pub source: PoolSource,
    /// How far a source is believed that finds them; the default where they are listed.
    pub guard: Guard,
    /// How the leader probes each real server, which is up while all of them pass; without any nothing is probed and every real server counts as up.
    pub checks: Vec<Check>,
    /// What becomes of a real server that fails one of them.
    pub on_failure: OnFailure,
    /// What a real server counts as that has just been added, until its checks have decided.
    pub new_servers: NewServers,
    /// Over this time a real server that is up again gets its weight, in tenths; `None`: at once.
    pub slow_start: Option<Duration>,
    /// Checks never take the pool below this many real servers: the last ones stay although they fail. Default 0.
    pub min_healthy: u32,
    /// How much of it must be up, and what stands in for it while less is; without that it serves with whatever is up.
    pub sorry: Option<Sorry>,
}

/// What becomes of a real server that fails its check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OnFailure {
    /// It leaves the table: its connections end.
    #[default]
    Remove,
    /// It stays with weight 0: no new connections, and the open ones go on.
    Drain,
}

impl OnFailure {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Remove, Self::Drain];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Remove => "remove",
            Self::Drain => "drain",
        }
    }
}

/// What a real server counts as before any probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NewServers {
    /// It serves at once.
    #[default]
    Up,
    /// It serves once its checks have passed.
    Down,
}

impl NewServers {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Up, Self::Down];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
        }
    }
}

/// When a pool has too little, and which stands in for it then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sorry {
    /// Name of the other pool; without one the quorum is for scripts alone.
    pub pool: Option<String>,
    /// The weight that must be up for the pool to serve itself; at least 1, the default.
    pub quorum: u32,
    /// It gives up only when so much less than the quorum is up, and comes back only when so much more is. Below the quorum; default 0.
    pub hysteresis: u32,
}

impl Sorry {
    /// That pool stands in when nothing else is up.
    #[must_use]
    pub fn new(pool: &str) -> Self {
        Self { pool: Some(pool.to_owned()), quorum: 1, hysteresis: 0 }
    }

    /// The weight that must be up for the pool to serve itself. `short`: when last weighed it had too little.
    #[must_use]
    pub fn needed(&self, short: bool) -> u64 {
        let (quorum, hysteresis) = (u64::from(self.quorum), u64::from(self.hysteresis));
        if short { quorum + hysteresis } else { quorum.saturating_sub(hysteresis).max(1) }
    }
}

/// How many pools may stand behind one another: one's own, and those that stand in for it.
pub const TIERS: usize = 8;

/// A pool, the one that stands in for it, the one that stands in for that, and so on. `named` finds them.
pub fn tiers<'a>(
    first: &'a Pool,
    named: impl Fn(&str) -> Option<&'a Pool>,
) -> impl Iterator<Item = &'a Pool> {
    successors(Some(first), move |pool| named(pool.stand_in()?)).take(TIERS)
}

impl Pool {
    /// Name of the pool that stands in for it.
    #[must_use]
    pub fn stand_in(&self) -> Option<&str> {
        self.sorry.as_ref()?.pool.as_deref()
    }

    /// A pool of listed real servers, with nothing else.
    #[must_use]
    pub fn new(name: &str, listed: Vec<RealServer>) -> Self {
        Self {
            name: name.to_owned(),
            source: PoolSource::Listed(listed),
            guard: Guard::default(),
            checks: Vec::new(),
            on_failure: OnFailure::default(),
            new_servers: NewServers::default(),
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
    /// Found by the leader.
    Discovery(Discovery),
}

/// One real server of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RealServer {
    /// Where it answers. If it is a node's address, that node must confirm its side before it gets traffic.
    pub address: IpAddr,
    /// 1 to 65535. Only translation changes ports: otherwise it must be the service's, which is 0 for a service of every port.
    pub port: u16,
    /// 0 to 2^31-1; 0 gets no new connections. Default 1.
    pub weight: u32,
    /// No new connections above this many; 0, the default: no limit.
    pub upper_threshold: u32,
    /// New connections again below this many, not above `upper_threshold`; 0, the default: below three quarters of that.
    pub lower_threshold: u32,
    /// How packets reach it, if not as the service says.
    pub forwarding: Option<Forwarding>,
}

impl RealServer {
    /// A real server with every default beside its weight.
    #[must_use]
    pub const fn new(address: IpAddr, port: u16, weight: u32) -> Self {
        Self { address, port, weight, upper_threshold: 0, lower_threshold: 0, forwarding: None }
    }

    /// Address and port.
    #[must_use]
    pub const fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}
