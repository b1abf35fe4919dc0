//! One VIP group's sockets on its segment, and its prepared packets.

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

use super::advert_schedule::LIFETIME;
use super::arp_responder::Responder;
use super::interface::Interface;
use crate::crash_guard;

/// A socket for the family that the group's adverts go over.
#[derive(Debug)]
pub(super) enum Wire {
    V4(VrrpSocket),
    V6(VrrpSocketV6),
}

impl Wire {
    fn open(vip: &Vip, interface: &Interface) -> Result<Self, KernelError> {
        Ok(match interface.source {
            IpAddr::V4(source) => {
                Self::V4(VrrpSocket::open(&vip.interface, interface.index, Some(source))?)
            }
            IpAddr::V6(source) => {
                Self::V6(VrrpSocketV6::open(&vip.interface, interface.index, source)?)
            }
        })
    }

    /// To one router, or to all on the segment.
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

impl AsFd for Wire {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::V4(socket) => socket.as_fd(),
            Self::V6(socket) => socket.as_fd(),
        }
    }
}

/// What is heard by ARP and neighbour discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transmission {
    /// Another machine has a VIP.
    Vip(ForeignClaim),
    /// An arbiter is there.
    Arbiter,
}

/// An advert as one router gets it: version 3's checksum covers the destination.
#[derive(Clone, Debug)]
struct AddressedAdvert {
    /// `None`: every router on the segment.
    to: Option<IpAddr>,
    advert: Vec<u8>,
    goodbye: Vec<u8>,
    /// The advert as a frame from the virtual MAC, if there is one and the advert goes to every router.
    frame: Option<Vec<u8>>,
}

/// Sockets and prepared packets of one group.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) interface: Interface,
    /// The VIPs, to be put on the interface unless there is a [`responder`](Self::responder). On release they are removed in any case.
    pub(super) addresses: Vec<PreparedAddress>,
    /// Answers for the addresses instead of the kernel.
    pub(super) responder: Option<Responder>,
    letters: Vec<AddressedAdvert>,
    /// The priority in adverts. A holder without a lease has another one than the group's.
    priority: u8,
    virtual_mac: Option<Mac>,
    frames: FrameSender,
    link: LinkTarget,
    link_v4: LinkTarget,
    link_v6: LinkTarget,
    pub(super) vrrp: Wire,
    /// What others say about the group's IPv4 addresses. The interface's hardware address is read at this socket, too.
    arp: FrameListener,
    /// And about its IPv6 addresses, if it has any.
    neighbours: Option<FrameListener>,
}

/// Another machine's announcement of one of the group's addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ForeignClaim {
    pub(super) address: IpAddr,
    pub(super) mac: Mac,
}

impl Segment {
    /// Opens the sockets and encodes everything that will be sent. `directors`: the addresses of each other director.
    pub(super) fn open(
        vip: &Vip,
        interface: Interface,
        directors: &[BTreeSet<IpAddr>],
    ) -> Result<Self, String> {
        let failed = |error: &dyn std::error::Error| {
            format!("vips/{}: {} cannot be used: {}", vip.name, vip.interface, chain(error))
        };
        let frames = FrameSender::open().map_err(|error| failed(&error))?;
        let link = LinkTarget::new(interface.index).map_err(|error| failed(&error))?;
        let link_v4 = LinkTarget::ipv4(interface.index).map_err(|error| failed(&error))?;
        let link_v6 = LinkTarget::ipv6(interface.index).map_err(|error| failed(&error))?;
        let vrrp = Wire::open(vip, &interface).map_err(|error| failed(&error))?;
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
        let arp = FrameListener::arp_from(interface.index, &v4).map_err(|error| failed(&error))?;
        let neighbours = (!v6.is_empty())
            .then(|| FrameListener::neighbours(interface.index, &v6))
            .transpose()
            .map_err(|error| failed(&error))?;
        let responder = Responder::open(vip, &interface).map_err(|error| failed(&error))?;
        let prepare = |vip: &IpAddr| PreparedAddress::new(interface.index, *vip, LIFETIME);
        let mut segment = Self {
            addresses: vip.addresses.iter().map(prepare).collect(),
            responder,
            letters: Vec::new(),
            priority: vip.vrrp.priority,
            virtual_mac: vip.virtual_mac(),
            interface,
            frames,
            link,
            link_v4,
            link_v6,
            vrrp,
            arp,
            neighbours,
        };
        segment.address(vip, directors);
        Ok(segment)
    }

