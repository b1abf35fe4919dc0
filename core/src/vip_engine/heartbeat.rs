//! The heartbeat of named failover sets, and its wire format. All integers are big-endian.
//!
//! ```text
//! header:    sender's node ID (8), sender's document revision (8), sender's promise in milliseconds (4)
//! each set:  FNV-1a 64 of its name (8), kind (1), peer's node ID (8), token (8), mask of unserved groups (8)
//! ```
//!
//! Fields that a kind does not use are zero. A last record of kind 5 belongs to no set, and has the heartbeat's stamp in
//! place of a token. The caller adds and verifies the authenticator.

use std::time::Duration;

use crate::model::NodeId;
use crate::time::Mono;

/// Maximum number of sets in one datagram, which keeps it within the minimum IPv6 MTU.
pub(super) const MAX_SETS: usize = 32;

const STAMP_KIND: u8 = 5;

/// The longest time by which a network may delay a heartbeat. Linux queues it for 3 s while it resolves a neighbour.
const MAX_DELAY: Duration = Duration::from_secs(5);

/// What a director tells another about the named sets that it holds or is about to take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub(super) sender: NodeId,
    pub(super) revision: u64,
    /// How long the sender may be silent before it counts as dead.
    pub(super) promise: Duration,
    /// The hash of each set's name, and the sender's state in that set.
    pub(super) sets: Vec<(u64, Beat)>,
    /// The sender's clock. It grows with each heartbeat, until the machine reboots.
    pub(super) stamp: Option<Mono>,
}

/// The newest heartbeat of one director for one set.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NewestHeartbeat {
    stamp: Mono,
    received_at: Mono,
}

impl NewestHeartbeat {
    /// Records a heartbeat. Returns `false` for a duplicate, or one that a newer one has overtaken. A stamp that no
    /// delay can explain shows a reboot.
    pub(super) fn accept(&mut self, now: Mono, heartbeat: &Heartbeat) -> bool {
        let Some(stamp) = heartbeat.stamp else { return true };
        let is_stale = stamp <= self.stamp
            && self.stamp.since(stamp) < MAX_DELAY
            && now.since(self.received_at) < MAX_DELAY;
        if !is_stale {
            *self = Self { stamp, received_at: now };
        }
        !is_stale
    }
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
        let sets = self.sets.iter().map(|&(set, beat)| match beat {
            Beat::Holding => (set, 1, [0; 3]),
            Beat::Offering { to } => (set, 2, [to.0, 0, 0]),
            Beat::Ready { holder, token } => (set, 3, [holder.0, token, 0]),
            Beat::Yielded { to, token, unserved } => (set, 4, [to.0, token, unserved]),
        });
        for (set, kind, fields) in sets.chain(self.stamp.map(|it| (0, STAMP_KIND, [0, it.0, 0]))) {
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
        let (mut sets, mut stamp) = (Vec::new(), None);
        while !bytes.is_empty() {
            let (set, kind) = (take_u64(&mut bytes)?, *bytes.split_off_first()?);
            let (peer, token, unserved) =
                (NodeId(take_u64(&mut bytes)?), take_u64(&mut bytes)?, take_u64(&mut bytes)?);
            let beat = match kind {
                1 => Beat::Holding,
                2 => Beat::Offering { to: peer },
                3 => Beat::Ready { holder: peer, token },
                4 => Beat::Yielded { to: peer, token, unserved },
                STAMP_KIND => {
                    stamp = Some(Mono(token));
                    continue;
                }
                _ => continue,
            };
            sets.push((set, beat));
        }
        Some(Self { sender, revision, promise, sets, stamp })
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
            stamp: Some(Mono(8)),
        };
        let mut bytes = heartbeat.encode();
        assert_eq!(bytes.len(), 20 + 5 * 33);
        assert_eq!(Heartbeat::decode(&bytes).as_ref(), Some(&heartbeat));
        for length in (0..bytes.len()).filter(|length| length % 33 != 20) {
            assert_eq!(Heartbeat::decode(&bytes[..length]), None, "{length} bytes");
        }
        bytes[28] = 99;
        assert_eq!(Heartbeat::decode(&bytes).unwrap().sets, heartbeat.sets[1..], "unknown kind");
    }

    #[test]
    fn duplicate_or_overtaken_heartbeat_is_dropped_unless_its_sender_may_have_rebooted() {
        let ms = |millis: u64| Mono(millis * 1_000_000);
        #[rustfmt::skip]
        let heartbeats = [
            // arrival  stamp           accepted
            (100,       Some(60_000),   true),
            (101,       Some(60_000),   false),
            (125,       Some(60_025),   true),
            (2_000,     Some(59_000),   false),
            (2_001,     None,           true),
            (2_002,     Some(20_000),   true),
            (7_001,     Some(19_000),   false),
            (7_002,     Some(19_000),   true),
        ];
        let mut newest = NewestHeartbeat::default();
        for (arrival, stamp, expected) in heartbeats {
            let heartbeat = Heartbeat {
                sender: NodeId(1),
                revision: 1,
                promise: Duration::ZERO,
                sets: Vec::new(),
                stamp: stamp.map(ms),
            };
            assert_eq!(newest.accept(ms(arrival), &heartbeat), expected, "{arrival}");
        }
    }
}
