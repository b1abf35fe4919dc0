//! Probe connections to a VIP on one chosen real server, forwarded the same way as a client's packets.
//!
//! An ordinary socket cannot do this, because the VIP is also local: the kernel delivers packets for it locally and
//! drops packets from it. So packets are built here and sent by a `PacketSender`. One `ProbeReplySocket` per local
//! address receives the replies for all connections.

pub(crate) mod syn;
mod tcp;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ipnet::IpNet;
use lvsmesh_core::model::Forwarding;
use lvsmesh_core::probes::{ForwardingPath, wrap};
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
pub use tcp::Stream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::address::Addresses;
use crate::error::KernelError;
use crate::interface::machine_addresses::machine_addresses;
use crate::neighbour::Neighbour;
use crate::raw::{PacketSender, ProbeReplySocket};

/// Maximum number of queued packets per connection. Further packets are dropped, and TCP retransmits them.
const MAX_QUEUED_PACKETS: usize = 64;

const RECEIVE_ERROR_BACKOFF: Duration = Duration::from_millis(100);

/// The reply queue of each connection, by local port.
type ReplyQueues = Arc<Mutex<BTreeMap<u16, mpsc::Sender<Vec<u8>>>>>;

/// Opens [`ProbeChannel`]s, and owns the sockets that they share. The sockets are opened on first use.
#[derive(Debug, Default)]
pub struct ProbeChannels(Mutex<SharedSockets>);

#[derive(Debug, Default)]
struct SharedSockets {
    packet_sender: Option<Arc<PacketSender>>,
    rtnetlink: Option<Arc<Addresses>>,
    listeners_by_local_address: BTreeMap<IpAddr, ReplyListener>,
}

/// Receives packets for one of this machine's addresses, until it is dropped.
#[derive(Debug)]
struct ReplyListener {
    socket: Arc<ProbeReplySocket>,
    vips: BTreeSet<IpAddr>,
    reply_queues: ReplyQueues,
    _reader: JoinSet<()>,
}

/// Sends one IP packet to the real server.
type SendPacket = Box<dyn Fn(&[u8]) -> io::Result<()> + Send + Sync>;

/// A packet channel from a local port to a VIP on one real server.
pub struct ProbeChannel {
    local_address: SocketAddr,
    send_packet: SendPacket,
    replies: mpsc::Receiver<Vec<u8>>,
    _reservation: Option<PortReservation>,
}

impl std::fmt::Debug for ProbeChannel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProbeChannel")
            .field("local_address", &self.local_address)
            .finish_non_exhaustive()
    }
}

/// Reserves a local port, and unregisters the port's reply queue on drop.
struct PortReservation {
    port: u16,
    reply_queues: ReplyQueues,
    _socket: Socket,
}

impl Drop for PortReservation {
    fn drop(&mut self) {
        lock(&self.reply_queues).remove(&self.port);
    }
}

impl ProbeChannels {
    /// Opens a channel to `real_server`. Returns `None` if the real server is this machine, because no forwarding is
    /// involved. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_RAW, or a resource error such as `EMFILE`. `ENETUNREACH` without a route, `EHOSTUNREACH`
    /// if IPv6 neighbour resolution fails, `EADDRNOTAVAIL` if the VIP is the only usable source address.
    pub async fn open(
        &self,
        path: ForwardingPath,
        real_server: IpAddr,
    ) -> io::Result<Option<ProbeChannel>> {
        let local_address = source_address_for(real_server)?;
        if local_address == real_server {
            return Ok(None);
        }
        // With IPv6 the kernel prefers the most recently added address, which may be the VIP.
        let local_address = if local_address == path.vip {
            non_vip_source_address(local_address, real_server)?
        } else {
            local_address
        };
        self.open_from(local_address, path, real_server).await.map(Some)
    }

