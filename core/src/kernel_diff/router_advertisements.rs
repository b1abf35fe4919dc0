//! Keeps the routes of router advertisements when lvsmesh enables IPv6 forwarding.
//!
//! With forwarding, Linux drops such routes and ignores further advertisements, unless the interface's `accept_ra` is 2
//! (`ip-sysctl.rst`). So the value is first raised from 1 on every interface that accepts advertisements, and on
//! `default`, for interfaces that appear later. Nothing is changed where forwarding was already on. A machine with a
//! static default route needs fewer interfaces: see [`Ipv6Uplinks`].

use std::collections::{BTreeMap, BTreeSet};

use super::addresses_and_sysctls::{Sysctl, Want};
use super::observed_kernel_state::{Observed, Owned};

/// The sysctl that enables IPv6 forwarding on all interfaces.
pub const IPV6_FORWARDING_SYSCTL: &str = "net/ipv6/conf/all/forwarding";

const ACCEPT_UNLESS_FORWARDING: i64 = 1;
const ACCEPT_ALWAYS: i64 = 2;

/// Where a machine's IPv6 connectivity comes from, by interface name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ipv6Uplinks {
    /// The interfaces of the main table's default routes that are neither advertised nor lvsmesh's.
    pub static_default_routes: BTreeSet<String>,
    /// The interfaces with an address or a route from an advertisement.
    pub advertised: BTreeSet<String>,
}

impl Ipv6Uplinks {
    /// Whether the interface must keep accepting advertisements. Elsewhere, one from the inside could override the
    /// static default route.
    #[must_use]
    pub fn needs_advertisements(&self, interface: &str) -> bool {
        self.static_default_routes.is_empty()
            || self.static_default_routes.contains(interface)
            || self.advertised.contains(interface)
    }
}

/// Returns the names of an interface's `accept_ra` and `forwarding`, which must be observed while forwarding is off.
#[must_use]
pub fn advertisement_sysctls(interface: &str) -> [Sysctl; 2] {
    ["accept_ra", "forwarding"].map(|key| Sysctl(format!("net/ipv6/conf/{interface}/{key}")))
}

/// Returns the interface if `name` is its `accept_ra`.
fn interface_of(name: &Sysctl) -> Option<&str> {
    name.0.strip_circumfix("net/ipv6/conf/", "/accept_ra")
}

pub(super) fn is_accept_ra(name: &Sysctl) -> bool {
    interface_of(name).is_some()
}

/// Returns the settings that must accompany the `desired` ones.
pub(super) fn companions(
    desired: &BTreeMap<Sysctl, Want>,
    observed: &Observed,
    owned: &Owned,
) -> BTreeMap<Sysctl, Want> {
    let forwarding = Sysctl(IPV6_FORWARDING_SYSCTL.to_owned());
    if !desired.contains_key(&forwarding) {
        return BTreeMap::new();
    }
    let is_off = |name: &Sysctl| observed.sysctls.get(name) == Some(&0);
    let is_needed = |(name, value): &(&Sysctl, &i64)| {
        let Some(interface) = interface_of(name).filter(|it| *it != "all") else { return false };
        let [_, own_forwarding] = advertisement_sysctls(interface);
        let is_raised = owned.sysctls.contains_key(name);
        match **value {
            ACCEPT_UNLESS_FORWARDING => {
                is_raised || (is_off(&forwarding) && is_off(&own_forwarding))
            }
            ACCEPT_ALWAYS => is_raised,
            // A network manager that processes advertisements itself sets 0.
            _ => false,
        }
    };
    let needed = observed.sysctls.iter().filter(is_needed);
    needed.map(|(name, _)| (name.clone(), Want::Exactly(ACCEPT_ALWAYS))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kernel_diff::{Action, HostAction, NodePlan, blocks, diff};

    fn machine(settings: &[(&str, i64)]) -> Observed {
        let named = |(name, value): &(&str, i64)| (Sysctl(format!("net/ipv6/conf/{name}")), *value);
        Observed { sysctls: settings.iter().map(named).collect(), ..Observed::default() }
    }

    /// Runs one round, and returns its writes.
    fn round(observed: &mut Observed, owned: &mut Owned, has_nat: bool) -> Vec<String> {
        let mut wanted = NodePlan::default();
        let forwarding = (Sysctl(IPV6_FORWARDING_SYSCTL.to_owned()), Want::Exactly(1));
        wanted.director.sysctls.extend(has_nat.then_some(forwarding));
        let plan = diff(observed, &wanted, owned);
        *owned = plan.settled;
        if let [.., earlier, last] = plan.ops.as_slice() {
            assert!(!has_nat || blocks(&earlier.action, &last.action));
        }
        let write = |action: Action| {
            let Action::Host(HostAction::SetSysctl { name, value }) = action else {
                panic!("{action}")
            };
            let text = format!("{}={value}", name.0.trim_start_matches("net/ipv6/conf/"));
            observed.sysctls.insert(name, value);
            text
        };
        plan.ops.into_iter().map(|op| op.action).map(write).collect()
    }

    #[test]
    fn accept_ra_is_raised_before_forwarding_and_restored_after_it() {
        let mut observed = machine(&[
            ("all/forwarding", 0),
            ("default/accept_ra", 1),
            ("default/forwarding", 0),
            ("eth0/accept_ra", 1),
            ("eth0/forwarding", 0),
            ("managed/accept_ra", 0),
            ("managed/forwarding", 0),
            ("router/accept_ra", 1),
            ("router/forwarding", 1),
        ]);
        let owned = &mut Owned::default();
        let raised = ["default/accept_ra=2", "eth0/accept_ra=2", "all/forwarding=1"];
        assert_eq!(round(&mut observed, owned, true), raised);
        assert_eq!(round(&mut observed, owned, true), [""; 0]);
        let restored = ["all/forwarding=0", "default/accept_ra=1", "eth0/accept_ra=1"];
        assert_eq!(round(&mut observed, owned, false), restored);
    }

    #[test]
    fn static_default_route_limits_the_interfaces_that_need_advertisements() {
        let needed = |uplinks: &Ipv6Uplinks| {
            ["wan", "slaac", "inside", "default"].map(|it| uplinks.needs_advertisements(it))
        };
        let mut uplinks =
            Ipv6Uplinks { advertised: ["slaac".to_owned()].into(), ..Ipv6Uplinks::default() };
        assert_eq!(needed(&uplinks), [true; 4]);
        uplinks.static_default_routes.insert("wan".to_owned());
        assert_eq!(needed(&uplinks), [true, true, false, false]);
    }

    #[test]
    fn machine_that_already_forwards_is_left_alone() {
        let mut observed =
            machine(&[("all/forwarding", 1), ("eth0/accept_ra", 1), ("eth0/forwarding", 0)]);
        assert_eq!(round(&mut observed, &mut Owned::default(), true), [""; 0]);
    }
}
