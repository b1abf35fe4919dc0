//! Tunnels' ends and GUE ports, as they are and as they should be, give operations.

use super::forwarding::{PathDiff, because, unneeded};
use crate::plan::action::{HostAction, Op, PathAction};
use crate::plan::addresses_and_sysctls::Address;
use crate::plan::forwarding::{DUMMY, Ours, Paths, Seen, link_sysctls};
use crate::plan::observed_kernel_state::Observed;

pub(super) fn ports(out: &mut PathDiff, seen: &Seen, wanted: &Paths, ours: &Ours, source: &str) {
    for &port in &wanted.ports {
        match seen.ports.as_ref().and_then(|ports| ports.get(&port)) {
            Some(true) => {}
            Some(false) => {
                out.withheld.push(format!(
                    "{port} is used by another Foo-over-UDP protocol (`ip fou show`), so it cannot receive GUE"
                ));
                continue;
            }
            None => out.prepare.push(Op {
                action: PathAction::AddPort(port).into(),
                reason: because(ours.ports.contains(&port), source),
            }),
        }
        out.record.ports.insert(port);
        out.settled.ports.insert(port);
    }
    for &port in ours.ports.iter().filter(|port| !wanted.ports.contains(port)) {
        match &seen.ports {
            None => {
                out.record.ports.insert(port);
                out.settled.ports.insert(port);
            }
            Some(ports) if ports.get(&port) == Some(&true) => {
                out.record.ports.insert(port);
                out.clear.push(unneeded(PathAction::RemovePort(port), source));
            }
            Some(_) => {}
        }
    }
}

pub(super) fn devices(
    out: &mut PathDiff,
    observed: &Observed,
    wanted: &Paths,
    ours: &Ours,
    source: &str,
) {
    let seen = &observed.paths.tunnels;
    let is_ours = |name: &str| {
        ours.tunnels.contains(name) || seen.get(name).is_some_and(|device| device.marked)
    };
    let mut makes = Vec::new();
    let mut addresses = Vec::new();
    let mut sysctls = Vec::new();
    for (name, tunnel) in &wanted.tunnels {
        let reason = || because(ours.tunnels.contains(name), source);
        let want = (tunnel.kind, tunnel.local, tunnel.checksum);
        let stands = match seen.get(name) {
            Some(device) if device.tunnel == Some(want) => {
                if !device.up {
                    makes.push(Op {
                        action: PathAction::RaiseTunnel(name.clone()).into(),
                        reason: format!("is down, {source} needs it"),
                    });
                }
                true
            }
            Some(_) if is_ours(name) => {
                out.prepare.push(Op {
                    action: PathAction::RemoveTunnel(name.clone()).into(),
                    reason: format!("created by lvsmesh, but differs from what {source} needs"),
                });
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
        if !stands {
            makes.push(Op { action: PathAction::AddTunnel(*tunnel).into(), reason: reason() });
        }
        out.record.tunnels.insert(name.clone());
        out.settled.tunnels.insert(name.clone());
        if tunnel.ipv4 && !(stands && has_dummy(observed, name)) {
            addresses.push(Op {
                action: HostAction::AddAddress { interface: name.clone(), address: DUMMY }.into(),
                reason: "reverse-path checks fail on a device without any address".into(),
            });
        }
        for (sysctl, value) in link_sysctls(tunnel) {
            // A device that is about to be made has `default`'s value, whatever that is by then.
            let have = observed.sysctls.get(&sysctl).copied().filter(|_| stands);
            if have != Some(value) {
                sysctls.push(Op {
                    reason: have.map_or_else(
                        || format!("{source} needs {value}"),
                        |have| format!("is {have}, {source} needs {value}"),
                    ),
                    action: HostAction::SetSysctl { name: sysctl, value }.into(),
                });
            }
        }
    }
    out.prepare.extend(makes.into_iter().chain(addresses).chain(sysctls));
    for name in seen.keys().filter(|name| !wanted.tunnels.contains_key(*name)) {
        if is_ours(name) {
            out.record.tunnels.insert(name.clone());
            out.clear.push(unneeded(PathAction::RemoveTunnel(name.clone()), source));
        }
    }
}

/// Why packets would not come out of the tunnels, in one line.
pub(crate) fn fault(observed: &Observed, wanted: &Paths) -> Option<String> {
    for (name, tunnel) in &wanted.tunnels {
        let Some(device) = observed.paths.tunnels.get(name) else {
            return Some(format!("tunnel {tunnel} is missing"));
        };
        if device.tunnel != Some((tunnel.kind, tunnel.local, tunnel.checksum)) {
            return Some(format!("device {name} does not match the required tunnel {tunnel}"));
        }
        if !device.up {
            return Some(format!("tunnel {name} is down"));
        }
        if tunnel.ipv4 && !has_dummy(observed, name) {
            return Some(format!(
                "tunnel {name} has no address, so reverse-path checks fail on it"
            ));
        }
        for (sysctl, value) in link_sysctls(tunnel) {
            match observed.sysctls.get(&sysctl) {
                None => return Some(format!("{sysctl} cannot be read")),
                Some(have) if *have != value => {
                    return Some(format!("{sysctl} is {have}, must be {value}"));
                }
                Some(_) => {}
            }
        }
    }
    let seen = |port| observed.paths.ports.as_ref().and_then(|ports| ports.get(port));
    let missing = wanted.ports.iter().find(|port| seen(port) != Some(&true));
    missing.map(|port| format!("no GUE listener on {port}"))
}

fn has_dummy(observed: &Observed, interface: &str) -> bool {
    let is = |address: &Address| {
        address.interface == interface && address.address == DUMMY && address.prefix == 32
    };
    observed.addresses.iter().any(is)
}