    async fn open_from(
        &self,
        local_address: IpAddr,
        path: ForwardingPath,
        real_server: IpAddr,
    ) -> io::Result<ProbeChannel> {
        // This socket never listens. It only reserves a unique port for the connection.
        let any_port = SocketAddr::new(local_address, 0);
        let socket = Socket::new(Domain::for_address(any_port), Type::STREAM.cloexec(), None)?;
        socket.bind(&any_port.into())?;
        let port = socket.local_addr()?.as_socket().ok_or(Errno::EAFNOSUPPORT)?.port();
        let (sender, replies) = mpsc::channel(MAX_QUEUED_PACKETS);
        let packet_sender = self.packet_sender()?;
        let reply_queues = self.listen_for_replies(local_address, path.vip)?;
        lock(&reply_queues).insert(port, sender);
        let reservation = PortReservation { port, reply_queues, _socket: socket };
        let neighbour = match (path.forwarding, real_server) {
            (Forwarding::Dr, IpAddr::V6(destination)) => {
                let found = Neighbour::find(&*self.rtnetlink()?, destination).await;
                Some(found.map_err(|error| to_io_error(&error))?)
            }
            (Forwarding::Dr | Forwarding::Nat | Forwarding::Tunnel(_), _) => None,
        };
        let send = move |packet: &[u8]| match (path.forwarding, &neighbour) {
            (Forwarding::Tunnel(encapsulation), _) => {
                let packet = wrap(encapsulation, local_address, real_server, packet);
                packet_sender.send(real_server, &packet.ok_or(Errno::EMSGSIZE)?)
            }
            (Forwarding::Dr | Forwarding::Nat, Some(neighbour)) => {
                packet_sender.send_frame(neighbour, packet)
            }
            (Forwarding::Dr | Forwarding::Nat, None) => packet_sender.send(real_server, packet),
        };
        let local_address = SocketAddr::new(local_address, port);
        let send_packet: SendPacket = Box::new(send);
        Ok(ProbeChannel { local_address, send_packet, replies, _reservation: Some(reservation) })
    }

    fn packet_sender(&self) -> io::Result<Arc<PacketSender>> {
        let mut sockets = lock(&self.0);
        if sockets.packet_sender.is_none() {
            sockets.packet_sender = Some(Arc::new(PacketSender::open()?));
        }
        sockets.packet_sender.clone().ok_or_else(|| Errno::EBADF.into())
    }

    fn rtnetlink(&self) -> io::Result<Arc<Addresses>> {
        let mut sockets = lock(&self.0);
        if sockets.rtnetlink.is_none() {
            sockets.rtnetlink =
                Some(Arc::new(Addresses::open().map_err(|error| to_io_error(&error))?));
        }
        sockets.rtnetlink.clone().ok_or_else(|| Errno::EBADF.into())
    }

    /// Starts receiving packets from `vip` to `local_address`, and returns that address's reply queues.
    fn listen_for_replies(&self, local_address: IpAddr, vip: IpAddr) -> io::Result<ReplyQueues> {
        let mut sockets = lock(&self.0);
        if let Some(listener) = sockets.listeners_by_local_address.get_mut(&local_address) {
            if listener.vips.insert(vip) {
                let vips: Vec<IpAddr> = listener.vips.iter().copied().collect();
                if let Err(error) = listener.socket.set_sources(&vips) {
                    listener.vips.remove(&vip);
                    return Err(error);
                }
            }
            return Ok(Arc::clone(&listener.reply_queues));
        }
        let (socket, reply_queues) =
            (Arc::new(ProbeReplySocket::open(local_address, &[vip])?), ReplyQueues::default());
        let mut reader = JoinSet::new();
        reader.spawn(dispatch_replies(Arc::clone(&socket), Arc::clone(&reply_queues)));
        let listener = ReplyListener {
            socket,
            vips: [vip].into(),
            reply_queues: Arc::clone(&reply_queues),
            _reader: reader,
        };
        sockets.listeners_by_local_address.insert(local_address, listener);
        Ok(reply_queues)
    }
}

