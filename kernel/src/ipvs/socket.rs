//! A generic netlink socket that sends queries one at a time and changes in batches.
//!
//! Responses are matched by sequence number, and those to abandoned requests are discarded before the next one. A dump
//! that the kernel flags as interrupted is never returned as complete. IPVS never sets that flag, so callers must check
//! [`Dump::datagram_count`].
//!
//! Requests that return no data are batched in one datagram. The kernel handles them in order inside `send`
//! (`netlink_rcv_skb`, net/netlink/af_netlink.c), and responds only to those that fail or request an ACK. Only the last
//! one requests an ACK: once that arrives, every request without a response has succeeded. This saves a kernel
//! allocation and a system call per request.

use std::io;

use libc::NETLINK_GENERIC;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST};
use netlink_sys::{AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket};
use nix::errno::Errno;
use tokio::time::timeout;

use super::codec::Attributes;
use crate::TIMEOUT;

/// Maximum number of attempts at a dump that keeps being interrupted.
pub(super) const MAX_DUMP_ATTEMPTS: u32 = 8;

/// Maximum number of requests per datagram. `send` blocks for a few microseconds per request. Each error response takes
/// at most 1 KiB of the socket's receive buffer, which is 208 KiB by default.
pub(super) const MAX_BATCH_LEN: usize = 64;

/// Buffer size for one datagram. The kernel sends dump parts of up to 32 KiB if the buffer allows it (`netlink_dump`).
const RECEIVE_BUFFER_LEN: usize = 64 * 1024;

// <linux/netlink.h>
const NLMSG_NOOP: u16 = 1;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const NLMSG_OVERRUN: u16 = 4;

/// `struct nlmsghdr`: length, type, flags, sequence number, port.
const NLMSG_HEADER_LEN: usize = 16;
/// `struct genlmsghdr`: command, version, reserved.
const GENL_HEADER_LEN: usize = 4;

/// A generic netlink request.
pub(super) struct Request {
    /// The family ID, which is sent as the message type.
    pub family_id: u16,
    pub command: u8,
    pub version: u8,
    pub attributes: Attributes,
}

/// The reason why a request failed.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// An error from the kernel or the socket.
    Errno(Errno),
    /// No response within [`TIMEOUT`].
    TimedOut,
    /// Concurrent changes disturbed every dump attempt.
    InconsistentDump,
    /// The response is invalid.
    Malformed(String),
}

/// The result of a dump request.
#[derive(Debug)]
pub(super) struct Dump {
    pub entries: Vec<Attributes>,
    /// Number of datagrams that carried entries. The dumped table may change between two datagrams.
    pub datagram_count: usize,
}

pub(super) struct Socket {
    handle: TokioSocket,
    sequence: u32,
    /// The most recently received datagram.
    buffer: Vec<u8>,
}

impl std::fmt::Debug for Socket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Socket").field("sequence", &self.sequence).finish_non_exhaustive()
    }
}

impl Socket {
    /// Opens a socket in the network namespace of the calling thread, which must be in a tokio runtime.
    pub(super) fn open() -> Result<Self, Failure> {
        let handle = TokioSocket::new(NETLINK_GENERIC)?;
        handle.socket_ref().bind_auto()?;
        Ok(Self { handle, sequence: 0, buffer: vec![0; RECEIVE_BUFFER_LEN] })
    }

    /// Sends a request and returns the responses. The list is empty if the kernel sends only an ACK.
    pub(super) async fn query(&mut self, request: &Request) -> Result<Vec<Attributes>, Failure> {
        Ok(self.send_and_read_response(request, NLM_F_REQUEST | NLM_F_ACK).await?.entries)
    }

    /// Sends a dump request, and retries if the dump is interrupted or a response is lost.
    pub(super) async fn dump(&mut self, request: &Request) -> Result<Dump, Failure> {
        for _ in 0..MAX_DUMP_ATTEMPTS {
            match self.send_and_read_response(request, NLM_F_REQUEST | NLM_F_DUMP).await {
                Err(Failure::InconsistentDump | Failure::Errno(Errno::ENOBUFS)) => {}
                outcome => return outcome,
            }
        }
        Err(Failure::InconsistentDump)
    }

