//! The three dummy devices whose addresses a routing daemon announces.
//!
//! FRR 10 ignores the metric, and selects the oldest of equal connected routes. So it gets its own layout:
//!
//! - `QUIET` is dormant, which hides it from FRR and marks this layout.
//! - An IPv4 address on [`SPARE`] is a peer address. Its route loses even though each renewal resets the age of
//!   the route on [`READY`].
//! - An IPv6 address is added to [`SPARE`] again after [`READY`], whose lower index keeps that order when FRR restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use lvsmesh_core::kernel_diff::Sysctl;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE, NLM_F_REQUEST};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressHeaderFlags, AddressMessage,
};
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, State};

use crate::address::{Addresses, host_address_message, link_message};
use crate::error::KernelError;
use crate::{Errno, sysctl};

const REQUEST_FLAGS: u16 = NLM_F_REQUEST | NLM_F_ACK;
const INFINITE_LIFETIME: u32 = u32::MAX;
/// The local end of peer addresses (RFC 7600).
const DUMMY_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// A dummy device and the settings of its addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    pub name: &'static str,
    /// Route metric of the device's addresses. FRR turns it into the MED.
    metric: u32,
    /// Lifetime of the device's addresses.
    lifetime_secs: u32,
}

/// The unannounced device. It makes VIPs local, so that IPVS gets their packets; on `lo`, FRR would not announce them.
pub(crate) const QUIET: Device =
    Device { name: "lvs-quiet", metric: 300, lifetime_secs: INFINITE_LIFETIME };
/// The device whose addresses the routing daemon announces as a last resort.
pub const SPARE: Device =
    Device { name: "lvs-spare", metric: 200, lifetime_secs: INFINITE_LIFETIME };
/// The device whose addresses are announced with the best metric. They expire unless the agent renews them.
pub const READY: Device = Device { name: "lvs-ready", metric: 100, lifetime_secs: 5 };

/// The devices, in the order in which an address is added to them.
const DEVICES: [Device; 3] = [QUIET, SPARE, READY];

/// The addresses of `QUIET`, [`SPARE`] and [`READY`].
pub type Assignment = [BTreeSet<IpAddr>; 3];

/// Returns the addresses that the devices currently have.
///
/// # Errors
///
/// If a netlink request fails.
pub async fn read(kernel: &Addresses) -> Result<Assignment, KernelError> {
    let links = kernel.links().await?;
    let indexes = DEVICES.map(|device| links.get(device.name).map_or(0, |link| link.index));
    Ok(list_vips(kernel, indexes).await?.map(|entries| entries.into_keys().collect()))
}

/// Returns each device's VIPs, with the netlink message that removes each VIP.
async fn list_vips(
    kernel: &Addresses,
    indexes: [u32; 3],
) -> Result<[BTreeMap<IpAddr, AddressMessage>; 3], KernelError> {
    let mut found: [BTreeMap<IpAddr, AddressMessage>; 3] = Default::default();
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    for message in kernel.dump("list", "addresses", request).await? {
        let RouteNetlinkMessage::NewAddress(mut message) = message else { continue };
        let Some(position) = indexes.iter().position(|it| *it == message.header.index) else {
            continue;
        };
        message
            .attributes
            .retain(|it| matches!(it, AddressAttribute::Address(_) | AddressAttribute::Local(_)));
        let address = message.attributes.iter().find_map(|it| {
            if let AddressAttribute::Address(address) = it { Some(*address) } else { None }
        });
        let vip = address.filter(|it| IpNet::from(*it).prefix_len() == message.header.prefix_len);
        found[position].extend(vip.map(|vip| (vip, message)));
    }
    Ok(found)
}

/// Rearranges the devices for FRR 10, which ignores metrics, until they are removed. Call [`assign`] afterwards.
///
/// # Errors
///
/// If a netlink request fails.
pub async fn adapt_to_frr_10(kernel: &Addresses) -> Result<(), KernelError> {
    let (indexes @ [_, spare, ready], false) = ensure_devices(kernel).await? else { return Ok(()) };
    let [_, present, _] = list_vips(kernel, indexes).await?;
    for (address, message) in present {
        SPARE.delete_address(kernel, address, message).await?;
    }
    if spare < ready {
        kernel.remove_link(SPARE.name, SPARE.name).await?;
    }
    let mut link = link_message(QUIET.name);
    link.attributes
        .extend([LinkAttribute::Mode(1_u8.into()), LinkAttribute::OperState(State::Dormant)]);
    let request = RouteNetlinkMessage::SetLink(link);
    kernel.request_with_ack("set dormant", QUIET.name, request, REQUEST_FLAGS).await
}

