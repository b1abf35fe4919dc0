//! The sockets and pre-encoded packets of one VIP group.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use lvsmesh_core::model::{Peers, Vip};
use lvsmesh_core::packet::arp::{self, Mac};
use lvsmesh_core::packet::ndp;
use lvsmesh_core::vrrp::packet::frame;
use lvsmesh_core::vrrp::{Advert, group};
use lvsmesh_kernel::egress_filter::Guarded;
use lvsmesh_kernel::raw::{
    FrameListener, FrameSender, LinkTarget, Received, VrrpSocket, VrrpSocketV6,
};
use lvsmesh_kernel::vip_netlink_socket::PreparedAddress;
use lvsmesh_kernel::{Errno, KernelError, chain};

use super::advert_schedule::ADDRESS_LIFETIME;
use super::arp_responder::Responder;
use super::interface::Interface;
use crate::crash_guard;

/// A VRRP socket for the address family of the group's adverts.
#[derive(Debug)]
pub(super) enum AdvertSocket {
    V4(VrrpSocket),
    V6(VrrpSocketV6),
}

impl AdvertSocket {
    fn open(vip: &Vip, interface: &Interface) -> Result<Self, KernelError> {
        Ok(match interface.advert_source {
            IpAddr::V4(source) => {
                Self::V4(VrrpSocket::open(&vip.interface, interface.index, Some(source))?)
            }
            IpAddr::V6(source) => {
                Self::V6(VrrpSocketV6::open(&vip.interface, interface.index, source)?)
            }
        })
    }

    /// Sends an advert to one router, or by multicast if `to` is `None`.
    fn send(&self, advert: &[u8], to: Option<IpAddr>) -> Result<(), Errno> {
        match (self, to) {
            (Self::V4(socket), None) => socket.send(advert),
            (Self::V4(socket), Some(IpAddr::V4(router))) => socket.send_to(advert, router),
            (Self::V6(socket), None) => socket.send(advert),
            (Self::V6(socket), Some(IpAddr::V6(router))) => socket.send_to(advert, router),
            (Self::V4(_), Some(IpAddr::V6(_))) | (Self::V6(_), Some(IpAddr::V4(_))) => {
                Err(Errno::EAFNOSUPPORT)
            }
        }
    }

    pub(super) fn receive<'a>(
        &mut self,
        buffer: &'a mut [u8],
    ) -> Result<Option<Received<'a>>, Errno> {
        match self {
            Self::V4(socket) => socket.receive(buffer),
            Self::V6(socket) => socket.receive(buffer),
        }
    }
}

impl AsFd for AdvertSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::V4(socket) => socket.as_fd(),
            Self::V6(socket) => socket.as_fd(),
        }
    }
}

/// A relevant ARP packet or neighbour advertisement from another host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NeighbourEvent {
    VipClaimed(ForeignClaim),
    ArbiterSeen,
}

/// An advert encoded for one destination, because the VRRPv3 checksum covers the destination address.
#[derive(Clone, Debug)]
struct AddressedAdvert {
    /// The unicast destination, or `None` for multicast.
    destination: Option<IpAddr>,
    advert: Vec<u8>,
    priority_zero_advert: Vec<u8>,
    /// The advert as an Ethernet frame from the virtual MAC. Only for multicast adverts, if the group has one.
    virtual_mac_frame: Option<Vec<u8>>,
}

/// A VIP group's access to its network segment: sockets and pre-encoded packets.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) interface: Interface,
    /// The VIPs. A claim adds them to the interface unless there is a [`responder`](Self::responder). Cleanup after an
    /// earlier run removes them in either case.
    pub(super) addresses: Vec<PreparedAddress>,
    /// Answers ARP and NDP requests for the VIPs instead of the kernel.
    pub(super) responder: Option<Responder>,
    adverts: Vec<AddressedAdvert>,
    /// The priority that `adverts` are encoded with. Without a lease it differs from the group's configured priority.
    advert_priority: u8,
    virtual_mac: Option<Mac>,
    frame_sender: FrameSender,
    arp_link_target: LinkTarget,
    ipv4_link_target: LinkTarget,
    ipv6_link_target: LinkTarget,
    pub(super) advert_socket: AdvertSocket,
    /// Receives ARP from the group's IPv4 VIPs and arbiters. Also used to read the interface's MAC address.
    arp_listener: FrameListener,
    /// Receives neighbour advertisements for the group's IPv6 VIPs and arbiters, if there are any.
    ndp_listener: Option<FrameListener>,
}

/// Another host's announcement of one of the group's VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ForeignClaim {
    pub(super) address: IpAddr,
    pub(super) mac: Mac,
}

