//! The changes that lvsmesh can make to a kernel, and their text form for logs and previews.

use std::net::{IpAddr, SocketAddr};

use super::addresses_and_sysctls::Sysctl;
use super::conntrack::ConntrackAction;
use super::firewall_marks::{Marks, TABLE};
use super::forwarding::{GuePort, Route, Rule, Tunnel};
use super::ipvs_settings::{SyncDaemon, SyncRole, Timeout};
use super::ipvs_table::{Destination, ServiceKey, ServiceSpec};

/// A kernel action together with the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    pub action: Action,
    /// One-line reason for the action.
    pub reason: String,
}

impl Op {
    pub(crate) fn new(action: impl Into<Action>, reason: impl Into<String>) -> Self {
        Self { action: action.into(), reason: reason.into() }
    }
}

/// One change to the kernel.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Table(TableAction),
    /// Changes the IPVS timeouts or sync daemons.
    Globals(GlobalsAction),
    /// Changes addresses or sysctls.
    Host(HostAction),
    /// Changes tunnel endpoints or NAT return routes.
    Path(PathAction),
    Marks(MarksAction),
    /// Changes the nftables rules for `notrack` and source NAT.
    Conntrack(ConntrackAction),
}

/// A change to the IPVS table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableAction {
    /// `IPVS_CMD_NEW_SERVICE`.
    AddService(ServiceKey, ServiceSpec),
    /// `IPVS_CMD_SET_SERVICE`.
    SetService(ServiceKey, ServiceSpec),
    /// `IPVS_CMD_DEL_SERVICE`. Also removes the service's destinations.
    RemoveService(ServiceKey),
    /// `IPVS_CMD_NEW_DEST`.
    AddDestination(ServiceKey, SocketAddr, Destination),
    /// `IPVS_CMD_SET_DEST`.
    SetDestination(ServiceKey, SocketAddr, Destination),
    /// `IPVS_CMD_DEL_DEST`.
    RemoveDestination(ServiceKey, SocketAddr),
}

/// A change to the global IPVS settings: timeouts and sync daemons.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GlobalsAction {
    /// `IPVS_CMD_SET_CONFIG`, for one of the timeouts.
    SetTimeout {
        which: Timeout,
        /// The new value. Never 0, which the kernel treats as "leave unchanged".
        seconds: u32,
    },
    /// `IPVS_CMD_NEW_DAEMON`.
    StartDaemon(SyncDaemon),
    /// `IPVS_CMD_DEL_DAEMON`.
    StopDaemon(SyncRole),
}

/// A change to addresses or sysctls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostAction {
    /// `RTM_NEWADDR` for a /32 or /128 address with lvsmesh's protocol mark. Uses host scope on `lo`.
    AddAddress {
        /// In a plan, either `lo` (for VIPs) or one of lvsmesh's tunnel devices.
        interface: String,
        address: IpAddr,
    },
    /// `RTM_DELADDR`.
    RemoveAddress {
        /// Can be any interface, because a holder may have VIPs on the client-facing interface.
        interface: String,
        address: IpAddr,
    },
    SetSysctl {
        /// The sysctl, which must exist when the action runs. A tunnel's sysctls appear with its device.
        name: Sysctl,
        value: i64,
    },
}

/// A change to tunnel endpoints or NAT return routes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathAction {
    /// Creates a tunnel device with lvsmesh's ownership mark and sets it up.
    AddTunnel(Tunnel),
    /// Sets the named tunnel device up, like `ip link set up`.
    RaiseTunnel(String),
    /// Deletes a tunnel device, including its address and sysctls.
    RemoveTunnel(String),
    /// Starts receiving GUE on a UDP port.
    AddPort(GuePort),
    /// Stops receiving GUE on a UDP port.
    RemovePort(GuePort),
    /// Adds a policy rule with lvsmesh's ownership mark.
    AddRule(Rule),
    RemoveRule(Rule),
    /// Adds a default route with lvsmesh's ownership mark.
    AddRoute(Route),
    RemoveRoute(Route),
}

/// A change to firewall marks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MarksAction {
    /// Replaces the nftables table of mark rules in one transaction.
    Set(Marks),
    /// Deletes the nftables table of mark rules.
    Clear,
}

impl Action {
    /// Returns the affected service if the action changes the IPVS table.
    #[must_use]
    pub const fn service(&self) -> Option<&ServiceKey> {
        match self {
            Self::Table(action) => Some(action.service()),
            Self::Globals(_)
            | Self::Host(_)
            | Self::Path(_)
            | Self::Marks(_)
            | Self::Conntrack(_) => None,
        }
    }

