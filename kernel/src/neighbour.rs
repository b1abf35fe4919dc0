//! Resolves an IPv6 next hop's MAC address through the kernel's neighbour table.

use std::net::Ipv6Addr;
use std::time::Duration;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{RouteAddress, RouteAttribute};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use tokio::time::sleep;

use crate::address::Addresses;
use crate::error::{Errno, KernelError};
use crate::interface::route_request;

/// Interval between reads of the neighbour entry during resolution.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A resolved next hop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// Index of the outgoing interface.
    pub ifindex: u32,
    pub mac: [u8; 6],
}

impl Neighbour {
    /// Resolves `destination`, or the gateway to it, and waits for the result.
    ///
    /// # Errors
    ///
    /// `EHOSTUNREACH` if the next hop does not respond, `ENETUNREACH` without a route, `EPERM` without CAP_NET_ADMIN.
    pub async fn find(addresses: &Addresses, destination: Ipv6Addr) -> Result<Self, KernelError> {
        const OPERATION: &str = "find the neighbour";

        let object = destination.to_string();
        let unreachable = || KernelError::refused(OPERATION, object.clone(), Errno::EHOSTUNREACH);
        let (ifindex, hop) =
            look_up_route(addresses, OPERATION, destination).await?.ok_or_else(unreachable)?;
        let mut query = NeighbourMessage::default();
        query.header.family = AddressFamily::Inet6;
        query.header.ifindex = ifindex;
        query.attributes.push(NeighbourAttribute::Destination(NeighbourAddress::Inet6(hop)));
        // `NTF_USE` acts like an outgoing packet: the kernel starts resolution unless it has a valid entry.
        let mut use_request = query.clone();
        use_request.header.flags = NeighbourFlags::Use;
        let use_request = RouteNetlinkMessage::NewNeighbour(use_request);
        let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE;
        addresses.request_with_ack(OPERATION, &object, use_request, flags).await?;
        loop {
            let request = RouteNetlinkMessage::GetNeighbour(query.clone());
            let responses = addresses.query(OPERATION, &object, request).await?;
            let entry = responses.iter().find_map(|response| {
                let RouteNetlinkMessage::NewNeighbour(entry) = response else { return None };
                Some(entry)
            });
            let entry = entry.ok_or_else(unreachable)?;
            if entry.header.state == NeighbourState::Failed {
                return Err(unreachable());
            }
            let mac = entry.attributes.iter().find_map(|attribute| {
                let NeighbourAttribute::LinkLayerAddress(bytes) = attribute else { return None };
                bytes.as_slice().try_into().ok()
            });
            let is_resolved = entry.header.state != NeighbourState::Incomplete;
            if let Some(mac) = mac.filter(|_| is_resolved) {
                return Ok(Self { ifindex, mac });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the outgoing interface's index and the next hop.
async fn look_up_route(
    addresses: &Addresses,
    operation: &'static str,
    destination: Ipv6Addr,
) -> Result<Option<(u32, Ipv6Addr)>, KernelError> {
    let request = RouteNetlinkMessage::GetRoute(route_request(None, destination.into()));
    let responses = addresses.query(operation, &destination.to_string(), request).await?;
    Ok(responses.iter().find_map(|response| {
        let RouteNetlinkMessage::NewRoute(route) = response else { return None };
        let interface = route.attributes.iter().find_map(|attribute| {
            let RouteAttribute::Oif(index) = attribute else { return None };
            Some(*index)
        });
        let gateway = route.attributes.iter().find_map(|attribute| {
            let RouteAttribute::Gateway(RouteAddress::Inet6(hop)) = attribute else { return None };
            Some(*hop)
        });
        Some((interface?, gateway.unwrap_or(destination)))
    }))
}
