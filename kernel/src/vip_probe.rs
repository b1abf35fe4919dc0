//! Connections to a VIP on one chosen real server, which travel as a client's packets do behind a director.
//!
//! An ordinary socket cannot make them: this machine has the VIP, too, so that the kernel keeps what goes there, and drops what comes from there. So packets
//! are built here and leave by an [`Outlet`], and answers are heard by an [`AnswerSocket`] for each own address, however many connections there are.

mod tcp;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::health_probes::{ForwardingPath, wrap};
use lvsmesh_core::model::Forwarding;
use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use socket2::{Domain, Socket, Type};
pub use tcp::Stream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::address::Addresses;
use crate::error::KernelError;
use crate::neighbour::Neighbour;
use crate::raw::{AnswerSocket, Outlet};

/// Packets that wait for one connection. More are lost, as in a network, and sent again.
const QUEUE: usize = 64;

/// After an answer that could not be read.
const REST: Duration = Duration::from_millis(100);

/// Connections by their port on this machine.
type Waiting = Arc<Mutex<BTreeMap<u16, mpsc::Sender<Vec<u8>>>>>;

/// What all connections share; opened when the first needs it.
#[derive(Debug, Default)]
pub struct Passages(Mutex<Sockets>);

#[derive(Debug, Default)]
struct Sockets {
    outlet: Option<Arc<Outlet>>,
    links: Option<Arc<Addresses>>,
    ears: BTreeMap<IpAddr, ReplyListener>,
}

/// Receives packets for one of this machine's addresses, until it is dropped.
#[derive(Debug)]
struct ReplyListener {
    socket: Arc<AnswerSocket>,
    from: BTreeSet<IpAddr>,
    waiting: Waiting,
    _reader: JoinSet<()>,
}

/// Sends a packet on its way, or says why not.
type Send = Box<dyn Fn(&[u8]) -> io::Result<()> + std::marker::Send + Sync>;

/// A port of this machine, and the way from there to a VIP on a real server.
pub struct Passage {
    own: SocketAddr,
    send: Send,
    answers: mpsc::Receiver<Vec<u8>>,
    _place: Option<Place>,
}

impl std::fmt::Debug for Passage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Passage").field("own", &self.own).finish_non_exhaustive()
    }
}

/// Keeps a port from others, and its connection among those that wait.
struct Place {
    port: u16,
    waiting: Waiting,
    _socket: Socket,
}

impl Drop for Place {
    fn drop(&mut self) {
        lock(&self.waiting).remove(&self.port);
    }
}

impl Passages {
    /// Opens a way to that real server; `None` if it is this machine, to which no packet travels. Has to be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_RAW, `EMFILE` and the like; `ENETUNREACH` without a route, `EHOSTUNREACH` if no machine answers under an IPv6 address;
    /// `EADDRNOTAVAIL` if this machine has no other address than the VIP from which it could ask.
    pub async fn open(
        &self,
        way: ForwardingPath,
        real_server: IpAddr,
    ) -> io::Result<Option<Passage>> {
        let own = source(real_server)?;
        if own == real_server {
            return Ok(None);
        }
        // With IPv6 the kernel prefers the address that came last, which may be the VIP.
        let own = if own == way.vip { beside(own, real_server)? } else { own };
        // Nobody listens there. It gives this connection a port that no other has.
        let socket =
            Socket::new(Domain::for_address((own, 0).into()), Type::STREAM.cloexec(), None)?;
        socket.bind(&SocketAddr::new(own, 0).into())?;
        let port = socket.local_addr()?.as_socket().ok_or(Errno::EAFNOSUPPORT)?.port();
        let (sender, answers) = mpsc::channel(QUEUE);
        let outlet = self.outlet()?;
        let waiting = self.hear(own, way.vip)?;
        lock(&waiting).insert(port, sender);
        let place = Place { port, waiting, _socket: socket };
        let neighbour = match (way.forwarding, real_server) {
            (Forwarding::Dr, IpAddr::V6(machine)) => {
                let found = Neighbour::find(&*self.links()?, machine).await;
                Some(found.map_err(|error| errno(&error))?)
            }
            (Forwarding::Dr | Forwarding::Nat | Forwarding::Tunnel(_), _) => None,
        };
        let send = move |packet: &[u8]| match (way.forwarding, &neighbour) {
            (Forwarding::Tunnel(encapsulation), _) => {
                let packet = wrap(encapsulation, own, real_server, packet);
                outlet.send(real_server, &packet.ok_or(Errno::EMSGSIZE)?)
            }
            (Forwarding::Dr | Forwarding::Nat, Some(neighbour)) => {
                outlet.send_frame(neighbour, packet)
            }
            (Forwarding::Dr | Forwarding::Nat, None) => outlet.send(real_server, packet),
        };
        let own = SocketAddr::new(own, port);
        Ok(Some(Passage { own, send: Box::new(send), answers, _place: Some(place) }))
    }

