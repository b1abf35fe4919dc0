//! Every change that lvsmesh makes to a kernel, and how each is told.

use std::net::{IpAddr, SocketAddr};

use super::addresses_and_sysctls::Sysctl;
use super::firewall_marks::{Marks, TABLE};
use super::forwarding::{GuePort, Route, Rule, Tunnel};
use super::ipvs_settings::{SyncDaemon, SyncRole, Timeout};
use super::ipvs_table::{Destination, ServiceKey, ServiceSpec};

/// One operation: what, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Op {
    /// What to do.
    pub action: Action,
    /// Why, in one line.
    pub reason: String,
}

/// One change to the kernel.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// To the IPVS table.
    Table(TableAction),
    /// To what belongs to IPVS as a whole.
    Globals(GlobalsAction),
    /// To addresses and sysctls.
    Host(HostAction),
    /// To tunnels' ends and ways back.
    Path(PathAction),
    /// To firewall marks.
    Marks(MarksAction),
}

/// A change to the IPVS table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TableAction {
    /// `IPVS_CMD_NEW_SERVICE`.
    AddService(ServiceKey, ServiceSpec),
    /// `IPVS_CMD_SET_SERVICE`.
    SetService(ServiceKey, ServiceSpec),
    /// `IPVS_CMD_DEL_SERVICE`; takes its destinations with it.
    RemoveService(ServiceKey),
    /// `IPVS_CMD_NEW_DEST`.
    AddDestination(ServiceKey, SocketAddr, Destination),
    /// `IPVS_CMD_SET_DEST`.
    SetDestination(ServiceKey, SocketAddr, Destination),
    /// `IPVS_CMD_DEL_DEST`.
    RemoveDestination(ServiceKey, SocketAddr),
}

/// A change to what belongs to IPVS as a whole.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GlobalsAction {
    /// `IPVS_CMD_SET_CONFIG`, for one of the timeouts.
    SetTimeout {
        /// The connections that it is for.
        which: Timeout,
        /// In seconds; never 0, with which the kernel leaves it as it is.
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
    /// `RTM_NEWADDR`, /32 or /128, scope host on `lo`, with our protocol mark.
    AddAddress {
        /// In plans `lo`, for VIPs, or a tunnel device of ours.
        interface: String,
        /// Without a prefix length: it is a host's.
        address: IpAddr,
    },
    /// `RTM_DELADDR`.
    RemoveAddress {
        /// Any: a holder's VIPs may be on the interface that its clients are on.
        interface: String,
        /// Without a prefix length: it is a host's.
        address: IpAddr,
    },
    /// Write a sysctl.
    SetSysctl {
        /// One that is there by then: those of a tunnel come with its device.
        name: Sysctl,
        /// As it is written into the file.
        value: i64,
    },
}

/// A change to tunnels' ends or ways back.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathAction {
    /// Make a tunnel device with our mark, and switch it on.
    AddTunnel(Tunnel),
    /// Switch a tunnel device on.
    RaiseTunnel(String),
    /// Delete a tunnel device, and with it its address and sysctls.
    RemoveTunnel(String),
    /// Receive GUE on a UDP port.
    AddPort(GuePort),
    /// Receive GUE on a UDP port no more.
    RemovePort(GuePort),
    /// Add a policy rule with our mark.
    AddRule(Rule),
    /// Delete a policy rule.
    RemoveRule(Rule),
    /// Add a default route with our mark.
    AddRoute(Route),
    /// Delete a default route.
    RemoveRoute(Route),
}

/// A change to firewall marks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MarksAction {
    /// Replace the nftables table of marks, in one transaction.
    Set(Marks),
    /// Delete the nftables table of marks.
    Clear,
}

impl Action {
    /// The service that it is about, if it is about the table.
    #[must_use]
    pub const fn service(&self) -> Option<&ServiceKey> {
        match self {
            Self::Table(action) => Some(action.service()),
            Self::Globals(_) | Self::Host(_) | Self::Path(_) | Self::Marks(_) => None,
        }
    }

    /// What it does to what it is about: `add`, `set` or `remove`.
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
            | Self::Marks(MarksAction::Set(_)) => "set",
            Self::Table(TableAction::RemoveService(_) | TableAction::RemoveDestination(..))
            | Self::Globals(GlobalsAction::StopDaemon(_))
            | Self::Host(HostAction::RemoveAddress { .. })
            | Self::Path(
                PathAction::RemoveTunnel(_)
                | PathAction::RemovePort(_)
                | PathAction::RemoveRule(_)
                | PathAction::RemoveRoute(_),
            )
            | Self::Marks(MarksAction::Clear) => "remove",
        }
    }

    /// Whether it is about the table: a service or a real server of one.
    #[must_use]
    pub const fn is_about_table(&self) -> bool {
        matches!(self, Self::Table(_))
    }

    /// Whether it goes to IPVS: about the table, or about IPVS as a whole.
    #[must_use]
    pub const fn is_about_ipvs(&self) -> bool {
        matches!(self, Self::Table(_) | Self::Globals(_))
    }
}

impl TableAction {
    /// The service that it is about.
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

impl std::fmt::Display for Action {
    /// As a line of a log or a preview: `add real server 192.0.2.3:80 to tcp 192.0.2.1:80 (weight 3, route)`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Table(action) => action.fmt(f),
            Self::Globals(action) => action.fmt(f),
            Self::Host(action) => action.fmt(f),
            Self::Path(action) => action.fmt(f),
            Self::Marks(action) => action.fmt(f),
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
