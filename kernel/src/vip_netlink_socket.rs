//! A blocking rtnetlink socket with which the lease thread adds, refreshes and deletes VIPs.
//!
//! Messages are encoded in advance and only the sequence number is filled in, so nothing is allocated between the lease
//! clock check and the `send`. The kernel does the work and queues its ACK before `send` returns. The only delay is the
//! RTNL lock, which another process may hold.

use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::Duration;

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE, NLM_F_REQUEST};
use nix::errno::Errno;
use nix::sys::socket::{
    self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, sockopt,
};
use nix::sys::time::TimeVal;

use crate::PROTOCOL_MARK;
use crate::interface::prefixed_vips::prefixed_vips;

// <linux/rtnetlink.h>, <linux/netlink.h>, <linux/if_addr.h>
const RTM_NEWADDR: u16 = 20;
const RTM_DELADDR: u16 = 21;
const NLMSG_ERROR: u16 = 2;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_LABEL: u16 = 3;
const IFA_CACHEINFO: u16 = 6;
const IFA_FLAGS: u16 = 8;
const IFA_PROTO: u16 = 11;
const IFA_F_NODAD: u32 = 0x02;
const IFA_F_NOPREFIXROUTE: u32 = 0x200;

/// <linux/if.h>: the size of a label, including its NUL.
const IFNAMSIZ: usize = 16;

const HEADER_LEN: usize = 16;
/// Message sizes for IPv6, which are larger than those for IPv4 with a label.
const MAX_CLAIM_LEN: usize = HEADER_LEN + 8 + 20 + 20 + 20 + 8 + 8;
const MAX_RELEASE_LEN: usize = HEADER_LEN + 8 + 20 + 20;

/// This timeout is only a safeguard, because the kernel queues its ACK before `send` returns.
const ACK_TIMEOUT: Duration = Duration::from_millis(200);

/// Pre-encoded requests to claim and release one address on one interface.
#[derive(Clone, Debug)]
pub struct PreparedAddress {
    claim_request: Message<MAX_CLAIM_LEN>,
    release_request: Message<MAX_RELEASE_LEN>,
    address: IpNet,
    ifindex: u32,
    label: Option<String>,
}

/// An encoded request.
#[derive(Clone, Debug)]
struct Message<const N: usize> {
    bytes: [u8; N],
    length: usize,
}

impl<const N: usize> Message<N> {
    fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut self.bytes[..self.length]
    }
}

impl PreparedAddress {
    /// Encodes the requests for `address`, /32 or /128, scope global, on the interface with index `ifindex`, with
    /// lvsmesh's protocol mark.
    ///
    /// The kernel deletes the address `lifetime` after the last claim. The lifetime is rounded up to whole seconds, and
    /// is at least 1 s. The kernel checks lifetimes about once a second (`check_lifetime`, net/ipv4/devinet.c;
    /// `addrconf_verify_rtnl`, net/ipv6/addrconf.c), so deletion may be up to a second late.
    ///
    /// An IPv6 address skips duplicate address detection, which would disable it while the previous holder still has
    /// it, and gets no prefix route. Its preferred lifetime is zero, so that local connections never use it as their
    /// source (RFC 6724 §5, rule 3), because replies could reach a later holder.
    #[must_use]
    pub fn new(ifindex: u32, address: impl Into<IpAddr>, lifetime: Duration) -> Self {
        let address: IpAddr = address.into();
        Self::with_prefix(ifindex, address.into(), lifetime, None)
    }

