//! Converts a message to a [`MemberReport`].

use std::mem::take;

use lvsmesh_core::failover::SetReport;
use lvsmesh_core::failover::director_ranking::{Fitness, Programs};
use lvsmesh_core::model::{ByGroup, SetName};
use lvsmesh_core::node_fault::{FaultId, FaultKind, NodeFault};
use lvsmesh_proto::internal::v1::{self as wire, FaultEffect, SelfResponse};
use lvsmesh_proto::v1;

use super::{GroupRecord, MemberReport, TrialRecord, TrialServer, previous_release};
use crate::lease::Unleased;

impl From<SelfResponse> for MemberReport {
    fn from(mut response: SelfResponse) -> Self {
        let mut faults = take(&mut response.faults);
        if faults.is_empty() {
            faults = previous_release::faults(&response);
        }
        let mut report = Self { groups: take_groups(&mut response), ..Self::default() };
        report.set_fitness(response.fitness.take().unwrap_or_default().into());
        report.take_sets(&mut response);
        for fault in faults {
            report.add_fault(fault);
        }
        let status = response.status.unwrap_or_default();
        Self {
            status: v1::NodeStatus { warnings: Vec::new(), ..status },
            served: response.vips_attached.iter().filter_map(|it| it.parse().ok()).collect(),
            unleased: Unleased::named(&response.unleased),
            health: response.opinion.map(Into::into),
            discovery_digests: response.discovery_digests.into_iter().collect(),
            notes: response.notes,
            incarnation: response.incarnation,
            level: response.level,
            source_commit: response.source_commit,
            unix_ms: response.unix_ms,
            page: response.page,
            timing_profile: response.timing_profile,
            interfaces: response.interfaces,
            own_interfaces: response.own_interfaces,
            missing_modules: response.missing_modules,
            missing_listeners: response.missing_listeners,
            vrrp_daemon: response.vrrp_daemon,
            certificate: response.certificate,
            lease_keys: response.lease_keys,
            ending: response.ending,
            raft_term: response.raft_term,
            raft_leader: response.raft_leader,
            commit: response.commit,
            applied: response.applied,
            lagging: response.lagging,
            declared_partner: response.declared_partner,
            uncommitted: response.uncommitted,
            uncommitted_moves: response.uncommitted_moves,
            has_served_alone: response.has_served_alone,
            epoch: response.epoch,
            lease_remaining_ms: response.lease_remaining_ms,
            promise_ms: response.promise_ms,
            is_waiting_to_vote: response.is_waiting_to_vote,
            hears_member: response.hears_member,
            links: response.links,
            reporting: response.reporting,
            hold_changed_unix_ms: response.hold_changed_unix_ms,
            recent_outage: response.recent_outage,
            is_adding_addresses: response.is_adding_addresses,
            ungated_reason: response.ungated_reason,
            hashed: response.hashed,
            refused: response.refused,
            checks: response.checks,
            path_faults: response.path_faults,
            full_services: response.full_services,
            has_read_sources: response.has_read_sources,
            bridging: response.bridging,
            excluding_items: response.excluding_items,
            exclusive_items: response.exclusive_items,
            notify_failure: response.notify_failure,
            notify_targets: response.notify_targets,
            standby_copies: response.standby_copies,
            ..report
        }
    }
}

