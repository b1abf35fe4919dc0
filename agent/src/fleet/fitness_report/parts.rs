//! Splits a fitness report with many failover sets or interfaces into datagrams, and reassembles it.

use std::collections::BTreeMap;

use lvsmesh_proto::internal::v1::FitnessReport;
use prost::Message as _;

/// With the UDP header and the HMAC, a part of this size fits the minimum IPv6 MTU.
pub(super) const MAX_PART_LEN: usize = 1200;
/// Room for the tag and length of an entry, and for the part's `is_continued` or `is_urgent`.
const FRAMING_LEN: usize = 8;

/// Returns the parts of `report`, each for one datagram.
pub(crate) fn split(mut report: FitnessReport) -> Vec<FitnessReport> {
    let (mut parts, senders, inquiry) = (Vec::new(), report.senders.take(), report.inquiry.take());
    let is_urgent = std::mem::take(&mut report.is_urgent);
    let mut make_room = |report: &mut FitnessReport, length: usize| {
        if report.encoded_len() + length + FRAMING_LEN > MAX_PART_LEN {
            let next = FitnessReport {
                node: report.node,
                sequence: report.sequence,
                relayed: report.relayed,
                part: report.part + 1,
                ..FitnessReport::default()
            };
            report.is_continued = true;
            parts.push(std::mem::replace(report, next));
        }
    };
    for set in std::mem::take(&mut report.sets) {
        make_room(&mut report, set.encoded_len());
        report.sets.push(set);
    }
    if let Some(senders) = senders {
        make_room(&mut report, senders.encoded_len());
        report.senders = Some(senders);
    }
    if let Some(inquiry) = inquiry {
        make_room(&mut report, inquiry.encoded_len());
        report.inquiry = Some(inquiry);
    }
    parts.push(FitnessReport { is_urgent, ..report });
    parts
}

/// Joins the parts of reports. A report whose parts do not all arrive in order is lost.
#[derive(Debug, Default)]
pub(crate) struct Reassembler {
    /// At most one report for each node, and one relayed report. `part` is the last one that has arrived.
    incomplete: BTreeMap<(u64, bool), FitnessReport>,
}

impl Reassembler {
    /// Returns the report that `part` completes, if any.
    pub(crate) fn push(&mut self, part: FitnessReport) -> Option<FitnessReport> {
        let key = (part.node, part.relayed);
        let report = if let Some(previous) = part.part.checked_sub(1) {
            self.incomplete
                .get(&key)
                .filter(|it| it.sequence == part.sequence && it.part == previous)?;
            let mut report = self.incomplete.remove(&key)?;
            (report.part, report.is_continued) = (part.part, part.is_continued);
            report.sets.extend(part.sets);
            report.senders = report.senders.or(part.senders);
            (report.inquiry, report.is_urgent) = (part.inquiry, part.is_urgent);
            report
        } else {
            part
        };
        if report.is_continued {
            self.incomplete.insert(key, report);
            return None;
        }
        Some(FitnessReport { part: 0, ..report })
    }
}