    /// Like [`Self::new`], with any prefix length. The kernel treats each length as a separate IPv4 address.
    ///
    /// An IPv4 address gets a label of up to 15 bytes. Other labels are not sent. The kernel sets the label only when
    /// it creates the address (`inet_rtm_newaddr`, net/ipv4/devinet.c). The release request deletes the address
    /// whatever its label is.
    #[must_use]
    pub fn with_prefix(
        ifindex: u32,
        network: IpNet,
        lifetime: Duration,
        label: Option<&str>,
    ) -> Self {
        let address = network.addr();
        let round_up = u64::from(lifetime.subsec_nanos() > 0);
        let seconds = u32::try_from(lifetime.as_secs().saturating_add(round_up))
            // `u32::MAX` is an infinite lifetime.
            .map_or(u32::MAX - 1, |seconds| seconds.clamp(1, u32::MAX - 1));

        let flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;
        let mut claim = Encoder::<MAX_CLAIM_LEN>::new(RTM_NEWADDR, flags);
        claim.put_address(ifindex, network);
        // struct ifa_cacheinfo: preferred and valid lifetime, then two timestamps that only the kernel sets.
        let mut cacheinfo = [0; 16];
        let preferred = if address.is_ipv4() { seconds } else { 0 };
        cacheinfo[..4].copy_from_slice(&preferred.to_ne_bytes());
        cacheinfo[4..8].copy_from_slice(&seconds.to_ne_bytes());
        claim.put_attribute(IFA_CACHEINFO, &cacheinfo);
        claim.put_attribute(IFA_PROTO, &[PROTOCOL_MARK]);
        if address.is_ipv6() {
            claim.put_attribute(IFA_FLAGS, &(IFA_F_NODAD | IFA_F_NOPREFIXROUTE).to_ne_bytes());
        } else if let Some(label) = label.filter(|label| label.len() < IFNAMSIZ) {
            claim.put_attribute(IFA_LABEL, format!("{label}\0").as_bytes());
        }

        let mut release = Encoder::<MAX_RELEASE_LEN>::new(RTM_DELADDR, NLM_F_REQUEST | NLM_F_ACK);
        release.put_address(ifindex, network);

        Self {
            claim_request: claim.finish(),
            release_request: release.finish(),
            address: network,
            ifindex,
            label: label.map(str::to_owned),
        }
    }

    #[must_use]
    pub fn label(&self) -> Option<&str> {
        self.label.as_deref()
    }

    #[must_use]
    pub fn address(&self) -> IpAddr {
        self.address.addr()
    }

    /// Returns the address with its prefix length.
    #[must_use]
    pub fn network(&self) -> IpNet {
        self.address
    }

    #[must_use]
    pub fn ifindex(&self) -> u32 {
        self.ifindex
    }
}

/// A blocking rtnetlink socket, in the network namespace of the thread that opened it.
#[derive(Debug)]
pub struct RouteSocket {
    socket: OwnedFd,
    sequence: u32,
}

