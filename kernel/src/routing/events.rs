//! Netlink notifications after which lvsmesh's routes and rules must be checked.

use std::io;

use libc::NETLINK_ROUTE;
use netlink_sys::{AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket};
use socket2::{SockFilter, SockRef};

use crate::PROTOCOL_MARK;
use crate::ROUTE_PROTOCOL;
use crate::error::{Errno, KernelError};
use crate::raw::{ACCEPT, IGNORE, JUMP_IF_EQUAL, LOAD_BYTE};

/// `RTNLGRP_IPV4_ROUTE`, `RTNLGRP_IPV4_RULE`, `RTNLGRP_IPV6_ROUTE` and `RTNLGRP_IPV6_RULE`, <linux/rtnetlink.h>.
const GROUPS: [u32; 4] = [7, 8, 11, 19];

/// Offset of the low byte of `nlmsg_type`. The high byte is 0 for all rtnetlink messages.
const TYPE_OFFSET: u32 = if cfg!(target_endian = "little") { 4 } else { 5 };
/// Offsets of `rtm_protocol` and `rtm_scope`, behind the netlink header.
const PROTOCOL_OFFSET: u32 = 16 + 5;
const SCOPE_OFFSET: u32 = 16 + 6;

/// A subscription to the changes that can cost lvsmesh a route or rule, or let it add one again:
///
/// - One of its routes, or any rule, was removed. systemd-networkd removes those that it did not create.
/// - Another route to a directly connected network was added. IPv4 silently removes the routes through a gateway with
///   the interface's address, and accepts them again only after that.
///
/// The kernel discards all other notifications, so the changes of a routing daemon wake nobody.
pub struct RouteEvents(TokioSocket);

impl std::fmt::Debug for RouteEvents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RouteEvents").finish_non_exhaustive()
    }
}

impl RouteEvents {
    /// Subscribes in the calling thread's network namespace. Must be called inside a tokio runtime.
    ///
    /// # Errors
    ///
    /// If the process has no file descriptors left.
    pub fn subscribe() -> Result<Self, KernelError> {
        let open = || -> io::Result<TokioSocket> {
            let socket = TokioSocket::new(NETLINK_ROUTE)?;
            SockRef::from(socket.socket_ref()).attach_filter(&filter())?;
            let groups = GROUPS.iter().map(|group| 1 << (group - 1)).sum();
            socket.socket_ref().bind(&SocketAddr::new(0, groups))?;
            Ok(socket)
        };
        open().map(Self).map_err(|error| KernelError::from_io("subscribe to", OBJECT, &error))
    }

    /// Waits until there has been such a change since the last call. Cancel safe.
    ///
    /// # Errors
    ///
    /// If the socket fails. The caller must then subscribe again.
    pub async fn changed(&mut self) -> Result<(), KernelError> {
        // An overrun only means that there were many changes.
        let is_overrun = |error: &io::Error| error.raw_os_error() == Some(Errno::ENOBUFS as i32);
        let mut received = self.0.recv_from_full().await;
        loop {
            match received {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if !is_overrun(&error) => {
                    return Err(KernelError::from_io("read", OBJECT, &error));
                }
                Ok(_) | Err(_) => received = self.0.socket_ref().recv_from_full(),
            }
        }
    }
}

const OBJECT: &str = "changes of routes and rules";

/// Returns the socket filter. Each notification is a datagram of its own.
fn filter() -> Vec<SockFilter> {
    let load = |offset| SockFilter::new(LOAD_BYTE, 0, 0, offset);
    let return_if = |value: u32, verdict| [SockFilter::new(JUMP_IF_EQUAL, 0, 1, value), verdict];
    let if_own_route = |verdict: fn() -> SockFilter| {
        let tests = [PROTOCOL_MARK, ROUTE_PROTOCOL].map(|mark| return_if(mark.into(), verdict()));
        [load(PROTOCOL_OFFSET)].into_iter().chain(tests.into_iter().flatten())
    };
    // Skips `body`, which must end in a verdict, for other types of messages.
    let for_type = |kind: u16, body: Vec<SockFilter>| {
        let skip = u8::try_from(body.len()).unwrap_or(u8::MAX);
        [SockFilter::new(JUMP_IF_EQUAL, 0, skip, kind.into())].into_iter().chain(body)
    };
    let removed_route = if_own_route(|| ACCEPT).chain([IGNORE]);
    let added_route = if_own_route(|| IGNORE)
        .chain([load(SCOPE_OFFSET)])
        .chain(return_if(libc::RT_SCOPE_LINK.into(), ACCEPT))
        .chain([IGNORE]);

    let mut program = vec![load(TYPE_OFFSET)];
    program.extend(for_type(libc::RTM_DELRULE, vec![ACCEPT]));
    program.extend(for_type(libc::RTM_DELROUTE, removed_route.collect()));
    program.extend(for_type(libc::RTM_NEWROUTE, added_route.collect()));
    program.push(IGNORE);
    program
}
