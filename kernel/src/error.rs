//! Errors of requests to the kernel.

use std::process::Command;
use std::time::Duration;

use lvsmesh_core::doctor::modules;
use lvsmesh_core::doctor::process_privileges::PRIVILEGES;
use lvsmesh_core::kernel_diff::firewall_marks::TABLE;
use lvsmesh_core::kernel_diff::forwarding::TunnelKind;
use lvsmesh_core::kernel_diff::{
    Action, GlobalsAction, HostAction, MarksAction, PathAction, ServiceKey, TableAction,
};
use lvsmesh_core::kernel_diff::{CONNTRACK_TABLE, ConntrackAction};
pub use nix::errno::Errno;

/// A request to the kernel that did not succeed.
///
/// `Display` gives the operation and its object, `source` the kernel's reason, and [`hint`](Self::hint) advice for the
/// operator.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// The kernel returned an error.
    #[error("cannot {operation} {object}")]
    Refused {
        /// The attempted operation, such as `add service`, `read` or `open`.
        operation: &'static str,
        /// The operation's object, such as `TCP 192.0.2.1:80` or `192.0.2.1/32 on lo`.
        object: String,
        #[source]
        errno: Errno,
    },
    #[error("this kernel has no IPVS: the generic netlink family `IPVS` is not registered")]
    IpvsMissing,
    #[error("cannot {operation} {object}: no response from the kernel within {after:?}")]
    TimedOut {
        operation: &'static str,
        object: String,
        /// The timeout that elapsed.
        after: Duration,
    },
    /// Concurrent changes interrupted every attempt to read a consistent result.
    #[error("cannot {operation} {object}: it kept changing while being read ({attempts} attempts)")]
    Unsteady { operation: &'static str, object: String, attempts: u32 },
    /// An external program that makes the request failed. Nothing was changed.
    #[error("cannot {operation} {object}: {program}: {said}")]
    Program {
        operation: &'static str,
        object: String,
        program: &'static str,
        /// The first line of the program's error output.
        said: String,
    },
    /// The kernel's response is invalid.
    #[error("cannot {operation} {object}: invalid response from the kernel: {detail}")]
    Malformed { operation: &'static str, object: String, detail: String },
}

impl KernelError {
    pub(crate) fn refused(
        operation: &'static str,
        object: impl Into<String>,
        errno: Errno,
    ) -> Self {
        Self::Refused { operation, object: object.into(), errno }
    }

    /// The kernel did not respond within [`crate::TIMEOUT`].
    pub(crate) fn timed_out(operation: &'static str, object: impl Into<String>) -> Self {
        Self::TimedOut { operation, object: object.into(), after: crate::TIMEOUT }
    }

    /// Converts an I/O error, which has an errno if it comes from a system call.
    pub(crate) fn from_io(
        operation: &'static str,
        object: impl Into<String>,
        error: &std::io::Error,
    ) -> Self {
        match error.raw_os_error() {
            Some(code) => Self::refused(operation, object, Errno::from_raw(code)),
            None => Self::Malformed { operation, object: object.into(), detail: error.to_string() },
        }
    }

    /// The kernel's error number, if it gave one.
    #[must_use]
    pub fn errno(&self) -> Option<Errno> {
        match self {
            Self::Refused { errno, .. } => Some(*errno),
            Self::IpvsMissing => Some(Errno::ENOENT),
            Self::TimedOut { .. }
            | Self::Unsteady { .. }
            | Self::Malformed { .. }
            | Self::Program { .. } => None,
        }
    }

    /// Whether the operation may have taken effect, because the response was lost, late or invalid. If not, the kernel
    /// changed nothing.
    #[must_use]
    pub fn is_uncertain(&self) -> bool {
        match self {
            Self::Refused { errno, .. } => *errno == Errno::ENOBUFS,
            Self::IpvsMissing | Self::Program { .. } => false,
            Self::TimedOut { .. } | Self::Unsteady { .. } | Self::Malformed { .. } => true,
        }
    }

    /// Returns advice for the operator, if there is any for this error.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Refused { operation, object, errno } => refusal_hint(operation, object, *errno),
            Self::IpvsMissing => Some(modules::remedy(modules::IPVS)),
            Self::TimedOut { .. } => Some(
                "a long operation may be holding the kernel's RTNL lock; check `dmesg` and `cat /proc/locks`".into(),
            ),
            Self::Unsteady { .. } => Some("another program keeps changing it; the agent retries".into()),
            Self::Malformed { .. } | Self::Program { .. } => None,
        }
    }
}