impl RouteSocket {
    /// Opens the socket.
    ///
    /// # Errors
    ///
    /// If the process has no file descriptors left.
    pub fn open() -> Result<Self, Errno> {
        let socket = socket::socket(
            AddressFamily::Netlink,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::NetlinkRoute,
        )?;
        // Binding to port 0 lets the kernel assign a port. Connecting to port 0 accepts messages only from the kernel.
        socket::bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        socket::connect(socket.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
        let timeout = TimeVal::new(0, 1000 * i64::from(ACK_TIMEOUT.subsec_millis()));
        socket::setsockopt(&socket, sockopt::ReceiveTimeout, &timeout)?;
        Ok(Self { socket, sequence: 0 })
    }

    /// Adds the address, or renews its lifetime if it exists.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EPERM` without CAP_NET_ADMIN, `EACCES` for an IPv6 address if IPv6 is
    /// disabled (`disable_ipv6`), `EAGAIN` if there is no response within 200 ms.
    pub fn claim(&mut self, address: &mut PreparedAddress) -> Result<(), Errno> {
        self.send_and_wait_for_ack(address.claim_request.as_mut_slice())
    }

    /// Deletes the address. Succeeds if the address or its interface is already gone.
    ///
    /// # Errors
    ///
    /// As for [`claim`](Self::claim), except `EADDRNOTAVAIL` and `ENODEV`.
    pub fn release(&mut self, address: &mut PreparedAddress) -> Result<(), Errno> {
        match self.send_and_wait_for_ack(address.release_request.as_mut_slice()) {
            Err(Errno::EADDRNOTAVAIL | Errno::ENODEV) => Ok(()),
            outcome => outcome,
        }
    }

    /// Deletes the selected VIPs that have kept their prefix, for a caller that does not know the lengths.
    ///
    /// # Errors
    ///
    /// If the interface's addresses cannot be listed, and as for [`release`](Self::release).
    pub fn release_prefixed(
        &mut self,
        ifindex: u32,
        is_selected: impl Fn(IpAddr) -> bool,
    ) -> std::io::Result<()> {
        for vip in prefixed_vips(ifindex)?.into_iter().filter(|it| is_selected(it.addr())) {
            self.release(&mut PreparedAddress::with_prefix(ifindex, vip, Duration::ZERO, None))?;
        }
        Ok(())
    }

    /// Sends an encoded `NLM_F_ACK` request with a new sequence number, and waits for the ACK.
    pub(crate) fn send_and_wait_for_ack(&mut self, message: &mut [u8]) -> Result<(), Errno> {
        self.sequence = self.sequence.wrapping_add(1);
        message[8..12].copy_from_slice(&self.sequence.to_ne_bytes());
        retry_on_eintr(|| socket::send(self.socket.as_raw_fd(), message, MsgFlags::empty()))?;

        // The ACK has 20 bytes, followed by a copy of the request.
        let mut response = [0_u8; 512];
        loop {
            let length = retry_on_eintr(|| {
                socket::recv(self.socket.as_raw_fd(), &mut response, MsgFlags::empty())
            })?;
            // Skip late responses to abandoned requests.
            if let Some(code) = parse_ack(&response[..length], self.sequence) {
                return if code == 0 { Ok(()) } else { Err(Errno::from_raw(-code)) };
            }
        }
    }
}

fn retry_on_eintr(mut call: impl FnMut() -> nix::Result<usize>) -> nix::Result<usize> {
    loop {
        match call() {
            Err(Errno::EINTR) => {}
            outcome => return outcome,
        }
    }
}

/// Returns the code of an `NLMSG_ERROR` message with this sequence number: 0 or a negative errno.
fn parse_ack(message: &[u8], sequence: u32) -> Option<i32> {
    let kind = u16::from_ne_bytes(message.get(4..6)?.try_into().ok()?);
    let acked_sequence = u32::from_ne_bytes(message.get(8..12)?.try_into().ok()?);
    let code = i32::from_ne_bytes(message.get(16..20)?.try_into().ok()?);
    (kind == NLMSG_ERROR && acked_sequence == sequence).then_some(code)
}

/// Encodes a netlink message of at most `N` bytes. Attributes are aligned to 4 bytes (`NLA_ALIGNTO`).
struct Encoder<const N: usize> {
    bytes: [u8; N],
    filled_len: usize,
}

impl<const N: usize> Encoder<N> {
    /// Writes the `nlmsghdr` type and flags. `finish` fills in the length. The sequence number and port stay 0.
    fn new(kind: u16, flags: u16) -> Self {
        let mut encoder = Self { bytes: [0; N], filled_len: 0 };
        encoder.put(&[0; 4]);
        encoder.put(&kind.to_ne_bytes());
        encoder.put(&flags.to_ne_bytes());
        encoder.put(&[0; 8]);
        encoder
    }

    /// Writes `struct ifaddrmsg` (no flags, global scope) and the address attributes. For IPv6 the kernel
    /// derives the scope from the address.
    fn put_address(&mut self, ifindex: u32, network: IpNet) {
        const AF_INET: u8 = 2;
        const AF_INET6: u8 = 10;
        const RT_SCOPE_UNIVERSE: u8 = 0;
        let address = network.addr();
        let family = if address.is_ipv4() { AF_INET } else { AF_INET6 };
        self.put(&[family, network.prefix_len(), 0, RT_SCOPE_UNIVERSE]);
        self.put(&ifindex.to_ne_bytes());
        for kind in [IFA_LOCAL, IFA_ADDRESS] {
            match address {
                IpAddr::V4(address) => self.put_attribute(kind, &address.octets()),
                IpAddr::V6(address) => self.put_attribute(kind, &address.octets()),
            }
        }
    }

    fn put_attribute(&mut self, kind: u16, value: &[u8]) {
        let length = u16::try_from(4 + value.len()).expect("an attribute has some ten bytes");
        self.put(&length.to_ne_bytes());
        self.put(&kind.to_ne_bytes());
        self.put(value);
        self.filled_len = self.filled_len.next_multiple_of(4);
    }

