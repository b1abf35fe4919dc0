//! Reads this machine's interfaces and addresses. That may wait for the kernel's RTNL lock.

use lvsmesh_core::doctor::internal::OwnInterface;
use lvsmesh_core::model::{Document, Role};
use lvsmesh_kernel::internal::machine_interfaces;

use crate::config::Config;

/// Returns the interfaces, or none if they cannot be read. Only a director has a use for those without an address.
pub(crate) fn own_interfaces(config: &Config, document: &Document) -> Vec<OwnInterface> {
    let vips = document.vips.iter().flat_map(|vip| vip.addresses.iter().copied()).collect();
    let links = machine_interfaces().unwrap_or_default();
    let interfaces = links.iter().map(|(name, it)| {
        OwnInterface::new(name, it.mac.is_some(), &it.addresses, &config.interfaces, &vips)
    });
    let is_director = config.roles.contains(&Role::Director);
    interfaces.filter(|it| is_director || !it.addresses.is_empty()).collect()
}