impl Segment {
    /// Opens the sockets and encodes the adverts. `directors` has the addresses of each other director.
    pub(super) fn open(
        vip: &Vip,
        interface: Interface,
        directors: &[BTreeSet<IpAddr>],
    ) -> Result<Self, String> {
        let describe_error = |error: &dyn std::error::Error| {
            format!("vips/{}: {} cannot be used: {}", vip.name, vip.interface, chain(error))
        };
        let frame_sender = FrameSender::open().map_err(|error| describe_error(&error))?;
        let arp_link_target =
            LinkTarget::new(interface.index).map_err(|error| describe_error(&error))?;
        let ipv4_link_target =
            LinkTarget::ipv4(interface.index).map_err(|error| describe_error(&error))?;
        let ipv6_link_target =
            LinkTarget::ipv6(interface.index).map_err(|error| describe_error(&error))?;
        let advert_socket =
            AdvertSocket::open(vip, &interface).map_err(|error| describe_error(&error))?;
        let (mut v4, mut v6) = (Vec::new(), Vec::new());
        for address in &vip.addresses {
            match address {
                IpAddr::V4(address) => v4.push(*address),
                IpAddr::V6(address) => v6.push(*address),
            }
        }
        for arbiter in &interface.arbiters {
            match arbiter {
                IpAddr::V4(address) => v4.push(*address),
                IpAddr::V6(address) => v6.push(*address),
            }
        }
        let arp_listener = FrameListener::arp_from(interface.index, &v4)
            .map_err(|error| describe_error(&error))?;
        let ndp_listener = (!v6.is_empty())
            .then(|| FrameListener::neighbours(interface.index, &v6))
            .transpose()
            .map_err(|error| describe_error(&error))?;
        let responder = Responder::open(vip, &interface).map_err(|error| describe_error(&error))?;
        let prepare = |vip: &IpAddr| PreparedAddress::new(interface.index, *vip, ADDRESS_LIFETIME);
        let mut segment = Self {
            addresses: vip.addresses.iter().map(prepare).collect(),
            responder,
            adverts: Vec::new(),
            advert_priority: vip.vrrp.priority,
            virtual_mac: vip.virtual_mac(),
            interface,
            frame_sender,
            arp_link_target,
            ipv4_link_target,
            ipv6_link_target,
            advert_socket,
            arp_listener,
            ndp_listener,
        };
        segment.encode_adverts(vip, directors);
        Ok(segment)
    }

    /// Encodes the adverts for their current destinations.
    pub(super) fn encode_adverts(&mut self, vip: &Vip, directors: &[BTreeSet<IpAddr>]) {
        let advert = Advert { priority: self.advert_priority, ..Advert::from_vip(vip) };
        let source = self.interface.advert_source;
        let advert_for = |to: Option<IpAddr>| {
            let destination = to.unwrap_or_else(|| group(source));
            let encode = |advert: &Advert| advert.encode(source, destination, vip.vrrp.checksum);
            let mac = vip.virtual_mac().filter(|_| to.is_none());
            let virtual_mac_frame = mac.map(|mac| frame(mac, source, &encode(&advert)));
            AddressedAdvert {
                destination: to,
                advert: encode(&advert),
                priority_zero_advert: encode(&advert.goodbye()),
                virtual_mac_frame,
            }
        };
        self.adverts = match &vip.vrrp.peers {
            Peers::Multicast => vec![advert_for(None)],
            Peers::Unicast(listed) => {
                let routers = unicast_destinations(&self.interface, directors, listed);
                routers.into_iter().map(|router| advert_for(Some(router))).collect()
            }
        };
    }

    /// Re-encodes the adverts with `priority`. Returns whether the priority changed.
    pub(super) fn set_advert_priority(&mut self, vip: &Vip, priority: u8) -> bool {
        if self.advert_priority == priority {
            return false;
        }
        self.advert_priority = priority;
        let (advert, source) =
            (Advert { priority, ..Advert::from_vip(vip) }, self.interface.advert_source);
        for addressed in &mut self.adverts {
            let destination = addressed.destination.unwrap_or_else(|| group(source));
            addressed.advert = advert.encode(source, destination, vip.vrrp.checksum);
            if let (Some(old), Some(mac)) = (&mut addressed.virtual_mac_frame, self.virtual_mac) {
                *old = frame(mac, source, &addressed.advert);
            }
        }
        true
    }

    pub(super) fn has_no_advert_recipients(&self) -> bool {
        self.adverts.is_empty()
    }