    fn outlet(&self) -> io::Result<Arc<Outlet>> {
        let mut sockets = lock(&self.0);
        if sockets.outlet.is_none() {
            sockets.outlet = Some(Arc::new(Outlet::open()?));
        }
        sockets.outlet.clone().ok_or_else(|| Errno::EBADF.into())
    }

    fn links(&self) -> io::Result<Arc<Addresses>> {
        let mut sockets = lock(&self.0);
        if sockets.links.is_none() {
            sockets.links = Some(Arc::new(Addresses::open().map_err(|error| errno(&error))?));
        }
        sockets.links.clone().ok_or_else(|| Errno::EBADF.into())
    }

    /// Hears what the VIP says to that address of this machine.
    fn hear(&self, own: IpAddr, vip: IpAddr) -> io::Result<Waiting> {
        let mut sockets = lock(&self.0);
        if let Some(ear) = sockets.ears.get_mut(&own) {
            if ear.from.insert(vip) {
                let from: Vec<IpAddr> = ear.from.iter().copied().collect();
                if let Err(error) = ear.socket.hear(&from) {
                    ear.from.remove(&vip);
                    return Err(error);
                }
            }
            return Ok(Arc::clone(&ear.waiting));
        }
        let (socket, waiting) = (Arc::new(AnswerSocket::open(own, &[vip])?), Waiting::default());
        let mut reader = JoinSet::new();
        reader.spawn(read(Arc::clone(&socket), Arc::clone(&waiting)));
        let ear = ReplyListener {
            socket,
            from: [vip].into(),
            waiting: Arc::clone(&waiting),
            _reader: reader,
        };
        sockets.ears.insert(own, ear);
        Ok(waiting)
    }
}

/// Gives each packet to whoever waits for it.
async fn read(socket: Arc<AnswerSocket>, waiting: Waiting) {
    /// Network cards and drivers put segments together to so much.
    const MOST: usize = 1 << 16;

    let mut buffer = vec![0; MOST];
    loop {
        let Ok(length) = socket.receive(&mut buffer).await else {
            sleep(REST).await;
            continue;
        };
        let packet = buffer.get(..length).unwrap_or_default();
        let receiver = port(packet).and_then(|port| lock(&waiting).get(&port).cloned());
        if let Some(receiver) = receiver {
            // What does not fit is lost, as it would be in a network.
            let _lost = receiver.try_send(packet.to_vec());
        }
    }
}

/// To which port a packet with a TCP segment goes.
fn port(packet: &[u8]) -> Option<u16> {
    const TCP: u8 = 6;

    let segment = match packet.first()? >> 4 {
        4 if *packet.get(9)? == TCP => packet.get(usize::from(packet.first()? & 0xf) * 4..)?,
        6 if *packet.get(6)? == TCP => packet.get(40..)?,
        _ => return None,
    };
    Some(u16::from_be_bytes([*segment.get(2)?, *segment.get(3)?]))
}

