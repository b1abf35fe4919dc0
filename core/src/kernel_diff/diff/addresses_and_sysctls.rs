//! Diffs sysctls and the addresses on `lo`, which real servers and directors in responder mode need.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{ip_forwarding, return_routes, tunnels};
use crate::kernel_diff::action::{Action, HostAction, Op};
use crate::kernel_diff::addresses_and_sysctls::{
    Address, LOOPBACK, SettingChange, Sysctl, Want, is_arp_sysctl,
};
use crate::kernel_diff::desired_kernel_state::{DirectorSettings, RealServerConfig};
use crate::kernel_diff::forwarding::redirect_sysctls;
use crate::kernel_diff::ip_forwarding::Family;
use crate::kernel_diff::observed_kernel_state::{Found, Observed, Owned};
use crate::kernel_diff::router_advertisements::{self, is_accept_ra};

/// Operations and ownership changes for addresses and sysctls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HostDiff {
    /// Sysctl writes that set the desired values.
    pub raises: Vec<Op>,
    /// Operations that add VIPs to `lo`. They run only after the ARP sysctls are set (`raises`), or the machine would
    /// answer ARP for a VIP that it does not hold.
    pub additions: Vec<Op>,
    /// Operations that remove owned addresses.
    pub removals: Vec<Op>,
    /// Sysctl writes that restore original values. They run only after `removals` has succeeded, so that ARP stays
    /// suppressed while a VIP is on `lo`.
    pub restores: Vec<Op>,
    /// Addresses to record as owned before the first operation.
    pub record_addresses: BTreeSet<(String, IpAddr)>,
    /// Addresses owned after the last operation.
    pub settled_addresses: BTreeSet<(String, IpAddr)>,
    /// Sysctls to record as owned before the first operation.
    pub record_sysctls: BTreeMap<Sysctl, SettingChange>,
    /// Sysctls owned after the last operation.
    pub settled_sysctls: BTreeMap<Sysctl, SettingChange>,
    /// Desired changes that cannot be made yet, each with the reason.
    pub withheld: Vec<String>,
    /// The marks of the ownership record, with the addresses that have been found since.
    pub found: Found,
}

/// Lists the operations that set the addresses and sysctls for the real server and director roles, and undo those that
/// are no longer needed.
///
/// Addresses on interfaces other than `lo` are managed by the lease. They stay in the kernel and in the ownership
/// record.
#[must_use]
pub(crate) fn diff(
    observed: &Observed,
    real_server: &RealServerConfig,
    director: &DirectorSettings,
    owned: &Owned,
    source: &str,
) -> HostDiff {
    let mut out = HostDiff { found: owned.found.clone(), ..HostDiff::default() };
    let director_sysctls = &director.sysctls;
    let real_server_sysctls =
        real_server.sysctls.iter().map(|(name, min)| (name.clone(), Want::AtLeast(*min)));
    let desired = real_server_sysctls
        .chain(director_sysctls.iter().map(|(name, want)| (name.clone(), *want)));
    // These sysctls depend on the machine's interfaces, so they are not part of the plan or its digest.
    let redirects = redirect_sysctls(&real_server.paths.ipv6_ends(), &observed.addresses);
    let mut desired: BTreeMap<Sysctl, Want> =
        desired.chain(redirects.into_iter().map(|name| (name, Want::Exactly(0)))).collect();
    desired.extend(observed.reply_sysctls.iter().map(|name| (name.clone(), Want::AtLeast(1))));
    let companions = router_advertisements::companions(&desired, observed, owned);
    desired.extend(companions);
    diff_sysctls(&mut out, observed, &desired, owned, source);
    // If IPVS is unavailable, none of its sysctls exist. That is reported elsewhere.
    for name in director_sysctls.keys().filter(|name| !observed.sysctls.contains_key(name)) {
        if observed.table.is_some() || !name.0.starts_with("net/ipv4/vs/") {
            out.withheld.push(format!("{name} is not set: this kernel has no such setting"));
        }
    }
    let mut needed: BTreeMap<IpAddr, &str> = BTreeMap::new();
    needed.extend(director.addresses.iter().map(|vip| (*vip, "this director may hold")));
    needed.extend(real_server.addresses.iter().map(|vip| (*vip, "this real server serves")));
    let on_loopback = loopback_addresses(observed);
    out.found.addresses.retain(|vip| needed.contains_key(vip) || on_loopback.contains_key(vip));
    plan_vip_additions(&mut out, observed, &needed, &desired, owned, source);
    for address in &observed.addresses {
        let is_needed = address.interface == LOOPBACK && needed.contains_key(&address.address);
        if address.interface == LOOPBACK && !is_needed && is_owned(address, owned) {
            plan_address_removal(&mut out, address, source);
        }
    }
    let non_loopback = owned.addresses.iter().filter(|(interface, _)| interface != LOOPBACK);
    for entry in non_loopback {
        out.record_addresses.insert(entry.clone());
        out.settled_addresses.insert(entry.clone());
    }
    out
}

