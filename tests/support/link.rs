//! Links and addresses inside a namespace, over rtnetlink.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd as _, BorrowedFd};

use futures_util::TryStreamExt as _;
use netlink_packet_core::DefaultNla;
use netlink_packet_route::AddressFamily;
use netlink_packet_route::address::AddressAttribute;
use netlink_packet_route::link::{InfoBridgePort, LinkAttribute};
use netlink_packet_route::neighbour::{NeighbourAddress, NeighbourAttribute, NeighbourMessage};
use rtnetlink::{Handle, LinkBridge, LinkUnspec, LinkVeth};

use crate::netns::Namespace;

/// Netlink attribute for a bridge port's forwarding state, from <linux/if_link.h>.
const IFLA_BRPORT_STATE: u16 = 1;

/// Runs rtnetlink requests inside a namespace. Panics if the kernel rejects one.
pub fn run_rtnetlink<T, F>(
    namespace: &Namespace,
    description: &str,
    work: impl FnOnce(Handle) -> F + Send,
) -> T
where
    T: Send,
    F: Future<Output = Result<T, rtnetlink::Error>>,
{
    let result = namespace.run_inside(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime needs only descriptors");
        runtime.block_on(async {
            let (connection, handle, _) =
                rtnetlink::new_connection().expect("a netlink socket needs no rights");
            let connection = tokio::spawn(connection);
            let result = work(handle).await;
            connection.abort();
            result
        })
    });
    result.unwrap_or_else(|error| panic!("{description}: {error}"))
}

async fn interface_index(handle: &Handle, name: &str) -> Result<u32, rtnetlink::Error> {
    let link = handle.link().dump().match_name(name).execute().try_next().await?;
    link.map(|link| link.header.index).ok_or(rtnetlink::Error::RequestFailed)
}

/// Creates the bridge `br0` and returns its index.
pub fn create_bridge(switch: &Namespace) -> u32 {
    run_rtnetlink(switch, "make a bridge", async |handle| {
        handle.link().add(LinkBridge::new("br0").up().build()).execute().await?;
        interface_index(&handle, "br0").await
    })
}

/// Connects `node`'s new `eth0` to a new port of the bridge; returns the port's index.
pub fn connect_to_bridge(switch: &Namespace, bridge: u32, port: &str, node: BorrowedFd<'_>) -> u32 {
    run_rtnetlink(switch, "make a veth pair", async |handle| {
        handle.link().add(LinkVeth::new(port, "eth0").build()).execute().await?;
        let inner = interface_index(&handle, "eth0").await?;
        handle
            .link()
            .set(LinkUnspec::new_with_ifindex(inner).setns_by_fd(node.as_raw_fd()).build())
            .execute()
            .await?;
        let outer = interface_index(&handle, port).await?;
        handle
            .link()
            .set(LinkUnspec::new_with_ifindex(outer).controller(bridge).up().build())
            .execute()
            .await?;
        Ok(outer)
    })
}

/// Adds an address with the given prefix length to `eth0`.
pub fn add_address_with_prefix(node: &Namespace, address: impl Into<IpAddr>, prefix: u8) {
    let address = address.into();
    run_rtnetlink(node, "add an address", async |handle| {
        let index = interface_index(&handle, "eth0").await?;
        handle.address().add_ip(index, address, prefix).execute().await
    });
}

/// Brings `lo` and `eth0` up and gives `eth0` an address of a /24.
pub fn configure_node(node: &Namespace, address: Ipv4Addr) {
    run_rtnetlink(node, "configure a node's links", async |handle| {
        for name in ["lo", "eth0"] {
            let index = interface_index(&handle, name).await?;
            handle.link().set(LinkUnspec::new_with_ifindex(index).up().build()).execute().await?;
        }
        let index = interface_index(&handle, "eth0").await?;
        handle.address().add_ip(index, IpAddr::V4(address), 24).execute().await
    });
}

/// Enables or disables forwarding on a bridge port, in both directions. Both ends keep their carrier.
pub fn set_port_forwarding(switch: &Namespace, port: u32, forwards: bool) {
    // BR_STATE_FORWARDING or BR_STATE_DISABLED from <linux/if_bridge.h>. The bridge would immediately reset any other
    // state to forwarding (`br_port_state_selection` in br_stp.c). Use RTM_SETLINK of the bridge family, because a
    // state set as link info is overwritten by the following carrier check (`br_port_carrier_check` in br_if.c).
    let state = if forwards { 3 } else { 0 };
    let state = InfoBridgePort::Other(DefaultNla::new(IFLA_BRPORT_STATE, vec![state]));
    let message = LinkUnspec::new_with_ifindex(port)
        .interface_family(AddressFamily::Bridge)
        .append_attribute(LinkAttribute::ProtoInfoBridge(vec![state]))
        .build();
    run_rtnetlink(switch, "set a port's state", async |handle| {
        handle.link().set(message).execute().await
    });
}

/// Sets a link up or down; the other end of a veth pair loses its carrier with it.
pub fn set_link_up(namespace: &Namespace, link: u32, up: bool) {
    let message = LinkUnspec::new_with_ifindex(link);
    let message = if up { message.up() } else { message.down() };
    run_rtnetlink(namespace, "set a link up or down", async |handle| {
        handle.link().set(message.build()).execute().await
    });
}

/// Sets `eth0` administratively up or down.
pub fn set_eth0_up(namespace: &Namespace, up: bool) {
    run_rtnetlink(namespace, "set eth0 up or down", async |handle| {
        let message = LinkUnspec::new_with_ifindex(interface_index(&handle, "eth0").await?);
        let message = if up { message.up() } else { message.down() };
        handle.link().set(message.build()).execute().await
    });
}

