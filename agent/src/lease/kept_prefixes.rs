//! Finds the VIPs of a group that keep their prefix on this machine, and makes that safe.
//!
//! An address that the machine gets later in such a subnet becomes a secondary of the VIP. Linux deletes secondaries
//! with their primary, also when it expires, unless `promote_secondaries` is set. That sysctl is never reset, because
//! the VIP can outlive the agent.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::vip_engine::remove_overlapping;
use lvsmesh_kernel::{KernelError, sysctl};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeptPrefixes {
    vips: Vec<IpNet>,
    /// Why VIPs that should keep their prefix are host addresses.
    pub(super) fault: Option<String>,
}

impl KeptPrefixes {
    /// Selects from the group's `candidates`. Calls `machine_addresses` only if the interface's own addresses leave one.
    pub(super) fn select<'a, E>(
        mut candidates: Vec<IpNet>,
        (interface, interface_addresses): (&str, &[IpNet]),
        all_vips: &BTreeSet<IpAddr>,
        machine_addresses: impl FnOnce() -> Result<&'a [IpNet], E>,
    ) -> Result<Self, E> {
        remove_overlapping(&mut candidates, interface_addresses, all_vips);
        if !candidates.is_empty() {
            remove_overlapping(&mut candidates, machine_addresses()?, all_vips);
        }
        let Some(first) = candidates.first() else { return Ok(Self::default()) };
        Ok(match promote_secondaries(interface) {
            Ok(()) => Self { vips: candidates, fault: None },
            Err(error) => {
                let fault = format!(
                    "{first} is added without its prefix, which needs `promote_secondaries` on {interface}: {}",
                    chain(&error)
                );
                Self { vips: Vec::new(), fault: Some(fault) }
            }
        })
    }

    /// Returns a VIP with the prefix length that it gets.
    pub(super) fn of(&self, vip: IpAddr) -> IpNet {
        self.vips.iter().copied().find(|it| it.addr() == vip).unwrap_or_else(|| vip.into())
    }
}

fn promote_secondaries(interface: &str) -> Result<(), KernelError> {
    let own = sysctl::interface(interface, "promote_secondaries")?;
    let all = sysctl::interface("all", "promote_secondaries")?;
    if sysctl::read(&own)? > Some(0) || sysctl::read(&all)? > Some(0) {
        return Ok(());
    }
    sysctl::write(&own, 1)
}