    fn put(&mut self, bytes: &[u8]) {
        self.bytes[self.filled_len..self.filled_len + bytes.len()].copy_from_slice(bytes);
        self.filled_len += bytes.len();
    }

    fn finish(mut self) -> Message<N> {
        let length = u32::try_from(self.filled_len).expect("a message has some ten bytes");
        self.bytes[..4].copy_from_slice(&length.to_ne_bytes());
        Message { bytes: self.bytes, length: self.filled_len }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use netlink_packet_core::{NetlinkMessage, NetlinkPayload};
    use netlink_packet_route::address::{
        AddressAttribute, AddressFlags, AddressMessage, AddressScope,
    };
    use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

    use super::*;

    const V4: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100));
    const V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100));

    fn decoded_claim(address: IpAddr, lifetime: Duration) -> AddressMessage {
        let mut prepared = PreparedAddress::new(7, address, lifetime);
        let bytes = prepared.claim_request.as_mut_slice();
        let message = NetlinkMessage::<RouteNetlinkMessage>::deserialize(bytes).unwrap();
        let NetlinkPayload::InnerMessage(RouteNetlinkMessage::NewAddress(message)) =
            message.payload
        else {
            panic!("{:?}", message.payload);
        };
        message
    }

    fn lifetimes(message: &AddressMessage) -> (u32, u32) {
        let info = message.attributes.iter().find_map(|attribute| {
            let AddressAttribute::CacheInfo(info) = attribute else { return None };
            Some((info.ifa_preferred, info.ifa_valid))
        });
        info.unwrap()
    }

    #[test]
    fn claim_message_decodes_with_netlink_packet_route() {
        for (address, family, prefix) in
            [(V4, AddressFamily::Inet, 32), (V6, AddressFamily::Inet6, 128)]
        {
            let message = decoded_claim(address, Duration::from_secs(2));
            assert_eq!((message.header.index, message.header.family), (7, family));
            assert_eq!(message.header.prefix_len, prefix);
            assert_eq!(message.header.scope, AddressScope::Universe);
            for expected in [
                AddressAttribute::Local(address),
                AddressAttribute::Address(address),
                AddressAttribute::Protocol(PROTOCOL_MARK.into()),
            ] {
                assert!(message.attributes.contains(&expected), "{expected:?} in {message:?}");
            }
        }
    }

    #[test]
    fn ipv6_claim_skips_dad_and_has_zero_preferred_lifetime() {
        let message = decoded_claim(V6, Duration::from_secs(2));
        let flags = AddressFlags::NoDad | AddressFlags::NoPrefixRoute;
        assert!(message.attributes.contains(&AddressAttribute::Flags(flags)), "{message:?}");
        assert_eq!(lifetimes(&message), (0, 2));
    }

    #[test]
    fn lifetime_is_rounded_up_to_seconds_and_never_infinite() {
        #[rustfmt::skip]
        let cases = [
            (Duration::ZERO,                   1),
            (Duration::from_millis(1),         1),
            (Duration::from_secs(2),           2),
            (Duration::from_millis(2001),      3),
            (Duration::from_secs(u64::MAX),    u32::MAX - 1),
        ];
        for (lifetime, seconds) in cases {
            assert_eq!(lifetimes(&decoded_claim(V4, lifetime)), (seconds, seconds), "{lifetime:?}");
            assert_eq!(lifetimes(&decoded_claim(V6, lifetime)), (0, seconds), "{lifetime:?}");
        }
    }

    #[test]
    fn ack_must_match_sequence_number_and_type() {
        let mut response = [0; 36];
        response[4..6].copy_from_slice(&NLMSG_ERROR.to_ne_bytes());
        response[8..12].copy_from_slice(&5_u32.to_ne_bytes());
        response[16..20].copy_from_slice(&(-19_i32).to_ne_bytes());
        assert_eq!(parse_ack(&response, 5), Some(-19));
        assert_eq!(parse_ack(&response, 6), None, "of another request");
        assert_eq!(parse_ack(&response[..19], 5), None, "cut off");
        response[4] = 20;
        assert_eq!(parse_ack(&response, 5), None, "no acknowledgement");
    }
}
