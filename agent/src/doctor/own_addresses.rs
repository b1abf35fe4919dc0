//! Reads this machine's interfaces and addresses. That may wait for the kernel's RTNL lock.

use lvsmesh_core::doctor::OwnInterface;
use lvsmesh_core::kernel_diff::LOOPBACK;
use lvsmesh_core::model::{Document, Role};
use lvsmesh_kernel::interface::Interface;
use lvsmesh_kernel::machine_interfaces;

use crate::config::Config;

/// Returns the interfaces, or none if they cannot be read. A real server omits those without an address, except `lo`.
pub(crate) fn own_interfaces(config: &Config, document: &Document) -> Vec<OwnInterface> {
    let vips = document.vips.iter().flat_map(|vip| vip.addresses.iter().copied()).collect();
    let links = machine_interfaces().unwrap_or_default();
    let is_director = config.roles.contains(&Role::Director);
    let describe = |(name, link): (&String, &Interface)| {
        let own =
            OwnInterface::new(name, link.mac.is_some(), &link.addresses, &config.interfaces, &vips);
        (is_director || name == LOOPBACK || !own.addresses.is_empty()).then_some(own)
    };
    links.iter().filter_map(describe).collect()
}
