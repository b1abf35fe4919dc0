//! The roles and desired state that the doctor checks a machine against.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::kernel_diff::{NodePlan, Sysctl, Want, arp_sysctls};
use crate::model::Role;

/// A machine's roles in the fleet and its desired kernel state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Purpose {
    pub roles: BTreeSet<Role>,
    /// The addresses under which pools list the machine as a real server.
    pub addresses: Vec<IpAddr>,
    /// The desired kernel state. `None` before the machine is in a fleet.
    pub plan: Option<NodePlan>,
    /// VIPs that the agent, as the holder, has added to their interfaces.
    pub held: BTreeSet<IpAddr>,
    /// Number of real servers that the agent may have to probe.
    pub probed: usize,
    /// Interfaces that lead to the machine's BGP neighbors.
    pub uplinks: BTreeSet<String>,
    /// Whether all VIP groups are on trial, so that another VRRP daemon must keep running.
    pub is_all_on_trial: bool,
}

impl Purpose {
    #[must_use]
    pub fn is_director(&self) -> bool {
        self.roles.contains(&Role::Director)
    }

    /// Returns the sysctls that the machine needs, with their required values.
    pub(super) fn required_sysctls(&self) -> BTreeMap<Sysctl, Want> {
        let at_least = |(name, at_least)| (name, Want::AtLeast(at_least));
        match &self.plan {
            Some(plan) => {
                let real_server = plan.real_server.sysctls.clone().into_iter().map(at_least);
                real_server.chain(plan.director.sysctls.clone()).collect()
            }
            // Without a plan, assume a VIP on `lo`, which almost every fleet needs.
            None => arp_sysctls(&[IpAddr::from([0, 0, 0, 0])].into()).map(at_least).collect(),
        }
    }
}