/// The address from which this machine speaks to another. Nothing is sent.
fn source(machine: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = match machine {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    // Of UDP any port has the same route.
    socket.connect((machine, 9))?;
    Ok(socket.local_addr()?.ip())
}

/// Another address from which this machine can speak to that one: on the same interface, and of a network. VIPs are single addresses.
fn beside(vip: IpAddr, machine: IpAddr) -> io::Result<IpAddr> {
    let ip = |address: Option<SockaddrStorage>| -> Option<IpAddr> {
        let address = address?;
        let v4 = address.as_sockaddr_in().map(|it| it.ip().into());
        v4.or_else(|| address.as_sockaddr_in6().map(|it| it.ip().into()))
    };
    let mut all = Vec::new();
    for found in getifaddrs()? {
        if let (Some(address), Some(mask)) = (ip(found.address), ip(found.netmask)) {
            all.push((found.interface_name, address, mask));
        }
    }
    let interface = all.iter().find(|(_, address, _)| *address == vip).map(|(name, ..)| name);
    let other = choose(vip, machine, all.iter().filter(|(name, ..)| Some(name) == interface));
    other.ok_or_else(|| Errno::EADDRNOTAVAIL.into())
}

/// The one whose network the machine is in, or else any.
fn choose<'a>(
    vip: IpAddr,
    machine: IpAddr,
    all: impl Iterator<Item = &'a (String, IpAddr, IpAddr)>,
) -> Option<IpAddr> {
    let bits = |address: IpAddr| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    let single = |mask: IpAddr| match mask {
        IpAddr::V4(mask) => mask == Ipv4Addr::BROADCAST,
        IpAddr::V6(mask) => mask.to_bits() == u128::MAX,
    };
    let local = |address: IpAddr| matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
    let fits = |(_, address, mask): &&(String, IpAddr, IpAddr)| {
        *address != vip
            && address.is_ipv6() == machine.is_ipv6()
            && !single(*mask)
            && local(*address) == local(machine)
    };
    let near = |(_, address, mask): &&(String, IpAddr, IpAddr)| {
        bits(*address) & bits(*mask) == bits(machine) & bits(*mask)
    };
    let fitting: Vec<_> = all.filter(fits).collect();
    let best = fitting.iter().copied().find(near).or_else(|| fitting.first().copied());
    best.map(|(_, address, _)| *address)
}

fn errno(error: &KernelError) -> io::Error {
    error.errno().map_or_else(|| io::Error::other(crate::chain(error)), io::Error::from)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_speaks_from_an_address_that_is_no_vip() {
        let mask = |bits: u32| Ipv6Addr::from_bits(u128::MAX << (128 - bits)).into();
        let ip = |text: &str| -> IpAddr { text.parse().unwrap() };
        let all = [
            ("fe80::1", 64),
            ("2001:db8:1::1", 64),
            ("2001:db8::100", 128),
            ("2001:db8::101", 128),
            ("2001:db8::1", 64),
        ]
        .map(|(address, bits)| ("eth0".to_owned(), ip(address), mask(bits)));
        for (machine, expected) in
            [("2001:db8::3", "2001:db8::1"), ("2001:db8:9::3", "2001:db8:1::1")]
        {
            let chosen = choose(ip("2001:db8::100"), ip(machine), all.iter());
            assert_eq!(chosen, Some(ip(expected)), "{machine}");
        }
        assert_eq!(choose(ip("2001:db8::100"), ip("192.0.2.3"), all.iter()), None);
    }

    #[test]
    fn a_packet_goes_to_its_port_or_nowhere() {
        let v4 = |first: u8, protocol: u8| {
            let mut packet = vec![0; 24];
            (packet[0], packet[9], packet[22], packet[23]) = (first, protocol, 0x12, 0x34);
            packet
        };
        let mut v6 = vec![0; 44];
        (v6[0], v6[6], v6[42], v6[43]) = (0x60, 6, 0x12, 0x34);
        let cases: [(&[u8], Option<u16>); 7] = [
            (&v4(0x45, 6), Some(0x1234)),
            (&v6, Some(0x1234)),
            (&v4(0x45, 17), None),
            (&v4(0x4f, 6), None),
            (&v4(0x55, 6), None),
            (&v4(0x45, 6)[..23], None),
            (&[], None),
        ];
        for (packet, expected) in cases {
            assert_eq!(port(packet), expected, "{packet:?}");
        }
    }
}
