//! Wire format of lease datagrams: one message each, at most [`MAX_LEN`] bytes, all integers big-endian.
//!
//! ```text
//!  0  2  magic "LV"            16  8  sender's node id (never 0)
//!  2  1  version 1             24  8  sender's incarnation
//!  3  1  kind                  32  .  body
//!  4  4  key id                 .  16 authenticator over everything before it
//!  8  8  fleet (FNV-1a 64 of its name)
//! ```
//!
//! Every body starts with group (4), epoch (8) and term (8). A datagram must have exactly the length of its kind, so
//! that it has only one interpretation. The caller computes and verifies the authenticator (a MAC) over the bytes that
//! [`split`] returns.

use std::time::Duration;

use crate::model::NodeId;
use crate::time::{Mono, nanos};

/// Maximum length of a datagram, in bytes.
pub const MAX_LEN: usize = 128;
/// Length of the MAC at the end of each datagram, in bytes.
pub const AUTHENTICATOR_LEN: usize = 16;

const MAGIC: [u8; 2] = *b"LV";
const VERSION: u8 = 1;
const HEADER_LEN: usize = 32;

/// A message of the lease protocol.
///
/// `group` is the VIP group, and `epoch` the number of the tenure. There is only group 0, and its epoch is the Raft
/// term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// The leader's heartbeat. It requests a promise to elect no other node for `promise`, counted from receipt.
    Hold {
        group: u32,
        epoch: u64,
        /// Raft term that the sender leads.
        term: u64,
        /// Sequence number, which increases with each HOLD of a sender and is never reused within a term.
        seq: u64,
        /// The sender's clock, read before sending.
        stamp: Mono,
        /// The requested promise duration P.
        promise: Duration,
        /// The node that should campaign first if this holder fails. Only a hint.
        hint: Option<NodeId>,
    },
    /// Confirms a promise. The holder counts its lease from `echo`, on its own clock, and not from the arrival time.
    Ack {
        group: u32,
        epoch: u64,
        /// Term of the acknowledged HOLD.
        term: u64,
        /// Sequence number of the acknowledged HOLD.
        seq: u64,
        /// Stamp of the acknowledged HOLD.
        echo: Mono,
        /// The voter's applied index.
        applied: u64,
        /// Whether the voter is eligible to hold the VIPs.
        eligible: bool,
    },
    /// Refuses a HOLD, usually because the voter has seen a higher term or leads that term itself.
    Nack {
        group: u32,
        /// Epoch of the refused HOLD.
        epoch: u64,
        /// The highest term that the voter has seen.
        term: u64,
    },
    /// The holder has stopped emitting. Cancels the promises for its HOLDs of this term up to `last_seq`.
    Relinquish {
        group: u32,
        epoch: u64,
        /// Term of the tenure that ended.
        term: u64,
        /// Sequence number of the tenure's last HOLD.
        last_seq: u64,
        /// The node that should campaign first. Only a hint.
        successor: Option<NodeId>,
        /// Whether the agent or its guard sent the message.
        by: RelinquishSender,
    },
    /// Reports that the recipient's vote request is deferred until a promise expires. A hint to wait, not a rejection.
    Busy {
        group: u32,
        /// Unused; always 0.
        epoch: u64,
        /// Term of the deferred vote request.
        term: u64,
        /// Minimum remaining time of the promise.
        remaining: Duration,
    },
}

/// The process that sends a RELINQUISH.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RelinquishSender {
    Agent,
    /// The guard process, after the holder's agent has died.
    Guard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Header {
    /// [`fleet_hash`] of the fleet's name.
    pub fleet: u64,
    /// ID of the fleet key that authenticates the datagram.
    pub key: u32,
    pub sender: NodeId,
    /// A number that increases with each start of the sender's agent.
    pub incarnation: u64,
}

/// Why a datagram cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The datagram is too short for a header and an authenticator, or longer than [`MAX_LEN`].
    #[error("a datagram of {0} bytes is outside the limits of {min} to {MAX_LEN}", min = HEADER_LEN + AUTHENTICATOR_LEN)]
    Size(usize),
    #[error("not a lease datagram: wrong magic number")]
    Magic,
    #[error("unsupported datagram version {0}: expected {VERSION}")]
    Version(u8),
    #[error("unknown message kind {0}")]
    Kind(u8),
    #[error("invalid body of {actual} bytes for message kind {kind}: expected {expected}")]
    Length { kind: u8, expected: usize, actual: usize },
    #[error("invalid value {value} in field {field}")]
    Field { field: &'static str, value: u64 },
}

