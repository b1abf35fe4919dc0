//! This director's observations of the VIP groups on trial, as its status reports them.

use std::collections::BTreeMap;

use lvsmesh_core::state::State;
use lvsmesh_core::trial_observer::Server;
use lvsmesh_proto::internal::v1::TrialObservation;

use super::LocalNode;
use crate::lease::DisplayMac;
use crate::reconcile::NodeReport;

/// Each field has the names of groups on trial.
#[derive(Default)]
pub(super) struct TrialReports {
    pub(super) observations: BTreeMap<String, TrialObservation>,
    pub(super) external_priorities: BTreeMap<String, u32>,
    pub(super) advert_rejections: BTreeMap<String, String>,
    pub(super) local_conflicts: Vec<String>,
}

impl LocalNode {
    pub(super) fn trial_reports(&self, state: &State, report: &NodeReport) -> TrialReports {
        let mut observations = self.observer.trials.borrow().clone();
        let mut reports = TrialReports::default();
        let document = state.declared_document();
        for vip in document.trial_groups() {
            let Some(observation) = observations.remove(&vip.name) else { continue };
            let name = || vip.name.clone();
            let has_service = || document.services.iter().any(|service| service.vip == vip.name);
            let obstacle = observation
                .interface_fault
                .or_else(|| report.missing_ipvs.clone().filter(|_| has_service()))
                .or_else(|| report.ineligible_for(&vip.failover_set).map(str::to_owned));
            let mut reported =
                TrialObservation { obstacle: obstacle.unwrap_or_default(), ..Default::default() };
            match observation.server {
                Server::Pending => {}
                Server::ThisMachine => reports.local_conflicts.push(name()),
                Server::Router(source) => reported.advert_source = source.to_string(),
                Server::Host(mac) => reported.answering_mac = DisplayMac(mac).to_string(),
                Server::Nobody => reported.is_unserved = true,
                Server::Unknown(reason) => reported.unknown_reason = reason,
            }
            reports.observations.insert(name(), reported);
            reports
                .external_priorities
                .extend(observation.external_priority.map(|it| (name(), it.into())));
            reports.advert_rejections.extend(observation.advert_rejection.map(|it| (name(), it)));
        }
        reports
    }
}
