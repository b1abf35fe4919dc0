//! Sends TCP SYNs for VIPs to another director's MAC address, and reads the replies (ADR 0015). Blocks.
//!
//! No segment acknowledges the server's SYN, so no server accepts a connection, whichever segments are lost.
#![forbid(unsafe_code)]

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use lvsmesh_core::verdict::data_path::Reply;
use nix::errno::Errno;
use smoltcp::phy::ChecksumCapabilities;
use smoltcp::wire::{IpProtocol, IpRepr, Ipv4Packet, Ipv6Packet, TcpPacket, TcpSeqNumber};
use socket2::{Domain, SockFilter, Socket, Type};

use super::arp::{ACCEPT, IGNORE, JUMP_IF_EQUAL, LOAD_WORD};
use super::{ETH_P_IP, ETH_P_IPV6, link_address, link_address_with_mac};
use crate::neighbour::Neighbour;

const TCP_HEADER_LEN: u8 = 20;

/// How far a probe's FIN is from acknowledging the server's SYN. Linux accepts a few adjacent numbers for a SYN cookie,
/// and conntrack rejects numbers that are ahead of the server, or more than 66,000 behind it.
const ACK_DISTANCE: usize = 4096;

#[derive(Clone, Copy)]
pub(crate) enum Flag {
    Syn,
    /// A FIN with this acknowledgement number.
    Fin(TcpSeqNumber),
    Reset,
}

/// Probes each target from `source`, a local address of the same family. Returns each probe's source port and reply.
/// `sequence` is the initial sequence number and must be random.
///
/// # Errors
///
/// `EPERM` without CAP_NET_RAW, `ENETDOWN`, `EMFILE` and the like.
pub fn send_syns(
    director: Neighbour,
    source: IpAddr,
    targets: &[SocketAddr],
    sequence: u32,
    timeout: Duration,
) -> io::Result<Vec<(SocketAddr, Reply)>> {
    let (protocol, ip_header) = if source.is_ipv4() { (ETH_P_IP, 20) } else { (ETH_P_IPV6, 40) };
    let next_sequence = sequence.wrapping_add(1);
    let socket = Socket::new(Domain::PACKET, Type::DGRAM.cloexec(), None)?;
    // Match replies by acknowledgement number, because NAT servers may reply from any address.
    let load = SockFilter::new(LOAD_WORD, 0, 0, ip_header + 8);
    socket.attach_filter(&[
        load,
        SockFilter::new(JUMP_IF_EQUAL, 1, 0, next_sequence),
        IGNORE,
        ACCEPT,
    ])?;
    socket.set_recv_buffer_size(1 << 20)?;
    socket.bind(&link_address(0, protocol)?)?;
    let director_address = link_address_with_mac(director.ifindex, protocol, Some(director.mac))?;
    let reserved: Vec<(Socket, SocketAddr)> =
        targets.iter().map(|_| reserve_port(source)).collect::<io::Result<_>>()?;
    let mut results: Vec<_> = reserved.iter().map(|(_, local)| (*local, Reply::Timeout)).collect();
    let mut acks: BTreeMap<SocketAddr, TcpSeqNumber> = BTreeMap::new();
    for _attempt in 0..2 {
        for ((local, _), target) in
            results.iter().zip(targets).filter(|((_, reply), _)| *reply == Reply::Timeout)
        {
            socket.send_to(
                &build_segment(*local, *target, sequence, Flag::Syn)?,
                &director_address,
            )?;
        }
        let (deadline, mut buffer) = (Instant::now() + timeout / 2, [0; 256]);
        while Instant::now() < deadline && results.iter().any(|(_, reply)| *reply == Reply::Timeout)
        {
            socket.set_read_timeout(Some(
                deadline.saturating_duration_since(Instant::now()) + Duration::from_millis(1),
            ))?;
            let packet =
                (&socket).read(&mut buffer).ok().and_then(|length| parse_reply(&buffer[..length]));
            let Some((from, to, reply, ack)) = packet else { continue };
            if let Some(((_, result), target)) =
                results.iter_mut().zip(targets).find(|((local, _), _)| *local == to)
            {
                acks.insert(to, ack);
                *result = if reply == Reply::Accepted && from != *target {
                    Reply::Untranslated
                } else {
                    reply
                };
            }
        }
    }
    for ((local, _), target) in results.iter().zip(targets) {
        // IPVS ignores a reset in SYN_RECV, and would count an active connection for a minute. A FIN moves the entry to
        // TIME_WAIT, where a reset closes it. An ACK would leave it ESTABLISHED if a firewall drops the reset.
        let wrong_ack = acks.get(local).copied().unwrap_or_default() - ACK_DISTANCE;
        for flag in [Flag::Reset, Flag::Fin(wrong_ack), Flag::Reset] {
            socket.send_to(
                &build_segment(*local, *target, next_sequence, flag)?,
                &director_address,
            )?;
        }
    }
    Ok(results)
}