/// Returns the 64-bit FNV-1a hash that identifies a fleet in datagrams. It separates fleets, but does not authenticate.
#[must_use]
pub fn fleet_hash(name: &str) -> u64 {
    name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Splits a datagram into the authenticated bytes and the authenticator. Returns `None` if it is too short.
#[must_use]
pub fn split(datagram: &[u8]) -> Option<(&[u8], &[u8; AUTHENTICATOR_LEN])> {
    if datagram.len() < HEADER_LEN + AUTHENTICATOR_LEN {
        return None;
    }
    datagram.split_last_chunk::<AUTHENTICATOR_LEN>()
}

/// Writes header and message into the caller's buffer and returns the length of the datagram, authenticator included.
///
/// The authenticator is left zero. Compute it over the first part that [`split`] returns, and write it to the last
/// [`AUTHENTICATOR_LEN`] bytes.
#[must_use]
pub fn encode(header: &Header, message: &Message, buffer: &mut [u8; MAX_LEN]) -> usize {
    let mut out = Writer { buffer, position: 0 };
    out.put_bytes(&MAGIC);
    out.put_u8(VERSION);
    out.put_u8(message_type_byte(message));
    out.put_u32(header.key);
    out.put_u64(header.fleet);
    out.put_u64(header.sender.0);
    out.put_u64(header.incarnation);
    match *message {
        Message::Hold { group, epoch, term, seq, stamp, promise, hint } => {
            out.put_body_prefix(group, epoch, term);
            out.put_u64(seq);
            out.put_u64(stamp.0);
            out.put_u64(nanos(promise));
            out.put_u64(hint.map_or(0, |node| node.0));
        }
        Message::Ack { group, epoch, term, seq, echo, applied, eligible } => {
            out.put_body_prefix(group, epoch, term);
            out.put_u64(seq);
            out.put_u64(echo.0);
            out.put_u64(applied);
            out.put_u8(u8::from(eligible));
        }
        Message::Nack { group, epoch, term } => out.put_body_prefix(group, epoch, term),
        Message::Relinquish { group, epoch, term, last_seq, successor, by } => {
            out.put_body_prefix(group, epoch, term);
            out.put_u64(last_seq);
            out.put_u64(successor.map_or(0, |node| node.0));
            out.put_u8(match by {
                RelinquishSender::Agent => 0,
                RelinquishSender::Guard => 1,
            });
        }
        Message::Busy { group, epoch, term, remaining } => {
            out.put_body_prefix(group, epoch, term);
            out.put_u64(nanos(remaining));
        }
    }
    out.put_bytes(&[0; AUTHENTICATOR_LEN]);
    out.position
}

/// Decodes a datagram without verifying its authenticator. The caller must verify it before using the message.
///
/// # Errors
///
/// [`Malformed`] if the bytes are not exactly what [`encode`] would write for some header and message.
pub fn decode(datagram: &[u8]) -> Result<(Header, Message), Malformed> {
    let (signed, _) = split(datagram)
        .filter(|_| datagram.len() <= MAX_LEN)
        .ok_or(Malformed::Size(datagram.len()))?;
    let mut reader = Reader { rest: signed };
    if reader.read_array::<2>() != MAGIC {
        return Err(Malformed::Magic);
    }
    let version = reader.read_u8();
    if version != VERSION {
        return Err(Malformed::Version(version));
    }
    let kind = reader.read_u8();
    let header = Header {
        key: reader.read_u32(),
        fleet: reader.read_u64(),
        sender: NodeId(reader.read_u64()),
        incarnation: reader.read_u64(),
    };
    if header.sender.0 == 0 {
        return Err(Malformed::Field { field: "sender", value: 0 });
    }
    let expected = body_len(kind).ok_or(Malformed::Kind(kind))?;
    if reader.rest.len() != expected {
        return Err(Malformed::Length { kind, expected, actual: reader.rest.len() });
    }
    let (group, epoch, term) = (reader.read_u32(), reader.read_u64(), reader.read_u64());
    let message = match kind {
        HOLD => Message::Hold {
            group,
            epoch,
            term,
            seq: reader.read_u64(),
            stamp: Mono(reader.read_u64()),
            promise: Duration::from_nanos(reader.read_u64()),
            hint: reader.read_node_id(),
        },
        ACK => Message::Ack {
            group,
            epoch,
            term,
            seq: reader.read_u64(),
            echo: Mono(reader.read_u64()),
            applied: reader.read_u64(),
            eligible: reader.read_flag("eligible", [false, true])?,
        },
        NACK => Message::Nack { group, epoch, term },
        RELINQUISH => Message::Relinquish {
            group,
            epoch,
            term,
            last_seq: reader.read_u64(),
            successor: reader.read_node_id(),
            by: reader.read_flag("by", [RelinquishSender::Agent, RelinquishSender::Guard])?,
        },
        BUSY => {
            Message::Busy { group, epoch, term, remaining: Duration::from_nanos(reader.read_u64()) }
        }
        unknown => return Err(Malformed::Kind(unknown)),
    };
    Ok((header, message))
}

const HOLD: u8 = 1;
const ACK: u8 = 2;
const NACK: u8 = 3;
const RELINQUISH: u8 = 4;
const BUSY: u8 = 5;

const fn message_type_byte(message: &Message) -> u8 {
    match message {
        Message::Hold { .. } => HOLD,
        Message::Ack { .. } => ACK,
        Message::Nack { .. } => NACK,
        Message::Relinquish { .. } => RELINQUISH,
        Message::Busy { .. } => BUSY,
    }
}

const fn body_len(kind: u8) -> Option<usize> {
    const PREFIX_LEN: usize = 4 + 8 + 8;
    match kind {
        HOLD => Some(PREFIX_LEN + 4 * 8),
        ACK => Some(PREFIX_LEN + 3 * 8 + 1),
        NACK => Some(PREFIX_LEN),
        RELINQUISH => Some(PREFIX_LEN + 2 * 8 + 1),
        BUSY => Some(PREFIX_LEN + 8),
        _ => None,
    }
}

/// Writes big-endian fields into a buffer that is large enough for any datagram.
struct Writer<'a> {
    buffer: &'a mut [u8; MAX_LEN],
    position: usize,
}

