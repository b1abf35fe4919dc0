//! VIP groups on trial, which the fleet only watches (ADR 0007).
//!
//! Such a group has `vips[].trial`, and is usually still served by keepalived. For the trial of a change that awaits
//! confirmation, see `auto_rollback.rs`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Document, Service, Vip};

impl Document {
    /// Returns the VIP groups that are on trial.
    pub fn trial_groups(&self) -> impl Iterator<Item = &Vip> {
        self.vips.iter().filter(|vip| vip.trial)
    }

    /// Returns the addresses of all VIP groups. A machine never sends from one as if it were its own.
    #[must_use]
    pub fn all_vips(&self) -> BTreeSet<IpAddr> {
        self.vips.iter().flat_map(|vip| &vip.addresses).copied().collect()
    }

    /// Returns the VIP group of the named service, if that group is on trial.
    #[must_use]
    pub fn trial_group_of_service(&self, name: &str) -> Option<&Vip> {
        let service = self.services.iter().find(|service| service.name == name)?;
        self.vip(&service.vip).filter(|vip| vip.trial)
    }

    /// Returns the document without the groups on trial and their services, or `None` if it has no such group. All
    /// pools stay, so that their health checks and discovery run.
    #[must_use]
    pub fn without_trials(&self) -> Option<Self> {
        let on_trial: BTreeSet<&String> = self.trial_groups().map(|vip| &vip.name).collect();
        if on_trial.is_empty() {
            return None;
        }
        let is_active = |service: &&Service| !on_trial.contains(&service.vip);
        Some(Self {
            fleet: self.fleet.clone(),
            vips: self.vips.iter().filter(|vip| !vip.trial).cloned().collect(),
            pools: self.pools.clone(),
            services: self.services.iter().filter(is_active).cloned().collect(),
        })
    }
}