/// Binds an ephemeral port, so that no local connection uses it during the probe.
fn reserve_port(source: IpAddr) -> io::Result<(Socket, SocketAddr)> {
    let any = SocketAddr::new(source, 0);
    let socket = Socket::new(Domain::for_address(any), Type::STREAM.cloexec(), None)?;
    socket.bind(&any.into())?;
    let local = socket.local_addr()?.as_socket().ok_or(Errno::EAFNOSUPPORT)?;
    Ok((socket, local))
}

/// Builds a TCP segment with its IP header.
pub(crate) fn build_segment(
    from: SocketAddr,
    to: SocketAddr,
    sequence: u32,
    flag: Flag,
) -> Result<Vec<u8>, Errno> {
    if from.is_ipv4() != to.is_ipv4() {
        return Err(Errno::EAFNOSUPPORT);
    }
    let ip =
        IpRepr::new(from.ip().into(), to.ip().into(), IpProtocol::Tcp, TCP_HEADER_LEN.into(), 64);
    let mut packet = vec![0; ip.buffer_len()];
    ip.emit(&mut packet[..], &ChecksumCapabilities::default());
    let mut tcp = TcpPacket::new_unchecked(&mut packet[ip.header_len()..]);
    tcp.set_src_port(from.port());
    tcp.set_dst_port(to.port());
    tcp.set_seq_number(TcpSeqNumber(sequence.cast_signed()));
    tcp.set_header_len(TCP_HEADER_LEN);
    match flag {
        Flag::Syn => tcp.set_syn(true),
        Flag::Reset => tcp.set_rst(true),
        Flag::Fin(number) => {
            tcp.set_fin(true);
            tcp.set_ack(true);
            tcp.set_ack_number(number);
        }
    }
    tcp.set_window_len(u16::MAX);
    tcp.fill_checksum(&ip.src_addr(), &ip.dst_addr());
    Ok(packet)
}

/// Returns a reply's source, destination and kind, and the number that acknowledges it.
pub(crate) fn parse_reply(packet: &[u8]) -> Option<(SocketAddr, SocketAddr, Reply, TcpSeqNumber)> {
    let (from, to, payload): (IpAddr, IpAddr, _) = if packet.first()? >> 4 == 4 {
        let ip = Ipv4Packet::new_checked(packet).ok()?;
        (ip.src_addr().into(), ip.dst_addr().into(), ip.payload())
    } else {
        let ip = Ipv6Packet::new_checked(packet).ok()?;
        (ip.src_addr().into(), ip.dst_addr().into(), ip.payload())
    };
    let tcp = TcpPacket::new_checked(payload).ok().filter(|it| it.syn() || it.rst())?;
    let reply = if tcp.rst() { Reply::Reset } else { Reply::Accepted };
    Some(((from, tcp.src_port()).into(), (to, tcp.dst_port()).into(), reply, tcp.seq_number() + 1))
}