    /// Sends requests that return no data, in order and in batches of up to [`MAX_BATCH_LEN`]. A rejected request does
    /// not stop later ones.
    pub(super) async fn submit(&mut self, requests: &[Request]) -> Vec<Result<(), Failure>> {
        let mut outcomes = Vec::with_capacity(requests.len());
        for batch in requests.chunks(MAX_BATCH_LEN) {
            let mut errnos = vec![None; batch.len()];
            let timed_result = timeout(TIMEOUT, self.submit_batch(batch, &mut errnos)).await;
            let batch_result = timed_result.unwrap_or(Err(Failure::TimedOut));
            outcomes.extend(errnos.into_iter().map(|rejection| match (rejection, &batch_result) {
                (Some(errno), _) => Err(Failure::Errno(errno)),
                (None, batch_result) => batch_result.clone(),
            }));
        }
        outcomes
    }

    /// Sends one batch and records each rejected request's error in `errnos`. The result applies to all other requests:
    /// `Ok` if they succeeded, or the reason why their outcome is unknown.
    async fn submit_batch(
        &mut self,
        requests: &[Request],
        errnos: &mut [Option<Errno>],
    ) -> Result<(), Failure> {
        let first_sequence = self.sequence.wrapping_add(1);
        let mut datagram = Vec::with_capacity(requests.len() * 192);
        for (index, request) in requests.iter().enumerate() {
            let is_last = index + 1 == requests.len();
            self.sequence = self.sequence.wrapping_add(1);
            let flags = if is_last { NLM_F_REQUEST | NLM_F_ACK } else { NLM_F_REQUEST };
            append_request(&mut datagram, request, flags, self.sequence);
        }
        self.send(&datagram).await?;
        loop {
            let received = self.receive().await?;
            for message in split_messages(&self.buffer[..received]) {
                let Message { kind, sequence, payload, .. } = message?;
                let index =
                    usize::try_from(sequence.wrapping_sub(first_sequence)).unwrap_or(usize::MAX);
                if kind != NLMSG_ERROR || index >= requests.len() {
                    continue;
                }
                if let Some(errno) = parse_error_code(payload)? {
                    errnos[index] = Some(errno);
                }
                if index + 1 == requests.len() {
                    return Ok(());
                }
            }
        }
    }

    async fn send_and_read_response(
        &mut self,
        request: &Request,
        flags: u16,
    ) -> Result<Dump, Failure> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut datagram = Vec::new();
        append_request(&mut datagram, request, flags, self.sequence);
        let round_trip = async {
            self.send(&datagram).await?;
            self.read_response().await
        };
        timeout(TIMEOUT, round_trip).await.unwrap_or(Err(Failure::TimedOut))
    }

    /// Reads the complete response to the current sequence number.
    async fn read_response(&mut self) -> Result<Dump, Failure> {
        let mut dump = Dump { entries: Vec::new(), datagram_count: 0 };
        let mut interrupted = false;
        loop {
            let received = self.receive().await?;
            let previous_len = dump.entries.len();
            for message in split_messages(&self.buffer[..received]) {
                let Message { kind, flags, sequence, payload } = message?;
                if sequence != self.sequence {
                    continue;
                }
                interrupted |= flags & NLM_F_DUMP_INTR != 0;
                match kind {
                    NLMSG_NOOP => {}
                    NLMSG_OVERRUN => return Err(Failure::Errno(Errno::ENOBUFS)),
                    // `NLMSG_DONE` also carries a code, which is negative if the dump was aborted.
                    NLMSG_ERROR | NLMSG_DONE => {
                        if let Some(errno) = parse_error_code(payload)? {
                            return Err(Failure::Errno(errno));
                        }
                        if interrupted {
                            return Err(Failure::InconsistentDump);
                        }
                        dump.datagram_count += usize::from(dump.entries.len() > previous_len);
                        return Ok(dump);
                    }
                    _ => match payload.get(GENL_HEADER_LEN..) {
                        Some(bytes) => dump.entries.push(bytes.into()),
                        None => return Err(Failure::Malformed(format!("{payload:02x?}"))),
                    },
                }
            }
            dump.datagram_count += usize::from(dump.entries.len() > previous_len);
        }
    }

    /// Sends a datagram to the kernel atomically.
    async fn send(&mut self, datagram: &[u8]) -> Result<(), Failure> {
        self.discard_queued();
        self.handle.send_to(datagram, &SocketAddr::new(0, 0)).await?;
        Ok(())
    }

    /// Empties the receive queue. That also ends a dump that a timeout or a cancelled caller has abandoned, because
    /// each read produces its next part. Until then, the kernel refuses other dumps with `EBUSY`.
    fn discard_queued(&mut self) {
        let is_overrun = |error: io::Error| error.raw_os_error() == Some(Errno::ENOBUFS as i32);
        while self.handle.socket_ref().recv(&mut self.buffer, 0).err().is_none_or(is_overrun) {}
    }

    /// Reads one datagram into the buffer, and returns its length.
    async fn receive(&mut self) -> Result<usize, Failure> {
        let received = self.handle.recv(&mut self.buffer).await.map_err(Failure::from);
        if let Err(Failure::Errno(Errno::ENOBUFS)) = received {
            // Responses were lost, and the kernel drops more until the queue is empty (`NETLINK_S_CONGESTED`).
            self.discard_queued();
        }
        received
    }
}

