//! Devices that receive the frames sent to a VIP group's virtual MAC address.
//!
//! Any frame *from* that address draws the group's traffic to its switch port. So such a device cannot send: its queueing discipline is `blackhole`.
//! The lease thread sends ARP, neighbour advertisements and adverts on the parent interface, where the gate sees them.

use lvsmesh_core::plan::Sysctl;
use lvsmesh_core::plan::forwarding::DUMMY;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoMacVlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage, MacVlanMode,
};
use netlink_packet_route::tc::{TcAttribute, TcHandle, TcMessage};

use crate::address::Addresses;
use crate::error::KernelError;
use crate::{Errno, sysctl};

/// How the names of these devices begin.
pub const PREFIX: &str = "lvsvr";

const CHANGE: u16 = NLM_F_REQUEST | NLM_F_ACK;
const ADD: u16 = CHANGE | NLM_F_CREATE | NLM_F_EXCL;

/// One device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Device {
    /// Index of the parent interface.
    pub parent: u32,
    /// The virtual MAC address.
    pub mac: [u8; 6],
    /// It receives IPv6, too.
    pub ipv6: bool,
}

impl Device {
    /// The prefix, the MAC's last two bytes and the parent's index, in hexadecimal.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{PREFIX}{:x}{:02x}-{:x}", self.mac[4], self.mac[5], self.parent)
    }

    /// Creates it, down. One that exists is completed.
    ///
    /// # Errors
    ///
    /// `EOPNOTSUPP` on a kernel without `macvlan`, `EBUSY` if the parent is a port of a bridge or bond.
    pub async fn create(&self, kernel: &Addresses) -> Result<(), KernelError> {
        let name = self.name();
        let object = format!("macvlan device {name}");
        let mut link = named(&name);
        (link.header.flags, link.header.change_mask) = (LinkFlags::Noarp, LinkFlags::Noarp);
        // In mode `private` the parent would not hear another holder's frames.
        let mode = InfoData::MacVlan(vec![InfoMacVlan::Mode(MacVlanMode::Bridge)]);
        link.attributes.extend([
            LinkAttribute::Link(self.parent),
            LinkAttribute::Address(self.mac.to_vec()),
            LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::MacVlan), LinkInfo::Data(mode)]),
        ]);
        or_exists(
            kernel.acknowledged("add", &object, RouteNetlinkMessage::NewLink(link), ADD).await,
        )?;
        let index = nix::net::if_::if_nametoindex(name.as_str());
        let index = index.map_err(|errno| KernelError::refused("find", object.clone(), errno))?;
        let mut queue = TcMessage::with_index(index.cast_signed());
        queue.header.parent = TcHandle::ROOT;
        queue.attributes.push(TcAttribute::Kind("blackhole".to_owned()));
        let request = RouteNetlinkMessage::NewQueueDiscipline(queue);
        or_exists(kernel.acknowledged("mute", &object, request, ADD).await)?;
        self.configure()?;
        or_exists(kernel.add(&name, DUMMY).await)
    }

    /// Sets its sysctls, which tools that configure all interfaces may have overwritten.
    ///
    /// # Errors
    ///
    /// If one cannot be read or written.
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
            if sysctl::read(&setting)?.is_some_and(|present| present != value) {
                sysctl::write(&setting, value)?;
            }
        }
        Ok(())
    }

    /// Sets it up or down.
    ///
    /// # Errors
    ///
    /// `EADDRINUSE` while another device with that MAC address is up on the parent.
    pub async fn set(&self, kernel: &Addresses, up: bool) -> Result<(), KernelError> {
        let mut link = named(&self.name());
        link.header.flags = if up { LinkFlags::Up } else { LinkFlags::empty() };
        link.header.change_mask = LinkFlags::Up;
        let object = format!("macvlan device {}", self.name());
        let operation = if up { "set up" } else { "set down" };
        kernel.acknowledged(operation, &object, RouteNetlinkMessage::SetLink(link), CHANGE).await
    }
}

/// Removes all such devices but those in `kept`.
///
/// # Errors
///
/// The kernel's.
pub async fn remove_others(kernel: &Addresses, kept: &[Device]) -> Result<(), KernelError> {
    for name in kernel.links().await?.into_keys().filter(|name| name.starts_with(PREFIX)) {
        if kept.iter().all(|device| device.name() != name) {
            let request = RouteNetlinkMessage::DelLink(named(&name));
            kernel
                .acknowledged("remove", &format!("macvlan device {name}"), request, CHANGE)
                .await?;
        }
    }
    Ok(())
}

/// The names of other programs' interfaces with that MAC address, such as keepalived's `vrrp.51`.
#[must_use]
pub fn foreign(mac: [u8; 6]) -> Vec<String> {
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    all.filter(|it| it.address.and_then(|it| it.as_link_addr()?.addr()) == Some(mac))
        .map(|it| it.interface_name)
        .filter(|name| !name.starts_with(PREFIX))
        .collect()
}

pub(crate) fn named(name: &str) -> LinkMessage {
    let mut message = LinkMessage::default();
    message.attributes.push(LinkAttribute::IfName(name.to_owned()));
    message
}

fn or_exists(outcome: Result<(), KernelError>) -> Result<(), KernelError> {
    outcome.or_else(|error| if error.errno() == Some(Errno::EEXIST) { Ok(()) } else { Err(error) })
}
