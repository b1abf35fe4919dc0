//! Finds the interfaces on which NAT replies arrive, with route lookups, whose cost does not grow with the routing
//! table.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use libc::NETLINK_ROUTE;
use lvsmesh_core::kernel_diff::Address;
use lvsmesh_core::kernel_diff::ip_forwarding::{Family, NatReplies, RouteInterfaces};
use netlink_packet_route::route::{RouteFlags, RouteType};
use netlink_sys::Socket;
use nix::net::if_::{if_indextoname, if_nametoindex};

use super::{interfaces_of, query_route, route_request};
use crate::macvlan;

/// How many known destinations one call looks up again. New ones are looked up at once.
const REFRESHED_PER_CALL: usize = 128;

/// A route's destination, and the indexes of its interfaces.
type Route = (IpNet, Vec<u32>);

/// The routes to the real servers, which are refreshed in rotation.
#[derive(Debug, Default)]
pub(crate) struct ReplyRoutes {
    routes: BTreeMap<IpAddr, Option<Route>>,
    next_to_refresh: usize,
}

impl ReplyRoutes {
    /// Returns the interfaces on which `replies` arrive at a machine with these addresses.
    pub(crate) fn interfaces(
        &mut self,
        replies: &NatReplies,
        addresses: &BTreeSet<Address>,
    ) -> io::Result<BTreeSet<(Family, String)>> {
        self.refresh(&replies.destinations().collect())?;
        let mut interfaces = replies.interfaces(self.named_routes(), addresses);
        // A frame for a virtual MAC arrives on the macvlan device, which always has an address.
        for device in addresses.iter().map(|address| &address.interface) {
            let Some(parent) = macvlan::parent_index(device) else { continue };
            let families: Vec<Family> = interfaces
                .iter()
                .filter(|(_, name)| if_nametoindex(name.as_str()) == Ok(parent))
                .map(|(family, _)| *family)
                .collect();
            interfaces.extend(families.into_iter().map(|family| (family, device.clone())));
        }
        Ok(interfaces)
    }

    fn refresh(&mut self, destinations: &BTreeSet<IpAddr>) -> io::Result<()> {
        self.routes.retain(|address, _| destinations.contains(address));
        if destinations.is_empty() {
            return Ok(());
        }
        let socket = Socket::new(NETLINK_ROUTE)?;
        let due = self.next_to_refresh..self.next_to_refresh + REFRESHED_PER_CALL;
        for (position, address) in destinations.iter().enumerate() {
            if due.contains(&position) || !self.routes.contains_key(address) {
                self.routes.insert(*address, matching_route(&socket, *address));
            }
        }
        self.next_to_refresh = if due.end < destinations.len() { due.end } else { 0 };
        Ok(())
    }

    fn named_routes(&self) -> RouteInterfaces {
        let name = |index: &u32| if_indextoname(*index).ok()?.into_string().ok();
        let distinct: BTreeSet<&Route> = self.routes.values().flatten().collect();
        let mut named = RouteInterfaces::new();
        for (destination, indexes) in distinct {
            named.entry(*destination).or_default().extend(indexes.iter().filter_map(name));
        }
        named
    }
}

/// Returns the route that the kernel selects for `address`, with all its next hops.
fn matching_route(socket: &Socket, address: IpAddr) -> Option<Route> {
    let mut request = route_request(None, address);
    request.header.flags = RouteFlags::FibMatch;
    let route = query_route(socket, request)?;
    let destination = IpNet::new(address, route.header.destination_prefix_length).ok()?.trunc();
    if route.header.kind != RouteType::Unicast {
        return Some((destination, Vec::new()));
    }
    Some((destination, interfaces_of(&route)))
}
