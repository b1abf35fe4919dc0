//! Compares another router's advert with the settings of a VIP group.

use std::net::IpAddr;

use super::{Advert, Mismatch};
use crate::model::{Peers, Vip};

/// Whether the advert shares a virtual router's VRID but none of its `addresses`. An empty list does not count,
/// because keepalived lists no addresses in version 2 over IPv6.
pub(crate) fn shares_only_vrid(addresses: &[IpAddr], advert: &Advert) -> bool {
    !advert.addresses.is_empty()
        && !advert.addresses.iter().any(|address| addresses.contains(address))
}

/// Describes a setting of the advert's sender with which no keepalived accepts the group's adverts. Addresses, checksum
/// variants and HMACs do not count, because some versions and options tolerate those differences.
pub(crate) fn rejection(
    vip: &Vip,
    advert: &Advert,
    source: IpAddr,
    destination: IpAddr,
) -> Option<String> {
    let mismatch = Advert::from_vip(vip).mismatch(advert);
    let mismatch = mismatch.filter(|(kind, _)| *kind != Mismatch::Addresses);
    let transport = match &vip.vrrp.peers {
        Peers::Multicast if !destination.is_multicast() => Some("unicast instead of multicast"),
        // A listed peer may be a router that accepts both.
        Peers::Unicast(listed) if destination.is_multicast() && listed.is_empty() => {
            Some("multicast instead of unicast")
        }
        Peers::Multicast | Peers::Unicast(_) => None,
    };
    let setting =
        mismatch.map(|(_, description)| description).or_else(|| transport.map(str::to_owned))?;
    Some(format!("the VRRP master {source} cannot accept the fleet's adverts: it uses {setting}"))
}