    /// Returns the addresses that a claim adds to the interface, which must be registered with the guard.
    pub(super) fn vips_added_to_interface(&self) -> impl Iterator<Item = crash_guard::Vip> {
        let attached = if self.responder.is_none() { self.addresses.as_slice() } else { &[] };
        attached.iter().map(|prepared| crash_guard::Vip {
            ifindex: prepared.ifindex(),
            address: prepared.address(),
        })
    }

    /// Returns the egress filter entries for the group: its addresses and its virtual router.
    pub(super) fn filter_entries(&self, vip: &Vip) -> BTreeSet<Guarded> {
        let router = Guarded::Router {
            ifindex: self.interface.index,
            vrid: vip.vrrp.vrid,
            ipv6: self.interface.advert_source.is_ipv6(),
        };
        let ifindex = self.interface.index;
        let address = |address: &IpAddr| Guarded::Address { address: *address, ifindex };
        vip.addresses.iter().map(address).chain([router]).collect()
    }

    /// Returns the sockets to poll, whether or not the group is claimed.
    pub(super) fn socket_fds(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let neighbours = self.ndp_listener.as_ref().map(AsFd::as_fd);
        [self.advert_socket.as_fd(), self.arp_listener.as_fd()].into_iter().chain(neighbours)
    }

    /// Returns the priority-0 adverts that the guard sends if the agent dies, one for each destination.
    pub(super) fn priority_zero_adverts(&self, vip: &Vip) -> Vec<crash_guard::Goodbye> {
        let to_guard_advert = |addressed: &AddressedAdvert| crash_guard::Goodbye {
            group: vip.name.clone(),
            interface: vip.interface.clone(),
            ifindex: self.interface.index,
            source: self.interface.advert_source,
            to: addressed.destination,
            advert: addressed.priority_zero_advert.clone(),
        };
        self.adverts.iter().map(to_guard_advert).collect()
    }

    /// Sends a gratuitous ARP or neighbour advertisement for the address at `index`, with the current MAC address.
    pub(super) fn send_announcement(&self, index: usize) -> Result<(), Errno> {
        let Some(prepared) = self.addresses.get(index) else { return Ok(()) };
        let mac = self.virtual_mac.unwrap_or_else(|| self.current_mac());
        match prepared.address() {
            IpAddr::V4(vip) => {
                self.frame_sender.send(&self.arp_link_target, &arp::gratuitous(mac, vip))
            }
            IpAddr::V6(vip) => {
                let frame = ndp::unsolicited(mac, vip, self.interface.is_router);
                self.frame_sender.send(&self.ipv6_link_target, &frame)
            }
        }
    }

    /// Sends an ARP or NDP probe for `address`. A probe does not claim any address for this machine.
    pub(super) fn send_address_probe(&self, address: IpAddr) -> Result<(), Errno> {
        match address {
            IpAddr::V4(vip) => {
                self.frame_sender.send(&self.arp_link_target, &arp::probe(self.current_mac(), vip))
            }
            IpAddr::V6(vip) => {
                self.frame_sender.send(&self.ipv6_link_target, &ndp::probe(self.current_mac(), vip))
            }
        }
    }

    /// Returns the interface's current MAC address, or the one from when it was resolved if that cannot be read.
    fn current_mac(&self) -> Mac {
        self.arp_listener.hardware_address().ok().flatten().unwrap_or(self.interface.mac)
    }

    /// Probes all arbiters. Returns the first error.
    pub(super) fn probe_arbiters(&self) -> Result<(), Errno> {
        self.interface
            .arbiters
            .iter()
            .map(|arbiter| self.send_address_probe(*arbiter))
            .fold(Ok(()), Result::and)
    }

    /// Returns the next queued VIP claim by another host or packet from an arbiter. Skips malformed frames.
    pub(super) fn next_neighbour_event(&self, claimed: bool) -> Option<NeighbourEvent> {
        // A switch port may reflect this machine's frames.
        let is_own =
            |mac: Mac| mac == self.current_mac() || (claimed && Some(mac) == self.virtual_mac);
        let mut buffer = [0; 128];
        let is_vip = |address: IpAddr| self.addresses.iter().any(|own| own.address() == address);
        let is_arbiter = |address: IpAddr| self.interface.arbiters.contains(&address);
        while let Ok(Some(frame)) = self.arp_listener.receive(&mut buffer) {
            let Ok(packet) = arp::Packet::decode(frame) else { continue };
            let address = packet.sender.into();
            if is_own(packet.sender_mac) {
                continue;
            }
            if is_vip(address) {
                return Some(NeighbourEvent::VipClaimed(ForeignClaim {
                    address,
                    mac: packet.sender_mac,
                }));
            }
            if is_arbiter(address) {
                return Some(NeighbourEvent::ArbiterSeen);
            }
        }
        let neighbours = self.ndp_listener.as_ref()?;
        while let Ok(Some(frame)) = neighbours.receive(&mut buffer) {
            let Ok(advertisement) = ndp::Advertisement::decode(frame) else { continue };
            let address = advertisement.target.into();
            if is_own(advertisement.mac) {
                continue;
            }
            if is_vip(address) {
                return Some(NeighbourEvent::VipClaimed(ForeignClaim {
                    address,
                    mac: advertisement.mac,
                }));
            }
            if is_arbiter(address) {
                return Some(NeighbourEvent::ArbiterSeen);
            }
        }
        None
    }

