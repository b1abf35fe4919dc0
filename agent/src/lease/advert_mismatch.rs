//! Tracks VRRP adverts that are invalid or do not match a group's configuration, by sender and reason.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::model::keyword_enum;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::Mismatch;

keyword_enum!(
    /// Why a received VRRP advert is invalid or does not match the group's configuration. The names are metric labels.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub(crate) enum Reason {
        /// The length, version, type or checksum is invalid.
        Malformed = "malformed",
        /// The TTL is not 255, so the advert was routed or forged off-link.
        Ttl = "ttl",
        Version = "version",
        /// The password differs, or only one side has one.
        Authentication = "authentication",
        /// The advert interval differs (version 2 only).
        Interval = "interval",
        Addresses = "addresses",
    }
);

impl From<Mismatch> for Reason {
    fn from(mismatch: Mismatch) -> Self {
        match mismatch {
            Mismatch::Version => Self::Version,
            Mismatch::Authentication => Self::Authentication,
            Mismatch::Interval => Self::Interval,
            Mismatch::Addresses => Self::Addresses,
        }
    }
}

/// How long a mismatch is reported after its last occurrence.
const MISMATCH_RETENTION: Duration = Duration::from_mins(1);
/// Maximum number of reported (sender, reason) pairs. Further mismatches, such as forged ones, are only counted.
const MAX_MISMATCHES: usize = 16;

/// The recent advert mismatches of one VIP group.
#[derive(Clone, Debug, Default)]
pub(super) struct Mismatches {
    by_sender_and_reason: BTreeMap<(IpAddr, Reason), MismatchRecord>,
}

#[derive(Clone, Debug)]
struct MismatchRecord {
    /// Description of the first occurrence, so that the warning stays stable while the mismatch repeats.
    description: String,
    last_seen_at: Mono,
}

impl MismatchRecord {
    fn is_recent(&self, now: Mono) -> bool {
        now.since(self.last_seen_at) < MISMATCH_RETENTION
    }
}

impl Mismatches {
    /// Records a mismatch. Returns whether it is new and should be logged.
    pub(super) fn record(
        &mut self,
        now: Mono,
        source: IpAddr,
        reason: Reason,
        description: &str,
    ) -> bool {
        self.by_sender_and_reason.retain(|_, record| record.is_recent(now));
        if let Some(existing) = self.by_sender_and_reason.get_mut(&(source, reason)) {
            existing.last_seen_at = now;
            return false;
        }
        if self.by_sender_and_reason.len() >= MAX_MISMATCHES {
            return false;
        }
        let record = MismatchRecord { description: description.to_owned(), last_seen_at: now };
        self.by_sender_and_reason.insert((source, reason), record);
        true
    }

    /// Returns the description of a mismatch in the adverts from `source`.
    pub(super) fn description_for(&self, source: IpAddr) -> Option<&str> {
        let entry = self.by_sender_and_reason.iter().find(|((other, _), _)| *other == source);
        entry.map(|(_, record)| record.description.as_str())
    }

    /// Returns one warning for each recent mismatch.
    pub(super) fn warnings(&self, now: Mono, group: &str) -> impl Iterator<Item = NodeFault> {
        let recent = self.by_sender_and_reason.iter().filter(move |(_, it)| it.is_recent(now));
        recent.map(move |((source, reason), record)| {
            let consequence = match reason {
                Reason::Malformed | Reason::Ttl => "are dropped",
                Reason::Version | Reason::Authentication | Reason::Interval | Reason::Addresses => {
                    "do not match this group's configuration"
                }
            };
            node_fault!(
                AdvertMismatch(group, source, record.description),
                "vips/{group}: VRRP adverts from {source} {consequence}: {}",
                record.description
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mismatch_is_reported_once_per_sender_and_reason_for_a_minute() {
        let at = |seconds| Mono(1).after(Duration::from_secs(seconds));
        let (first, second) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let mut mismatches = Mismatches::default();
        assert!(mismatches.record(at(0), first, Reason::Ttl, "TTL 254 instead of 255"));
        assert!(!mismatches.record(at(1), first, Reason::Ttl, "TTL 253 instead of 255"));
        assert!(mismatches.record(at(2), second, Reason::Addresses, "addresses A instead of B"));
        let warnings = |mismatches: &Mismatches, now| {
            mismatches.warnings(now, "web").map(|it| it.sentence).collect::<Vec<_>>()
        };
        assert_eq!(
            warnings(&mismatches, at(3)),
            [
                "vips/web: VRRP adverts from 192.0.2.1 are dropped: TTL 254 instead of 255",
                "vips/web: VRRP adverts from 192.0.2.2 do not match this group's configuration: addresses A instead of B",
            ]
        );
        assert_eq!(mismatches.description_for(second), Some("addresses A instead of B"));
        assert_eq!(warnings(&mismatches, at(61)).len(), 1);
        assert!(mismatches.record(at(70), first, Reason::Ttl, "TTL 1 instead of 255"), "a new one");
    }

    #[test]
    fn number_of_recorded_senders_is_bounded() {
        let mut mismatches = Mismatches::default();
        for last in 0..=255 {
            mismatches.record(Mono(1), IpAddr::from([192, 0, 2, last]), Reason::Malformed, "");
        }
        assert_eq!(mismatches.warnings(Mono(1), "web").count(), MAX_MISMATCHES);
    }
}
