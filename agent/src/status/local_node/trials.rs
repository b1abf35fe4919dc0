//! This director's observations of the VIP groups on trial, as its status reports them.

use std::cell::LazyCell;

use lvsmesh_core::packet::arp::DisplayMac;
use lvsmesh_core::vrrp::trial_observer::Server;
use lvsmesh_proto::internal::v1::{SelfResponse, TrialObservation};

use super::{LocalNode, Snapshot};

impl LocalNode {
    pub(super) fn fill_trials(&self, snapshot: &Snapshot, response: &mut SelfResponse) {
        let Snapshot { state, report, .. } = snapshot;
        let mut observations = self.observer.trials.borrow().clone();
        let document = state.declared_document();
        let services = LazyCell::new(|| document.services_by_group());
        for vip in document.trial_groups() {
            let Some(observation) = observations.remove(&vip.name) else { continue };
            let name = || vip.name.clone();
            let has_service = || services.contains_key(&vip.name);
            let obstacle = observation
                .interface_fault
                .or_else(|| report.missing_ipvs.clone().filter(|_| has_service()))
                .or_else(|| report.ineligible_for(&vip.failover_set).map(str::to_owned));
            let mut reported =
                TrialObservation { obstacle: obstacle.unwrap_or_default(), ..Default::default() };
            match observation.server {
                Server::Pending => {}
                Server::ThisMachine => response.local_conflicts.push(name()),
                Server::Router(source) => reported.advert_source = source.to_string(),
                Server::Host(mac) => reported.answering_mac = DisplayMac(mac).to_string(),
                Server::Nobody => reported.is_unserved = true,
                Server::Unknown(reason) => reported.unknown_reason = reason,
            }
            response.trials.insert(name(), reported);
            response
                .external_priorities
                .extend(observation.external_priority.map(|it| (name(), u32::from(it))));
            response.advert_rejections.extend(observation.advert_rejection.map(|it| (name(), it)));
        }
    }
}