fn refusal_hint(operation: &str, object: &str, errno: Errno) -> Option<String> {
    // The other error numbers are self-explanatory.
    #[expect(clippy::wildcard_enum_match_arm, reason = "an open set: the kernel's error numbers")]
    match errno {
        Errno::EPERM | Errno::EACCES => Some(PRIVILEGES.into()),
        Errno::ENOENT if operation.ends_with("service") => Some(format!(
            "the kernel has no such scheduler or persistence engine: `modprobe` its module, ip_vs_SCHEDULER or ip_vs_pe_ENGINE ({object})"
        )),
        Errno::EOPNOTSUPP if operation == ADD_TUNNEL => TunnelKind::ALL
            .into_iter()
            .find(|kind| object.contains(&format!("({} ", kind.name())))
            .map(|kind| modules::remedy(modules::of_tunnel(kind))),
        Errno::ENOENT if operation == ADD_PORT => Some(modules::remedy("fou")),
        Errno::EADDRINUSE if operation == ADD_PORT => {
            Some("another program uses that UDP port; see `ss -lun`".into())
        }
        Errno::EEXIST if operation == ADD_TUNNEL => Some(
            "another tunnel device receives the same packets; see `ip -d link show type KIND`"
                .into(),
        ),
        Errno::ENETUNREACH | Errno::EHOSTUNREACH if operation == ADD_ROUTE => Some(
            "the service's `gateway` VIP must be in a network that this machine is connected to"
                .into(),
        ),
        Errno::EEXIST | Errno::ESRCH => {
            Some("another program changed it meanwhile; the agent retries".into())
        }
        Errno::ENODEV => Some("the interface no longer exists; see `ip link`".into()),
        Errno::EROFS => {
            Some("/proc/sys is mounted read-only, as in an unprivileged container".into())
        }
        _ => None,
    }
}

const ADD_TUNNEL: &str = "add tunnel";
const ADD_PORT: &str = "add GUE port";
const ADD_ROUTE: &str = "add route";

/// Returns the error for a kernel without IPVS, for callers that need
/// [`Observed::table`](lvsmesh_core::kernel_diff::Observed::table) and found none.
#[must_use]
pub fn ipvs_missing() -> KernelError {
    KernelError::IpvsMissing
}

