//! Finds the interfaces with a static IPv6 default route, and those that depend on router advertisements.

use std::collections::BTreeSet;
use std::io;

use libc::NETLINK_ROUTE;
use lvsmesh_core::kernel_diff::Ipv6Uplinks;
use netlink_packet_core::NLM_F_DUMP;
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use netlink_packet_route::route::{
    RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use netlink_sys::Socket;
use nix::net::if_::if_indextoname;

use super::{exchange, interfaces_of};
use crate::PROTOCOL_MARK;
use crate::ROUTE_PROTOCOL;

/// Reads all IPv6 routes and addresses, so call it only when forwarding is about to be enabled.
pub(crate) fn read() -> io::Result<Ipv6Uplinks> {
    let socket = Socket::new(NETLINK_ROUTE)?;
    let mut static_default_routes = BTreeSet::new();
    let mut advertised = BTreeSet::new();

    let mut routes = RouteMessage::default();
    routes.header.address_family = AddressFamily::Inet6;
    exchange(&socket, RouteNetlinkMessage::GetRoute(routes), NLM_F_DUMP, |message| {
        let RouteNetlinkMessage::NewRoute(route) = message else { return None };
        if is_advertised(&route) {
            advertised.extend(interfaces_of(&route));
        } else if is_foreign_default_route(&route.header) {
            static_default_routes.extend(interfaces_of(&route));
        }
        None::<()>
    })?;

    let mut addresses = AddressMessage::default();
    addresses.header.family = AddressFamily::Inet6;
    let autoconfigured =
        exchange(&socket, RouteNetlinkMessage::GetAddress(addresses), NLM_F_DUMP, |message| {
            let RouteNetlinkMessage::NewAddress(address) = message else { return None };
            is_autoconfigured(&address).then_some(address.header.index)
        })?;
    advertised.extend(autoconfigured.items);
    Ok(Ipv6Uplinks {
        static_default_routes: names(static_default_routes),
        advertised: names(advertised),
    })
}

/// The route of an advertised prefix has the protocol `kernel`, and differs from a static address's by its expiry.
fn is_advertised(route: &RouteMessage) -> bool {
    let expires = route
        .attributes
        .iter()
        .any(|it| matches!(it, RouteAttribute::CacheInfo(info) if info.expires != 0));
    let is_prefix = route.header.destination_prefix_length < 128;
    route.header.protocol == RouteProtocol::Ra
        || (route.header.protocol == RouteProtocol::Kernel && is_prefix && expires)
}

fn is_foreign_default_route(header: &RouteHeader) -> bool {
    header.destination_prefix_length == 0
        && header.table == RouteHeader::RT_TABLE_MAIN
        && header.kind == RouteType::Unicast
        && ![PROTOCOL_MARK, ROUTE_PROTOCOL].contains(&header.protocol.into())
}

/// Linux sets this flag on the addresses that it derives from an advertisement.
fn is_autoconfigured(address: &AddressMessage) -> bool {
    address.attributes.iter().any(|attribute| {
        let AddressAttribute::Flags(flags) = attribute else { return false };
        flags.contains(AddressFlags::ManageTempAddr)
    })
}

fn names(indexes: BTreeSet<u32>) -> BTreeSet<String> {
    indexes.into_iter().filter_map(|it| if_indextoname(it).ok()?.into_string().ok()).collect()
}
