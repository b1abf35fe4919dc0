//! Conversions of a member's network interfaces.

use lvsmesh_core::doctor::OwnInterface;

use crate::internal::v1 as wire;

impl From<&OwnInterface> for wire::OwnInterface {
    fn from(OwnInterface { names, has_mac, addresses }: &OwnInterface) -> Self {
        let addresses = addresses.iter().map(ToString::to_string).collect();
        Self { names: names.clone(), has_mac: *has_mac, addresses }
    }
}

impl From<&wire::OwnInterface> for OwnInterface {
    fn from(wire::OwnInterface { names, has_mac, addresses }: &wire::OwnInterface) -> Self {
        let addresses = addresses.iter().filter_map(|it| it.parse().ok()).collect();
        Self { names: names.clone(), has_mac: *has_mac, addresses }
    }
}
