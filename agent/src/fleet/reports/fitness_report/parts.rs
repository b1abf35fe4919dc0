//! Splits a fitness report with many failover sets or interfaces into datagrams, and reassembles it.

use std::collections::{BTreeMap, VecDeque};

use lvsmesh_proto::internal::v1::FitnessReport;
use prost::Message as _;

/// With the UDP header and the HMAC, a part of this size fits the minimum IPv6 MTU.
pub(super) const MAX_PART_LEN: usize = 1200;
/// Room for the tag and length of an entry, and for the part's `is_continued` or `is_urgent`.
const FRAMING_LEN: usize = 8;
/// Enough for a direct and a relayed report of every voter on each of two paths.
const MAX_INCOMPLETE_REPORTS: usize = 32;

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

/// Joins the parts of reports, which may arrive in any order and more than once.
#[derive(Debug, Default)]
pub(crate) struct Reassembler {
    /// The reports that lack a part, the oldest first. A second copy of a complete report can end up here too.
    incomplete: VecDeque<(ReportId, BTreeMap<u32, FitnessReport>)>,
}

/// A report's node and sequence number, and whether it was relayed.
type ReportId = (u64, u64, bool);

impl Reassembler {
    /// Returns the report that `part` completes, if any.
    pub(crate) fn push(&mut self, part: FitnessReport) -> Option<FitnessReport> {
        let id = (part.node, part.sequence, part.relayed);
        let known = self.incomplete.iter().position(|(other, _)| *other == id);
        let (_, mut parts) = known.and_then(|it| self.incomplete.remove(it)).unwrap_or_default();
        parts.insert(part.part, part);
        if parts.keys().copied().zip(0..).all(|(found, expected)| found == expected)
            && parts.values().any(|it| !it.is_continued)
        {
            return parts.into_values().reduce(append);
        }
        if self.incomplete.len() == MAX_INCOMPLETE_REPORTS {
            self.incomplete.pop_front();
        }
        self.incomplete.push_back((id, parts));
        None
    }
}

fn append(mut report: FitnessReport, part: FitnessReport) -> FitnessReport {
    report.sets.extend(part.sets);
    report.senders = report.senders.or(part.senders);
    let FitnessReport { inquiry, is_urgent, is_continued, .. } = part;
    FitnessReport { inquiry, is_urgent, is_continued, ..report }
}
