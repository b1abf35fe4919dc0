//! Virtual routers that consist of several VIP groups (ADR 0007).
//!
//! Groups that set the same `vrrp.interface`, and have the same VRID and IP version, share their adverts.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Advert;
use crate::model::Vip;

/// The advert interface, the VRID, and whether the adverts use IPv6.
type RouterKey<'a> = (&'a str, u8, bool);

/// Returns `None` for a group that is always a virtual router by itself.
fn router_key(vip: &Vip) -> Option<RouterKey<'_>> {
    Some((vip.vrrp.interface.as_deref()?, vip.vrrp.vrid, vip.is_ipv6_only()))
}

/// Whether the two are the same group, or groups of the same virtual router.
#[must_use]
pub fn share_adverts(first: &Vip, second: &Vip) -> bool {
    first.name == second.name
        || router_key(first).is_some_and(|key| router_key(second) == Some(key))
}

/// Returns the groups of each virtual router that has more than one, in the order of `groups`.
pub(crate) fn shared_routers<'a, Id>(
    groups: impl Iterator<Item = (Id, &'a Vip)>,
) -> Vec<Vec<(Id, &'a Vip)>> {
    let mut routers: BTreeMap<RouterKey<'a>, Vec<(Id, &Vip)>> = BTreeMap::new();
    for (id, vip) in groups {
        if let Some(key) = router_key(vip) {
            routers.entry(key).or_default().push((id, vip));
        }
    }
    routers.into_values().filter(|groups| groups.len() > 1).collect()
}

/// The addresses of all groups of a virtual router.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouterAddresses {
    /// The list in the adverts. It is sorted, so that all directors send the same, with link-local addresses first
    /// (RFC 9568 §5.2.9).
    pub(crate) advertised: Vec<IpAddr>,
    pub(crate) all: Vec<IpAddr>,
}

impl RouterAddresses {
    pub(crate) fn of<Id>(groups: &[(Id, &Vip)]) -> Self {
        let vips = || groups.iter().map(|(_, vip)| *vip);
        let mut advertised: Vec<IpAddr> =
            vips().flat_map(|vip| Advert::from_vip(vip).addresses).collect();
        let is_link_local =
            |address: &IpAddr| matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
        advertised.sort_unstable_by_key(|address| (!is_link_local(address), *address));
        Self { advertised, all: vips().flat_map(|vip| &vip.addresses).copied().collect() }
    }
}