/// Runs `modprobe NAME` and waits for it.
pub(crate) fn load_module(name: &str) -> Result<(), String> {
    let output = Command::new("modprobe")
        .arg(name)
        .output()
        .map_err(|error| format!("cannot run `modprobe {name}`: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(format!("`modprobe {name}`: {}: {}", output.status, text.trim().replace('\n', "; ")))
}

/// Returns the operation and object that describe `action` in a [`KernelError`].
pub(crate) fn describe_action(action: &Action) -> (&'static str, String) {
    match action {
        Action::Table(action) => describe_table_action(action),
        Action::Globals(action) => match action {
            GlobalsAction::SetTimeout { which, seconds } => {
                ("set IPVS timeout", format!("{} to {seconds} s", which.name()))
            }
            GlobalsAction::StartDaemon(daemon) => ("start sync daemon", daemon.to_string()),
            GlobalsAction::StopDaemon(role) => ("stop sync daemon", role.to_string()),
        },
        Action::Host(action) => match action {
            HostAction::AddAddress { interface, address } => {
                ("add address", format!("{address} on {interface}"))
            }
            HostAction::RemoveAddress { interface, address } => {
                ("remove address", format!("{address} on {interface}"))
            }
            HostAction::SetSysctl { name, value } => ("set sysctl", format!("{name} to {value}")),
        },
        Action::Path(action) => describe_path_action(action),
        Action::Marks(MarksAction::Set(_)) => ("set nftables table", format!("inet {TABLE}")),
        Action::Marks(MarksAction::Clear) => ("remove nftables table", format!("inet {TABLE}")),
        Action::Conntrack(ConntrackAction::Set(_)) => {
            ("set nftables table", format!("inet {CONNTRACK_TABLE}"))
        }
        Action::Conntrack(ConntrackAction::Clear) => {
            ("remove nftables table", format!("inet {CONNTRACK_TABLE}"))
        }
    }
}

fn describe_table_action(action: &TableAction) -> (&'static str, String) {
    let service = ServiceLabel(*action.service());
    match action {
        TableAction::AddService(_, spec) => {
            ("add service", format!("{service} {}", spec.scheduler))
        }
        TableAction::SetService(_, spec) => {
            ("set service", format!("{service} {}", spec.scheduler))
        }
        TableAction::RemoveService(_) => ("remove service", service.to_string()),
        TableAction::AddDestination(_, real, _) => {
            ("add destination", format!("{real} of {service}"))
        }
        TableAction::SetDestination(_, real, _) => {
            ("set destination", format!("{real} of {service}"))
        }
        TableAction::RemoveDestination(_, real) => {
            ("remove destination", format!("{real} of {service}"))
        }
    }
}

/// Returns the operation and object that describe a tunnel, GUE port, rule or route action in a [`KernelError`].
pub(crate) fn describe_path_action(action: &PathAction) -> (&'static str, String) {
    match action {
        PathAction::AddTunnel(tunnel) => (ADD_TUNNEL, tunnel.to_string()),
        PathAction::RaiseTunnel(name) => ("set up tunnel", name.clone()),
        PathAction::RemoveTunnel(name) => ("remove tunnel", name.clone()),
        PathAction::AddPort(port) => (ADD_PORT, port.to_string()),
        PathAction::RemovePort(port) => ("remove GUE port", port.to_string()),
        PathAction::AddRule(rule) => ("add rule", rule.to_string()),
        PathAction::RemoveRule(rule) => ("remove rule", rule.to_string()),
        PathAction::AddRoute(route) => (ADD_ROUTE, route.to_string()),
        PathAction::RemoveRoute(route) => ("remove route", route.to_string()),
    }
}

/// Displays a service key in ipvsadm's format: `TCP 192.0.2.1:80`, `FWM 7`, `FWM 8 IPv6`.
pub(crate) struct ServiceLabel(pub(crate) ServiceKey);

impl std::fmt::Display for ServiceLabel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        use lvsmesh_core::model::Protocol;

        match self.0 {
            ServiceKey::Address { protocol, address, port } => {
                let protocol = match protocol {
                    Protocol::Tcp => "TCP",
                    Protocol::Udp => "UDP",
                    Protocol::Sctp => "SCTP",
                };
                write!(f, "{protocol} {}", std::net::SocketAddr::new(address, port))
            }
            ServiceKey::Mark { ipv6: false, mark } => write!(f, "FWM {mark}"),
            ServiceKey::Mark { ipv6: true, mark } => write!(f, "FWM {mark} IPv6"),
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::error_chain::chain;
    use lvsmesh_core::kernel_diff::forwarding::{GuePort, Tunnel};

    use super::*;

    #[test]
    fn error_message_has_operation_object_and_errno() {
        let key = ServiceKey::Address {
            protocol: lvsmesh_core::model::Protocol::Tcp,
            address: "192.0.2.1".parse().unwrap(),
            port: 80,
        };
        let (operation, object) = describe_action(&TableAction::RemoveService(key).into());
        let error = KernelError::refused(operation, object, Errno::ESRCH);
        assert_eq!(chain(&error), "cannot remove service TCP 192.0.2.1:80: ESRCH: No such process");
        assert_eq!(error.errno(), Some(Errno::ESRCH));
    }

    #[test]
    fn missing_ipvs_hint_names_config_option_module_and_package() {
        let error = ipvs_missing();
        let hint = error.hint().unwrap();
        for expected in ["CONFIG_IP_VS", "modprobe ip_vs", "linux-image-amd64"] {
            assert!(hint.contains(expected), "{expected}: {hint}");
        }
    }

    #[test]
    fn missing_scheduler_or_engine_hint_names_the_modules() {
        let refused = KernelError::refused("add service", "UDP 192.0.2.1:5060 rr", Errno::ENOENT);
        let hint = refused.hint().unwrap();
        assert!(hint.contains("ip_vs_SCHEDULER or ip_vs_pe_ENGINE"), "{hint}");
    }

    #[test]
    fn missing_tunnel_kind_hint_names_module_or_config_option() {
        for (kind, expected) in [
            (TunnelKind::Ipip, "modprobe ipip"),
            (TunnelKind::Sit, "CONFIG_IPV6_SIT"),
            (TunnelKind::Gre, "modprobe ip_gre"),
            (TunnelKind::Ip6tnl, "modprobe ip6_tunnel"),
            (TunnelKind::Ip6gre, "CONFIG_IPV6_GRE"),
        ] {
            let tunnel = Tunnel {
                kind,
                local: "192.0.2.3".parse().unwrap(),
                number: 1,
                checksum: false,
                ipv4: true,
                ipv6: false,
            };
            let (operation, object) = describe_path_action(&PathAction::AddTunnel(tunnel));
            let hint = KernelError::refused(operation, object, Errno::EOPNOTSUPP).hint();
            assert!(
                hint.as_ref().is_some_and(|hint| hint.contains(expected)),
                "{kind:?}: {hint:?}"
            );
        }
        let port = GuePort { ipv6: false, port: 6080 };
        let (operation, object) = describe_path_action(&PathAction::AddPort(port));
        let hint = KernelError::refused(operation, object, Errno::ENOENT).hint().unwrap();
        assert!(hint.contains("CONFIG_NET_FOU"), "{hint}");
    }

    #[test]
    fn fwmark_services_display_in_ipvsadm_format() {
        assert_eq!(ServiceLabel(ServiceKey::Mark { ipv6: false, mark: 7 }).to_string(), "FWM 7");
        assert_eq!(
            ServiceLabel(ServiceKey::Mark { ipv6: true, mark: 8 }).to_string(),
            "FWM 8 IPv6"
        );
    }
}
