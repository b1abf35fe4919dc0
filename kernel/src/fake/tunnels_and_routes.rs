//! The fake kernel's tunnel endpoints and return routes.

use lvsmesh_core::kernel_diff::PathAction;
use lvsmesh_core::kernel_diff::Sysctl;
use lvsmesh_core::kernel_diff::forwarding::{Route, SeenTunnel};

use super::{FakeState, Refusal};
use crate::error::Errno;

impl FakeState {
    pub(super) fn apply_path_action(&mut self, action: &PathAction) -> Result<(), Refusal> {
        let require_existed =
            |existed: bool, errno: Errno| if existed { Ok(()) } else { Err(errno.into()) };
        let require_new = |existed: bool| if existed { Err(Errno::EEXIST.into()) } else { Ok(()) };
        match action {
            PathAction::AddTunnel(tunnel) => {
                let name = tunnel.name();
                if !self.interfaces.insert(name.clone()) {
                    return Err(Errno::EEXIST.into());
                }
                let endpoint = (tunnel.kind, tunnel.local, tunnel.checksum);
                let seen = SeenTunnel { tunnel: Some(endpoint), up: true, marked: true };
                self.paths.tunnels.insert(name.clone(), seen);
                // A new device inherits these values from `default`.
                for (sysctl, value) in [
                    (format!("net/ipv4/conf/{name}/rp_filter"), 0),
                    (format!("net/ipv6/conf/{name}/disable_ipv6"), 1),
                ] {
                    self.sysctls.insert(Sysctl(sysctl), value);
                }
                Ok(())
            }
            PathAction::RaiseTunnel(name) => {
                self.paths.tunnels.get_mut(name).ok_or(Errno::ENODEV)?.up = true;
                Ok(())
            }
            PathAction::RemoveTunnel(name) => {
                self.addresses.retain(|address| address.interface != *name);
                self.sysctls.retain(|sysctl, _| sysctl.0.split('/').nth(3) != Some(name));
                self.interfaces.remove(name);
                require_existed(self.paths.tunnels.remove(name).is_some(), Errno::ENODEV)
            }
            PathAction::AddPort(port) => {
                let ports = self.paths.ports.as_mut().ok_or(Errno::ENOENT)?;
                let taken = ports.contains_key(port);
                if taken {
                    return Err(Errno::EADDRINUSE.into());
                }
                ports.insert(*port, true);
                Ok(())
            }
            PathAction::RemovePort(port) => {
                let ports = self.paths.ports.as_mut().ok_or(Errno::ENOENT)?;
                require_existed(ports.remove(port).is_some(), Errno::ENOENT)
            }
            PathAction::AddRule(rule) => {
                require_new(self.paths.rules.insert(*rule, true).is_some())
            }
            PathAction::RemoveRule(rule) => {
                require_existed(self.paths.rules.remove(rule).is_some(), Errno::ENOENT)
            }
            PathAction::AddRoute(route) => {
                let conflicts = |other: &Route| {
                    (other.table, other.gateway.is_ipv6()) == (route.table, route.gateway.is_ipv6())
                };
                if self.paths.routes.keys().any(conflicts) {
                    return Err(Errno::EEXIST.into());
                }
                // The kernel rejects a local address as a gateway (`fib_check_nh`).
                if self.addresses.iter().any(|address| address.address == route.gateway) {
                    return Err(Errno::EINVAL.into());
                }
                self.paths.routes.insert(*route, true);
                Ok(())
            }
            PathAction::RemoveRoute(route) => {
                require_existed(self.paths.routes.remove(route).is_some(), Errno::ESRCH)
            }
        }
    }
}
