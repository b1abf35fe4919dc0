//! The VRRP socket for a source address of either family. Errors are those of the two sockets.
#![forbid(unsafe_code)]

use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use nix::errno::Errno;

use super::{Received, VrrpSocket, VrrpSocketV6};
use crate::error::KernelError;

/// A VRRP socket of either address family.
#[derive(Debug)]
pub enum AnyVrrpSocket {
    V4(VrrpSocket),
    V6(VrrpSocketV6),
}

impl AnyVrrpSocket {
    /// Opens the socket for the family of `source`. The name and index must come from the same link listing.
    pub fn open(name: &str, ifindex: u32, source: IpAddr) -> Result<Self, KernelError> {
        match source {
            IpAddr::V4(source) => VrrpSocket::open(name, ifindex, Some(source)).map(Self::V4),
            IpAddr::V6(source) => VrrpSocketV6::open(name, ifindex, source).map(Self::V6),
        }
    }

    /// Sends an encoded advert to one router, or by multicast if `to` is `None`.
    pub fn send(&self, advert: &[u8], to: Option<IpAddr>) -> Result<(), Errno> {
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

    /// Returns the next queued packet, if there is one.
    pub fn receive<'a>(&mut self, buffer: &'a mut [u8]) -> Result<Option<Received<'a>>, Errno> {
        match self {
            Self::V4(socket) => socket.receive(buffer),
            Self::V6(socket) => socket.receive(buffer),
        }
    }
}

impl AsFd for AnyVrrpSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::V4(socket) => socket.as_fd(),
            Self::V6(socket) => socket.as_fd(),
        }
    }
}
