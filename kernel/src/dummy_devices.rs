//! The three dummy devices whose addresses a routing daemon announces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use lvsmesh_core::plan::Sysctl;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, NLM_F_REQUEST};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, CacheInfo};
use netlink_packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo};
use rtnetlink::AddressMessageBuilder;

use crate::address::Addresses;
use crate::error::KernelError;
use crate::macvlan::named;
use crate::{Errno, sysctl};

const CHANGE: u16 = NLM_F_REQUEST | NLM_F_ACK;
const FOREVER: u32 = u32::MAX;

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
    let all = kernel.addresses().await?;
    let automatic =
        |address: &IpAddr| matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
    Ok(DEVICES.map(|device| {
        all.iter()
            .filter(|it| it.interface == device.name)
            .map(|it| it.address)
            .filter(|it| !automatic(it))
            .collect()
    }))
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
    let (indexes, present) = (create(kernel).await?, read(kernel).await?);
    let mut refused = BTreeMap::new();
    for (place, device) in DEVICES.iter().enumerate() {
        for address in
            wanted[place].iter().filter(|it| *device == READY || !present[place].contains(it))
        {
            // What is not local must not be announced.
            if !refused.contains_key(address)
                && let Err(error) = device.put(kernel, indexes[place], *address).await
            {
                refused.insert(*address, error);
            }
        }
    }
    for (place, device) in DEVICES.iter().enumerate().rev() {
        for address in present[place].difference(&wanted[place]) {
            match kernel.remove(device.name, *address).await {
                // It has just expired, or is somebody else's with another prefix length.
                Err(error) if error.errno() == Some(Errno::EADDRNOTAVAIL) => {}
                outcome => outcome?,
            }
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

/// Creates missing devices and sets them up. Returns their indexes.
async fn create(kernel: &Addresses) -> Result<Vec<u32>, KernelError> {
    let links = kernel.links().await?;
    let mut indexes = Vec::new();
    for Device { name, .. } in DEVICES {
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
    Ok(indexes)
}

impl Device {
    /// Adds an address, or renews it.
    async fn put(self, kernel: &Addresses, index: u32, address: IpAddr) -> Result<(), KernelError> {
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
