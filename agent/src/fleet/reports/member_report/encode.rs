//! Converts a [`MemberReport`] to its message.

use lvsmesh_core::failover::director_ranking::Fitness;
use lvsmesh_core::model::SetName;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_proto::internal::v1::{self as wire, FaultEffect, SelfResponse};

use super::{GroupRecord, MemberReport, SetRecord, TrialRecord, TrialServer, previous_release};
use crate::lease::Unleased;

impl From<MemberReport> for SelfResponse {
    fn from(report: MemberReport) -> Self {
        let mut response = Self {
            status: Some(report.node_status()),
            fitness: Some(report.fitness().into()),
            faults: faults(&report),
            vips_attached: report.served.iter().map(ToString::to_string).collect(),
            unleased: report.unleased.map_or_default(Unleased::name).to_owned(),
            opinion: report.health.as_ref().map(Into::into),
            ..Self::default()
        };
        for (name, set) in &report.sets {
            add_set(&mut response, name, set);
        }
        for (name, group) in report.groups.iter() {
            add_group(&mut response, name, group);
        }
        previous_release::add_sentences(&mut response, &report);
        Self {
            notes: report.notes,
            incarnation: report.incarnation,
            level: report.level,
            source_commit: report.source_commit,
            unix_ms: report.unix_ms,
            page: report.page,
            timing_profile: report.timing_profile,
            interfaces: report.interfaces,
            own_interfaces: report.own_interfaces,
            missing_modules: report.missing_modules,
            missing_listeners: report.missing_listeners,
            vrrp_daemon: report.vrrp_daemon,
            certificate: report.certificate,
            lease_keys: report.lease_keys,
            ending: report.ending,
            raft_term: report.raft_term,
            raft_leader: report.raft_leader,
            commit: report.commit,
            applied: report.applied,
            lagging: report.lagging,
            declared_partner: report.declared_partner,
            uncommitted: report.uncommitted,
            uncommitted_moves: report.uncommitted_moves,
            has_served_alone: report.has_served_alone,
            epoch: report.epoch,
            lease_remaining_ms: report.lease_remaining_ms,
            promise_ms: report.promise_ms,
            is_waiting_to_vote: report.is_waiting_to_vote,
            hears_member: report.hears_member,
            links: report.links,
            reporting: report.reporting,
            hold_changed_unix_ms: report.hold_changed_unix_ms,
            recent_outage: report.recent_outage,
            is_adding_addresses: report.is_adding_addresses,
            ungated_reason: report.ungated_reason,
            hashed: report.hashed,
            refused: report.refused,
            checks: report.checks,
            path_faults: report.path_faults,
            full_services: report.full_services,
            has_read_sources: report.has_read_sources,
            bridging: report.bridging,
            excluding_items: report.excluding_items,
            exclusive_items: report.exclusive_items,
            notify_failure: report.notify_failure,
            notify_targets: report.notify_targets,
            standby_copies: report.standby_copies,
            discovery_digests: report.discovery_digests.into_iter().collect(),
            ..response
        }
    }
}

fn add_set(response: &mut SelfResponse, name: &SetName, set: &SetRecord) {
    let state = &set.state;
    if set.has_own_results {
        response.set_opinions.insert(name.as_str().to_owned(), (&state.real_servers).into());
    }
    response.untracked_sets.extend(set.is_untracked.then(|| name.to_string()));
    if name.is_default() {
        response.holding = state.is_holding;
        response.yielding = state.is_partial;
        response.failback.clone_from(&set.failback);
    } else if set.is_candidate {
        let tracking = Fitness {
            programs: state.programs.clone(),
            score: state.score.clone(),
            ..Fitness::default()
        };
        let entry = wire::SetState {
            holding: state.is_holding,
            interim: state.is_interim,
            partial: state.is_partial,
            lowered: state.is_lowered,
            outdated: state.is_outdated,
            failback: set.failback.clone(),
            tracking: Some(tracking.into()),
            ..wire::SetState::default()
        };
        response.sets.insert(name.to_string(), entry);
    }
}