fn take_groups(response: &mut SelfResponse) -> ByGroup<GroupRecord> {
    let mut groups = ByGroup::<GroupRecord>::default();
    let mut set_flags = |names: &[String], flag: fn(&mut GroupRecord) -> &mut bool| {
        for name in names {
            *flag(&mut groups[name]) = true;
        }
    };
    set_flags(&response.claimed_groups, |it| &mut it.is_claimed);
    set_flags(&response.gated, |it| &mut it.is_gated);
    set_flags(&response.local_conflicts, |it| &mut it.has_local_conflict);
    set_flags(&response.unadvertised, |it| &mut it.view.is_unadvertised);
    set_flags(&response.awaiting_first_probe, |it| &mut it.view.awaits_first_probe);
    set_flags(&response.awaiting_first_advert, |it| &mut it.view.awaits_first_advert);
    set_flags(&response.learning, |it| &mut it.view.is_learning);
    for (name, reason) in take(&mut response.blocked_groups) {
        groups[name].blocked = Some(reason);
    }
    for (name, reason) in take(&mut response.unserved_addresses) {
        groups[name].unserved_address = Some(reason);
    }
    for (name, conflict) in take(&mut response.address_conflicts) {
        groups[name].address_conflict = Some(conflict);
    }
    for (name, reason) in take(&mut response.unconfirmed_groups) {
        groups[name].unconfirmed = Some(reason);
    }
    for (name, reason) in take(&mut response.advert_rejections) {
        groups[name].advert_rejection = Some(reason);
    }
    for (name, priority) in take(&mut response.external_priorities) {
        groups[name].external_priority = Some(priority);
    }
    for (name, route) in take(&mut response.routes) {
        groups[name].route = Some(Box::new(route));
    }
    for (name, observation) in take(&mut response.trials) {
        let server = trial_server(observation);
        groups[name].trial = Some(Box::new(TrialRecord { server, obstacle: None }));
    }
    groups
}

fn trial_server(observation: wire::TrialObservation) -> TrialServer {
    if observation.is_unserved {
        TrialServer::Unserved
    } else if !observation.advert_source.is_empty() {
        TrialServer::Router(observation.advert_source)
    } else if !observation.answering_mac.is_empty() {
        TrialServer::Host(observation.answering_mac)
    } else if !observation.unknown_reason.is_empty() {
        TrialServer::Unknown(observation.unknown_reason)
    } else {
        TrialServer::NotSeen
    }
}

impl MemberReport {
    fn take_sets(&mut self, response: &mut SelfResponse) {
        let default_set = self.set_mut(&SetName::DEFAULT);
        default_set.state.is_holding = response.holding;
        default_set.state.is_partial = response.yielding;
        default_set.failback = response.failback.take();
        for (name, entry) in take(&mut response.sets) {
            let name = SetName::new(&name);
            for group in entry.awaiting_groups {
                self.groups[group].moving_to = Some(name.clone());
            }
            let Fitness { programs, score, .. } = entry.tracking.unwrap_or_default().into();
            let set = self.set_mut(&name);
            set.is_candidate = true;
            set.failback = entry.failback;
            set.state = SetReport {
                is_holding: entry.holding,
                is_interim: entry.interim,
                is_partial: entry.partial,
                is_lowered: entry.lowered,
                is_outdated: entry.outdated,
                programs,
                score,
                ..SetReport::default()
            };
        }
        for (name, results) in take(&mut response.set_opinions) {
            let set = self.set_mut(&SetName::new(&name));
            set.has_own_results = true;
            set.state.real_servers = results.into();
        }
        for name in &response.untracked_sets {
            self.set_mut(&SetName::new(name)).is_untracked = true;
        }
    }

    /// Stores a fault where it has its effect. An effect of a later release is ignored.
    fn add_fault(&mut self, fault: wire::NodeFault) {
        let wire::NodeFault { kind, subjects, sentence, effect, place } = fault;
        let Ok(effect) = FaultEffect::try_from(effect) else { return };
        let fault = match FaultKind::named(&kind) {
            Some(kind) => NodeFault { sentence, id: FaultId { kind, subjects } },
            None => NodeFault::unclassified(sentence),
        };
        let set = || SetName::new(&place);
        match effect {
            FaultEffect::Unspecified => self.warnings.push(fault),
            FaultEffect::ExcludesSet => self.set_mut(&set()).state.ineligible = Some(fault),
            FaultEffect::FailsTracking => {
                self.set_mut(&set()).state.programs = Programs::Fail(fault);
            }
            FaultEffect::LowersPriority => self.set_mut(&set()).state.score.lowered = Some(fault),
            FaultEffect::FailsScript => self.set_mut(&set()).failing_script = Some(fault),
            FaultEffect::PreventsClaim => self.groups[&place].fitness.unclaimable = Some(fault),
            FaultEffect::RejectsAddresses => self.groups[&place].fitness.incomplete = Some(fault),
            FaultEffect::PreventsTakeover => {
                self.groups[&place].trial.get_or_insert_default().obstacle = Some(fault);
            }
        }
    }
}
