//! Builds routed VIP groups for addresses that a routing daemon announces.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lvsmesh_core::model::{Document, Scheduler, SchedulerFlag, Vip};

use super::document_builder::{BuilderIndex, BuiltDocument, VipStatementIds};
use crate::import::intermediate_model::Entry;
use crate::import::object_names;
use crate::import::report::Report;
use crate::import::statement_results::Outcomes;

/// The document's limit on the addresses of one routed group.
const MAX_ADDRESSES: usize = 200;

impl BuiltDocument {
    /// Adds routed groups and their services for `addresses`, each of which comes with its statement ID.
    pub(super) fn add_routed_groups(
        &mut self,
        addresses: &[(IpAddr, usize)],
        by_address: &BTreeMap<IpAddr, Vec<&Entry>>,
        vip_names: &mut object_names::UsedNames,
        builder_index: &mut BuilderIndex,
    ) {
        for part in addresses.chunks(MAX_ADDRESSES) {
            let (addresses, ids): (Vec<IpAddr>, Vec<usize>) = part.iter().copied().unzip();
            let name = object_names::unique_name("imported", "vip", vip_names);
            let vip = Vip::new_routed(&name, addresses);
            self.vip_statement_ids
                .push(VipStatementIds { group_statement_id: ids[0], address_statement_ids: ids });
            self.add_services(&vip, by_address, builder_index);
            self.document.vips.push(vip);
        }
    }

    /// Gives the services of routed groups the scheduler `mh`, which they need unless the directors synchronize their
    /// connections.
    pub(super) fn adapt_routed_schedulers(&mut self, outcomes: &mut Outcomes, report: &mut Report) {
        let Document { fleet, vips, services, .. } = &mut self.document;
        if fleet.ipvs.sync.is_some() {
            return;
        }
        for (service, ids) in services.iter_mut().zip(&self.service_statement_ids) {
            let is_routed = vips.iter().any(|vip| vip.is_routed() && vip.name == service.vip);
            if !is_routed || service.scheduler == Scheduler::Mh || service.one_packet {
                continue;
            }
            let reason = format!(
                "the scheduler is mh instead of {}, so that all directors choose the same real server; another \
                 scheduler needs `fleet.ipvs.sync`",
                service.scheduler.name()
            );
            for &id in ids {
                outcomes.mark_behaviour_change(id, reason.as_str());
            }
            report.differs = true;
            service.scheduler = Scheduler::Mh;
            let hashes_port = service.persistence.timeout.is_zero();
            service.flags = hashes_port.then_some(SchedulerFlag::MhPort).into_iter().collect();
        }
    }
}