fn append_request(datagram: &mut Vec<u8>, request: &Request, flags: u16, sequence: u32) {
    let attributes = request.attributes.as_bytes();
    let length = u32::try_from(NLMSG_HEADER_LEN + GENL_HEADER_LEN + attributes.len())
        .expect("no request has 4 GiB");
    datagram.extend_from_slice(&length.to_ne_bytes());
    datagram.extend_from_slice(&request.family_id.to_ne_bytes());
    datagram.extend_from_slice(&flags.to_ne_bytes());
    datagram.extend_from_slice(&sequence.to_ne_bytes());
    // Port ID 0, because the socket identifies the sender.
    datagram.extend_from_slice(&[0; 4]);
    datagram.extend_from_slice(&[request.command, request.version, 0, 0]);
    // Attributes are padded to four bytes, and so is the message.
    datagram.extend_from_slice(attributes);
}

/// A netlink message, borrowed from a datagram.
struct Message<'a> {
    kind: u16,
    flags: u16,
    sequence: u32,
    payload: &'a [u8],
}

/// Splits a datagram into its messages. Stops after the first malformed message.
fn split_messages(datagram: &[u8]) -> impl Iterator<Item = Result<Message<'_>, Failure>> {
    let mut rest = datagram;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some((message, length)) = parse_message(rest) else {
            let detail = format!("{} trailing bytes are not a netlink message", rest.len());
            rest = &[];
            return Some(Err(Failure::Malformed(detail)));
        };
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(Ok(message))
    })
}

fn parse_message(bytes: &[u8]) -> Option<(Message<'_>, usize)> {
    let length = usize::try_from(u32::from_ne_bytes(*bytes.first_chunk()?)).ok()?;
    let payload = bytes.get(NLMSG_HEADER_LEN..length)?;
    let kind = u16::from_ne_bytes(*bytes[4..].first_chunk()?);
    let flags = u16::from_ne_bytes(*bytes[6..].first_chunk()?);
    let sequence = u32::from_ne_bytes(*bytes[8..].first_chunk()?);
    Some((Message { kind, flags, sequence, payload }, length))
}

/// Parses the code in `struct nlmsgerr` or `NLMSG_DONE`: 0 for success, or a negated error number.
fn parse_error_code(payload: &[u8]) -> Result<Option<Errno>, Failure> {
    match payload.first_chunk().map(|bytes| i32::from_ne_bytes(*bytes)) {
        Some(code) if code < 0 => Ok(Some(Errno::from_raw(-code))),
        Some(_) => Ok(None),
        None => Err(Failure::Malformed("an acknowledgement without an error code".into())),
    }
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        Self::Errno(errno)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(code) => Self::Errno(Errno::from_raw(code)),
            None => Self::Malformed(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests;
