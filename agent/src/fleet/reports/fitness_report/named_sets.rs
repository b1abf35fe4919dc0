//! Converts a director's state in named failover sets to and from fitness reports.

use std::collections::BTreeMap;

use lvsmesh_core::failover::SetReport;
use lvsmesh_core::failover::director_ranking::{Fitness, Programs};
use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::model::{Document, SetName};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::probes::HealthView;
use lvsmesh_proto::internal::v1::{self as wire, SetFitness};

use super::{truncate_reason, without_reasons};

const FLAG_INELIGIBLE: u32 = 1;
const FLAG_HOLDING: u32 = 2;
const FLAG_INTERIM: u32 = 4;
const FLAG_PARTIAL: u32 = 8;
const FLAG_LOWERED: u32 = 16;
const FLAG_OUTDATED: u32 = 32;
const FLAG_ITEM_FAILS: u32 = 64;
const FLAG_ITEM_PENDING: u32 = 128;
const FLAG_ADJUSTED: u32 = 256;

/// Identifies a set independently of the other sets, so that nodes with different revisions agree on it.
fn name_hash(set: &SetName) -> u32 {
    let [.., a, b, c, d] = fleet_hash(set.as_str()).to_be_bytes();
    u32::from_be_bytes([a, b, c, d])
}

/// Encodes a set's entry in a fitness report. It omits reasons that the sender's `default_set` has too, because most
/// tracked items count for all sets.
pub(super) fn encode(set: &SetName, report: &SetReport, default_set: &Fitness) -> SetFitness {
    let (failure, score) = (report.programs.failure(), &report.score);
    let flags = [
        (FLAG_INELIGIBLE, report.ineligible.is_some()),
        (FLAG_HOLDING, report.is_holding),
        (FLAG_INTERIM, report.is_interim),
        (FLAG_PARTIAL, report.is_partial),
        (FLAG_LOWERED, report.is_lowered),
        (FLAG_OUTDATED, report.is_outdated),
        (FLAG_ITEM_FAILS, failure.is_some()),
        (FLAG_ITEM_PENDING, report.programs == Programs::Unknown),
        (FLAG_ADJUSTED, score.lowered.is_some()),
    ];
    let unless_shared = |fault: Option<&NodeFault>, shared: Option<&NodeFault>| {
        fault
            .filter(|fault| shared.is_none_or(|it| it.id != fault.id))
            .map_or_default(truncate_reason)
    };
    SetFitness {
        name_hash: name_hash(set),
        flags: flags.into_iter().map(|(flag, is_set)| flag * u32::from(is_set)).sum(),
        failing: score.failing,
        priority: score.priority.map_or(0, u32::from),
        adjustment: score.adjustment,
        failure: unless_shared(failure, default_set.programs.failure()),
        adjustment_reason: unless_shared(
            score.lowered.as_ref(),
            default_set.score.lowered.as_ref(),
        ),
        opinion: Some(without_reasons(&report.real_servers)),
    }
}

/// Decodes the entries of a fitness report, except those of sets that `document` lacks.
pub(super) fn decode(
    entries: &[SetFitness],
    document: &Document,
    default_set: &Fitness,
) -> BTreeMap<SetName, SetReport> {
    let decode_set = |set: &SetName| {
        let hash = name_hash(set);
        let entry = entries.iter().find(|entry| entry.name_hash == hash)?;
        Some((set.clone(), decode_entry(entry, default_set)))
    };
    document.named_sets().filter_map(decode_set).collect()
}

fn decode_entry(entry: &SetFitness, default_set: &Fitness) -> SetReport {
    let has_flag = |flag: u32| entry.flags & flag != 0;
    let reason = |flag: u32, own: &str, shared: Option<&NodeFault>| {
        let shared = shared.filter(|_| own.is_empty());
        has_flag(flag).then(|| shared.map_or_else(|| NodeFault::unclassified(own), Clone::clone))
    };
    let shared_adjustment = default_set.score.lowered.as_ref();
    let tracking = wire::Fitness {
        starting: has_flag(FLAG_ITEM_PENDING),
        failing: entry.failing,
        priority: entry.priority,
        adjustment: entry.adjustment,
        ..wire::Fitness::default()
    };
    let failure = reason(FLAG_ITEM_FAILS, &entry.failure, default_set.programs.failure());
    let Fitness { programs, mut score, .. } = tracking.into();
    score.lowered = reason(FLAG_ADJUSTED, &entry.adjustment_reason, shared_adjustment);
    SetReport {
        ineligible: has_flag(FLAG_INELIGIBLE).then(NodeFault::default),
        is_holding: has_flag(FLAG_HOLDING),
        is_interim: has_flag(FLAG_INTERIM),
        is_partial: has_flag(FLAG_PARTIAL),
        is_lowered: has_flag(FLAG_LOWERED),
        is_outdated: has_flag(FLAG_OUTDATED),
        programs: failure.map_or(programs, Programs::Fail),
        score,
        real_servers: entry.opinion.clone().map_or_default(HealthView::from),
    }
}
