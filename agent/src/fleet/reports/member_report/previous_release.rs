//! Exchanges faults with an agent of 0.10.0, which knows them only by their sentences.
//!
//! This is the only place that identifies a fault by its sentence. It goes when `OLDEST` is raised to 12, together with
//! the fields of `SelfResponse` that it uses. Before that, a route's reason needs a kind, because the status matches it
//! with `is_same_fault`.

use lvsmesh_core::failover::director_ranking::item_fault;
use lvsmesh_core::model::SetName;
use lvsmesh_core::node_fault::{FaultId, FaultKind, NodeFault};
use lvsmesh_proto::internal::v1::{self as wire, FaultEffect, SelfResponse};

use super::MemberReport;
use super::encode::with_effect;

/// Whether two nodes have the same fault.
pub(crate) fn is_same_fault(first: &NodeFault, second: &NodeFault) -> bool {
    // A report from 0.10.0 lacks the subjects of these kinds, and of a fault that sums up unclassified ones.
    let is_identified = |fault: &NodeFault| {
        !matches!(fault.id.kind, FaultKind::Unclassified | FaultKind::Uncommitted)
            && !fault.id.subjects.iter().any(|it| it.starts_with(FaultKind::Unclassified.name()))
    };
    first.id == second.id
        || (!(is_identified(first) && is_identified(second)) && first.sentence == second.sentence)
}

/// Writes the sentences of the faults into the fields where 0.10.0 reads them. Requires the sets and the groups.
pub(super) fn add_sentences(response: &mut SelfResponse, report: &MemberReport) {
    let sentence = |fault: Option<&NodeFault>| fault.map(ToString::to_string);
    for warning in &report.warnings {
        if let Some(item) = warning.tracked_item() {
            response.tracked_warnings.entry(item.to_owned()).or_insert_with(|| warning.to_string());
        } else if warning.id.kind == FaultKind::Uncommitted {
            response.uncommitted_warning = warning.to_string();
        }
    }
    let ineligibility = report.ineligibility(&SetName::DEFAULT);
    response.eligible = ineligibility.is_none();
    response.eligible_without_log = true;
    response.ineligible_reason = sentence(ineligibility.as_ref()).unwrap_or_default();
    for (name, set) in &report.sets {
        let failing_script = sentence(set.failing_script.as_ref());
        if name.is_default() {
            response.eligible_without_log = set.state.ineligible.is_none();
            response.tracking_obstacle =
                sentence(set.state.programs.obstacle().as_ref()).unwrap_or_default();
            response.failed_repeat = failing_script;
            continue;
        }
        response.failed_set_repeats.extend(failing_script.map(|it| (name.to_string(), it)));
        if let Some(entry) = response.sets.get_mut(name.as_str()) {
            entry.ineligible_reason = sentence(set.state.ineligible.as_ref()).unwrap_or_default();
            entry.failure = sentence(set.state.programs.failure());
        }
    }
    for (name, obstacle) in report.groups.with(|it| it.trial.as_ref()?.obstacle.as_ref()) {
        response.trials.entry(name.clone()).or_default().obstacle = obstacle.to_string();
    }
}

/// Derives the faults from the sentences in a report.
pub(super) fn faults(response: &SelfResponse) -> Vec<wire::NodeFault> {
    let mut faults = Vec::new();
    let mut add = |effect: FaultEffect, place: &str, sentence: Option<&String>| {
        let sentence = sentence.filter(|it| !it.is_empty());
        faults
            .extend(sentence.map(|it| with_effect(classify(response, effect, it), effect, place)));
    };
    for warning in response.status.iter().flat_map(|status| &status.warnings) {
        add(FaultEffect::Unspecified, "", Some(warning));
    }
    let is_excluded = !response.eligible && !response.eligible_without_log;
    add(FaultEffect::ExcludesSet, "", is_excluded.then_some(&response.ineligible_reason));
    let fitness = response.fitness.as_ref();
    let has_result = fitness.is_none_or(|it| !it.starting);
    add(FaultEffect::FailsTracking, "", has_result.then_some(&response.tracking_obstacle));
    add(FaultEffect::LowersPriority, "", fitness.and_then(|it| it.lowered.as_ref()));
    add(FaultEffect::FailsScript, "", response.failed_repeat.as_ref());
    for (name, set) in &response.sets {
        add(FaultEffect::ExcludesSet, name, Some(&set.ineligible_reason));
        add(FaultEffect::FailsTracking, name, set.failure.as_ref());
        let lowered = set.tracking.as_ref().and_then(|it| it.lowered.as_ref());
        add(FaultEffect::LowersPriority, name, lowered);
    }
    for (name, sentence) in &response.failed_set_repeats {
        add(FaultEffect::FailsScript, name, Some(sentence));
    }
    for (name, sentence) in fitness.iter().flat_map(|it| &it.unclaimable) {
        add(FaultEffect::PreventsClaim, name, Some(sentence));
    }
    for (name, sentence) in fitness.iter().flat_map(|it| &it.incomplete) {
        add(FaultEffect::RejectsAddresses, name, Some(sentence));
    }
    for (name, trial) in &response.trials {
        add(FaultEffect::PreventsTakeover, name, Some(&trial.obstacle));
    }
    faults
}

/// Recognises the kinds by which the status groups faults.
fn classify(response: &SelfResponse, effect: FaultEffect, sentence: &String) -> NodeFault {
    let of_kind = |kind: FaultKind, subjects: Vec<String>| NodeFault {
        sentence: sentence.clone(),
        id: FaultId { kind, subjects },
    };
    if let Some((item, _)) = response.tracked_warnings.iter().find(|(_, it)| *it == sentence) {
        return item_fault(item, sentence);
    }
    if *sentence == response.uncommitted_warning {
        return of_kind(FaultKind::Uncommitted, vec![sentence.clone()]);
    }
    if effect == FaultEffect::ExcludesSet {
        // A director that can claim no VIP group lists the fault of each in one sentence.
        let unclaimable = response.fitness.iter().flat_map(|it| it.unclaimable.values());
        let mut parts: Vec<String> = unclaimable
            .filter(|part| *part != sentence && sentence.contains(*part))
            .map(|part| NodeFault::unclassified(part).id.to_string())
            .collect();
        parts.sort();
        if !parts.is_empty() {
            return of_kind(FaultKind::NoGroupClaimable, parts);
        }
    }
    NodeFault::unclassified(sentence)
}