impl Writer<'_> {
    fn put_bytes(&mut self, bytes: &[u8]) {
        let end = self.position + bytes.len();
        self.buffer[self.position..end].copy_from_slice(bytes);
        self.position = end;
    }

    fn put_u8(&mut self, value: u8) {
        self.put_bytes(&[value]);
    }

    fn put_u32(&mut self, value: u32) {
        self.put_bytes(&value.to_be_bytes());
    }

    fn put_u64(&mut self, value: u64) {
        self.put_bytes(&value.to_be_bytes());
    }

    fn put_body_prefix(&mut self, group: u32, epoch: u64, term: u64) {
        self.put_u32(group);
        self.put_u64(epoch);
        self.put_u64(term);
    }
}

/// Reads big-endian fields from bytes whose length was already checked. Fields past the end read as zero.
struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    fn read_array<const N: usize>(&mut self) -> [u8; N] {
        match self.rest.split_first_chunk::<N>() {
            Some((head, rest)) => {
                self.rest = rest;
                *head
            }
            None => [0; N],
        }
    }

    fn read_u8(&mut self) -> u8 {
        let [value] = self.read_array();
        value
    }

    fn read_u32(&mut self) -> u32 {
        u32::from_be_bytes(self.read_array())
    }

    fn read_u64(&mut self) -> u64 {
        u64::from_be_bytes(self.read_array())
    }

    fn read_node_id(&mut self) -> Option<NodeId> {
        Some(NodeId(self.read_u64())).filter(|node| node.0 != 0)
    }

    fn read_flag<T: Copy>(&mut self, field: &'static str, values: [T; 2]) -> Result<T, Malformed> {
        let value = self.read_u8();
        values
            .get(usize::from(value))
            .copied()
            .ok_or(Malformed::Field { field, value: u64::from(value) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HEADER: Header =
        Header { fleet: 0x0102_0304_0506_0708, key: 9, sender: NodeId(3), incarnation: 4 };
    const HOLD_MESSAGE: Message = Message::Hold {
        group: 0,
        epoch: 7,
        term: 7,
        seq: 11,
        stamp: Mono(1_000),
        promise: Duration::from_millis(200),
        hint: Some(NodeId(2)),
    };

    fn encode_to_vec(message: &Message) -> Vec<u8> {
        let mut buffer = [0xff; MAX_LEN];
        let length = encode(&HEADER, message, &mut buffer);
        buffer[..length].to_vec()
    }

    #[test]
    fn hold_message_is_encoded_with_the_documented_layout() {
        let hex: String =
            encode_to_vec(&HOLD_MESSAGE).iter().map(|byte| format!("{byte:02x}")).collect();
        let fields = [
            "4c56",
            "01",
            "01",
            "00000009",
            "0102030405060708",
            "0000000000000003",
            "0000000000000004",
            "00000000",
            "0000000000000007",
            "0000000000000007",
            "000000000000000b",
            "00000000000003e8",
            "000000000bebc200",
            "0000000000000002",
            "00000000000000000000000000000000",
        ];
        assert_eq!(hex, fields.concat());
    }

    #[test]
    fn the_fleet_hash_is_fnv_1a() {
        // Test vectors of the FNV authors (draft-eastlake-fnv, appendix C): the empty string, "a" and "foobar".
        assert_eq!(fleet_hash(""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fleet_hash("a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fleet_hash("foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn malformed_datagrams_return_the_specific_error() {
        let good = encode_to_vec(&HOLD_MESSAGE);
        let decode_with_byte = |offset: usize, value: u8| {
            let mut bytes = good.clone();
            bytes[offset] = value;
            decode(&bytes)
        };
        assert_eq!(decode(&good), Ok((HEADER, HOLD_MESSAGE)));
        assert_eq!(decode(&good[..47]), Err(Malformed::Size(47)));
        assert_eq!(decode(&[0; 129]), Err(Malformed::Size(129)));
        assert_eq!(decode_with_byte(0, 0), Err(Malformed::Magic));
        assert_eq!(decode_with_byte(2, 2), Err(Malformed::Version(2)));
        assert_eq!(decode_with_byte(3, 6), Err(Malformed::Kind(6)));
        assert_eq!(
            decode_with_byte(3, NACK),
            Err(Malformed::Length { kind: NACK, expected: 20, actual: 52 })
        );
        assert_eq!(decode_with_byte(23, 0), Err(Malformed::Field { field: "sender", value: 0 }));
        let mut relinquish = encode_to_vec(&Message::Relinquish {
            group: 0,
            epoch: 1,
            term: 1,
            last_seq: 1,
            successor: None,
            by: RelinquishSender::Guard,
        });
        let by_offset = relinquish.len() - AUTHENTICATOR_LEN - 1;
        relinquish[by_offset] = 2;
        assert_eq!(decode(&relinquish), Err(Malformed::Field { field: "by", value: 2 }));
    }

    fn any_message() -> impl Strategy<Value = Message> {
        let node = || any::<u64>().prop_map(|id| Some(NodeId(id)).filter(|node| node.0 != 0));
        let tenure = || (any::<u32>(), any::<u64>(), any::<u64>());
        let duration = || any::<u64>().prop_map(Duration::from_nanos);
        prop_oneof![
            (tenure(), any::<u64>(), any::<u64>(), duration(), node()).prop_map(
                |((group, epoch, term), seq, stamp, promise, hint)| Message::Hold {
                    group,
                    epoch,
                    term,
                    seq,
                    stamp: Mono(stamp),
                    promise,
                    hint
                }
            ),
            (tenure(), any::<u64>(), any::<u64>(), any::<u64>(), any::<bool>()).prop_map(
                |((group, epoch, term), seq, echo, applied, eligible)| Message::Ack {
                    group,
                    epoch,
                    term,
                    seq,
                    echo: Mono(echo),
                    applied,
                    eligible
                }
            ),
            tenure().prop_map(|(group, epoch, term)| Message::Nack { group, epoch, term }),
            (tenure(), any::<u64>(), node(), any::<bool>()).prop_map(
                |((group, epoch, term), last_seq, successor, guard)| Message::Relinquish {
                    group,
                    epoch,
                    term,
                    last_seq,
                    successor,
                    by: if guard { RelinquishSender::Guard } else { RelinquishSender::Agent }
                }
            ),
            (tenure(), duration()).prop_map(|((group, epoch, term), remaining)| Message::Busy {
                group,
                epoch,
                term,
                remaining
            }),
        ]
    }

    proptest! {
        #[test]
        fn every_message_round_trips(message in any_message()) {
            let bytes = encode_to_vec(&message);
            prop_assert!(bytes.len() <= MAX_LEN);
            prop_assert_eq!(decode(&bytes), Ok((HEADER, message)));
            let (signed, authenticator) = split(&bytes).unwrap();
            prop_assert_eq!(signed.len() + authenticator.len(), bytes.len());
        }

        #[test]
        fn decoder_never_panics_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..160)) {
            prop_assert!(decode(&bytes).is_err() || bytes.starts_with(&MAGIC));
        }

        /// Changing one byte gives either an error or a datagram that re-encodes to exactly the same bytes.
        #[test]
        fn accepted_datagrams_have_a_unique_encoding(message in any_message(), at in 0usize..112, value in any::<u8>()) {
            let mut bytes = encode_to_vec(&message);
            let end = bytes.len() - AUTHENTICATOR_LEN;
            bytes[at.min(end - 1)] = value;
            if let Ok((header, message)) = decode(&bytes) {
                let mut buffer = [0; MAX_LEN];
                let length = encode(&header, &message, &mut buffer);
                prop_assert_eq!(&buffer[..length], &bytes[..]);
            }
        }
    }
}