/// Dispatches each received packet to the queue of its destination port.
async fn dispatch_replies(socket: Arc<ProbeReplySocket>, reply_queues: ReplyQueues) {
    /// NICs and drivers coalesce segments up to this size.
    const MAX_PACKET_LEN: usize = 1 << 16;

    let mut buffer = vec![0; MAX_PACKET_LEN];
    loop {
        let Ok(length) = socket.receive(&mut buffer).await else {
            sleep(RECEIVE_ERROR_BACKOFF).await;
            continue;
        };
        let packet = buffer.get(..length).unwrap_or_default();
        let queue =
            tcp_destination_port(packet).and_then(|port| lock(&reply_queues).get(&port).cloned());
        if let Some(queue) = queue {
            // Drop the packet if the queue is full, as a network would.
            let _lost = queue.try_send(packet.to_vec());
        }
    }
}

/// Returns the destination port of an IP packet that carries TCP.
fn tcp_destination_port(packet: &[u8]) -> Option<u16> {
    const TCP: u8 = 6;

    let segment = match packet.first()? >> 4 {
        4 if *packet.get(9)? == TCP => packet.get(usize::from(packet.first()? & 0xf) * 4..)?,
        6 if *packet.get(6)? == TCP => packet.get(40..)?,
        _ => return None,
    };
    Some(u16::from_be_bytes([*segment.get(2)?, *segment.get(3)?]))
}

/// Returns the source address that the kernel selects for `destination`. Sends nothing.
fn source_address_for(destination: IpAddr) -> io::Result<IpAddr> {
    let any: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    // The port does not affect the route.
    socket.connect((destination, 9))?;
    Ok(socket.local_addr()?.ip())
}

/// Returns a source address for `destination` on the VIP's interface. Skips host addresses, because VIPs are host
/// addresses.
fn non_vip_source_address(vip: IpAddr, destination: IpAddr) -> io::Result<IpAddr> {
    let all = machine_addresses()?;
    let interface = all.iter().find(|(_, own)| own.addr() == vip).map(|(index, _)| *index);
    let on_interface = all.iter().filter(|(index, _)| Some(*index) == interface);
    let chosen = choose_source_address(vip, destination, on_interface.map(|(_, own)| own));
    chosen.ok_or_else(|| Errno::EADDRNOTAVAIL.into())
}

/// Chooses a non-VIP source address, preferably one whose subnet contains `destination`.
fn choose_source_address<'a>(
    vip: IpAddr,
    destination: IpAddr,
    candidates: impl Iterator<Item = &'a IpNet>,
) -> Option<IpAddr> {
    let is_link_local =
        |address: IpAddr| matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
    let is_usable = |own: &&IpNet| {
        own.addr() != vip
            && own.addr().is_ipv6() == destination.is_ipv6()
            && own.prefix_len() < own.max_prefix_len()
            && is_link_local(own.addr()) == is_link_local(destination)
    };
    let usable: Vec<&IpNet> = candidates.filter(is_usable).collect();
    let on_link = usable.iter().find(|own| own.contains(&destination));
    on_link.or_else(|| usable.first()).map(|own| own.addr())
}

fn to_io_error(error: &KernelError) -> io::Error {
    error
        .errno()
        .map_or_else(|| io::Error::other(lvsmesh_core::error_chain::chain(error)), io::Error::from)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_source_address_is_never_a_vip() {
        let ip = |text: &str| -> IpAddr { text.parse().unwrap() };
        let candidates = [
            ("fe80::1", 64),
            ("2001:db8:1::1", 64),
            ("2001:db8::100", 128),
            ("2001:db8::101", 128),
            ("2001:db8::1", 64),
        ]
        .map(|(address, bits)| IpNet::new(ip(address), bits).unwrap());
        for (destination, expected) in
            [("2001:db8::3", "2001:db8::1"), ("2001:db8:9::3", "2001:db8:1::1")]
        {
            let chosen =
                choose_source_address(ip("2001:db8::100"), ip(destination), candidates.iter());
            assert_eq!(chosen, Some(ip(expected)), "{destination}");
        }
        assert_eq!(
            choose_source_address(ip("2001:db8::100"), ip("192.0.2.3"), candidates.iter()),
            None
        );
    }

    #[test]
    fn destination_port_is_parsed_only_from_valid_tcp_packets() {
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
            assert_eq!(tcp_destination_port(packet), expected, "{packet:?}");
        }
    }
}
