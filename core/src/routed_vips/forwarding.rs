//! What a director's kernel can forward of each routed VIP group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::plan::{NodePlan, Observed, Op, Plan, ServiceKey, arp_sysctls};

/// One routed VIP group in one director's kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTable {
    /// Addresses that can be made local: the kernel would not answer ARP for them, and this node is not their real server.
    pub local: BTreeSet<IpAddr>,
    /// Those of them that have no service, or at least one in the kernel.
    pub forwarded: BTreeSet<IpAddr>,
    /// Those with a real server that gets new connections.
    pub served: BTreeSet<IpAddr>,
    /// Those that no service uses.
    pub unused: BTreeSet<IpAddr>,
    /// The group's IPVS services.
    pub services: BTreeSet<ServiceKey>,
    /// How the kernel differs from the plan, in one line.
    pub fault: Option<String>,
}

/// Compares what was read back with the plan, by routed group. `left`: what is still to do.
#[must_use]
pub fn inspect(observed: &Observed, plan: &NodePlan, left: &Plan) -> BTreeMap<String, GroupTable> {
    let is_installed = |key: &ServiceKey| {
        let empty = plan.table.get(key).is_none_or(|it| it.destinations.is_empty());
        let found = observed.table.as_ref().and_then(|table| table.get(key));
        found.is_some_and(|it| empty || !it.destinations.is_empty())
    };
    let serves = |key: &ServiceKey| {
        plan.table.get(key).is_some_and(|it| it.destinations.values().any(|to| to.weight > 0))
    };
    let inspect = |addresses: &BTreeMap<IpAddr, BTreeSet<ServiceKey>>| {
        let all = addresses.keys().copied().collect();
        let services: BTreeSet<ServiceKey> = addresses.values().flatten().copied().collect();
        let loud = arp_sysctls(&all)
            .find(|(name, least)| observed.sysctls.get(name).is_none_or(|value| value < least));
        if let Some((name, least)) = loud {
            return GroupTable {
                services,
                fault: Some(format!("{name} must be at least {least}")),
                ..GroupTable::default()
            };
        }
        if observed.table.is_none() && !services.is_empty() {
            return GroupTable {
                local: all,
                services,
                fault: Some("the kernel has no IPVS".to_owned()),
                ..GroupTable::default()
            };
        }
        let concerns = |op: &&Op| op.action.service().is_none_or(|key| services.contains(key));
        let refused =
            left.ops.iter().find(concerns).map(|op| format!("the kernel refuses to {}", op.action));
        let fault = refused.or_else(|| left.withheld.first().cloned());
        let those = |wanted: &dyn Fn(&BTreeSet<ServiceKey>) -> bool| {
            addresses.iter().filter(|(_, keys)| wanted(keys)).map(|(address, _)| *address).collect()
        };
        GroupTable {
            local: all,
            forwarded: those(&|keys| keys.is_empty() || keys.iter().any(is_installed)),
            served: those(&|keys| keys.iter().any(serves)),
            unused: those(&BTreeSet::is_empty),
            services,
            fault,
        }
    };
    plan.director
        .routed
        .iter()
        .map(|(group, addresses)| (group.clone(), inspect(addresses)))
        .collect()
}
