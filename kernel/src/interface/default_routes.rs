//! Finds an interface's default gateways with route lookups, whose cost does not grow with the routing table.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use libc::NETLINK_ROUTE;
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteNextHopAttribute,
};
use netlink_sys::Socket;
use nix::net::if_::if_nametoindex;

use super::{
    Interface, gateway_of, ip_address_of, look_up, look_up_route, query_route, route_request,
};

// Reserved addresses, which normally only a default route covers. Nothing is sent to them.
const REMOTE_IPV4: IpAddr = IpAddr::V4(Ipv4Addr::new(240, 0, 0, 1));
const REMOTE_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x4000, 0, 0, 0, 0, 0, 0, 1));

/// Returns the gateways on the interface of each family's best default route through it, IPv4 first.
pub(crate) fn next_hops(name: &str) -> io::Result<Vec<IpAddr>> {
    let (index, socket) = (if_nametoindex(name)?, Socket::new(NETLINK_ROUTE)?);
    let default_route = |destination: IpAddr| {
        let mut request = route_request(None, destination);
        // The kernel then returns the route itself, with all its next hops.
        request.header.flags = RouteFlags::FibMatch;
        request.attributes.push(RouteAttribute::Oif(index));
        query_route(&socket, request).filter(|route| route.header.destination_prefix_length == 0)
    };
    // A router may have a blackhole for one of the two.
    let ipv6 = [REMOTE_IPV6, Ipv6Addr::UNSPECIFIED.into()].into_iter().find_map(default_route);
    let routes = [default_route(REMOTE_IPV4), ipv6].into_iter().flatten();
    Ok(routes.flat_map(|route| gateways_on(index, &route)).collect())
}

fn gateways_on(index: u32, route: &RouteMessage) -> Vec<IpAddr> {
    let mut gateways = Vec::new();
    for attribute in &route.attributes {
        if *attribute == RouteAttribute::Oif(index) {
            gateways.extend(gateway_of(&route.attributes));
        } else if let RouteAttribute::MultiPath(hops) = attribute {
            let hops = hops.iter().filter(|hop| hop.interface_index == index);
            for attribute in hops.flat_map(|hop| &hop.attributes) {
                if let RouteNextHopAttribute::Gateway(gateway) = attribute {
                    gateways.extend(ip_address_of(gateway));
                }
            }
        }
    }
    gateways
}

/// Returns the gateways on the interface that a route lookup selects for traffic from its own addresses.
pub(crate) fn policy_routing_gateways(name: &str) -> io::Result<Vec<IpAddr>> {
    let (Interface { index, addresses, .. }, socket) =
        (look_up(name)?, Socket::new(NETLINK_ROUTE)?);
    let gateway_for = |source: &IpNet| {
        let remote = if source.addr().is_ipv4() { REMOTE_IPV4 } else { REMOTE_IPV6 };
        look_up_route(&socket, Some(source.addr()), remote)
            .filter(|(interface, _)| *interface == index)?
            .1
    };
    // Skip host addresses, because VIPs are host addresses.
    let first_subnet_address = |ipv6: bool| {
        addresses
            .iter()
            .find(|it| it.addr().is_ipv6() == ipv6 && it.prefix_len() < it.max_prefix_len())
    };
    Ok([false, true].into_iter().filter_map(first_subnet_address).filter_map(gateway_for).collect())
}