    /// Sends the advert of a claimed group. Only these adverts come from the virtual MAC, because others would draw
    /// traffic to a node that does not hold the VIPs.
    pub(super) fn send_holder_advert(&self) -> Result<(), Errno> {
        let link = if self.interface.advert_source.is_ipv6() {
            &self.ipv6_link_target
        } else {
            &self.ipv4_link_target
        };
        match self.adverts.first().and_then(|addressed| addressed.virtual_mac_frame.as_ref()) {
            Some(frame) => self.frame_sender.send(link, frame),
            None => self.send_advert(),
        }
    }

    /// Sends an advert to every destination. Returns the first error.
    pub(super) fn send_advert(&self) -> Result<(), Errno> {
        self.send_to_all_destinations(|addressed| &addressed.advert)
    }

    pub(super) fn send_priority_zero_advert(&self) -> Result<(), Errno> {
        self.send_to_all_destinations(|addressed| &addressed.priority_zero_advert)
    }

    fn send_to_all_destinations(
        &self,
        select_payload: impl Fn(&AddressedAdvert) -> &Vec<u8>,
    ) -> Result<(), Errno> {
        let mut outcome = Ok(());
        // An unreachable router must not keep the advert from the others.
        for addressed in &self.adverts {
            outcome = outcome
                .and(self.advert_socket.send(select_payload(addressed), addressed.destination));
        }
        outcome
    }
}

/// Returns the destinations of unicast adverts: the `listed` peers, and each director's addresses in this subnet. A
/// director with none there contributes all its addresses of the adverts' family.
fn unicast_destinations(
    interface: &Interface,
    directors: &[BTreeSet<IpAddr>],
    listed: &[IpAddr],
) -> BTreeSet<IpAddr> {
    let source = interface.advert_source;
    let is_usable = |address: &&IpAddr| match address {
        IpAddr::V4(_) => source.is_ipv4(),
        IpAddr::V6(address) => source.is_ipv6() && !address.is_unicast_link_local(),
    };
    let mut destinations: BTreeSet<IpAddr> = listed.iter().copied().collect();
    for director in directors {
        let in_subnet = |address: &&IpAddr| interface.is_in_subnet(**address);
        let usable = || director.iter().filter(is_usable);
        if usable().any(|address| in_subnet(&address)) {
            destinations.extend(usable().filter(in_subnet));
        } else {
            destinations.extend(usable());
        }
    }
    destinations.remove(&source);
    destinations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> BTreeSet<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn unicast_adverts_prefer_director_addresses_in_the_same_subnet() {
        let mut interface = Interface {
            index: 2,
            mac: [2, 0, 0, 0, 0, 1],
            advert_source: "192.168.3.101".parse().unwrap(),
            netmask: Some("255.255.255.0".parse().unwrap()),
            is_router: false,
            arbiters: vec![],
        };
        let directors = [
            addresses(&["192.168.3.101"]),
            addresses(&["10.0.0.2", "192.168.3.102", "fd00:3::102"]),
            addresses(&["10.0.0.4", "10.1.0.4"]),
        ];
        let listed = ["192.168.3.9".parse().unwrap()];
        let over_ipv4 = addresses(&["192.168.3.9", "192.168.3.102", "10.0.0.4", "10.1.0.4"]);
        assert_eq!(unicast_destinations(&interface, &directors, &listed), over_ipv4);

        interface.advert_source = "fd00:3::101".parse().unwrap();
        interface.netmask = Some("ffff:ffff:ffff:ffff::".parse().unwrap());
        assert_eq!(unicast_destinations(&interface, &directors, &[]), addresses(&["fd00:3::102"]));
        assert_eq!(unicast_destinations(&interface, &directors[..1], &[]), BTreeSet::new());
    }
}
