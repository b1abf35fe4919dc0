//! Determines which addresses of each routed VIP group a director's kernel can forward.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::kernel_diff::{NodePlan, Observed, Op, Plan, ServiceKey, arp_sysctls};

/// The state of one routed VIP group in one director's kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTable {
    /// Addresses that are safe to configure locally: the kernel would not answer ARP for them, and this node is not
    /// their real server.
    pub local: BTreeSet<IpAddr>,
    /// The `local` addresses that need no service or have at least one service installed in the kernel.
    pub forwarded: BTreeSet<IpAddr>,
    /// Addresses with a real server that gets new connections.
    pub served: BTreeSet<IpAddr>,
    /// Addresses that no service uses.
    pub unused: BTreeSet<IpAddr>,
    /// The group's IPVS services.
    pub services: BTreeSet<ServiceKey>,
    /// A one-line description of how the kernel differs from the plan.
    pub fault: Option<String>,
}

/// Compares the observed kernel state with the plan, for each routed group. `remaining` holds the operations that have
/// not been applied.
#[must_use]
pub fn inspect(
    observed: &Observed,
    plan: &NodePlan,
    remaining: &Plan,
) -> BTreeMap<String, GroupTable> {
    let is_installed = |key: &ServiceKey| {
        let empty = plan.table.get(key).is_none_or(|it| it.destinations.is_empty());
        let installed = observed.table.as_ref().and_then(|table| table.get(key));
        installed.is_some_and(|it| empty || !it.destinations.is_empty())
    };
    let serves = |key: &ServiceKey| {
        plan.table.get(key).is_some_and(|it| it.destinations.values().any(|to| to.weight > 0))
    };
    let inspect_group = |addresses: &BTreeMap<IpAddr, BTreeSet<ServiceKey>>| {
        let all_addresses = addresses.keys().copied().collect();
        let services: BTreeSet<ServiceKey> = addresses.values().flatten().copied().collect();
        let wrong_arp_sysctl = arp_sysctls(&all_addresses)
            .find(|(name, minimum)| observed.sysctls.get(name).is_none_or(|value| value < minimum));
        if let Some((name, minimum)) = wrong_arp_sysctl {
            let fault = Some(format!("{name} must be at least {minimum}"));
            return GroupTable { services, fault, ..GroupTable::default() };
        }
        if observed.table.is_none() && !services.is_empty() {
            let fault = Some("the kernel has no IPVS".to_owned());
            return GroupTable { local: all_addresses, services, fault, ..GroupTable::default() };
        }
        let affects_group = |op: &&Op| op.action.service().is_none_or(|key| services.contains(key));
        let refused = remaining.ops.iter().find(affects_group);
        let refused = refused.map(|op| format!("the kernel refuses to {}", op.action));
        let fault = refused.or_else(|| remaining.withheld.first().cloned());
        let addresses_where = |predicate: &dyn Fn(&BTreeSet<ServiceKey>) -> bool| {
            let matching = addresses.iter().filter(|(_, keys)| predicate(keys));
            matching.map(|(address, _)| *address).collect()
        };
        GroupTable {
            local: all_addresses,
            forwarded: addresses_where(&|keys| keys.is_empty() || keys.iter().any(is_installed)),
            served: addresses_where(&|keys| keys.iter().any(serves)),
            unused: addresses_where(&BTreeSet::is_empty),
            services,
            fault,
        }
    };
    let groups = plan.director.routed.iter();
    groups.map(|(group, addresses)| (group.clone(), inspect_group(addresses))).collect()
}
