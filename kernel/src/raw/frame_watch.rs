//! Packet sockets that only tell whether, or how often, certain frames arrive on an interface.
//!
//! Their filters run for every frame, so they should be open only while the answer is needed. Addresses are compared by
//! their last 32 bits.
#![forbid(unsafe_code)]

use std::net::IpAddr;

use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockFilter;

use super::arp::{
    FrameListener, IGNORE, JUMP_IF_EQUAL, LOAD_BYTE, LOAD_WORD, MAX_JUMP,
    append_accept_if_loaded_matches,
};
use super::{ETH_P_ARP, ETH_P_IP, ETH_P_IPV6};
use crate::error::KernelError;

/// Only a socket for all protocols sees the frames that a macvlan device takes, as for a virtual MAC.
const ETH_P_ALL: u16 = 3;
/// Classic BPF opcodes, <linux/bpf_common.h>.
const LOAD_HALF_WORD: u16 = 0x28;
const SET_INDEX: u16 = 0x01;
const LOAD_WORD_AT_INDEX: u16 = 0x40;
const JUMP_IF_ANY_BIT: u16 = 0x45;
/// `SKF_AD_PKTTYPE`, `SKF_AD_VLAN_TAG` and `SKF_AD_VLAN_TAG_PRESENT`, <linux/filter.h>.
const PACKET_TYPE: u32 = 0xffff_f000 + 4;
const VLAN_TAG: u32 = 0xffff_f000 + 44;
const HAS_VLAN_TAG: u32 = 0xffff_f000 + 48;
const NEIGHBOUR_SOLICITATION: u32 = 135;
/// More than the smallest receive buffer holds.
const MAX_QUEUED_FRAMES: usize = 16;
/// Receive buffer for each frame that is to be counted. The kernel doubles it, for its own overhead.
const BUFFER_PER_FRAME: usize = 1024;

#[derive(Debug)]
pub struct FrameWatch(Vec<FrameListener>);

impl FrameWatch {
    /// Watches for packets to `addresses`, and for ARP requests and neighbour solicitations that ask for them.
    ///
    /// # Errors
    ///
    /// As for [`FrameListener::arp`].
    pub fn for_addresses(ifindex: u32, addresses: &[IpAddr]) -> Result<Self, KernelError> {
        let offset = |within_packet: u32| SockFilter::new(SET_INDEX, 0, 0, 14 + within_packet);
        // Each kind of frame sets the offset of its address, and jumps to the last instruction.
        let load = || {
            vec![
                SockFilter::new(LOAD_HALF_WORD, 0, 0, 12),
                offset(16),
                SockFilter::new(JUMP_IF_EQUAL, 10, 0, ETH_P_IP.into()),
                offset(24),
                SockFilter::new(JUMP_IF_EQUAL, 8, 0, ETH_P_ARP.into()),
                SockFilter::new(JUMP_IF_EQUAL, 0, 6, ETH_P_IPV6.into()),
                // A unicast destination.
                offset(24 + 12),
                SockFilter::new(LOAD_BYTE, 0, 0, 14 + 24),
                SockFilter::new(JUMP_IF_EQUAL, 0, 4, 0xff),
                offset(40 + 8 + 12),
                SockFilter::new(LOAD_BYTE, 0, 0, 14 + 40),
                SockFilter::new(JUMP_IF_EQUAL, 1, 0, NEIGHBOUR_SOLICITATION),
                IGNORE,
                SockFilter::new(LOAD_WORD_AT_INDEX, 0, 0, 0),
            ]
        };
        Self::open(ifindex, load, &Vec::from_iter(addresses.iter().map(Self::compared_bits)))
    }

    /// Returns the part of an address by which it is recognised.
    #[must_use]
    pub fn compared_bits(address: &IpAddr) -> u32 {
        match address {
            IpAddr::V4(address) => address.to_bits(),
            IpAddr::V6(address) => last_word(&address.octets()),
        }
    }