    /// Encodes the adverts again, for their present destinations.
    pub(super) fn address(&mut self, vip: &Vip, directors: &[BTreeSet<IpAddr>]) {
        let advert = Advert { priority: self.priority, ..Advert::of(vip) };
        let source = self.interface.source;
        let letter = |to: Option<IpAddr>| {
            let destination = to.unwrap_or_else(|| group(source));
            let encode = |advert: &Advert| advert.encode(source, destination, vip.vrrp.checksum);
            let mac = vip.virtual_mac().filter(|_| to.is_none());
            let frame = mac.map(|mac| frame(mac, source, &encode(&advert)));
            AddressedAdvert {
                to,
                advert: encode(&advert),
                goodbye: encode(&advert.goodbye()),
                frame,
            }
        };
        self.letters = match &vip.vrrp.peers {
            Peers::Multicast => vec![letter(None)],
            Peers::Unicast(listed) => {
                let routers = routers(&self.interface, directors, listed);
                routers.into_iter().map(|router| letter(Some(router))).collect()
            }
        };
    }

    /// Sets the priority in adverts. Returns whether it has changed.
    pub(super) fn speak_as(&mut self, vip: &Vip, priority: u8) -> bool {
        if self.priority == priority {
            return false;
        }
        self.priority = priority;
        let (advert, source) = (Advert { priority, ..Advert::of(vip) }, self.interface.source);
        for letter in &mut self.letters {
            let destination = letter.to.unwrap_or_else(|| group(source));
            letter.advert = advert.encode(source, destination, vip.vrrp.checksum);
            if let (Some(old), Some(mac)) = (&mut letter.frame, self.virtual_mac) {
                *old = frame(mac, source, &letter.advert);
            }
        }
        true
    }

    /// Whether there is nobody to send adverts to.
    pub(super) fn is_alone(&self) -> bool {
        self.letters.is_empty()
    }

    /// What a claim puts on the interface; the guard has to know of it.
    pub(super) fn held(&self) -> impl Iterator<Item = crash_guard::Vip> {
        let attached = if self.responder.is_none() { self.addresses.as_slice() } else { &[] };
        attached.iter().map(|prepared| crash_guard::Vip {
            ifindex: prepared.ifindex(),
            address: prepared.address(),
        })
    }

    /// What the group says it has while it is claimed.
    pub(super) fn claims(&self, vip: &Vip) -> BTreeSet<Guarded> {
        let router = Guarded::Router {
            ifindex: self.interface.index,
            vrid: vip.vrrp.vrid,
            ipv6: self.interface.source.is_ipv6(),
        };
        let ifindex = self.interface.index;
        let address = |address: &IpAddr| Guarded::Address { address: *address, ifindex };
        vip.addresses.iter().map(address).chain([router]).collect()
    }

    /// The sockets to wait for, whether the group is claimed or not.
    pub(super) fn sockets(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        let neighbours = self.neighbours.as_ref().map(AsFd::as_fd);
        [self.vrrp.as_fd(), self.arp.as_fd()].into_iter().chain(neighbours)
    }

    /// What the guard has to say if this process cannot, to each of those who get adverts.
    pub(super) fn farewell(&self, vip: &Vip) -> Vec<crash_guard::Goodbye> {
        let goodbye = |letter: &AddressedAdvert| crash_guard::Goodbye {
            group: vip.name.clone(),
            interface: vip.interface.clone(),
            ifindex: self.interface.index,
            source: self.interface.source,
            to: letter.to,
            advert: letter.goodbye.clone(),
        };
        self.letters.iter().map(goodbye).collect()
    }

    /// One gratuitous ARP frame or neighbour advertisement for the address at `index`, with the hardware address that the interface has now.
    pub(super) fn announce(&self, index: usize) -> Result<(), Errno> {
        let Some(prepared) = self.addresses.get(index) else { return Ok(()) };
        let mac = self.virtual_mac.unwrap_or_else(|| self.mac());
        match prepared.address() {
            IpAddr::V4(vip) => self.frames.send(&self.link, &arp::gratuitous(mac, vip)),
            IpAddr::V6(vip) => {
                let frame = ndp::unsolicited(mac, vip, self.interface.router);
                self.frames.send(&self.link_v6, &frame)
            }
        }
    }

    /// Asks who has an address, without saying that this machine has any.
    pub(super) fn ask(&self, address: IpAddr) -> Result<(), Errno> {
        match address {
            IpAddr::V4(vip) => self.frames.send(&self.link, &arp::probe(self.mac(), vip)),
            IpAddr::V6(vip) => self.frames.send(&self.link_v6, &ndp::probe(self.mac(), vip)),
        }
    }

    /// The interface's present hardware address; the last known one if it cannot be read.
    fn mac(&self) -> Mac {
        self.arp.hardware_address().ok().flatten().unwrap_or(self.interface.mac)
    }

    /// Asks all arbiters whether they are there; the first error.
    pub(super) fn ask_arbiters(&self) -> Result<(), Errno> {
        self.interface.arbiters.iter().map(|arbiter| self.ask(*arbiter)).fold(Ok(()), Result::and)
    }

