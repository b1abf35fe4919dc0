//! Global IPVS settings: connection timeouts and the sync daemon.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use super::LOOPBACK;
use crate::model::keyword_enum;

keyword_enum!(
    /// Identifies an IPVS connection timeout (`IPVS_CMD_ATTR_TIMEOUT_*`). The names are keys of the document.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Timeout {
        /// Established TCP connections. The kernel's default is 900 s.
        Tcp = "tcp",
        /// TCP connections closed by one side. The kernel's default is 120 s.
        TcpFin = "tcp_fin",
        /// UDP flows. The kernel's default is 300 s.
        Udp = "udp",
    }
);

/// Idle timeouts of IPVS connections, in seconds. The maximum is `INT_MAX / HZ`, or 2147483 at 1000 Hz.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeouts {
    /// Idle timeout of an established TCP connection.
    pub tcp: u32,
    /// Idle timeout of a TCP connection that was closed by one side.
    pub tcp_fin: u32,
    pub udp: u32,
}

impl Timeouts {
    #[must_use]
    pub const fn get(&self, which: Timeout) -> u32 {
        match which {
            Timeout::Tcp => self.tcp,
            Timeout::TcpFin => self.tcp_fin,
            Timeout::Udp => self.udp,
        }
    }

    pub const fn get_mut(&mut self, which: Timeout) -> &mut u32 {
        match which {
            Timeout::Tcp => &mut self.tcp,
            Timeout::TcpFin => &mut self.tcp_fin,
            Timeout::Udp => &mut self.udp,
        }
    }
}

/// The role of a connection sync daemon (`IP_VS_STATE_*`). A network namespace can run one daemon of each role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SyncRole {
    /// Sends this kernel's connections to other directors (kernel value 1).
    Master,
    /// Receives connections from a master (kernel value 2).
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

/// The configuration of an IPVS connection sync daemon.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SyncDaemon {
    pub role: SyncRole,
    /// The multicast interface. At most 15 bytes.
    pub interface: String,
    /// The sync ID, 0 to 255. A backup accepts only messages with its own ID, or all messages if its ID is 0.
    pub sync_id: u32,
    /// Maximum message size in bytes. When starting a daemon, 0 lets the kernel choose (1472 for an IPv4 master, based
    /// on the MTU for a backup), and the kernel clamps other values. A listed daemon has the effective value, or 0
    /// before Linux 4.3.
    pub max_length: u16,
    /// The multicast group. When starting a daemon, `None` selects 224.0.0.81, the only group before Linux 4.3. A
    /// listed daemon has `None` only before Linux 4.3.
    pub group: Option<IpAddr>,
    /// UDP port. When starting a daemon, 0 selects 8848. A listed daemon has 0 only before Linux 4.3.
    pub port: u16,
    /// Multicast TTL. When starting a daemon, 0 selects 1. A listed daemon has 0 only before Linux 4.3.
    pub ttl: u8,
}

/// The multicast group of the copy's sync daemons. Their messages never leave `lo`.
pub const COPY_GROUP: Ipv4Addr = Ipv4Addr::new(239, 192, 76, 86);
/// The port to which the copy's master daemon sends.
pub const COPY_MASTER_PORT: u16 = 7408;
/// The port on which the copy's backup daemon receives.
pub const COPY_BACKUP_PORT: u16 = 7409;
/// The size of the master daemon's messages. A crash loses the last one, and smaller ones cost more CPU time.
pub const COPY_MESSAGE_LEN: u16 = 1400;

impl SyncDaemon {
    /// Returns the two daemons of the copy. The agent ignores the master's ID, which only serves to restart it.
    fn for_copy(master_id: u8) -> [Self; 2] {
        let daemon = |role, sync_id: u8, max_length, port| Self {
            role,
            interface: LOOPBACK.to_owned(),
            sync_id: sync_id.into(),
            max_length,
            group: Some(COPY_GROUP.into()),
            port,
            ttl: 1,
        };
        [
            daemon(SyncRole::Master, master_id, COPY_MESSAGE_LEN, COPY_MASTER_PORT),
            daemon(SyncRole::Backup, 0, 0, COPY_BACKUP_PORT),
        ]
    }

    /// Whether this is one of the two daemons of the copy.
    #[must_use]
    pub fn is_for_copy(&self) -> bool {
        self.interface == LOOPBACK && self.group == Some(COPY_GROUP.into())
    }

    /// Whether the `running` daemon has this configuration. Ignores `max_length`, which the kernel adjusts to the
    /// interface.
    pub(super) fn matches_running(&self, running: &Self) -> bool {
        let with_running_length =
            |desired: &Self| Self { max_length: running.max_length, ..desired.clone() };
        *running == with_running_length(self)
    }
}

impl std::fmt::Display for SyncDaemon {
    /// Formats the daemon as `backup on eth0, id 7, 224.0.0.81 port 8848`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} on {}, id {}", self.role, self.interface, self.sync_id)?;
        if let Some(group) = self.group {
            write!(f, ", {group} port {}", self.port)?;
        }
        Ok(())
    }
}

/// The global IPVS settings observed in the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Globals {
    /// The current timeouts. A timeout is 0 if the kernel's IPVS was built without its protocol.
    pub timeouts: Timeouts,
    /// The running daemons, at most one of each role.
    pub daemons: Vec<SyncDaemon>,
}

/// With this sysctl, a director that runs the backup sync daemon forwards nothing.
pub const BACKUP_ONLY: &str = "net/ipv4/vs/backup_only";

/// The desired global IPVS settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WantedGlobals {
    /// Timeouts in seconds. Unlisted timeouts are left as they are.
    pub timeouts: BTreeMap<Timeout, u32>,
    /// The sync daemon to run, or `None` if lvsmesh should run none.
    pub daemon: Option<SyncDaemon>,
    /// Whether to run the daemon as both master and backup. Routed VIPs and named failover sets need this, because
    /// every director then has its own connections.
    pub both_roles: bool,
    /// The sync ID of the copy's master daemon, if the director runs the copy's daemons. It then has no `daemon`.
    pub copy: Option<u8>,
}

impl WantedGlobals {
    /// Returns the daemons to run.
    pub(super) fn daemons(&self) -> Vec<SyncDaemon> {
        let Some(daemon) = &self.daemon else {
            return self.copy.into_iter().flat_map(SyncDaemon::for_copy).collect();
        };
        let roles = [SyncRole::Master, SyncRole::Backup]
            .into_iter()
            .filter(|role| self.both_roles || *role == daemon.role);
        roles.map(|role| SyncDaemon { role, ..daemon.clone() }).collect()
    }
}