/// Lists the operations that remove all owned addresses and restore all changed sysctls.
#[must_use]
pub(crate) fn teardown(observed: &Observed, owned: &Owned, source: &str) -> HostDiff {
    let mut out = HostDiff { found: owned.found.clone(), ..HostDiff::default() };
    diff_sysctls(&mut out, observed, &BTreeMap::new(), owned, source);
    for address in observed.addresses.iter().filter(|address| is_owned(address, owned)) {
        plan_address_removal(&mut out, address, source);
    }
    out
}

/// Returns a one-line reason why the real server configuration is not in place, or `None` if it is.
#[must_use]
pub fn real_server_fault(observed: &Observed, config: &RealServerConfig) -> Option<String> {
    for (name, &min) in &config.sysctls {
        if let Some(fault) = sysctl_fault(observed, name, Want::AtLeast(min)) {
            return Some(fault);
        }
    }
    let on_loopback = loopback_addresses(observed);
    let missing = config.addresses.iter().find(|vip| !on_loopback.contains_key(vip));
    missing
        .map(|vip| format!("VIP {vip} not on {LOOPBACK}"))
        .or_else(|| tunnels::tunnel_fault(observed, &config.paths))
        .or_else(|| return_routes::return_route_fault(observed, &config.paths))
}

/// Returns a one-line reason why a director in responder mode cannot hold a VIP, or `None` if it can.
///
/// If a VIP is not on `lo`, its packets are dropped or routed back to where they came from. If ARP is not suppressed,
/// the kernel answers regardless of the lease.
#[must_use]
pub fn director_fault(observed: &Observed, settings: &DirectorSettings) -> Option<String> {
    arp_fault(observed, settings)
        .or_else(|| address_faults(observed, settings).into_values().next())
}

/// Returns the VIPs that a director in responder mode cannot hold, each with the reason.
#[must_use]
pub fn address_faults(
    observed: &Observed,
    settings: &DirectorSettings,
) -> BTreeMap<IpAddr, String> {
    let on_loopback = loopback_addresses(observed);
    let missing = settings.addresses.iter().filter(|vip| !on_loopback.contains_key(vip));
    missing.map(|vip| (*vip, format!("VIP {vip} not on {LOOPBACK}"))).collect()
}

/// Returns why kernel ARP replies are not suppressed on a director in responder mode, or `None` if they are.
#[must_use]
pub fn arp_fault(observed: &Observed, settings: &DirectorSettings) -> Option<String> {
    if settings.addresses.is_empty() {
        return None;
    }
    let mut arp_settings = settings.sysctls.iter().filter(|(name, _)| is_arp_sysctl(name));
    arp_settings.find_map(|(name, want)| sysctl_fault(observed, name, *want))
}

/// Returns why a sysctl is not as wanted, or `None` if it is.
pub(super) fn sysctl_fault(observed: &Observed, name: &Sysctl, want: Want) -> Option<String> {
    let Some(&value) = observed.sysctls.get(name) else {
        return Some(format!("{name} cannot be read"));
    };
    (!want.accepts(value)).then(|| format!("{name} is {value}, must be {want}"))
}

