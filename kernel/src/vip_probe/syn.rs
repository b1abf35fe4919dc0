//! Tests whether one real server answers a SYN, without completing the handshake.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lvsmesh_core::model::Forwarding;
use lvsmesh_core::probes::ForwardingPath;
use lvsmesh_core::verdict::data_path::Reply;
use tokio::time::timeout;

use super::{ProbeChannel, ProbeChannels, source_address_for};
use crate::raw::{Flag, build_segment, parse_reply};

const RETRANSMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Sends a SYN for `to` to `real_server` until it replies, and then a reset. The caller must apply a timeout.
/// `sequence` is the initial sequence number and must be random.
///
/// # Errors
///
/// Those of [`ProbeChannels::open`] and of sending a packet. `Unsupported` if `to` is a VIP on this machine.
pub async fn send_syn(
    channels: &ProbeChannels,
    forwarding: Forwarding,
    real_server: IpAddr,
    to: SocketAddr,
    sequence: u32,
) -> io::Result<Reply> {
    let path = ForwardingPath { vip: to.ip(), forwarding };
    let mut channel = if forwarding == Forwarding::Nat {
        // `to` is the server's own address, which can be tested on this machine too.
        channels.open_from(source_address_for(real_server)?, path, real_server).await?
    } else {
        channels.open(path, real_server).await?.ok_or(ErrorKind::Unsupported)?
    };
    let syn = build_segment(channel.local_address, to, sequence, Flag::Syn)?;
    let reset = build_segment(channel.local_address, to, sequence.wrapping_add(1), Flag::Reset)?;
    loop {
        (channel.send_packet)(&syn)?;
        if let Ok(reply) = timeout(RETRANSMIT_INTERVAL, receive_reply(&mut channel, to)).await {
            // Without the reset, the server's half-open connection expires.
            let _unsent = (channel.send_packet)(&reset);
            return reply;
        }
    }
}

async fn receive_reply(channel: &mut ProbeChannel, server: SocketAddr) -> io::Result<Reply> {
    while let Some(packet) = channel.replies.recv().await {
        if let Some((from, _, reply, _)) = parse_reply(&packet)
            && from == server
        {
            return Ok(reply);
        }
    }
    Err(ErrorKind::BrokenPipe.into())
}
