//! This director's observations of the VIP groups on trial, as its status reports them.

use std::cell::LazyCell;

use lvsmesh_core::packet::arp::DisplayMac;
use lvsmesh_core::vip_engine::trial_observer::Server;

use super::{LocalNode, Snapshot};
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::member_report::{TrialRecord, TrialServer};

impl LocalNode {
    pub(super) fn fill_trials(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        let Snapshot { state, report, .. } = snapshot;
        let mut observations = self.observer.trials.borrow().clone();
        let document = state.declared_document();
        let services = LazyCell::new(|| document.services_by_group());
        for vip in document.trial_groups() {
            let Some(observation) = observations.remove(&vip.name) else { continue };
            let has_service = || services.contains_key(&vip.name);
            let obstacle = observation
                .interface_fault
                .or_else(|| report.missing_ipvs.clone().filter(|_| has_service()))
                .or_else(|| report.ineligible_for(&vip.failover_set).cloned());
            let group = &mut response.groups[&vip.name];
            group.has_local_conflict |= observation.server == Server::ThisMachine;
            let server = match observation.server {
                Server::Pending | Server::ThisMachine => TrialServer::NotSeen,
                Server::Router(source) => TrialServer::Router(source.to_string()),
                Server::Host(mac) => TrialServer::Host(DisplayMac(mac).to_string()),
                Server::Unserved => TrialServer::Unserved,
                Server::Unknown(reason) => TrialServer::Unknown(reason),
            };
            group.trial = Some(Box::new(TrialRecord { server, obstacle }));
            group.external_priority = observation.external_priority.map(u32::from);
            group.advert_rejection = observation.advert_rejection;
        }
    }
}
