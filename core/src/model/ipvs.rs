//! IPVS settings for all directors: timeouts, connection sync, sysctls, and whether connections survive a failover.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use super::Service;
use super::keywords::keyword_enum;

/// Global IPVS settings, identical on every director.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ipvs {
    pub timeouts: Timeouts,
    /// Settings of the connection sync daemon; `None` disables it.
    pub sync: Option<Sync>,
    /// Sysctls under `net/ipv4/vs/`.
    pub sysctls: Sysctls,
    /// Whether open connections survive a failover.
    pub connections: Connections,
    /// Whether packets to the services' addresses that connection tracking considers invalid count as untracked.
    pub notrack: bool,
    /// What directors with a NAT service forward. If `None`, [`State::ip_forward`](crate::state::State::ip_forward)
    /// decides.
    pub ip_forward: Option<IpForward>,
}

impl Ipvs {
    /// Whether another director can take over the open connections of `service`.
    #[must_use]
    pub fn keeps_connections_of(&self, service: &Service) -> bool {
        !service.source_nat && (self.sync.is_some() || self.connections.are_kept())
    }
}

/// Idle connection timeouts in whole seconds, 1 s to 31 days. `None` keeps the kernel's value (900, 120 and 300 s).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    pub tcp: Option<Duration>,
    /// Timeout of TCP sessions after a FIN.
    pub tcp_fin: Option<Duration>,
    pub udp: Option<Duration>,
}

/// Settings of the sync daemon (`ip_vs_sync.c`). The holder multicasts its connections and the standbys store them.
///
/// A node runs the sender while it is the holder and the receiver otherwise, never both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    /// Interface on every director: 1 to 15 bytes.
    pub interface: String,
    /// Sync ID, which separates clusters on one segment: 0 to 255. Default 0; a receiver with ID 0 accepts all senders.
    pub id: u8,
    /// Multicast group. Default 224.0.0.81.
    pub group: IpAddr,
    /// UDP port, 1 to 65535. Default 8848.
    pub port: u16,
    /// Multicast TTL, 1 to 255. Default 1.
    pub ttl: u8,
    /// Maximum message size in bytes, 1 to 65507. `None` derives it from the interface's MTU.
    pub maxlen: Option<u16>,
}

impl Sync {
    /// The kernel's default group (`ip_vs_sync.c`, `IP_VS_SYNC_GROUP`).
    pub const GROUP: IpAddr = IpAddr::V4(Ipv4Addr::new(224, 0, 0, 81));
    /// The kernel's default port (`IP_VS_SYNC_PORT`).
    pub const PORT: u16 = 8848;
}

/// The IPVS sysctls to set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sysctls {
    /// Default values for the sysctls that are not in `values`.
    pub profile: SysctlProfile,
    /// Values by name, each one that [`setting_named`] knows.
    pub values: BTreeMap<&'static str, i64>,
}

/// Defaults for the sysctls that the document does not set explicitly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SysctlProfile {
    /// Leaves the kernel's values unchanged.
    Kernel,
    /// Uses [`Setting::recommended`].
    Recommended,
    /// The document names no profile. Like `Kernel`, but sets `expire_nodest_conn`.
    #[default]
    Unset,
}

impl SysctlProfile {
    /// The profiles that a document can name.
    pub const ALL: [Self; 2] = [Self::Kernel, Self::Recommended];

    /// Returns the keyword used in the document, or `none` if the profile is unset.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kernel => "kernel",
            Self::Recommended => "recommended",
            Self::Unset => "none",
        }
    }
}

keyword_enum!(
    /// Whether open connections survive a failover.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
    pub enum Connections as "connection policy" {
        /// Like `Keep`, but only TCP services that are suited to hashing default to `mh`.
        Auto = "auto",
        /// Connections survive. With [`Ipvs::sync`] the kernel multicasts them. Otherwise the agents copy them, and the
        /// default scheduler is `mh` with `mh-port`, which covers what the copy lacks.
        Keep = "keep",
        /// Connections break, unless the scheduler and settings happen to preserve them.
        #[default]
        Drop = "drop",
    }
);

impl Connections {
    #[must_use]
    pub const fn are_kept(self) -> bool {
        !matches!(self, Self::Drop)
    }
}

keyword_enum!(
    /// The interfaces on which directors with a NAT service turn on IP forwarding.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum IpForward as "forwarding scope" {
        /// Those on which the real servers' replies arrive.
        #[default]
        Replies = "replies",
        /// All, which makes each director a router.
        All = "all",
    }
);

/// A sysctl under `net/ipv4/vs/` (`ip_vs_ctl.c`, `vs_vars`; `ipvs-sysctl.rst`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The file name. The two numbers in the file `sync_threshold` are named `sync_threshold` and `sync_period`.
    pub name: &'static str,
    /// Minimum value.
    pub least: i64,
    /// Maximum value.
    pub most: i64,
    /// The kernel's default. 0 for `sync_qlen_max`, whose default the kernel computes.
    pub default: i64,
    /// The value in the recommended profile, if any.
    pub recommended: Option<i64>,
    /// Explains the recommendation, or when to set the sysctl.
    pub reason: &'static str,
}

impl Setting {
    /// Returns the kernel's default as text, or a description if the kernel computes it.
    #[must_use]
    pub fn kernel_default_text(&self) -> String {
        match self.name {
            "sync_qlen_max" => "1/32 of the memory pages".to_owned(),
            _ => self.default.to_string(),
        }
    }
}

