//! Diffs tunnel devices and GUE ports.

use super::addresses_and_sysctls::sysctl_fault;
use super::forwarding::{PathDiff, creation_reason, removal_op};
use crate::kernel_diff::action::{HostAction, Op, PathAction};
use crate::kernel_diff::addresses_and_sysctls::{Address, Want};
use crate::kernel_diff::forwarding::{DUMMY, ObservedPaths, OwnedPaths, Paths, link_sysctls};
use crate::kernel_diff::observed_kernel_state::Observed;

pub(super) fn diff_gue_ports(
    out: &mut PathDiff,
    observed: &ObservedPaths,
    desired: &Paths,
    owned: &OwnedPaths,
    source: &str,
) {
    for &port in &desired.ports {
        match observed.ports.as_ref().and_then(|ports| ports.get(&port)) {
            Some(true) if owned.ports.contains(&port) => {}
            // Another program's listener works too, and stays that program's.
            Some(true) => continue,
            Some(false) => {
                out.withheld.push(format!(
                    "{port} is used by another Foo-over-UDP protocol (`ip fou show`), so it cannot receive GUE"
                ));
                continue;
            }
            None => out.prepare.push(Op {
                action: PathAction::AddPort(port).into(),
                reason: creation_reason(owned.ports.contains(&port), source),
            }),
        }
        out.record.ports.insert(port);
        out.settled.ports.insert(port);
    }
    for &port in owned.ports.iter().filter(|port| !desired.ports.contains(port)) {
        match &observed.ports {
            None => {
                out.record.ports.insert(port);
                out.settled.ports.insert(port);
            }
            Some(ports) if ports.get(&port) == Some(&true) => {
                out.record.ports.insert(port);
                out.clear.push(removal_op(PathAction::RemovePort(port), source));
            }
            Some(_) => {}
        }
    }
}

pub(super) fn diff_tunnel_devices(
    out: &mut PathDiff,
    observed: &Observed,
    desired: &Paths,
    owned: &OwnedPaths,
    source: &str,
) {
    let observed_devices = &observed.paths.tunnels;
    let is_owned = |name: &str| {
        owned.tunnels.contains(name)
            || observed_devices.get(name).is_some_and(|device| device.marked)
    };
    let mut device_ops = Vec::new();
    let mut addresses = Vec::new();
    let mut sysctls = Vec::new();
    for (name, tunnel) in &desired.tunnels {
        let reason = || creation_reason(owned.tunnels.contains(name), source);
        let desired_params = (tunnel.kind, tunnel.local, tunnel.checksum);
        let exists = match observed_devices.get(name) {
            Some(device) if device.tunnel == Some(desired_params) => {
                if !device.up {
                    let reason = format!("is down, {source} needs it");
                    device_ops.push(Op::new(PathAction::RaiseTunnel(name.clone()), reason));
                }
                true
            }
            Some(_) if is_owned(name) => {
                let reason = format!("created by lvsmesh, but differs from what {source} needs");
                out.prepare.push(Op::new(PathAction::RemoveTunnel(name.clone()), reason));
                false
            }
            Some(_) => {
                out.withheld.push(format!(
                    "cannot create tunnel {tunnel}: a device of that name exists that lvsmesh did not create (`ip -d link show {name}`)"
                ));
                continue;
            }
            None => false,
        };
        if !exists {
            device_ops.push(Op::new(PathAction::AddTunnel(*tunnel), reason()));
        }
        out.record.tunnels.insert(name.clone());
        out.settled.tunnels.insert(name.clone());
        if tunnel.ipv4 && !(exists && has_dummy_address(observed, name)) {
            let action = HostAction::AddAddress { interface: name.clone(), address: DUMMY };
            let reason = "reverse-path checks fail on a device without any address";
            addresses.push(Op::new(action, reason));
        }
        for (sysctl, value) in link_sysctls(tunnel) {
            // A new device inherits its sysctls from `default`, whose values at that time are unknown.
            let current = observed.sysctls.get(&sysctl).copied().filter(|_| exists);
            if current != Some(value) {
                sysctls.push(Op {
                    reason: current.map_or_else(
                        || format!("{source} needs {value}"),
                        |current| format!("is {current}, {source} needs {value}"),
                    ),
                    action: HostAction::SetSysctl { name: sysctl, value }.into(),
                });
            }
        }
    }
    out.prepare.extend(device_ops.into_iter().chain(addresses).chain(sysctls));
    for name in observed_devices.keys().filter(|name| !desired.tunnels.contains_key(*name)) {
        if is_owned(name) {
            out.record.tunnels.insert(name.clone());
            out.clear.push(removal_op(PathAction::RemoveTunnel(name.clone()), source));
        }
    }
}

/// Returns a one-line reason why the tunnels cannot receive packets, if any.
pub(crate) fn tunnel_fault(observed: &Observed, desired: &Paths) -> Option<String> {
    for (name, tunnel) in &desired.tunnels {
        let Some(device) = observed.paths.tunnels.get(name) else {
            return Some(format!("tunnel {tunnel} is missing"));
        };
        if device.tunnel != Some((tunnel.kind, tunnel.local, tunnel.checksum)) {
            return Some(format!("device {name} does not match the required tunnel {tunnel}"));
        }
        if !device.up {
            return Some(format!("tunnel {name} is down"));
        }
        if tunnel.ipv4 && !has_dummy_address(observed, name) {
            return Some(format!(
                "tunnel {name} has no address, so reverse-path checks fail on it"
            ));
        }
        for (sysctl, value) in link_sysctls(tunnel) {
            if let Some(fault) = sysctl_fault(observed, &sysctl, Want::Exactly(value)) {
                return Some(fault);
            }
        }
    }
    let observed_port = |port| observed.paths.ports.as_ref().and_then(|ports| ports.get(port));
    let missing = desired.ports.iter().find(|port| observed_port(port) != Some(&true));
    missing.map(|port| format!("no GUE listener on {port}"))
}

fn has_dummy_address(observed: &Observed, interface: &str) -> bool {
    let is_dummy = |address: &Address| {
        address.interface == interface && address.address == DUMMY && address.prefix == 32
    };
    observed.addresses.iter().any(is_dummy)
}