fn diff_sysctls(
    out: &mut HostDiff,
    observed: &Observed,
    desired: &BTreeMap<Sysctl, Want>,
    owned: &Owned,
    source: &str,
) {
    for (name, &want) in desired {
        let recorded = owned.sysctls.get(name).copied();
        let record = match observed.sysctls.get(name).copied() {
            Some(value) if !want.accepts(value) => {
                let action = HostAction::SetSysctl { name: name.clone(), value: want.value() };
                let reason = format!("is {value}, {source} needs {want}");
                out.raises.push(Op::new(action, reason));
                // Keep the first observed value for restoring, however often the sysctl is set again.
                let before = recorded.map_or(value, |change| change.before);
                Some(SettingChange { before, ours: want.value() })
            }
            Some(_) | None => recorded,
        };
        if let Some(record) = record {
            out.record_sysctls.insert(name.clone(), record);
            out.settled_sysctls.insert(name.clone(), record);
        }
    }
    let keeps_arp_sysctls = hides_found_address(observed, owned);
    // The ownership record then forgets the VIP, so the settings become that program's for good.
    let hands_over_arp_sysctls = hides_other_copy(observed, owned);
    for (name, &change) in owned.sysctls.iter().filter(|(name, _)| !desired.contains_key(name)) {
        if hands_over_arp_sysctls && is_arp_sysctl(name) {
            continue;
        }
        let is_kept = keeps_arp_sysctls && is_arp_sysctl(name);
        match observed.sysctls.get(name).filter(|_| !is_kept) {
            Some(&value) if value == change.ours && value != change.before => {
                out.record_sysctls.insert(name.clone(), change);
                let action = HostAction::SetSysctl { name: name.clone(), value: change.before };
                let reason = format!(
                    "was {} before lvsmesh raised it, not needed by {source}",
                    change.before
                );
                out.restores.push(Op::new(action, reason));
            }
            // Another program has changed the value since, so leave it.
            Some(_) => {}
            None => {
                out.record_sysctls.insert(name.clone(), change);
                out.settled_sysctls.insert(name.clone(), change);
            }
        }
    }
    for ops in [&mut out.raises, &mut out.restores] {
        order_sync_sysctls(ops, observed);
    }
    // Forwarding must never be on while `accept_ra` is 1.
    out.raises.sort_by_key(|op| !sets_accept_ra(op));
    out.restores.sort_by_key(sets_accept_ra);
    for family in Family::ALL {
        ip_forwarding::correct(out, family, observed, desired, owned);
    }
}

fn sets_accept_ra(op: &Op) -> bool {
    matches!(&op.action, Action::Host(HostAction::SetSysctl { name, .. }) if is_accept_ra(name))
}

/// Whether restoring the ARP sysctls could make the kernel answer for a VIP that stays on `lo`. The machine's own
/// script may have written the same values after the agent.
pub(in crate::kernel_diff) fn hides_found_address(observed: &Observed, owned: &Owned) -> bool {
    let is_global = |name: &Sysctl| is_arp_sysctl(name) && name.0.contains("/all/");
    let is_found =
        |it: &Address| it.address.is_ipv4() && owned.found.addresses.contains(&it.address);
    owned.sysctls.keys().any(is_global) && loopback_addresses(observed).into_values().any(is_found)
}

/// Whether the ARP sysctls hide another program's copy of a VIP that lvsmesh has put on `lo`. Scripts put it on a
/// device such as `dummy0` or `tunl0`. A device with a subnet of its own answers whatever these sysctls are.
pub(in crate::kernel_diff) fn hides_other_copy(observed: &Observed, owned: &Owned) -> bool {
    // The record may lack a marked VIP.
    let own_on_loopback =
        observed.addresses.iter().filter(|it| it.interface == LOOPBACK && is_owned(it, owned));
    let present: BTreeSet<IpAddr> = own_on_loopback.map(|it| it.address).collect();
    let is_vip = |it: &Address| {
        let is_recorded = || owned.addresses.contains(&(LOOPBACK.to_owned(), it.address));
        it.address.is_ipv4() && (present.contains(&it.address) || is_recorded())
    };
    let has_subnet = |device: &str| {
        let mut addresses = observed.addresses.iter().filter(|it| it.interface == device);
        device != LOOPBACK
            && addresses.any(|it| it.address.is_ipv4() && !has_host_prefix(it) && !is_vip(it))
    };
    let mut copies = observed.addresses.iter().filter(|it| is_vip(it) && !is_owned(it, owned));
    owned.sysctls.keys().any(is_arp_sysctl) && copies.any(|it| !has_subnet(&it.interface))
}

