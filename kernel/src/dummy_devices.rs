//! The three dummy devices whose addresses a routing daemon announces.
//!
//! FRR 10 ignores the metric, and selects the oldest of equal connected routes. So it gets its own layout:
//!
//! - [`QUIET`] is dormant, which hides it from FRR and marks this layout.
//! - An IPv4 address on [`SPARE`] is a peer address, whose route loses although each renewal resets the other's age.
//! - An IPv6 address is added to [`SPARE`] again after [`READY`], whose lower index keeps that order when FRR restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use lvsmesh_core::plan::Sysctl;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, CacheInfo,
};
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo, State};
use rtnetlink::AddressMessageBuilder;

use crate::address::Addresses;
use crate::error::KernelError;
use crate::macvlan::named;
use crate::{Errno, sysctl};

const CHANGE: u16 = NLM_F_REQUEST | NLM_F_ACK;
const FOREVER: u32 = u32::MAX;
/// The local end of peer addresses (RFC 7600).
const DUMMY_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);

/// One of the devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    /// Its name.
    pub name: &'static str,
    /// Of its addresses. FRR turns it into the MED.
    metric: u32,
    /// Of its addresses, in seconds.
    lifetime: u32,
}

/// Makes the addresses local, so that IPVS gets their packets. On `lo` they would keep FRR from announcing them.
pub const QUIET: Device = Device { name: "lvs-quiet", metric: 300, lifetime: FOREVER };
/// Announced as a last resort.
pub const SPARE: Device = Device { name: "lvs-spare", metric: 200, lifetime: FOREVER };
/// Announced with the best metric. The kernel removes an address that the agent does not renew.
pub const READY: Device = Device { name: "lvs-ready", metric: 100, lifetime: 5 };

/// In the order in which they get an address.
const DEVICES: [Device; 3] = [QUIET, SPARE, READY];

/// The addresses of [`QUIET`], [`SPARE`] and [`READY`].
pub type Assignment = [BTreeSet<IpAddr>; 3];

/// What the devices have now.
///
/// # Errors
///
/// The kernel's.
pub async fn read(kernel: &Addresses) -> Result<Assignment, KernelError> {
    let links = kernel.links().await?;
    let indexes = DEVICES.map(|device| links.get(device.name).map_or(0, |link| link.index));
    Ok(list(kernel, indexes).await?.map(|entries| entries.into_keys().collect()))
}

/// For each device, its VIPs with the messages that remove them.
async fn list(
    kernel: &Addresses,
    indexes: [u32; 3],
) -> Result<[BTreeMap<IpAddr, AddressMessage>; 3], KernelError> {
    let mut found: [BTreeMap<IpAddr, AddressMessage>; 3] = Default::default();
    for message in kernel
        .dump("list", "addresses", RouteNetlinkMessage::GetAddress(AddressMessage::default()))
        .await?
    {
        let RouteNetlinkMessage::NewAddress(mut message) = message else { continue };
        let Some(place) = indexes.iter().position(|it| *it == message.header.index) else {
            continue;
        };
        message
            .attributes
            .retain(|it| matches!(it, AddressAttribute::Address(_) | AddressAttribute::Local(_)));
        let address = message.attributes.iter().find_map(|it| {
            if let AddressAttribute::Address(address) = it { Some(*address) } else { None }
        });
        let vip = address.filter(|it| IpNet::from(*it).prefix_len() == message.header.prefix_len);
        found[place].extend(vip.map(|vip| (vip, message)));
    }
    Ok(found)
}

/// Changes to the layout for FRR 10, until the devices are removed. [`assign`] must follow.
///
/// # Errors
///
/// The kernel's.
pub async fn adapt_to_frr_10(kernel: &Addresses) -> Result<(), KernelError> {
    let (indexes @ [_, spare, ready], false) = create(kernel).await? else { return Ok(()) };
    let [_, present, _] = list(kernel, indexes).await?;
    for (address, message) in present {
        SPARE.delete(kernel, address, message).await?;
    }
    if spare < ready {
        kernel
            .acknowledged(
                "remove",
                SPARE.name,
                RouteNetlinkMessage::DelLink(named(SPARE.name)),
                CHANGE,
            )
            .await?;
    }
    let mut link = named(QUIET.name);
    link.attributes
        .extend([LinkAttribute::Mode(1_u8.into()), LinkAttribute::OperState(State::Dormant)]);
    kernel.acknowledged("set dormant", QUIET.name, RouteNetlinkMessage::SetLink(link), CHANGE).await
}