const fn setting(
    name: &'static str,
    (least, most): (i64, i64),
    default: i64,
    recommended: Option<i64>,
    reason: &'static str,
) -> Setting {
    Setting { name, least, most, default, recommended, reason }
}

/// The non-negative range of a kernel `int`.
const INT_RANGE: (i64, i64) = (0, i32::MAX as i64);
const BOOL_RANGE: (i64, i64) = (0, 1);
const MODE_RANGE: (i64, i64) = (0, 3);

/// The IPVS sysctls that a document can set.
#[rustfmt::skip]
pub const SETTINGS: [Setting; 32] = [
    setting("am_droprate",               INT_RANGE,            10,   None,    "Drop rate of drop_packet in mode 3: one packet in this many"),
    setting("amemthresh",                INT_RANGE,            1024, None,    "Free memory pages below which the automatic defences start"),
    setting("backup_only",               BOOL_RANGE,         0,    Some(1), "1 stops a backup director from scheduling, which prevents packet loops on nodes that are both director and real server"),
    setting("cache_bypass",              BOOL_RANGE,         0,    None,    "1 forwards packets to their original destination if no real server is available; only for transparent caches"),
    setting("conn_reuse_mode",           (0, 7),         1,    None,    "1 reschedules a reused client port once the old connection is fully closed; 3 also after a FIN with direct routing and tunnels"),
    setting("conntrack",                 BOOL_RANGE,         0,    None,    "1 creates a conntrack entry for each connection; needed for masquerading"),
    setting("drop_entry",                MODE_RANGE,           0,    None,    "Flood defence; 1 enables it when memory is low"),
    setting("drop_packet",               MODE_RANGE,           0,    None,    "Flood defence; 1 enables it when memory is low"),
    setting("expire_nodest_conn",        BOOL_RANGE,         0,    Some(1), "1 resets connections to a removed real server at their next packet, and reschedules a reused client port whose real server has weight 0"),
    setting("expire_quiescent_template", BOOL_RANGE,         0,    Some(1), "1 moves persistent clients off a real server with weight 0, so that a drain finishes"),
    setting("ignore_tunneled",           BOOL_RANGE,         0,    Some(1), "1 does not reschedule packets that came out of a tunnel; Linux 6.1 ignores it"),
    setting("nat_icmp_send",             BOOL_RANGE,         0,    None,    "1 sends ICMP errors to a NAT real server for packets of unknown connections"),
    setting("pmtu_disc",                 BOOL_RANGE,         1,    None,    "1 sends ICMP errors to clients whose packets exceed the tunnel's MTU"),
    setting("run_estimation",            BOOL_RANGE,         1,    None,    "0 disables rate estimation, which saves CPU with tens of thousands of real servers; rates and counters then stop updating"),
    setting("schedule_icmp",             BOOL_RANGE,         0,    None,    "1 schedules ICMP packets that belong to no connection"),
    setting("secure_tcp",                MODE_RANGE,           0,    None,    "Flood defence with shorter TCP timeouts"),
    setting("sloppy_sctp",               BOOL_RANGE,         0,    None,    "as sloppy_tcp"),
    setting("sloppy_tcp",                BOOL_RANGE,         0,    None,    "1 accepts mid-stream TCP connections, such as those begun on another director"),
    setting("snat_reroute",              BOOL_RANGE,         1,    None,    "1 reroutes NAT replies by their new source address"),
    setting("sync_period",               INT_RANGE,            50,   None,    "Packets after which a connection is synchronized again; the second number of sync_threshold"),
    setting("sync_persist_mode",         BOOL_RANGE,         0,    None,    "1 synchronizes only persistence templates"),
    setting("sync_ports",                (1, 64),        1,    None,    "Threads and ports of the sync daemon; a power of two, equal on all directors"),
    setting("sync_qlen_max",             INT_RANGE,            0,    None,    "Length of the sync queue; 0 disables synchronization"),
    setting("sync_refresh_period",       INT_RANGE,            0,    None,    "Seconds after which an unchanged connection is synchronized again; 0 uses only packet counts"),
    setting("sync_retries",              MODE_RANGE,           0,    None,    "Extra sync messages for a new connection"),
    setting("sync_sock_size",            INT_RANGE,            0,    None,    "Socket buffer of the sync daemon in bytes; 0 is the system default"),
    setting("sync_threshold",            INT_RANGE,            3,    None,    "Packet count at which a connection is first synchronized; must be below sync_period. `connections: keep` with `sync` sets it to 2, because only established TCP connections are synchronized"),
    setting("sync_version",              BOOL_RANGE,         1,    None,    "Sync protocol version; 0 only for kernels before 2.6.39"),
    // Linux 6.1 lacks these.
    setting("conn_lfactor", (-8, 8),      -4,      None, "Load factor of the connection table, as a power of two"),
    setting("conn_max",     (0, 1 << 30), 1 << 30, None, "Maximum number of connections"),
    setting("est_nice",     (-20, 19),    0,       None, "Nice value of the threads that estimate rates"),
    setting("svc_lfactor",  (-8, 8),      -3,      None, "Load factor of the service table, as a power of two"),
];

#[must_use]
pub(crate) fn setting_named(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

impl Sysctls {
    /// Returns the sysctls to set: the profile's values, overridden by the explicit ones.
    #[must_use]
    pub fn effective(&self) -> BTreeMap<&'static str, i64> {
        let mut values = BTreeMap::new();
        if self.profile == SysctlProfile::Recommended {
            values.extend(SETTINGS.iter().filter_map(|it| Some((it.name, it.recommended?))));
        }
        values.extend(self.values.iter().map(|(name, value)| (*name, *value)));
        values
    }
}
