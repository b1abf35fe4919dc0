//! The VRRP socket that all VIP groups with the same advert interface and source address share.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::Vip;
use lvsmesh_core::vip_engine::ReceivedAdvert;
use lvsmesh_core::vrrp::Advert;
use lvsmesh_kernel::raw::{AnyVrrpSocket, Received};

use super::interface::Interface;
use super::segment::{enlarge_receive_buffer, packet_limit};

/// Receive buffer size: fits an advert with 255 IPv6 addresses, or 255 IPv4 addresses and the longest IP header.
const MAX_ADVERT_LEN: usize = 8 + 255 * 16;

/// The index of the advert interface, and the source address of the adverts.
pub(super) type AdvertKey = (u32, IpAddr);

/// What an advert socket is opened for. It is reopened when that changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AdvertSocketSpec {
    interface_name: String,
    group_count: usize,
}

impl AdvertSocketSpec {
    /// Returns the sockets that these groups need.
    pub(super) fn for_groups<'a>(
        groups: impl Iterator<Item = (&'a Vip, &'a Interface)>,
    ) -> BTreeMap<AdvertKey, Self> {
        let mut specs: BTreeMap<AdvertKey, Self> = BTreeMap::new();
        for (vip, key) in groups.filter_map(|(vip, it)| Some((vip, it.advert_key()?))) {
            let spec = specs.entry(key).or_default();
            vip.advert_interface().clone_into(&mut spec.interface_name);
            spec.group_count += 1;
        }
        specs
    }
}

#[derive(Debug)]
pub(super) struct AdvertSocket {
    pub(super) spec: AdvertSocketSpec,
    pub(super) socket: AnyVrrpSocket,
}

impl AdvertSocket {
    /// Opens the socket, which can block for longer than a lease. The error is one line for operators.
    pub(super) fn open(
        (ifindex, source): AdvertKey,
        spec: AdvertSocketSpec,
    ) -> Result<Self, String> {
        let socket = AnyVrrpSocket::open(&spec.interface_name, ifindex, source);
        let opened = Self { socket: socket.map_err(|error| chain(&error))?, spec };
        enlarge_receive_buffer(opened.as_fd(), opened.spec.group_count);
        Ok(opened)
    }

    /// Returns the queued VRRP packets, each with its VRID unless it is too short to have one.
    pub(super) fn receive_adverts(&mut self) -> Vec<(Option<u8>, ReceivedAdvert)> {
        let (mut buffer, mut adverts) = ([0; MAX_ADVERT_LEN], Vec::new());
        for _ in 0..packet_limit(self.spec.group_count) {
            let Ok(Some(packet)) = self.socket.receive(&mut buffer) else { break };
            let Received { source, destination, ttl, marked, payload } = packet;
            let decoded = Advert::decode(payload, source, destination);
            let advert = ReceivedAdvert { source, destination, ttl, marked, decoded };
            adverts.push((payload.get(1).copied(), advert));
        }
        adverts
    }
}

impl AsFd for AdvertSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}