    /// Returns the kind of change: `add`, `set` or `remove`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Table(TableAction::AddService(..) | TableAction::AddDestination(..))
            | Self::Globals(GlobalsAction::StartDaemon(_))
            | Self::Host(HostAction::AddAddress { .. })
            | Self::Path(
                PathAction::AddTunnel(_)
                | PathAction::AddPort(_)
                | PathAction::AddRule(_)
                | PathAction::AddRoute(_),
            ) => "add",
            Self::Table(TableAction::SetService(..) | TableAction::SetDestination(..))
            | Self::Globals(GlobalsAction::SetTimeout { .. })
            | Self::Host(HostAction::SetSysctl { .. })
            | Self::Path(PathAction::RaiseTunnel(_))
            | Self::Marks(MarksAction::Set(_))
            | Self::Conntrack(ConntrackAction::Set(_)) => "set",
            Self::Table(TableAction::RemoveService(_) | TableAction::RemoveDestination(..))
            | Self::Globals(GlobalsAction::StopDaemon(_))
            | Self::Host(HostAction::RemoveAddress { .. })
            | Self::Path(
                PathAction::RemoveTunnel(_)
                | PathAction::RemovePort(_)
                | PathAction::RemoveRule(_)
                | PathAction::RemoveRoute(_),
            )
            | Self::Marks(MarksAction::Clear)
            | Self::Conntrack(ConntrackAction::Clear) => "remove",
        }
    }

    /// Whether the action changes an IPVS service or one of its real servers.
    #[must_use]
    pub const fn is_about_table(&self) -> bool {
        matches!(self, Self::Table(_))
    }

    /// Whether the action changes the IPVS table or the global IPVS settings.
    #[must_use]
    pub const fn is_about_ipvs(&self) -> bool {
        matches!(self, Self::Table(_) | Self::Globals(_))
    }
}

impl TableAction {
    #[must_use]
    pub const fn service(&self) -> &ServiceKey {
        match self {
            Self::AddService(key, _)
            | Self::SetService(key, _)
            | Self::RemoveService(key)
            | Self::AddDestination(key, ..)
            | Self::SetDestination(key, ..)
            | Self::RemoveDestination(key, _) => key,
        }
    }
}

impl From<TableAction> for Action {
    fn from(action: TableAction) -> Self {
        Self::Table(action)
    }
}

impl From<GlobalsAction> for Action {
    fn from(action: GlobalsAction) -> Self {
        Self::Globals(action)
    }
}

impl From<HostAction> for Action {
    fn from(action: HostAction) -> Self {
        Self::Host(action)
    }
}

impl From<PathAction> for Action {
    fn from(action: PathAction) -> Self {
        Self::Path(action)
    }
}

impl From<MarksAction> for Action {
    fn from(action: MarksAction) -> Self {
        Self::Marks(action)
    }
}

impl From<ConntrackAction> for Action {
    fn from(action: ConntrackAction) -> Self {
        Self::Conntrack(action)
    }
}

impl std::fmt::Display for Action {
    /// Formats the action for a log or preview: `add real server 192.0.2.3:80 to tcp 192.0.2.1:80 (weight 3, route)`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Table(action) => action.fmt(f),
            Self::Globals(action) => action.fmt(f),
            Self::Host(action) => action.fmt(f),
            Self::Path(action) => action.fmt(f),
            Self::Marks(action) => action.fmt(f),
            Self::Conntrack(action) => action.fmt(f),
        }
    }
}

impl std::fmt::Display for TableAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AddService(key, spec) => write!(f, "add service {key} ({spec})"),
            Self::SetService(key, spec) => write!(f, "set service {key} to {spec}"),
            Self::RemoveService(key) => write!(f, "remove service {key}"),
            Self::AddDestination(key, address, destination) => {
                write!(f, "add real server {address} to {key} ({destination})")
            }
            Self::SetDestination(key, address, destination) => {
                write!(f, "set real server {address} of {key} to {destination}")
            }
            Self::RemoveDestination(key, address) => {
                write!(f, "remove real server {address} from {key}")
            }
        }
    }
}

impl std::fmt::Display for GlobalsAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::SetTimeout { which, seconds } => {
                write!(f, "set IPVS timeout {} to {seconds} s", which.name())
            }
            Self::StartDaemon(daemon) => write!(f, "start sync daemon {daemon}"),
            Self::StopDaemon(role) => write!(f, "stop sync daemon {role}"),
        }
    }
}

impl std::fmt::Display for HostAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AddAddress { interface, address } => {
                write!(f, "add address {address} to {interface}")
            }
            Self::RemoveAddress { interface, address } => {
                write!(f, "remove address {address} from {interface}")
            }
            Self::SetSysctl { name, value } => write!(f, "set {name} to {value}"),
        }
    }
}

impl std::fmt::Display for PathAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AddTunnel(tunnel) => write!(f, "add tunnel {tunnel}"),
            Self::RaiseTunnel(name) => write!(f, "set tunnel {name} up"),
            Self::RemoveTunnel(name) => write!(f, "remove tunnel {name}"),
            Self::AddPort(port) => write!(f, "listen for GUE on {port}"),
            Self::RemovePort(port) => write!(f, "stop listening for GUE on {port}"),
            Self::AddRule(rule) => write!(f, "add rule {rule}"),
            Self::RemoveRule(rule) => write!(f, "remove rule {rule}"),
            Self::AddRoute(route) => write!(f, "add route {route}"),
            Self::RemoveRoute(route) => write!(f, "remove route {route}"),
        }
    }
}

impl std::fmt::Display for MarksAction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Set(rules) => {
                let rules: Vec<_> = rules.iter().map(ToString::to_string).collect();
                write!(f, "set nftables table inet {TABLE}: {}", rules.join("; "))
            }
            Self::Clear => write!(f, "remove nftables table inet {TABLE}"),
        }
    }
}