#[must_use]
pub fn has_address(namespace: &Namespace, interface: &str, address: impl Into<IpAddr>) -> bool {
    all_addresses(namespace, interface).contains(&address.into())
}

/// IPv4 addresses of an interface, in the kernel's order.
#[must_use]
pub fn ipv4_addresses(namespace: &Namespace, interface: &str) -> Vec<Ipv4Addr> {
    let v4 = |address| if let IpAddr::V4(address) = address { Some(address) } else { None };
    all_addresses(namespace, interface).into_iter().filter_map(v4).collect()
}

/// IPv4 and IPv6 addresses of an interface, in the kernel's order.
#[must_use]
pub fn all_addresses(namespace: &Namespace, interface: &str) -> Vec<IpAddr> {
    run_rtnetlink(namespace, "list addresses", async |handle| {
        let index = interface_index(&handle, interface).await?;
        let messages: Vec<_> =
            handle.address().dump().match_ifindex(index).execute().try_collect().await?;
        let local_address = |attributes: &[AddressAttribute]| {
            let mut fallback = None;
            for attribute in attributes {
                if let AddressAttribute::Local(address) = attribute {
                    return Some(*address);
                } else if let AddressAttribute::Address(address) = attribute {
                    // IPv6 has only this attribute, except on point-to-point links.
                    fallback = Some(*address);
                }
            }
            fallback
        };
        Ok(messages.iter().filter_map(|message| local_address(&message.attributes)).collect())
    })
}

/// Equivalent to `ip addr del ADDRESS/32 dev INTERFACE`.
pub fn delete_address(namespace: &Namespace, interface: &str, address: Ipv4Addr) {
    run_rtnetlink(namespace, "delete an address", async |handle| {
        let index = interface_index(&handle, interface).await?;
        let mut all = handle.address().dump().match_ifindex(index).execute();
        while let Some(message) = all.try_next().await? {
            if message.attributes.contains(&AddressAttribute::Local(address.into())) {
                return handle.address().del(message).execute().await;
            }
        }
        Err(rtnetlink::Error::RequestFailed)
    });
}

/// Adds ADDRESS/32 or ADDRESS/128, as an operator would with `ip addr add`.
pub fn add_address(namespace: &Namespace, interface: &str, address: impl Into<IpAddr>) {
    let address = address.into();
    let prefix = if address.is_ipv4() { 32 } else { 128 };
    run_rtnetlink(namespace, "add an address", async |handle| {
        let index = interface_index(&handle, interface).await?;
        handle.address().add_ip(index, address, prefix).execute().await
    });
}

/// Deletes the neighbour cache entry for `address`, if any, so that the next packet resolves the address again.
pub async fn flush_neighbour(handle: &Handle, address: IpAddr) -> Result<(), rtnetlink::Error> {
    for message in neighbour_entries(handle, address).await? {
        // The entry may have expired in the meantime.
        let _gone = handle.neighbour().del(message).execute().await;
    }
    Ok(())
}

/// Returns the neighbour cache entries for `address`.
async fn neighbour_entries(
    handle: &Handle,
    address: IpAddr,
) -> Result<Vec<NeighbourMessage>, rtnetlink::Error> {
    let (family, destination) = match address {
        IpAddr::V4(address) => (AddressFamily::Inet, NeighbourAddress::Inet(address)),
        IpAddr::V6(address) => (AddressFamily::Inet6, NeighbourAddress::Inet6(address)),
    };
    let mut entries: Vec<_> =
        handle.neighbour().dump().match_family(family).execute().try_collect().await?;
    let wanted = NeighbourAttribute::Destination(destination);
    entries.retain(|message| message.attributes.contains(&wanted));
    Ok(entries)
}

/// Returns the MAC address in the node's neighbour cache for `address`.
#[must_use]
pub fn neighbour_mac(namespace: &Namespace, address: impl Into<IpAddr>) -> Option<[u8; 6]> {
    let address = address.into();
    run_rtnetlink(namespace, "read a neighbour", async |handle| {
        let entries = neighbour_entries(&handle, address).await?;
        Ok(entries.iter().flat_map(|message| &message.attributes).find_map(|attribute| {
            if let NeighbourAttribute::LinkLayerAddress(address) = attribute {
                <[u8; 6]>::try_from(address.as_slice()).ok()
            } else {
                None
            }
        }))
    })
}

pub fn enable_promiscuous_mode(namespace: &Namespace, interface: &str) {
    run_rtnetlink(namespace, "listen to everything", async |handle| {
        let link = LinkUnspec::new_with_ifindex(interface_index(&handle, interface).await?);
        handle.link().set(link.promiscuous(true).build()).execute().await
    });
}

pub fn set_mac(namespace: &Namespace, interface: &str, mac: [u8; 6]) {
    run_rtnetlink(namespace, "set a hardware address", async |handle| {
        let link = LinkUnspec::new_with_ifindex(interface_index(&handle, interface).await?);
        handle.link().set(link.address(mac.to_vec()).build()).execute().await
    });
}

#[must_use]
pub fn eth0_mac(namespace: &Namespace) -> [u8; 6] {
    run_rtnetlink(namespace, "read a hardware address", async |handle| {
        let link = handle.link().dump().match_name("eth0").execute().try_next().await?;
        let address = link.iter().flat_map(|link| &link.attributes).find_map(|attribute| {
            if let LinkAttribute::Address(address) = attribute {
                <[u8; 6]>::try_from(address.as_slice()).ok()
            } else {
                None
            }
        });
        address.ok_or(rtnetlink::Error::RequestFailed)
    })
}