/// Requires that the sets have been added.
fn add_group(response: &mut SelfResponse, name: &str, group: &GroupRecord) {
    for (names, applies) in [
        (&mut response.claimed_groups, group.is_claimed),
        (&mut response.gated, group.is_gated),
        (&mut response.local_conflicts, group.has_local_conflict),
        (&mut response.unadvertised, group.view.is_unadvertised),
        (&mut response.awaiting_first_probe, group.view.awaits_first_probe),
        (&mut response.awaiting_first_advert, group.view.awaits_first_advert),
        (&mut response.learning, group.view.is_learning),
    ] {
        names.extend(applies.then(|| name.to_owned()));
    }
    for (reasons, reason) in [
        (&mut response.blocked_groups, &group.blocked),
        (&mut response.unserved_addresses, &group.unserved_address),
        (&mut response.address_conflicts, &group.address_conflict),
        (&mut response.unconfirmed_groups, &group.unconfirmed),
        (&mut response.advert_rejections, &group.advert_rejection),
    ] {
        reasons.extend(reason.clone().map(|reason| (name.to_owned(), reason)));
    }
    response.external_priorities.extend(group.external_priority.map(|it| (name.to_owned(), it)));
    response.routes.extend(group.route.clone().map(|route| (name.to_owned(), *route)));
    response.trials.extend(group.trial.as_deref().map(|it| (name.to_owned(), observation(it))));
    if let Some(set) = group.moving_to.as_ref().and_then(|it| response.sets.get_mut(it.as_str())) {
        set.awaiting_groups.push(name.to_owned());
    }
}

fn observation(trial: &TrialRecord) -> wire::TrialObservation {
    let mut observation = wire::TrialObservation::default();
    match trial.server.clone() {
        TrialServer::NotSeen => {}
        TrialServer::Router(source) => observation.advert_source = source,
        TrialServer::Host(mac) => observation.answering_mac = mac,
        TrialServer::Unserved => observation.is_unserved = true,
        TrialServer::Unknown(reason) => observation.unknown_reason = reason,
    }
    observation
}

/// Lists each fault with each of its effects.
fn faults(report: &MemberReport) -> Vec<wire::NodeFault> {
    let mut faults = Vec::new();
    let mut add = |effect: FaultEffect, place: &str, fault: Option<&NodeFault>| {
        faults.extend(fault.map(|fault| with_effect(fault.clone(), effect, place)));
    };
    for warning in &report.warnings {
        add(FaultEffect::Unspecified, "", Some(warning));
    }
    for (name, SetRecord { state, failing_script, .. }) in &report.sets {
        add(FaultEffect::ExcludesSet, name.as_str(), state.ineligible.as_ref());
        add(FaultEffect::FailsTracking, name.as_str(), state.programs.failure());
        add(FaultEffect::LowersPriority, name.as_str(), state.score.lowered.as_ref());
        add(FaultEffect::FailsScript, name.as_str(), failing_script.as_ref());
    }
    for (name, GroupRecord { fitness, trial, .. }) in report.groups.iter() {
        add(FaultEffect::PreventsClaim, name, fitness.unclaimable.as_ref());
        add(FaultEffect::RejectsAddresses, name, fitness.incomplete.as_ref());
        add(
            FaultEffect::PreventsTakeover,
            name,
            trial.as_ref().and_then(|it| it.obstacle.as_ref()),
        );
    }
    faults
}

pub(super) fn with_effect(fault: NodeFault, effect: FaultEffect, place: &str) -> wire::NodeFault {
    wire::NodeFault {
        kind: fault.id.kind.name().to_owned(),
        subjects: fault.id.subjects,
        sentence: fault.sentence,
        effect: effect.into(),
        place: place.to_owned(),
    }
}