    /// Watches for frames from these MAC addresses.
    ///
    /// # Errors
    ///
    /// As for [`FrameListener::arp`].
    pub fn for_senders(ifindex: u32, macs: &[[u8; 6]]) -> Result<Self, KernelError> {
        let values: Vec<u32> = macs.iter().map(|mac| last_word(mac)).collect();
        Self::open(ifindex, || vec![SockFilter::new(LOAD_WORD, 0, 0, 6 + 2)], &values)
    }

    fn open(
        ifindex: u32,
        load: impl Fn() -> Vec<SockFilter>,
        values: &[u32],
    ) -> Result<Self, KernelError> {
        let only_incoming_and_untagged = || {
            [
                SockFilter::new(LOAD_WORD, 0, 0, PACKET_TYPE),
                SockFilter::new(JUMP_IF_EQUAL, 4, 0, libc::PACKET_OUTGOING.into()),
                SockFilter::new(LOAD_WORD, 0, 0, HAS_VLAN_TAG),
                SockFilter::new(JUMP_IF_EQUAL, 3, 0, 0),
                // A tag with VLAN 0 has only a priority.
                SockFilter::new(LOAD_WORD, 0, 0, VLAN_TAG),
                SockFilter::new(JUMP_IF_ANY_BIT, 0, 1, 0xfff),
                IGNORE,
            ]
        };
        let open = |values: &[u32]| {
            let program = only_incoming_and_untagged().into_iter().chain(load()).collect();
            let filter = append_accept_if_loaded_matches(program, values);
            let listener = FrameListener::open(ifindex, ETH_P_ALL, "incoming frames", &filter)?;
            // The kernel copies no frame for a full buffer.
            let _best_effort = setsockopt(&listener, sockopt::RcvBuf, &0);
            Ok(listener)
        };
        values.chunks(MAX_JUMP).map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether a frame has arrived since the last call.
    #[must_use]
    pub fn take_arrival(&self) -> bool {
        let drain = |listener: &FrameListener| {
            let has_frame = |_: &usize| matches!(listener.receive(&mut [0]), Ok(Some(_)));
            (0..MAX_QUEUED_FRAMES).take_while(has_frame).count()
        };
        self.0.iter().map(drain).sum::<usize>() > 0
    }
}

/// Counts the short frames that [`FrameWatch::for_addresses`] would see.
#[derive(Debug)]
pub struct ShortFrameCounter {
    watch: FrameWatch,
    capacity: usize,
}

impl ShortFrameCounter {
    /// Frames of this length or more are bulk traffic.
    const LONG_FRAME: usize = 1400;

    /// Opens a counter with room for about `capacity` frames between two readings. It misses the rest.
    ///
    /// # Errors
    ///
    /// As for [`FrameListener::arp`].
    pub fn open(ifindex: u32, addresses: &[IpAddr], capacity: usize) -> Result<Self, KernelError> {
        let watch = FrameWatch::for_addresses(ifindex, addresses)?;
        let size = capacity * BUFFER_PER_FRAME;
        for listener in &watch.0 {
            // In a user namespace, the size cannot exceed `net.core.rmem_max`.
            let _best_effort = setsockopt(listener, sockopt::RcvBufForce, &size)
                .or_else(|_| setsockopt(listener, sockopt::RcvBuf, &size));
        }
        Ok(Self { watch, capacity })
    }

    /// Returns the number of short frames since the last call.
    #[must_use]
    pub fn take_count(&self) -> usize {
        let mut buffer = [0; Self::LONG_FRAME];
        let count = |listener: &FrameListener| {
            let lengths = std::iter::from_fn(|| Some(listener.receive(&mut buffer).ok()??.len()));
            lengths.take(self.capacity).filter(|length| *length < Self::LONG_FRAME).count()
        };
        self.watch.0.iter().map(count).sum()
    }
}

fn last_word(bytes: &[u8]) -> u32 {
    bytes.last_chunk().copied().map_or(0, u32::from_be_bytes)
}
