//! What belongs to IPVS as a whole: timeouts and the synchronisation daemon.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Which connections a timeout is for (`IPVS_CMD_ATTR_TIMEOUT_*`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timeout {
    /// Established TCP connections. The kernel starts with 900 s.
    Tcp,
    /// TCP connections closed by one side. The kernel starts with 120 s.
    TcpFin,
    /// UDP. The kernel starts with 300 s.
    Udp,
}

impl Timeout {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Tcp, Self::TcpFin, Self::Udp];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::TcpFin => "tcp_fin",
            Self::Udp => "udp",
        }
    }
}

/// How long an idle connection is remembered, in seconds: at most `INT_MAX / HZ`, which is 2147483 where the kernel ticks 1000 times a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeouts {
    /// An established TCP connection.
    pub tcp: u32,
    /// A TCP connection that was closed by one side.
    pub tcp_fin: u32,
    /// UDP.
    pub udp: u32,
}

impl Timeouts {
    /// One of them.
    #[must_use]
    pub const fn get(&self, which: Timeout) -> u32 {
        match which {
            Timeout::Tcp => self.tcp,
            Timeout::TcpFin => self.tcp_fin,
            Timeout::Udp => self.udp,
        }
    }

    /// One of them, to be changed.
    pub const fn get_mut(&mut self, which: Timeout) -> &mut u32 {
        match which {
            Timeout::Tcp => &mut self.tcp,
            Timeout::TcpFin => &mut self.tcp_fin,
            Timeout::Udp => &mut self.udp,
        }
    }
}

/// `IP_VS_STATE_*`: which half of the synchronisation a daemon does. One of each may run in a network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SyncRole {
    /// 1: tells others of this kernel's connections.
    Master,
    /// 2: takes in what a master tells.
    Backup,
}

impl std::fmt::Display for SyncRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Master => "master",
            Self::Backup => "backup",
        })
    }
}

/// A daemon that synchronises connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SyncDaemon {
    /// Which half.
    pub role: SyncRole,
    /// The interface whose multicast it uses; at most 15 bytes.
    pub interface: String,
    /// 0 to 255. A backup takes what comes with its own id, and everything if its own is 0.
    pub sync_id: u32,
    /// Bytes of one message. To start: 0 lets the kernel choose (1472 for a master on IPv4, for a backup by the interface's MTU), and what is
    /// too little or too much it raises or lowers. As listed: what it chose; 0 from kernels before Linux 4.3, which do not say.
    pub max_length: u16,
    /// The multicast group. To start: `None` is 224.0.0.81, and kernels before Linux 4.3 know no other. As listed: `None` only from those.
    pub group: Option<IpAddr>,
    /// UDP port. To start: 0 is 8848. As listed: 0 only from kernels before Linux 4.3.
    pub port: u16,
    /// Hops. To start: 0 is 1. As listed: 0 only from kernels before Linux 4.3.
    pub ttl: u8,
}

impl SyncDaemon {
    /// Whether a running daemon does what this one is to do. The length is left out: the kernel fits it to the interface.
    pub(super) fn is_served_by(&self, running: &Self) -> bool {
        let same = |wanted: &Self| Self { max_length: running.max_length, ..wanted.clone() };
        *running == same(self)
    }
}

impl std::fmt::Display for SyncDaemon {
    /// `backup on eth0, id 7, 224.0.0.81 port 8848`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} on {}, id {}", self.role, self.interface, self.sync_id)?;
        if let Some(group) = self.group {
            write!(f, ", {group} port {}", self.port)?;
        }
        Ok(())
    }
}

/// What was read of IPVS as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Globals {
    /// All three; 0 for those of a protocol that the kernel's IPVS was built without.
    pub timeouts: Timeouts,
    /// The running daemons, at most one of each role.
    pub daemons: Vec<SyncDaemon>,
}

/// What is wanted of IPVS as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WantedGlobals {
    /// Timeouts in seconds; what is not named stays as it is.
    pub timeouts: BTreeMap<Timeout, u32>,
    /// The daemon that is to run; `None`: none of ours.
    pub daemon: Option<SyncDaemon>,
    /// It runs in both roles, because every director has connections of its own.
    pub both_roles: bool,
}

impl WantedGlobals {
    /// The daemons that are to run.
    pub(super) fn daemons(&self) -> Vec<SyncDaemon> {
        let Some(daemon) = &self.daemon else { return Vec::new() };
        let roles = [SyncRole::Master, SyncRole::Backup]
            .into_iter()
            .filter(|role| self.both_roles || *role == daemon.role);
        roles.map(|role| SyncDaemon { role, ..daemon.clone() }).collect()
    }
}
