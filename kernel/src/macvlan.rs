//! Devices that receive the frames sent to a VIP group's virtual MAC address.
//!
//! A frame *from* that address would attract the group's traffic to this switch port, so the device has a `blackhole`
//! qdisc and cannot send. The lease thread sends ARP, neighbour advertisements and adverts on the parent interface,
//! where the egress filter applies.

use lvsmesh_core::kernel_diff::Sysctl;
use lvsmesh_core::kernel_diff::forwarding::DUMMY;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoMacVlan, LinkAttribute, LinkFlags, LinkInfo, MacVlanMode,
};
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcMessage};

use crate::address::{Addresses, link_message};
use crate::error::KernelError;
use crate::{Errno, sysctl};

/// Name prefix of lvsmesh's macvlan devices.
pub const PREFIX: &str = "lvsvr";

const REQUEST_FLAGS: u16 = NLM_F_REQUEST | NLM_F_ACK;
const CREATE_FLAGS: u16 = REQUEST_FLAGS | NLM_F_CREATE | NLM_F_EXCL;

/// A macvlan device for one virtual MAC address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    /// Index of the parent interface.
    pub parent: u32,
    /// The virtual MAC address.
    pub mac: [u8; 6],
    /// Whether the device also receives IPv6.
    pub ipv6: bool,
}

impl Device {
    /// Returns the device name: [`PREFIX`], then the MAC's last two bytes and the parent's index in hexadecimal.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{PREFIX}{:x}{:02x}-{:x}", self.mac[4], self.mac[5], self.parent)
    }

    /// Creates the device in the down state. If it already exists, completes its setup.
    ///
    /// # Errors
    ///
    /// `EOPNOTSUPP` on a kernel without `macvlan`, `EBUSY` if the parent is a port of a bridge or bond.
    pub async fn create(&self, kernel: &Addresses) -> Result<(), KernelError> {
        let name = self.name();
        let object = format!("macvlan device {name}");
        let mut link = link_message(&name);
        (link.header.flags, link.header.change_mask) = (LinkFlags::NoArp, LinkFlags::NoArp);
        // In `private` mode the parent would not receive another holder's frames.
        let mode = InfoData::MacVlan(vec![InfoMacVlan::Mode(MacVlanMode::Bridge)]);
        link.attributes.extend([
            LinkAttribute::Link(self.parent),
            LinkAttribute::Address(self.mac.to_vec()),
            LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::MacVlan), LinkInfo::Data(mode)]),
        ]);
        ignore_eexist(kernel.add_link(&object, link).await)?;
        let index = nix::net::if_::if_nametoindex(name.as_str());
        let index = index.map_err(|errno| KernelError::refused("find", object.clone(), errno))?;
        let mut qdisc = TcMessage::with_index(index.cast_signed());
        qdisc.header.parent = TcHandle::ROOT;
        qdisc.attributes.push(TcAttribute::Kind("blackhole".to_owned()));
        let request = RouteNetlinkMessage::NewQdisc(qdisc);
        ignore_eexist(kernel.request_with_ack("mute", &object, request, CREATE_FLAGS).await)?;
        self.configure()?;
        ignore_eexist(kernel.add(&name, DUMMY).await)
    }

    /// Sets the device's sysctls, which tools that configure all interfaces may have overwritten.
    ///
    /// # Errors
    ///
    /// If a sysctl cannot be read or written.
    pub fn configure(&self) -> Result<(), KernelError> {
        let name = self.name();
        // With `rp_filter` on for all interfaces, a device receives only in loose mode and with an address.
        for (family, key, value) in [
            ("ipv4", "rp_filter", 2),
            ("ipv6", "accept_ra", 0),
            ("ipv6", "addr_gen_mode", 1),
            ("ipv6", "disable_ipv6", i64::from(!self.ipv6)),
        ] {
            let setting = Sysctl(format!("net/{family}/conf/{name}/{key}"));
            sysctl::write_if_different(&setting, value)?;
        }
        Ok(())
    }

    /// Sets the device up or down.
    ///
    /// # Errors
    ///
    /// `EADDRINUSE` while another device with that MAC address is up on the parent.
    pub async fn set_link_state(&self, kernel: &Addresses, up: bool) -> Result<(), KernelError> {
        let mut link = link_message(&self.name());
        link.header.flags = if up { LinkFlags::Up } else { LinkFlags::empty() };
        link.header.change_mask = LinkFlags::Up;
        let object = format!("macvlan device {}", self.name());
        let operation = if up { "set up" } else { "set down" };
        let request = RouteNetlinkMessage::SetLink(link);
        kernel.request_with_ack(operation, &object, request, REQUEST_FLAGS).await
    }
}

/// Returns the index of the parent interface, if `name` is a [`Device::name`].
pub(crate) fn parent_index(name: &str) -> Option<u32> {
    let (_, index) = name.strip_prefix(PREFIX)?.split_once('-')?;
    u32::from_str_radix(index, 16).ok()
}

/// Removes all of lvsmesh's macvlan devices except those in `kept`.
///
/// # Errors
///
/// If a netlink request fails.
pub async fn remove_others(kernel: &Addresses, kept: &[Device]) -> Result<(), KernelError> {
    for name in kernel.links().await?.into_keys().filter(|name| name.starts_with(PREFIX)) {
        if kept.iter().all(|device| device.name() != name) {
            kernel.remove_link(&format!("macvlan device {name}"), &name).await?;
        }
    }
    Ok(())
}

/// Returns the names of other programs' interfaces with this MAC address, such as keepalived's `vrrp.51`.
#[must_use]
pub fn foreign_interfaces(mac: [u8; 6]) -> Vec<String> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    all.filter(|it| it.address.and_then(|it| it.as_link_addr()?.addr()) == Some(mac))
        .map(|it| it.interface_name)
        .filter(|name| !name.starts_with(PREFIX))
        .collect()
}

fn ignore_eexist(outcome: Result<(), KernelError>) -> Result<(), KernelError> {
    outcome.or_else(|error| if error.errno() == Some(Errno::EEXIST) { Ok(()) } else { Err(error) })
}