/// Moves a write that lowers `sync_threshold` before the write of `sync_period`. The kernel requires the threshold to
/// be below the period after each write (`proc_do_sync_threshold`).
fn order_sync_sysctls(ops: &mut [Op], observed: &Observed) {
    let find_write = |sysctl_name: &str| {
        ops.iter().enumerate().find_map(|(index, op)| {
            let Action::Host(HostAction::SetSysctl { name, value }) = &op.action else {
                return None;
            };
            let lowers = observed.sysctls.get(name).is_some_and(|current| value < current);
            (name.0 == sysctl_name).then_some((index, lowers))
        })
    };
    let period = find_write("net/ipv4/vs/sync_period");
    if let (Some((period, _)), Some((threshold, true))) =
        (period, find_write("net/ipv4/vs/sync_threshold"))
    {
        ops.swap(period, threshold);
    }
}

fn plan_vip_additions(
    out: &mut HostDiff,
    observed: &Observed,
    needed: &BTreeMap<IpAddr, &str>,
    sysctls: &BTreeMap<Sysctl, Want>,
    owned: &Owned,
    source: &str,
) {
    let mut arp_names = sysctls.keys().filter(|name| is_arp_sysctl(name));
    let unreadable = arp_names.find(|name| !observed.sysctls.contains_key(name));
    let on_loopback = loopback_addresses(observed);
    for (&vip, purpose) in needed {
        let entry = (LOOPBACK.to_owned(), vip);
        if let Some(existing) = on_loopback.get(&vip) {
            out.found.addresses.extend((!is_owned(existing, owned)).then_some(vip));
        } else {
            if let Some(name) = unreadable {
                out.withheld
                    .push(format!("VIP {vip} is not added to {LOOPBACK}: {name} cannot be read"));
                continue;
            }
            let action = HostAction::AddAddress { interface: LOOPBACK.to_owned(), address: vip };
            let reason = if owned.addresses.contains(&entry) {
                "created by lvsmesh, but missing from the kernel".into()
            } else {
                format!("a VIP that {purpose}, in {source}")
            };
            out.additions.push(Op::new(action, reason));
        }
        if !out.found.addresses.contains(&vip) {
            out.record_addresses.insert(entry.clone());
            out.settled_addresses.insert(entry);
        }
    }
}

fn plan_address_removal(out: &mut HostDiff, address: &Address, source: &str) {
    let (interface, address) = (address.interface.clone(), address.address);
    out.record_addresses.insert((interface.clone(), address));
    let action = HostAction::RemoveAddress { interface, address };
    let reason = format!("created by lvsmesh, and not needed by {source}");
    out.removals.push(Op::new(action, reason));
}

/// Whether lvsmesh created the address: it is a host address that is marked or in the ownership record, and
/// does not stand in for a found one.
fn is_owned(address: &Address, owned: &Owned) -> bool {
    let is_found =
        address.interface == LOOPBACK && owned.found.addresses.contains(&address.address);
    has_host_prefix(address)
        && !is_found
        && (address.marked
            || owned.addresses.contains(&(address.interface.clone(), address.address)))
}

/// Returns the host addresses on `lo`. Build the map once for many lookups.
pub(in crate::kernel_diff) fn loopback_addresses(
    observed: &Observed,
) -> BTreeMap<IpAddr, &Address> {
    let on_loopback =
        observed.addresses.iter().filter(|it| it.interface == LOOPBACK && has_host_prefix(it));
    on_loopback.map(|it| (it.address, it)).collect()
}

fn has_host_prefix(address: &Address) -> bool {
    address.prefix == if address.address.is_ipv4() { 32 } else { 128 }
}