    /// Takes the next thing that another machine has said about the group's addresses, or an arbiter about its own; `None`: nothing more at the
    /// moment. What cannot be read is passed over.
    pub(super) fn sighted(&self, claimed: bool) -> Option<Transmission> {
        // A switch port may reflect this machine's frames.
        let is_own = |mac: Mac| mac == self.mac() || (claimed && Some(mac) == self.virtual_mac);
        let mut buffer = [0; 128];
        let is = |address: IpAddr| self.addresses.iter().any(|own| own.address() == address);
        let vouches = |address: IpAddr| self.interface.arbiters.contains(&address);
        while let Ok(Some(frame)) = self.arp.receive(&mut buffer) {
            let Ok(packet) = arp::Packet::decode(frame) else { continue };
            let address = packet.sender.into();
            if is_own(packet.sender_mac) {
                continue;
            }
            if is(address) {
                return Some(Transmission::Vip(ForeignClaim { address, mac: packet.sender_mac }));
            }
            if vouches(address) {
                return Some(Transmission::Arbiter);
            }
        }
        let neighbours = self.neighbours.as_ref()?;
        while let Ok(Some(frame)) = neighbours.receive(&mut buffer) {
            let Ok(said) = ndp::Advertisement::decode(frame) else { continue };
            let address = said.target.into();
            if is_own(said.mac) {
                continue;
            }
            if is(address) {
                return Some(Transmission::Vip(ForeignClaim { address, mac: said.mac }));
            }
            if vouches(address) {
                return Some(Transmission::Arbiter);
            }
        }
        None
    }

    /// The advert of a claimed group. Only this one comes from the virtual MAC: any other would draw traffic to a machine that does not hold.
    pub(super) fn advertise_claim(&self) -> Result<(), Errno> {
        let link = if self.interface.source.is_ipv6() { &self.link_v6 } else { &self.link_v4 };
        match self.letters.first().and_then(|letter| letter.frame.as_ref()) {
            Some(frame) => self.frames.send(link, frame),
            None => self.advertise(),
        }
    }

    /// An advert to everybody that it is for; the first error, if any of them could not be sent.
    pub(super) fn advertise(&self) -> Result<(), Errno> {
        self.post(|letter| &letter.advert)
    }

    pub(super) fn say_goodbye(&self) -> Result<(), Errno> {
        self.post(|letter| &letter.goodbye)
    }

    fn post(&self, message: impl Fn(&AddressedAdvert) -> &Vec<u8>) -> Result<(), Errno> {
        let mut outcome = Ok(());
        // One router that cannot be reached does not keep the others from hearing.
        for letter in &self.letters {
            outcome = outcome.and(self.vrrp.send(message(letter), letter.to));
        }
        outcome
    }
}

/// To whom adverts go by unicast: of each director the addresses on the segment, or where it has none there, all of the adverts' family; and
/// who is listed.
fn routers(
    interface: &Interface,
    directors: &[BTreeSet<IpAddr>],
    listed: &[IpAddr],
) -> BTreeSet<IpAddr> {
    let source = interface.source;
    let fits = |address: &&IpAddr| match address {
        IpAddr::V4(_) => source.is_ipv4(),
        IpAddr::V6(address) => source.is_ipv6() && !address.is_unicast_link_local(),
    };
    let mut routers: BTreeSet<IpAddr> = listed.iter().copied().collect();
    for director in directors {
        let near = |address: &&IpAddr| interface.is_near(**address);
        let all = || director.iter().filter(fits);
        if all().any(|address| near(&address)) {
            routers.extend(all().filter(near));
        } else {
            routers.extend(all());
        }
    }
    routers.remove(&source);
    routers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(texts: &[&str]) -> BTreeSet<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn directors_are_reached_on_the_segment_or_wherever_they_are() {
        let mut interface = Interface {
            index: 2,
            mac: [2, 0, 0, 0, 0, 1],
            source: "192.168.3.101".parse().unwrap(),
            netmask: Some("255.255.255.0".parse().unwrap()),
            router: false,
            arbiters: vec![],
        };
        let directors = [
            addresses(&["192.168.3.101"]),
            addresses(&["10.0.0.2", "192.168.3.102", "fd00:3::102"]),
            addresses(&["10.0.0.4", "10.1.0.4"]),
        ];
        let listed = ["192.168.3.9".parse().unwrap()];
        let over_ipv4 = addresses(&["192.168.3.9", "192.168.3.102", "10.0.0.4", "10.1.0.4"]);
        assert_eq!(routers(&interface, &directors, &listed), over_ipv4);

        interface.source = "fd00:3::101".parse().unwrap();
        interface.netmask = Some("ffff:ffff:ffff:ffff::".parse().unwrap());
        assert_eq!(routers(&interface, &directors, &[]), addresses(&["fd00:3::102"]));
        assert_eq!(routers(&interface, &directors[..1], &[]), BTreeSet::new());
    }
}
