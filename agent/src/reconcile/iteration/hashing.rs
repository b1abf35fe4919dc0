//! Makes a hash scheduler choose as on the other directors, through the order of its real servers and their weights.

use std::net::SocketAddr;

use lvsmesh_core::kernel_diff::{
    Action, Destination, Extent, NodePlan, Observed, ServiceKey, TableAction,
};
use lvsmesh_kernel::Kernel;

use super::RoundRunner;
use crate::node::sysctl_pause::SysctlPause;

/// A request to list the real servers of a service in the same order as another director.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReorderRequest {
    pub service: ServiceKey,
    /// The order in which to build the service from now on. Empty if none is known.
    pub order: Vec<SocketAddr>,
    /// The real servers to remove and re-add now, in order.
    pub real_servers: Vec<SocketAddr>,
}

impl<K: Kernel> RoundRunner<K> {
    pub(in crate::reconcile) fn remember_order(&mut self, request: &ReorderRequest) {
        match request.order.is_empty() {
            true => self.orders.remove(&request.service),
            false => self.orders.insert(request.service, request.order.clone()),
        };
    }

    /// Removes and immediately re-adds real servers of an owned service, which changes only their order. If that fails,
    /// the next round reads the whole table and adds what is missing.
    pub(in crate::reconcile) async fn reorder_real_servers(
        &mut self,
        ReorderRequest { service, real_servers, .. }: &ReorderRequest,
    ) {
        let cached = self.table_cache.service(service).filter(|_| !real_servers.is_empty());
        let Some(cached) = cached.filter(|_| self.owned.services.contains(service)) else { return };
        let plan = self.planner.plan();
        let mut actions: Vec<Action> = Vec::new();
        for (&address, &settings) in
            real_servers.iter().filter_map(|address| cached.destinations.get_key_value(address))
        {
            let resting = plan
                .table
                .get(service)
                .and_then(|it| it.resting.get(&address).copied())
                .filter(|_| settings.weight == 0);
            let initial = Destination { weight: resting.unwrap_or(settings.weight), ..settings };
            actions.push(TableAction::RemoveDestination(*service, address).into());
            actions.push(TableAction::AddDestination(*service, address, initial).into());
            actions.extend(
                resting.map(|_| TableAction::SetDestination(*service, address, settings).into()),
            );
        }
        let Ok(pause) = SysctlPause::of_expiry(&mut self.kernel).await else { return };
        tracing::info!(%service, real_servers = real_servers.len(), "reordering real servers so that the hash scheduler agrees with the other directors");
        let outcomes = self.kernel.perform_all(&actions.iter().collect::<Vec<_>>()).await;
        pause.end(&mut self.kernel).await;
        self.report.operations += outcomes.iter().flatten().count() as u64;
        if outcomes.iter().any(Result::is_err) {
            self.resting_weights.forget();
            self.table_cache.invalidate();
        }
    }

    pub(super) fn resting_weight_actions(
        &mut self,
        extent: &Extent,
        observed: &Observed,
        plan: &NodePlan,
    ) -> Vec<Action> {
        let Some(table) = &observed.table else { return Vec::new() };
        let keys: Vec<&ServiceKey> = match extent {
            Extent::All => plan.table.keys().collect(),
            Extent::Only(keys) => keys.iter().collect(),
        };
        let due = keys.into_iter().flat_map(|key| {
            self.resting_weights.take_due_actions(*key, table.get(key), plan.table.get(key))
        });
        due.map(Into::into).collect()
    }

    /// Writes the weights that `mh` hashes with for drained real servers. Sends the actions together, because a server
    /// gets clients until its weight is 0 again.
    pub(super) async fn write_resting_weights(&mut self, actions: &[Action]) {
        if actions.is_empty() {
            return;
        }
        let outcomes = self.kernel.perform_all(&actions.iter().collect::<Vec<_>>()).await;
        if outcomes.iter().any(Result::is_err) {
            self.resting_weights.forget();
            self.table_cache.invalidate();
        }
    }
}
