//! A group's part in a virtual router that has several groups. The engine's `shared_routers.rs` coordinates them.

use std::net::IpAddr;

use super::Group;
use crate::vrrp::Advert;
use crate::vrrp::virtual_router::RouterAddresses;

#[derive(Debug)]
pub(super) struct SharedRouter {
    addresses: RouterAddresses,
    is_advertiser: bool,
}

impl Group {
    /// Whether this group sends its virtual router's regular adverts while it is claimed. One group of each does.
    #[must_use]
    pub fn is_advertiser(&self) -> bool {
        self.shared_router.as_ref().is_none_or(|router| router.is_advertiser)
    }

    /// Returns the virtual router's advert with the configured priority.
    pub(super) fn configured_advert(&self) -> Advert {
        let mut advert = Advert::from_vip(&self.vip);
        if let Some(router) = &self.shared_router {
            advert.addresses.clone_from(&router.addresses.advertised);
        }
        advert
    }

    /// Returns the addresses of all groups of the virtual router.
    pub(super) fn router_addresses(&self) -> &[IpAddr] {
        self.shared_router.as_ref().map_or(&self.vip.addresses, |router| &router.addresses.all)
    }

    /// `addresses` is `None` if the group is a virtual router by itself. Returns whether they have changed.
    pub(in crate::vip_engine) fn set_router_addresses(
        &mut self,
        addresses: Option<&RouterAddresses>,
    ) -> bool {
        let is_changed = self.shared_router.as_ref().map(|router| &router.addresses) != addresses;
        if is_changed {
            let is_advertiser = self.is_advertiser();
            self.shared_router = addresses
                .map(|addresses| SharedRouter { addresses: addresses.clone(), is_advertiser });
        }
        is_changed
    }

    /// Returns whether that is a change.
    pub(in crate::vip_engine) fn set_advertiser(&mut self, is_advertiser: bool) -> bool {
        self.shared_router.as_mut().is_some_and(|router| {
            std::mem::replace(&mut router.is_advertiser, is_advertiser) != is_advertiser
        })
    }
}
