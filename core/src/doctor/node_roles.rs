//! What a machine is for.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::model::Role;
use crate::plan::{NodePlan, Sysctl, Want, arp_sysctls};

/// What a machine is for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Purpose {
    /// What it does.
    pub roles: BTreeSet<Role>,
    /// The addresses by which pools name it as a real server.
    pub addresses: Vec<IpAddr>,
    /// What its kernel should look like; `None` before it is in a fleet.
    pub plan: Option<NodePlan>,
    /// VIPs that its agent has put on their interfaces, as the holder.
    pub held: BTreeSet<IpAddr>,
    /// Real servers that its agent may have to probe.
    pub probed: usize,
    /// Interfaces that lead to its BGP neighbors.
    pub uplinks: BTreeSet<String>,
}

impl Purpose {
    /// Whether it forwards.
    #[must_use]
    pub fn directs(&self) -> bool {
        self.roles.contains(&Role::Director)
    }

    /// Sysctls that the machine needs, with what they must be.
    pub(super) fn sysctls(&self) -> BTreeMap<Sysctl, Want> {
        let least = |(name, least)| (name, Want::AtLeast(least));
        match &self.plan {
            Some(plan) => {
                let real_server = plan.real_server.sysctls.clone().into_iter().map(least);
                real_server.chain(plan.director.sysctls.clone()).collect()
            }
            // What almost every fleet needs: a VIP on `lo`.
            None => arp_sysctls(&[IpAddr::from([0, 0, 0, 0])].into()).map(least).collect(),
        }
    }
}
