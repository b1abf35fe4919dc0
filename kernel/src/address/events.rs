//! Netlink notifications of link and address changes.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use libc::NETLINK_ROUTE;
use netlink_packet_core::{NetlinkMessage, NetlinkPayload};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkAttribute, LinkEvent};
use netlink_sys::{AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket};
use nix::sys::socket::{setsockopt, sockopt};

use super::{Link, local_address, parse_link};
use crate::error::{Errno, KernelError};

// RTMGRP_*, <linux/rtnetlink.h>
const RTMGRP_LINK: u32 = 0x1;
const RTMGRP_IPV4_IFADDR: u32 = 0x10;
const RTMGRP_IPV6_IFADDR: u32 = 0x100;

const OBJECT: &str = "changes of links and addresses";

/// Socket buffer size in bytes, enough for a few thousand messages. The kernel reports an overrun once, and the
/// subscriber must then re-read the full state.
const RECEIVE_BUFFER_SIZE: usize = 1 << 20;

/// A change that the kernel reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A link was created or changed. Holds the new state.
    Link(Link),
    /// The link's neighbours must learn its addresses again: a bond has changed its port, or a virtual machine has
    /// migrated. The kernel announces only the addresses that are on the link.
    LinkMoved { interface: String },
    /// A link was deleted.
    LinkGone { interface: String },
    /// An address was added or changed, including a change of its lifetime.
    Address { interface: String, address: IpAddr },
    /// An address was removed or has expired.
    AddressGone { interface: String, address: IpAddr },
    /// Events were lost because they arrived faster than they were read (`ENOBUFS`). Re-read the full state.
    Resync,
}

/// A subscription to changes of links and addresses, in the network namespace of the thread that opened it.
///
/// The kernel queues unread events up to the socket buffer size. After an overrun, [`Event::Resync`] replaces them.
pub struct Events {
    socket: TokioSocket,
    names_by_index: BTreeMap<u32, String>,
    pending_events: VecDeque<Event>,
}

impl std::fmt::Debug for Events {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Events")
            .field("pending", &self.pending_events.len())
            .finish_non_exhaustive()
    }
}

impl Events {
    /// Subscribes to future changes. List the current state after this call, so that no change is missed.
    ///
    /// Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// If the process has no file descriptors left.
    pub fn subscribe() -> Result<Self, KernelError> {
        let to_error = |error: std::io::Error| KernelError::from_io("subscribe to", OBJECT, &error);
        let socket = TokioSocket::new(NETLINK_ROUTE).map_err(to_error)?;
        // Exceeding net.core.rmem_max needs CAP_NET_ADMIN. Without it, the kernel caps the requested size.
        if setsockopt(socket.socket_ref(), sockopt::RcvBufForce, &RECEIVE_BUFFER_SIZE).is_err() {
            setsockopt(socket.socket_ref(), sockopt::RcvBuf, &RECEIVE_BUFFER_SIZE)
                .map_err(|errno| to_error(errno.into()))?;
        }
        let groups = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR;
        socket.socket_ref().bind(&SocketAddr::new(0, groups)).map_err(to_error)?;

        let names = nix::net::if_::if_nameindex()
            .map_err(|errno| KernelError::refused("list", "interfaces", errno))?;
        let names_by_index = names
            .iter()
            .map(|interface| (interface.index(), interface.name().to_string_lossy().into_owned()))
            .collect();
        Ok(Self { socket, names_by_index, pending_events: VecDeque::new() })
    }

    /// Waits for the next change. Cancel safe.
    ///
    /// # Errors
    ///
    /// If the socket fails. The caller must then subscribe again.
    pub async fn next(&mut self) -> Result<Event, KernelError> {
        loop {
            if let Some(event) = self.pending_events.pop_front() {
                return Ok(event);
            }
            match self.socket.recv_from_full().await {
                // Other processes can send to this socket too. Only the kernel has port 0.
                Ok((datagram, sender)) if sender.port_number() == 0 => {
                    self.handle_datagram(&datagram);
                }
                Ok(_) => {}
                Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => {
                    self.recover_from_overrun();
                }
                Err(error) => return Err(KernelError::from_io("read", OBJECT, &error)),
            }
        }
    }

    /// Empties the socket's queue after an overrun, and only then emits [`Event::Resync`].
    ///
    /// After an overrun, the kernel delivers nothing until the queue is empty and reports no further overrun
    /// (`netlink_broadcast_deliver`, `netlink_rcv_wake`, net/netlink/af_netlink.c). An earlier resync would miss the
    /// changes in between.
    fn recover_from_overrun(&mut self) {
        loop {
            match self.socket.socket_ref().recv_from_full() {
                // Parsed only to keep the interface names current. The resync below replaces the events.
                Ok((datagram, _)) => self.handle_datagram(&datagram),
                Err(error) if error.raw_os_error() == Some(Errno::ENOBUFS as i32) => {}
                Err(_) => break,
            }
        }
        self.pending_events.clear();
        self.pending_events.push_back(Event::Resync);
    }

    /// Queues the events of a datagram, which may hold several messages.
    fn handle_datagram(&mut self, mut datagram: &[u8]) {
        while !datagram.is_empty() {
            // An unparsable message could have reported any change.
            let Ok(message) = NetlinkMessage::<RouteNetlinkMessage>::deserialize(datagram) else {
                self.pending_events.push_back(Event::Resync);
                return;
            };
            let length = usize::try_from(message.header.length).unwrap_or(usize::MAX);
            if let NetlinkPayload::InnerMessage(inner) = message.payload {
                self.handle_message(inner);
            }
            // Messages are aligned to 4 bytes (NLMSG_ALIGNTO).
            let Some(rest) = datagram.get(length.max(4).next_multiple_of(4)..) else { return };
            datagram = rest;
        }
    }

    fn handle_message(&mut self, message: RouteNetlinkMessage) {
        #[expect(clippy::wildcard_enum_match_arm, reason = "the groups bring no other messages")]
        let event = match message {
            RouteNetlinkMessage::NewLink(message) => parse_link(&message).map(|link| {
                self.names_by_index.insert(link.index, link.name.clone());
                let moves =
                    [LinkEvent::BondingFailover, LinkEvent::NotifyPeers].map(LinkAttribute::Event);
                if message.attributes.iter().any(|attribute| moves.contains(attribute)) {
                    self.pending_events
                        .push_back(Event::LinkMoved { interface: link.name.clone() });
                }
                Event::Link(link)
            }),
            RouteNetlinkMessage::DelLink(message) => {
                let interface = self.names_by_index.remove(&message.header.index);
                interface.map(|interface| Event::LinkGone { interface })
            }
            RouteNetlinkMessage::NewAddress(message) => {
                let interface = self.names_by_index.get(&message.header.index).cloned();
                interface
                    .zip(local_address(&message))
                    .map(|(interface, address)| Event::Address { interface, address })
            }
            RouteNetlinkMessage::DelAddress(message) => {
                let interface = self.names_by_index.get(&message.header.index).cloned();
                interface
                    .zip(local_address(&message))
                    .map(|(interface, address)| Event::AddressGone { interface, address })
            }
            _ => return,
        };
        // An incomplete message still shows that something changed.
        self.pending_events.push_back(event.unwrap_or(Event::Resync));
    }
}
