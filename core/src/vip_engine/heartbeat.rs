//! The heartbeat of named failover sets, and its wire format. All integers are big-endian.
//!
//! ```text
//! header:    sender's node ID (8), sender's document revision (8), sender's promise in milliseconds (4)
//! each set:  FNV-1a 64 of its name (8), kind (1), peer's node ID (8), token (8), mask of unserved groups (8)
//! ```
//!
//! Fields that a kind does not use are zero. The caller adds and verifies the authenticator.

use std::time::Duration;

use crate::model::NodeId;

/// Maximum number of sets in one datagram, which keeps it within the minimum IPv6 MTU.
pub(super) const MAX_SETS: usize = 32;

/// What a director tells another about the named sets that it holds or is about to take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub(super) sender: NodeId,
    pub(super) revision: u64,
    /// How long the sender may be silent before it counts as dead.
    pub(super) promise: Duration,
    /// The hash of each set's name, and the sender's state in that set.
    pub(super) sets: Vec<(u64, Beat)>,
}

/// A director's state in one set. A planned move goes through the variants in order, and ends with the successor's
/// `Holding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beat {
    Holding,
    /// The holder asks `to` to prepare.
    Offering {
        to: NodeId,
    },
    /// The successor has programmed its table. `token` identifies this attempt.
    Ready {
        holder: NodeId,
        token: u64,
    },
    /// The holder is silent. The successor must probe the groups whose bit is set in `unserved`.
    Yielded {
        to: NodeId,
        token: u64,
        unserved: u64,
    },
}

impl Heartbeat {
    #[must_use]
    pub const fn sender(&self) -> NodeId {
        self.sender
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = [self.sender.0, self.revision].map(u64::to_be_bytes).concat();
        bytes.extend(u32::try_from(self.promise.as_millis()).unwrap_or(u32::MAX).to_be_bytes());
        for (set, beat) in &self.sets {
            let (kind, fields) = match *beat {
                Beat::Holding => (1, [0; 3]),
                Beat::Offering { to } => (2, [to.0, 0, 0]),
                Beat::Ready { holder, token } => (3, [holder.0, token, 0]),
                Beat::Yielded { to, token, unserved } => (4, [to.0, token, unserved]),
            };
            bytes.extend(set.to_be_bytes());
            bytes.push(kind);
            bytes.extend(fields.into_iter().flat_map(u64::to_be_bytes));
        }
        bytes
    }

    /// Returns `None` if the bytes are truncated. Skips sets of an unknown kind, which a later version may send.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (sender, revision) = (NodeId(take_u64(&mut bytes)?), take_u64(&mut bytes)?);
        let promise = Duration::from_millis(u32::from_be_bytes(take(&mut bytes)?).into());
        let mut sets = Vec::new();
        while !bytes.is_empty() {
            let (set, kind) = (take_u64(&mut bytes)?, *bytes.split_off_first()?);
            let (peer, token, unserved) =
                (NodeId(take_u64(&mut bytes)?), take_u64(&mut bytes)?, take_u64(&mut bytes)?);
            let beat = match kind {
                1 => Beat::Holding,
                2 => Beat::Offering { to: peer },
                3 => Beat::Ready { holder: peer, token },
                4 => Beat::Yielded { to: peer, token, unserved },
                _ => continue,
            };
            sets.push((set, beat));
        }
        Some(Self { sender, revision, promise, sets })
    }
}

fn take_u64(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_be_bytes)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (field, rest) = bytes.split_first_chunk::<N>()?;
    *bytes = rest;
    Some(*field)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_survives_encoding_and_truncated_ones_are_rejected() {
        let beats = [
            Beat::Holding,
            Beat::Offering { to: NodeId(2) },
            Beat::Ready { holder: NodeId(3), token: 4 },
            Beat::Yielded { to: NodeId(5), token: 6, unserved: 7 },
        ];
        let heartbeat = Heartbeat {
            sender: NodeId(1),
            revision: 9,
            promise: Duration::from_millis(600),
            sets: (10..).zip(beats).collect(),
        };
        let mut bytes = heartbeat.encode();
        assert_eq!(bytes.len(), 20 + 4 * 33);
        assert_eq!(Heartbeat::decode(&bytes).as_ref(), Some(&heartbeat));
        for length in (0..bytes.len()).filter(|length| length % 33 != 20) {
            assert_eq!(Heartbeat::decode(&bytes[..length]), None, "{length} bytes");
        }
        bytes[28] = 99;
        assert_eq!(Heartbeat::decode(&bytes).unwrap().sets, heartbeat.sets[1..], "unknown kind");
    }
}