/// Sets the devices' addresses to exactly `desired`, and renews the addresses of [`READY`]. Returns the addresses that
/// the kernel rejected, each with its error.
///
/// # Errors
///
/// `EOPNOTSUPP` on a kernel without `dummy`.
pub async fn assign(
    kernel: &Addresses,
    desired: &Assignment,
) -> Result<BTreeMap<IpAddr, KernelError>, KernelError> {
    let (indexes, is_frr_10_layout) = ensure_devices(kernel).await?;
    let present = list_vips(kernel, indexes).await?;
    let mut rejected = BTreeMap::new();
    for (position, device) in DEVICES.iter().enumerate() {
        for address in desired[position]
            .iter()
            .filter(|it| *device == READY || !present[position].contains_key(it))
        {
            // Never announce an address that could not be made local.
            if !rejected.contains_key(address)
                && let Err(error) = device
                    .add_or_renew_address(kernel, indexes[position], *address, is_frr_10_layout)
                    .await
            {
                rejected.insert(*address, error);
            }
        }
    }
    for (position, device) in DEVICES.iter().enumerate().rev() {
        for (address, message) in
            present[position].iter().filter(|(it, _)| !desired[position].contains(it))
        {
            device.delete_address(kernel, *address, message.clone()).await?;
        }
    }
    let became_ready = |it: &IpAddr| {
        is_frr_10_layout && it.is_ipv6() && desired[2].contains(it) && !present[2].contains_key(it)
    };
    if desired[2].iter().any(became_ready) {
        let [_, spare, _] = list_vips(kernel, indexes).await?;
        for (address, message) in spare.into_iter().filter(|(it, _)| became_ready(it)) {
            SPARE.delete_address(kernel, address, message).await?;
            SPARE.add_or_renew_address(kernel, indexes[1], address, is_frr_10_layout).await?;
        }
    }
    Ok(rejected)
}

/// Removes the devices, which withdraws all announcements.
///
/// # Errors
///
/// If a netlink request fails.
pub async fn remove(kernel: &Addresses) -> Result<(), KernelError> {
    let links = kernel.links().await?;
    for Device { name, .. } in DEVICES.into_iter().rev().filter(|it| links.contains_key(it.name)) {
        kernel.remove_link(&format!("device {name}"), name).await?;
    }
    Ok(())
}

/// Creates missing devices and sets them up. Returns their indexes, and whether they have the layout for FRR 10.
async fn ensure_devices(kernel: &Addresses) -> Result<([u32; 3], bool), KernelError> {
    let links = kernel.links().await?;
    let mut indexes = Vec::new();
    for Device { name, .. } in [QUIET, READY, SPARE] {
        if let Some(link) = links.get(name).filter(|link| link.up) {
            indexes.push(link.index);
            continue;
        }
        let object = format!("dummy device {name}");
        if !links.contains_key(name) {
            let mut link = link_message(name);
            link.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Dummy)]));
            kernel.add_link(&object, link).await?;
        }
        for (key, value) in [("addr_gen_mode", 1), ("disable_ipv6", 0)] {
            let setting = Sysctl(format!("net/ipv6/conf/{name}/{key}"));
            sysctl::write_if_different(&setting, value)?;
        }
        let mut link = link_message(name);
        (link.header.flags, link.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
        let request = RouteNetlinkMessage::SetLink(link);
        kernel.request_with_ack("set up", &object, request, REQUEST_FLAGS).await?;
        let index = nix::net::if_::if_nametoindex(name);
        indexes.push(index.map_err(|errno| KernelError::refused("find", object, errno))?);
    }
    let dormant = links.get(QUIET.name).is_some_and(|link| link.carrier && !link.operational);
    Ok(([indexes[0], indexes[2], indexes[1]], dormant))
}

impl Device {
    async fn delete_address(
        self,
        kernel: &Addresses,
        address: IpAddr,
        message: AddressMessage,
    ) -> Result<(), KernelError> {
        let (object, request) =
            (format!("{address} on {}", self.name), RouteNetlinkMessage::DelAddress(message));
        match kernel.request_with_ack("remove address", &object, request, REQUEST_FLAGS).await {
            // The address has just expired.
            Err(error) if error.errno() == Some(Errno::EADDRNOTAVAIL) => Ok(()),
            outcome => outcome,
        }
    }

    async fn add_or_renew_address(
        self,
        kernel: &Addresses,
        index: u32,
        address: IpAddr,
        is_frr_10_layout: bool,
    ) -> Result<(), KernelError> {
        let mut lifetimes = AddressCacheInfo::default();
        (lifetimes.ifa_valid, lifetimes.ifa_preferred) = (self.lifetime_secs, self.lifetime_secs);
        let mut message = host_address_message(index, address);
        if address.is_ipv6() {
            // Deprecated, so that this machine's own connections do not use it as their source (RFC 6724 §5, rule 3).
            lifetimes.ifa_preferred = 0;
            message.header.flags |= AddressHeaderFlags::NoDad;
        }
        if is_frr_10_layout && self == SPARE && address.is_ipv4() {
            message.attributes = vec![
                AddressAttribute::Local(DUMMY_ADDRESS.into()),
                AddressAttribute::Address(address),
            ];
        }
        message.attributes.extend([
            AddressAttribute::CacheInfo(lifetimes),
            AddressAttribute::RoutePriority(self.metric),
        ]);
        let (object, request) =
            (format!("{address} on {}", self.name), RouteNetlinkMessage::NewAddress(message));
        let flags = REQUEST_FLAGS | NLM_F_CREATE | NLM_F_REPLACE;
        kernel.request_with_ack("add address", &object, request, flags).await
    }
}