/// Gives the devices these addresses and no others, and renews those of [`READY`]. Returns the addresses that the kernel refuses, each with the error.
///
/// # Errors
///
/// `EOPNOTSUPP` on a kernel without `dummy`.
pub async fn assign(
    kernel: &Addresses,
    wanted: &Assignment,
) -> Result<BTreeMap<IpAddr, KernelError>, KernelError> {
    let (indexes, frr_10) = create(kernel).await?;
    let present = list(kernel, indexes).await?;
    let mut refused = BTreeMap::new();
    for (place, device) in DEVICES.iter().enumerate() {
        for address in
            wanted[place].iter().filter(|it| *device == READY || !present[place].contains_key(it))
        {
            // What is not local must not be announced.
            if !refused.contains_key(address)
                && let Err(error) = device.put(kernel, indexes[place], *address, frr_10).await
            {
                refused.insert(*address, error);
            }
        }
    }
    for (place, device) in DEVICES.iter().enumerate().rev() {
        for (address, message) in
            present[place].iter().filter(|(it, _)| !wanted[place].contains(it))
        {
            device.delete(kernel, *address, message.clone()).await?;
        }
    }
    let became_ready = |it: &IpAddr| {
        frr_10 && it.is_ipv6() && wanted[2].contains(it) && !present[2].contains_key(it)
    };
    if wanted[2].iter().any(became_ready) {
        let [_, spare, _] = list(kernel, indexes).await?;
        for (address, message) in spare.into_iter().filter(|(it, _)| became_ready(it)) {
            SPARE.delete(kernel, address, message).await?;
            SPARE.put(kernel, indexes[1], address, frr_10).await?;
        }
    }
    Ok(refused)
}

/// Removes the devices, and with them every announcement.
///
/// # Errors
///
/// The kernel's.
pub async fn remove(kernel: &Addresses) -> Result<(), KernelError> {
    let links = kernel.links().await?;
    for Device { name, .. } in DEVICES.into_iter().rev().filter(|it| links.contains_key(it.name)) {
        kernel
            .acknowledged(
                "remove",
                &format!("device {name}"),
                RouteNetlinkMessage::DelLink(named(name)),
                CHANGE,
            )
            .await?;
    }
    Ok(())
}

/// Creates missing devices and sets them up. Returns their indexes, and whether they have the layout for FRR 10.
async fn create(kernel: &Addresses) -> Result<([u32; 3], bool), KernelError> {
    let links = kernel.links().await?;
    let mut indexes = Vec::new();
    for Device { name, .. } in [QUIET, READY, SPARE] {
        if let Some(link) = links.get(name).filter(|link| link.up) {
            indexes.push(link.index);
            continue;
        }
        let object = format!("dummy device {name}");
        if !links.contains_key(name) {
            let mut link = named(name);
            link.attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Dummy)]));
            kernel
                .acknowledged(
                    "add",
                    &object,
                    RouteNetlinkMessage::NewLink(link),
                    CHANGE | NLM_F_CREATE | NLM_F_EXCL,
                )
                .await?;
        }
        for (key, value) in [("addr_gen_mode", 1), ("disable_ipv6", 0)] {
            let setting = Sysctl(format!("net/ipv6/conf/{name}/{key}"));
            if sysctl::read(&setting)?.is_some_and(|present| present != value) {
                sysctl::write(&setting, value)?;
            }
        }
        let mut link = named(name);
        (link.header.flags, link.header.change_mask) = (LinkFlags::Up, LinkFlags::Up);
        kernel.acknowledged("set up", &object, RouteNetlinkMessage::SetLink(link), CHANGE).await?;
        indexes.push(
            nix::net::if_::if_nametoindex(name)
                .map_err(|errno| KernelError::refused("find", object, errno))?,
        );
    }
    let dormant = links.get(QUIET.name).is_some_and(|link| link.carrier && !link.operational);
    Ok(([indexes[0], indexes[2], indexes[1]], dormant))
}

impl Device {
    async fn delete(
        self,
        kernel: &Addresses,
        address: IpAddr,
        message: AddressMessage,
    ) -> Result<(), KernelError> {
        let (object, request) =
            (format!("{address} on {}", self.name), RouteNetlinkMessage::DelAddress(message));
        match kernel.acknowledged("remove address", &object, request, CHANGE).await {
            // It has just expired.
            Err(error) if error.errno() == Some(Errno::EADDRNOTAVAIL) => Ok(()),
            outcome => outcome,
        }
    }

    /// Adds an address, or renews it.
    async fn put(
        self,
        kernel: &Addresses,
        index: u32,
        address: IpAddr,
        frr_10: bool,
    ) -> Result<(), KernelError> {
        let mut times = CacheInfo::default();
        (times.ifa_valid, times.ifa_preferred) = (self.lifetime, self.lifetime);
        let mut message = match address {
            IpAddr::V4(address) => {
                AddressMessageBuilder::<Ipv4Addr>::new().index(index).address(address, 32).build()
            }
            IpAddr::V6(address) => {
                // Deprecated, so that this machine's own connections do not use it as their source (RFC 6724 §5, rule 3).
                times.ifa_preferred = 0;
                let mut message = AddressMessageBuilder::<Ipv6Addr>::new()
                    .index(index)
                    .address(address, 128)
                    .build();
                message.header.flags |= AddressHeaderFlags::Nodad;
                message
            }
        };
        if frr_10 && self == SPARE && address.is_ipv4() {
            message.attributes = vec![
                AddressAttribute::Local(DUMMY_ADDRESS.into()),
                AddressAttribute::Address(address),
            ];
        }
        message.attributes.extend([
            AddressAttribute::CacheInfo(times),
            AddressAttribute::RoutePriority(self.metric),
        ]);
        let (object, request) =
            (format!("{address} on {}", self.name), RouteNetlinkMessage::NewAddress(message));
        kernel
            .acknowledged("add address", &object, request, CHANGE | NLM_F_CREATE | NLM_F_REPLACE)
            .await
    }
}
